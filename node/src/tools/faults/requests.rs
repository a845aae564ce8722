//! Counts the HTTP requests of the load, by action or route. Pure.
//!
//! Invariant: a failure counts only if no fault has touched its request. A program may give any status to what a fault causes.

use std::collections::BTreeMap;

use serde::Serialize;

use super::routes::Routes;

/// The names that are counted for one version.
const NAMES_MAX: usize = 10_000;

/// The requests with one name.
#[derive(Clone, Copy, Default, Serialize)]
pub(super) struct Outcomes {
    pub(super) sent: u64,
    pub(super) succeeded: u64,
    /// Those that were sent while there was no fault.
    #[serde(skip)]
    pub(super) calm: u64,
    /// Those of them that the server has failed before the next fault.
    #[serde(skip)]
    pub(super) exceptions: u64,
}

pub(super) type ByName = BTreeMap<String, Outcomes>;

/// How a request has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Success,
    Refusal,
    Exception,
}

/// A request that waits for its answer.
pub(super) struct Pending {
    name: String,
    /// The faults before it, unless it was sent during one.
    calm_after: Option<u64>,
}

#[derive(Default)]
pub(super) struct Requests {
    pub(super) by_name: ByName,
    routes: Routes,
    /// The faults and deploys that have begun.
    faults: u64,
    is_struck: bool,
}

/// The action of a request, with the type of its actor unless that is called by its id. A program may mount the gateway below any path.
fn action_of(path: &str, query: &str, has_actor_header: bool) -> Option<String> {
    let (before, action) = path.split_once("/action/")?;
    match before.rsplit_once("/gateway/") {
        Some((_, name)) if query.contains("rvt-method=") => Some(format!("{name}.{action}")),
        None if !has_actor_header => None,
        _ => Some(action.to_owned()),
    }
}

impl Requests {
    pub(super) fn begin_fault(&mut self) {
        self.faults += 1;
        self.is_struck = true;
    }

    pub(super) fn end_fault(&mut self) {
        self.is_struck = false;
    }

    fn calm_after(&self) -> Option<u64> {
        (!self.is_struck).then_some(self.faults)
    }

    pub(super) fn begin(&mut self, method: &str, target: &str, has_actor_header: bool) -> Pending {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let name = action_of(path, query, has_actor_header)
            .filter(|_| method == "POST")
            .unwrap_or_else(|| self.routes.name(method, path));
        let calm_after = self.calm_after();
        if self.by_name.len() < NAMES_MAX || self.by_name.contains_key(&name) {
            let outcomes = self.by_name.entry(name.clone()).or_default();
            outcomes.sent += 1;
            outcomes.calm += u64::from(calm_after.is_some());
        }
        Pending { name, calm_after }
    }

    pub(super) fn end(&mut self, request: &Pending, end: End) {
        let is_untouched = request.calm_after.is_some() && request.calm_after == self.calm_after();
        if let Some(outcomes) = self.by_name.get_mut(&request.name) {
            outcomes.succeeded += u64::from(end == End::Success);
            outcomes.exceptions += u64::from(end == End::Exception && is_untouched);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_is_named_by_its_action_or_else_by_its_route() {
        for (target, has_header, name) in [
            ("/gateway/cart/action/add?rvt-method=get", false, "cart.add"),
            ("/api/gateway/cart/action/add?rvt-method=get", false, "cart.add"),
            ("/gateway/1f/action/add", false, "add"),
            ("/action/add", true, "add"),
            ("/games/7/action/move?to=a", false, "POST /games/*/action/move"),
        ] {
            assert_eq!(Requests::default().begin("POST", target, has_header).name, name);
        }
    }

    #[test]
    fn exception_counts_only_if_no_fault_has_touched_its_request() {
        let mut requests = Requests::default();
        let before = requests.begin("GET", "/", false);
        requests.begin_fault();
        let during = requests.begin("GET", "/", false);
        requests.end_fault();
        let after = requests.begin("GET", "/", false);
        let exceptions = [before, during, after].map(|request| {
            requests.end(&request, End::Exception);
            requests.by_name["GET /"].exceptions
        });
        assert_eq!(exceptions, [0, 0, 1]);
        assert_eq!(requests.by_name["GET /"].calm, 2);
    }
}
