//! Decides when a file may answer a query, and waits for that.
//!
//! Invariant: without `max_age`, each view of a query has had a current round that began after the query arrived. All queries that
//! arrive during a round share the next one.

use std::sync::Arc;
use std::time::Duration;

use clinch_actor::database::{ViewFile, distinct};
use clinch_actor::views::Selection;
use clinch_types::view::{BUILDING, Select};
use clinch_types::{ActorError, code, group};
use tokio::time::{Instant, timeout, timeout_at};

use super::follower::Progress;
use super::keeper::{Keeper, Kept};
use super::{Definitions, NodeViews, unavailable};

/// How long a query waits for a view that is being built, and for any other. A round gives a shard up after 10 s.
const BUILDING_MAX: Duration = Duration::from_secs(5);
const WAIT_MAX: Duration = Duration::from_secs(12);
/// How long a statement may run.
const RUN_MAX: Duration = Duration::from_secs(5);
/// A view that was current so lately needs no walk.
const LATELY: Duration = Duration::from_secs(10);

pub(super) struct Query<'a> {
    node: &'a NodeViews,
    keeper: &'a Keeper,
    definitions: &'a Definitions,
    select: Select,
    /// The views that it reads.
    named: Vec<String>,
    /// Those for which it waits. `_unreadable` has rows of all.
    views: Vec<String>,
    ticket: u64,
    arrived: Instant,
}

impl<'a> Query<'a> {
    pub(super) fn new(
        node: &'a NodeViews,
        keeper: &'a Keeper,
        definitions: &'a Definitions,
        select: Select,
    ) -> Result<Self, ActorError> {
        let named = select.reads(definitions.keys())?;
        let views = match select.reads(["_unreadable".to_owned()].iter())?.is_empty() {
            true => named.clone(),
            false => definitions.keys().cloned().collect(),
        };
        Ok(Self {
            node,
            keeper,
            definitions,
            named,
            views,
            select,
            ticket: node.ticket(),
            arrived: Instant::now(),
        })
    }

    fn is_fresh(&self, view: &Progress) -> bool {
        let age = self.arrived.saturating_duration_since(view.since);
        let is_young = self
            .select
            .max_age_ms
            .is_some_and(|most| age < Duration::from_millis(most));
        view.current
            .is_some_and(|ticket| ticket > self.ticket || is_young)
    }

    /// The file, if it has exactly these definitions, and each view of the query passes the test.
    fn file_if(&self, kept: &Kept, test: impl Fn(&Progress) -> bool) -> Option<Arc<ViewFile>> {
        let (file, has) = kept.file.as_ref()?;
        let passes = |name: &String| kept.views.get(name).is_some_and(&test);
        (has == self.definitions && !file.is_damaged() && self.views.iter().all(passes)).then(|| file.clone())
    }

    /// Whether it needs at most a short round.
    pub(super) fn is_nearly_ready(&self) -> bool {
        let follows = |view: &Progress| {
            view.current.is_some() && view.since.elapsed() < LATELY && view.problem.is_none()
        };
        let kept = self.keeper.kept.borrow();
        self.file_if(&kept, |view| self.is_fresh(view) || follows(view))
            .is_some()
    }

    /// The error for a query that cannot run yet, and how long it waits before it gets that.
    fn refusal(&self, kept: &Kept) -> (ActorError, Duration) {
        let is_late = |name: &&String| kept.views.get(*name).is_none_or(|view| !self.is_fresh(view));
        let name = self.views.iter().find(is_late).or(self.views.first());
        let view = name.and_then(|name| kept.views.get(name));
        let subject = name.map_or("the file of the views".into(), |name| format!("view `{name}`"));
        match kept.problem_of(view) {
            Some(problem) if problem.code == code::FULL => (problem.clone(), Duration::ZERO),
            Some(problem) => {
                let text = format!(
                    "{subject} cannot get current: {}. `max_age` allows an older answer",
                    problem.message
                );
                (unavailable(text), WAIT_MAX)
            }
            None => {
                let (read, is_built) = view.map_or((0, false), |view| (view.read, view.current.is_some()));
                let (state, patience) = if is_built {
                    ("catching up", WAIT_MAX)
                } else {
                    ("being built", BUILDING_MAX)
                };
                let text = format!("{subject} is {state}, and has read {read} actors so far: try again");
                (ActorError::new(group::VIEW, BUILDING, text), patience)
            }
        }
    }

    /// The file, and the number of its changes so far.
    async fn until_fresh(&self) -> Result<(Arc<ViewFile>, u64), ActorError> {
        let (mut changes, mut has_woken) = (self.keeper.kept.subscribe(), false);
        let began = Instant::now();
        loop {
            let (error, patience) = {
                let kept = changes.borrow_and_update();
                if let Some(file) = self.file_if(&kept, |view| self.is_fresh(view)) {
                    return Ok((file, kept.changes));
                }
                // A follower that starts later begins with a round anyway.
                if !std::mem::replace(&mut has_woken, true) {
                    let views = self.views.iter().filter_map(|name| kept.views.get(name));
                    views
                        .filter(|view| !self.is_fresh(view))
                        .for_each(|view| view.wake.notify_one());
                }
                self.refusal(&kept)
            };
            if began.elapsed() >= patience {
                return Err(error);
            }
            let _changed = timeout_at(began + patience, changes.changed()).await;
        }
    }

    pub(super) async fn run(self) -> Result<Selection, ActorError> {
        loop {
            let (file, changes) = self.until_fresh().await?;
            let turn = timeout(RUN_MAX, self.node.readers.clone().acquire_owned()).await;
            let permit = turn.map_err(|_| {
                let text = "too many slow queries of views are running: try again, and give them indexes";
                ActorError::new(group::GUARD, code::OVERLOADED, text)
            })?;
            let (same, until) = (file.clone(), Instant::now() + RUN_MAX);
            let (select, views) = (self.select.clone(), self.named.clone());
            let selected = self.node.on_thread(move || {
                let _permit = permit;
                same.select(&select, &views, move || Instant::now() >= until)
            });
            let selected = selected.await;
            let kept = self.keeper.kept.borrow();
            // Otherwise it may have read a table that was emptied meanwhile.
            if kept.changes == changes && !file.is_damaged() {
                let mut selected = selected?;
                selected.columns = distinct(selected.columns);
                return Ok(selected);
            }
            if self.arrived.elapsed() >= WAIT_MAX {
                return Err(self.refusal(&kept).0);
            }
        }
    }
}
