//! Decodes a value that was just written, if it is doubtful that its type can read it.
//!
//! Decoding costs several times what encoding does, so an optimised build decodes only the first value of each type, the first one
//! with a certain struct or variant or without a certain field, flattened ones, and those that serde may be unable to buffer.
//! Invariant: a doubt counts as settled only after a value with it was read.

use std::any::type_name;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::panic::catch_unwind;

use serde::de::DeserializeOwned;

use super::ser::{Notes, Shape};
use crate::Error;

/// A debug build decodes every value up to this size. Tests with large states would otherwise take many times as long.
const ALWAYS_MAX: usize = 64 << 10;

thread_local! {
    /// The types that this thread has read back, by the address of their names, and the shapes with which it has.
    static SETTLED: RefCell<BTreeSet<(usize, Option<Shape>)>> = const { RefCell::new(BTreeSet::new()) };
}

/// Fails if a doubtful value does not decode.
pub(super) fn check<T: DeserializeOwned>(bytes: &[u8], notes: Notes) -> Result<(), Error> {
    let (name, others) = (type_name::<T>(), notes.other_shapes.into_inner());
    let first = notes.first_shape.get();
    let doubts = || {
        let shapes = others.iter().copied().map(Some);
        shapes.chain([first]).map(|shape| (name.as_ptr().addr(), shape))
    };
    let is_due = notes.unbuffered.get()
        || notes.flattened.get()
        || (cfg!(debug_assertions) && bytes.len() <= ALWAYS_MAX);
    if !is_due && SETTLED.with_borrow(|settled| doubts().all(|doubt| settled.contains(&doubt))) {
        return Ok(());
    }
    let cause = match catch_unwind(|| super::from_slice_strict::<T>(bytes).map(drop)) {
        Ok(Ok(())) => {
            SETTLED.with_borrow_mut(|settled| settled.extend(doubts()));
            return Ok(());
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "decoding panicked".to_owned(),
    };
    let remedy = if cause.starts_with("missing field") {
        "give a field that serde leaves out `#[serde(default)]`"
    } else if notes.unbuffered.get() {
        "serde reads integers of 128 bits and CBOR tags in no tagged, untagged or flattened type"
    } else {
        "its `Deserialize` must accept all that its `Serialize` writes"
    };
    Err(Error::internal(format!(
        "a {name} cannot be decoded again: {cause} ({remedy})"
    )))
}
