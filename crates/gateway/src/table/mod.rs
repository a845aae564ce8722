//! The table of routes: finds the row of a request. Access, the audit line, 404 and 405 follow from the rows.
//!
//! Invariant: no handler runs before the token of its row is checked. 404 and 405 need the weakest token of the rows with the same
//! first segment.
//! Not here: the rows (`routes::rows`, and [`Backend::routes`](crate::Backend::routes)), paths below an actor (`router`).

pub(crate) mod dry_run;
mod request;
mod route;

use axum::extract::Request;
use axum::response::Response;
use http::Method;

pub use self::request::RouteRequest;
pub use self::route::Route;
use crate::access::{self, Access};
use crate::audit::Audit;
use crate::call::bearer;
use crate::http::address::shown;
use crate::http::error::HttpError;
use crate::scoped::ScopedToken;
use crate::state::Gateway;

/// All rows of a gateway.
pub(crate) struct Table(pub(crate) Vec<Route>);

/// What the table says about a method and a path.
pub(crate) struct Found<'a> {
    /// The weakest access among the rows with the same first segment.
    section: Access,
    /// The rows with the pattern that fits best.
    of_path: Vec<&'a Route>,
    /// The one of them with the method.
    row: Option<&'a Route>,
}

impl Table {
    pub(crate) fn find(&self, method: &Method, path: &str) -> Found<'_> {
        let first = first_segment(path);
        let mut of_path = Vec::from_iter(self.0.iter().filter(|row| row.first_segment == first));
        let section = of_path
            .iter()
            .map(|row| row.access)
            .min()
            // A node that is starting lacks the rows of views.
            .or((first == "views").then_some(Access::SecretInNamespace))
            .unwrap_or(Access::Public);
        of_path.retain(|row| row.placeholders_in(path).is_some());
        // `/actors/names` is not the id of an actor.
        let best = of_path
            .iter()
            .map(|row| row.pattern)
            .min_by_key(|pattern| pattern.matches('{').count());
        of_path.retain(|row| Some(row.pattern) == best);
        // `/health/fanout` needs a token, although `/health` does not.
        let section = match of_path.first() {
            Some(row) if section == Access::Public => row.access,
            _ => section,
        };
        let method = if method == Method::HEAD {
            "GET"
        } else {
            method.as_str()
        };
        let row = of_path.iter().copied().find(|row| row.method == method);
        Found {
            section,
            of_path,
            row,
        }
    }
}

impl Found<'_> {
    /// The rule for a request whose method may change something. An attempt at an administrative path gets its line also without a row.
    pub(crate) fn audit(&self) -> Audit {
        match self
            .row
            .or(self.of_path.iter().copied().find(|row| row.changes()))
        {
            Some(row) => row.audit,
            None if self.section >= Access::Secret => Audit::Always,
            None => Audit::Never,
        }
    }

    pub(crate) async fn answer(self, gateway: &Gateway, mut request: Request) -> Result<Response, HttpError> {
        if let Some(row) = self.row
            && let Some(need) = row.need
            && let Some(token) = ScopedToken::of(gateway, bearer(request.headers()))?
        {
            let placeholders = row.placeholders_in(request.uri().path()).unwrap_or_default();
            let id = placeholders.first().copied().unwrap_or_default();
            let imported = crate::resolve::imported(gateway, bearer(request.headers()), id).await?;
            need.check(&token, imported.or_else(|| id.parse().ok()))?;
            request.extensions_mut().insert(token);
            return row.answer(gateway, request).await;
        }
        self.section.check(gateway, &request)?;
        let Some(row) = self.row else {
            // A foreign page gets the same refusal for every path below the id of an actor.
            let is_for_one = |row: &&Route| row.access == Access::SecretForActor;
            if self.section == Access::Publishable && self.of_path.iter().all(is_for_one) {
                access::by_hand(gateway, &request)?;
            }
            return Err(self.refusal(request.uri().path()));
        };
        if row.access != self.section {
            row.access.check(gateway, &request)?;
        }
        row.answer(gateway, request).await
    }

    fn refusal(&self, path: &str) -> HttpError {
        if !self.of_path.is_empty() {
            let methods = self
                .of_path
                .iter()
                .map(|row| if row.changes() { row.method } else { "GET, HEAD" });
            HttpError::method("api", &Vec::from_iter(methods).join(", "))
        } else if first_segment(path) == "gateway" {
            HttpError::guard("no_route", format!("{} leads to no actor", shown(path)))
        } else {
            HttpError::no_api(&shown(path))
        }
    }
}

pub(crate) fn first_segment(path: &str) -> &str {
    path.split('/').nth(1).unwrap_or_default()
}
