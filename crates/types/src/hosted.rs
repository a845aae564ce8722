//! How hosted actors are named and called. Their code runs in a RivetKit process, and a built-in actor keeps their data.
//!
//! Not here: that actor, and the processes (`clinch-runner`).

use crate::{Key, RegionId};

/// The stored name of a hosted actor is this and its name. The names of Rust types cannot have it.
pub const PREFIX: &str = "@";

/// The stored name of the built-in actor with the pools of a namespace.
pub const POOLS: &str = "@@pools";

/// The stored name of the built-in actor with the views of a namespace.
pub const VIEWS: &str = "@@views";

/// The action that passes a call on to a hosted actor.
pub const CALL: &str = "@call";

/// The action that the preload adds to each actor. It puts failed work back. Its arguments are three texts of a
/// [`FailedWork`](crate::sends::FailedWork): the action, the secret and the work.
pub const RETRY: &str = "clinch.retry";

/// The text of the refusal of a push. The message would stay in the storage actor, where no code receives it.
pub const NO_PUSH: &str =
    "Rust cannot push to a queue of a TypeScript actor: call an action that uses `c.queue.send`";

/// The text of the refusal of a destruction from Rust. The storage actor runs no TypeScript.
pub const NO_DESTROY: &str = "this would skip the `onDestroy` of a TypeScript actor: call an action that uses `c.destroy()`, or use `clinch actors destroy`";

/// The header with which a gateway asks the owner of a paused actor to destroy it without its `onDestroy`. No handle sends headers there.
pub const SKIP_HOOK: &str = "x-clinch-skip-hook";

/// The text of the refusal of a client's call that has reached a storage actor.
pub const NOT_LEARNED: &str =
    "this gateway has not learned yet that the actor is a TypeScript actor: try again";

const ARRAY: u8 = 0x80;
// Both with a length of 32 bits.
const TEXT: u8 = 0x7a;
const BYTES: u8 = 0x5a;

/// The name under which a hosted actor is stored.
pub fn stored_name(name: &str) -> String {
    [PREFIX, name].concat()
}

/// The name that users know. Other names stay as they are.
pub fn shown_name(stored: &str) -> &str {
    stored.strip_prefix(PREFIX).unwrap_or(stored)
}

/// Whether a stored name is that of a hosted actor.
pub fn is_hosted(stored: &str) -> bool {
    stored.starts_with(PREFIX) && !is_built_in(stored)
}

/// Whether a stored name is that of an actor with settings of its namespace. Users do not see these, and no image has them.
pub fn is_built_in(stored: &str) -> bool {
    stored == POOLS || stored == VIEWS
}

/// The key of the [`POOLS`] actor that mirrors the pools in a region. It lives there without a grant. The original has the empty key.
pub fn key_of_mirror(region: RegionId) -> Key {
    Key::new([region.0.to_string()]).expect("a number is shorter than the limit of a key")
}

/// The region of the actor with this stored name and key, if it is such a mirror.
pub fn region_of_mirror(stored: &str, key: &Key) -> Option<RegionId> {
    let number = key.components().first().filter(|_| stored == POOLS)?;
    number.parse().ok().map(RegionId)
}

/// The CBOR of arguments: a text if there is one, and bytes.
pub fn arguments(text: Option<&str>, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes.len() + 16);
    out.push(ARRAY + 1 + u8::from(text.is_some()));
    let text = text.map(|text| (TEXT, text.as_bytes()));
    for (head, content) in text.into_iter().chain([(BYTES, bytes)]) {
        out.push(head);
        out.extend_from_slice(&(content.len() as u32).to_be_bytes());
        out.extend_from_slice(content);
    }
    out
}

/// The text in [`arguments`].
pub fn text_in(arguments: &[u8]) -> Option<&str> {
    let (len, rest) = arguments.strip_prefix(&[ARRAY + 2, TEXT])?.split_first_chunk()?;
    str::from_utf8(rest.get(..u32::from_be_bytes(*len) as usize)?).ok()
}

/// The bytes behind that text. Empty if there is none.
pub fn bytes_in(arguments: &[u8]) -> &[u8] {
    // An array, and two heads with their lengths.
    let start = text_in(arguments).map(|text| 11 + text.len());
    start.and_then(|start| arguments.get(start..)).unwrap_or_default()
}

/// Adds an idempotency key to the [`arguments`] of a [`CALL`].
pub fn add_key(arguments: &mut Vec<u8>, key: &str) {
    if text_in(arguments).is_some() {
        arguments[0] += 1;
        arguments.push(TEXT);
        arguments.extend_from_slice(&(key.len() as u32).to_be_bytes());
        arguments.extend_from_slice(key.as_bytes());
    }
}

/// The action of a storage actor that only shows its data. A paused actor takes it.
pub const INSPECT: &str = "@inspect";
