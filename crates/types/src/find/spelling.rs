//! Refuses a path or a table that no actor has, before a view or a sink relies on it.

use super::condition::{SIGNS, split_before};
use super::{Fit, Page, Query, invalid, merge_fits};
use crate::ActorError;

/// Removes the `?` at the end of each path, and returns the terms that had none.
fn take_marks(terms: &mut [String], ends: &[char]) -> Vec<String> {
    let mut required = Vec::new();
    for term in terms {
        let (path, rest) = split_before(term, ends);
        let is_mark = |path: &&str| (path.len() - path.trim_end_matches('\\').len()).is_multiple_of(2);
        match path.trim_end().strip_suffix('?').filter(is_mark) {
            Some(path) => *term = format!("{path}{rest}"),
            None => required.push(term.clone()),
        }
    }
    required
}

impl Query {
    /// Removes each `?` that says that no actor need have a path yet. Returns the rest, for [`Query::check_spelling`].
    #[must_use]
    pub fn take_marks(&mut self) -> Self {
        Self {
            name: self.name.clone(),
            conditions: take_marks(&mut self.conditions, &SIGNS),
            fields: take_marks(&mut self.fields, &[]),
            sql: self.sql.clone(),
            args: self.args.clone(),
            count: true,
            probe: true,
            ..Self::default()
        }
    }

    /// Reads actors until each path and table is seen. `page_of` returns the page at a cursor, and the next cursor.
    ///
    /// # Errors
    /// `validation.invalid_input` if an actor lacks one, and none has it.
    pub async fn check_spelling<V, E, F>(
        mut self,
        page_of: impl Fn(Self, Option<String>) -> F,
    ) -> Result<(), E>
    where
        E: From<ActorError>,
        F: Future<Output = Result<(Page<V>, Option<String>), E>>,
    {
        // An actor without the table would not show its paths.
        let (sql, args) = (self.sql.take(), std::mem::take(&mut self.args));
        let terms = [&self.conditions[..], &self.fields[..]].concat();
        let (mut fits, mut cursor) = (vec![Fit::Unknown; terms.len()], None);
        while fits.iter().any(|fit| *fit <= Fit::NoPath) {
            let (page, next) = page_of(self.clone(), cursor).await?;
            merge_fits(&mut fits, &page.fits);
            cursor = next;
            if cursor.is_none() {
                break;
            }
        }
        if let Some((term, _)) = terms.iter().zip(fits).find(|(_, fit)| *fit == Fit::NoPath) {
            return Err(E::from(invalid(format!(
                "no actor of this type has the path of `{term}`: check its spelling, or, if actors get it later, end the path \
                 with `?`, as in `note?` or `note?=new`"
            ))));
        }
        (self.conditions, self.fields, self.sql, self.args) = (Vec::new(), Vec::new(), sql, args);
        let (mut reason, mut cursor) = (None, None);
        while self.sql.is_some() {
            let (page, next) = page_of(self.clone(), cursor).await?;
            if page.searched > page.unreadable.len() as u64 {
                return Ok(());
            }
            let mut reasons = page.unreadable.into_iter().filter_map(|actor| actor.error);
            reason = reason.or(reasons.find(|reason| reason.starts_with("no such ")));
            cursor = next;
            if cursor.is_none() {
                break;
            }
        }
        let refusal = reason.map(|why| invalid(format!("the SQL runs in no actor of this type: {why}")));
        refusal.map_or(Ok(()), |error| Err(error.into()))
    }
}
