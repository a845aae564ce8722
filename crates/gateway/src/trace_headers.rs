//! Leaves a request with one `traceparent` and one `tracestate`, however many tracers have written to it.
//!
//! RivetKit's client sets both headers, and OpenTelemetry's instrumentation of `fetch` then adds its own. They arrive as several lines,
//! or joined by commas.

use std::collections::BTreeSet;

use clinch_types::TraceContext;
use http::{HeaderMap, HeaderName, HeaderValue};

const PARENT: HeaderName = HeaderName::from_static("traceparent");
const STATE: HeaderName = HeaderName::from_static("tracestate");
/// The preload sends this in place of `traceparent` beside a program's own OpenTelemetry, which may add that later.
const SPARE: HeaderName = HeaderName::from_static("x-clinch-traceparent");

/// The last valid parent counts: its span is the innermost. So does the last value of each key of the state.
pub(crate) fn settle(headers: &mut HeaderMap) {
    if let Some(spare) = headers.remove(SPARE) {
        headers.entry(PARENT).or_insert(spare);
    }
    if !headers.contains_key(PARENT) {
        return;
    }
    let parents = members(headers, PARENT);
    let parent = parents
        .into_iter()
        .rfind(|text| TraceContext::parse(text).is_some());
    let parent = parent.and_then(|text| HeaderValue::from_str(text).ok());
    let (mut keys, mut state) = (BTreeSet::new(), members(headers, STATE));
    state.reverse();
    state.retain(|&member| keys.insert(member.split('=').next()));
    state.reverse();
    let state = HeaderValue::from_str(&state.join(",")).ok();
    for (name, value) in [(PARENT, parent), (STATE, state)] {
        if let Some(value) = value.filter(|value| !value.is_empty()) {
            headers.insert(name, value);
        }
    }
}

/// What is between the commas of all lines of a header.
fn members(headers: &HeaderMap, name: HeaderName) -> Vec<&str> {
    let lines = headers
        .get_all(name)
        .into_iter()
        .filter_map(|line| line.to_str().ok());
    let members = lines.flat_map(|line| line.split(',')).map(str::trim);
    members.filter(|member| !member.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OUTER: &str = "00-0af7651916cd43dd8448eb211c80319c-1111111111111111-01";
    const INNER: &str = "00-0af7651916cd43dd8448eb211c80319c-2222222222222222-01";

    fn headers(lines: &[(HeaderName, &str)]) -> HeaderMap {
        let lines = lines.iter();
        lines
            .map(|(name, text)| (name.clone(), HeaderValue::from_str(text).unwrap()))
            .collect()
    }

    #[test]
    fn trace_headers_of_several_tracers_become_those_of_the_innermost() {
        let joined = format!("{OUTER}, {INNER}, wrong");
        for given in [
            &[
                (PARENT, OUTER),
                (STATE, "a=1,b=2"),
                (PARENT, INNER),
                (STATE, "b=3,a=1"),
            ][..],
            &[(PARENT, joined.as_str()), (STATE, "a=1,b=2, b=3,a=1")][..],
            &[(SPARE, OUTER), (PARENT, INNER), (STATE, "b=3,a=1")][..],
            &[(SPARE, INNER), (STATE, "b=3"), (STATE, "a=1")][..],
        ] {
            let mut settled = headers(given);
            settle(&mut settled);
            assert_eq!(
                settled,
                headers(&[(PARENT, INNER), (STATE, "b=3,a=1")]),
                "{given:?}"
            );
        }
    }
}
