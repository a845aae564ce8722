//! The KV entries of workflows in an image, one at a time and outside of any turn.

use super::WORKFLOW_KEYS;
use super::records::{self, Head, Phase};

fn unfinished<'a>(key: &'a [u8], value: &[u8]) -> Option<(&'a str, Head)> {
    let name = str::from_utf8(key.strip_prefix(&WORKFLOW_KEYS)?.strip_prefix(b"h")?).ok()?;
    Some((
        name,
        records::decode(value)
            .ok()
            .filter(|head| !Head::is_finished(head))?,
    ))
}

/// The name and the status of a run, if the entry is the head of an unfinished one.
pub fn unfinished_run(key: &[u8], value: &[u8]) -> Option<String> {
    let (name, head) = unfinished(key, value)?;
    let status = match (head.parked, head.phase) {
        (Some(_), _) => "parked",
        (None, Phase::Running) => "running",
        (None, _) => "undoing",
    };
    Some(format!("{name}, {status}"))
}

/// The value of such an entry after its run is discarded. It depends on no clock, so the same image gives the same bytes.
pub fn discarded_run(key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
    let (name, mut head) = unfinished(key, value)?;
    head.discard(name);
    head.ended = Some(head.began);
    records::encode(&head).ok().map(Vec::from)
}
