//! Observes the decoding on this thread: whether it skips values, and at which fields.
//!
//! serde passes no context to a deserializer's inner values, so the notes are thread-local. Decoding never awaits.
//! Invariant: outside of [`fields`], each observation costs one access to a thread-local flag.
//! Not here: what the observations mean for a state (`skipped`).

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

/// Most skipped fields that are named.
const LISTED_MAX: usize = 32;
/// Characters that are kept of the name of a field.
const NAME_MAX: usize = 64;

thread_local! {
    static SIGNS: Cell<Signs> = const { Cell::new(Signs::NONE) };
    static IS_TRACING: Cell<bool> = const { Cell::new(false) };
    static TRACE: RefCell<Trace> = RefCell::default();
}

/// Signs that a decoding may have lost something.
#[derive(Clone, Copy)]
pub(super) struct Signs {
    /// A value was ignored.
    pub(super) has_ignored: bool,
    /// A value was read without its type. serde does that for tagged, untagged and flattened types, and later skips their unknown
    /// fields where no deserializer sees it.
    pub(super) has_buffered: bool,
}

impl Signs {
    const NONE: Self = Self {
        has_ignored: false,
        has_buffered: false,
    };

    pub(super) fn is_any(self) -> bool {
        self.has_ignored || self.has_buffered
    }
}

/// Skipped fields by their paths, such as `address.zip`. Positions in lists and keys of maps are left out.
pub(super) type Skipped = BTreeMap<String, Field>;

/// All skipped fields with one path.
#[derive(Clone)]
pub(super) struct Field {
    /// The end of the path.
    pub(super) name: String,
    pub(super) places: BTreeSet<Place>,
}

impl Field {
    pub(super) fn named(name: String) -> Self {
        let places = BTreeSet::new();
        Self { name, places }
    }
}

/// Where a field is in a value that is a map, by the position of an entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    Entry(usize),
    Inside(usize),
}

impl Place {
    pub(super) fn at(entry: usize, depth: usize) -> Self {
        if depth == 1 {
            Self::Entry(entry)
        } else {
            Self::Inside(entry)
        }
    }
}

/// The paths of the first skipped fields.
pub(super) fn listed(skipped: &Skipped) -> Vec<String> {
    skipped.keys().take(LISTED_MAX).cloned().collect()
}

/// What one decoding has met.
#[derive(Default)]
pub(super) struct Trace {
    /// The structs that are being decoded, outermost first.
    open: Vec<Struct>,
    /// The number of maps that are being decoded.
    depth: usize,
    /// The number of keys that the outermost map was asked for.
    keys: usize,
    pub(super) skipped: Skipped,
    /// The fields of all structs that were decoded.
    pub(super) declared: BTreeSet<&'static str>,
    /// The path of the field whose value could not be decoded.
    pub(super) failed_at: Option<String>,
}

struct Struct {
    fields: &'static [&'static str],
    /// The field whose value is being decoded. `None` while its name is.
    at: Option<String>,
}

impl Trace {
    fn path(&self) -> String {
        let names: Vec<&str> = self.open.iter().filter_map(|open| open.at.as_deref()).collect();
        names.join(".")
    }

    fn skip(&mut self, path: String, name: String) {
        let field = self.skipped.entry(path).or_insert_with(|| Field::named(name));
        field
            .places
            .insert(Place::at(self.keys.saturating_sub(1), self.depth));
    }
}

/// A stored name, short enough for a message.
pub(super) fn short(name: &str) -> String {
    name.chars().take(NAME_MAX).collect()
}

/// Runs a decoding, at almost no further cost.
pub(super) fn signs<T>(decode: impl FnOnce() -> T) -> (T, Signs) {
    SIGNS.set(Signs::NONE);
    let decoded = decode();
    (decoded, SIGNS.get())
}

/// Runs a decoding, and follows it from field to field.
pub(super) fn fields<T>(decode: impl FnOnce() -> T) -> (T, Trace) {
    /// Ends the trace, also after a panic.
    struct Tracing;
    impl Drop for Tracing {
        fn drop(&mut self) {
            IS_TRACING.set(false);
        }
    }
    TRACE.take();
    IS_TRACING.set(true);
    let _tracing = Tracing;
    let decoded = decode();
    (decoded, TRACE.take())
}

#[inline]
fn if_tracing(note: impl FnOnce(&mut Trace)) {
    if IS_TRACING.get() {
        TRACE.with_borrow_mut(note);
    }
}

/// Decodes a struct with these fields.
#[inline]
pub(super) fn in_struct<T, E>(
    fields: &'static [&'static str],
    decode: impl FnOnce() -> Result<T, E>,
) -> Result<T, E> {
    begin_struct(fields);
    let decoded = decode();
    end_struct(decoded.is_err());
    decoded
}

#[inline]
fn begin_struct(fields: &'static [&'static str]) {
    if_tracing(|trace| {
        trace.declared.extend(fields);
        trace.open.push(Struct { fields, at: None });
    });
}

#[inline]
fn end_struct(has_failed: bool) {
    if_tracing(|trace| {
        if has_failed && trace.failed_at.is_none() {
            trace.failed_at = Some(trace.path());
        }
        trace.open.pop();
    });
}

/// Decodes a map, or the entries of a struct.
#[inline]
pub(super) fn in_map<T>(decode: impl FnOnce() -> T) -> T {
    if_tracing(|trace| trace.depth += 1);
    let decoded = decode();
    if_tracing(|trace| trace.depth -= 1);
    decoded
}

/// The next value is a key. `is_field`: it is the name of a field.
#[inline]
pub(super) fn next_key(is_field: bool) {
    if_tracing(|trace| {
        trace.keys += usize::from(trace.depth == 1);
        if let Some(open) = trace.open.last_mut().filter(|_| is_field) {
            open.at = None;
        }
    });
}

/// A text was read.
#[inline]
pub(super) fn text(text: &str) {
    if_tracing(|trace| {
        if let Some(open) = trace.open.last_mut() {
            open.at.get_or_insert_with(|| short(text));
        }
    });
}

/// A value is read without its type.
#[inline]
pub(super) fn buffered() {
    SIGNS.set(Signs {
        has_buffered: true,
        ..SIGNS.get()
    });
}

/// A value is ignored. That is no loss if the struct declares the field, with the type `IgnoredAny`.
pub(super) fn ignored() {
    SIGNS.set(Signs {
        has_ignored: true,
        ..SIGNS.get()
    });
    if_tracing(|trace| {
        if let Some(Struct { fields, at: Some(at) }) = trace.open.last()
            && !fields.iter().any(|field| short(field) == *at)
        {
            trace.skip(trace.path(), at.clone());
        }
    });
}

/// A struct with these fields is decoded from a value that is in memory already.
pub(super) fn struct_from(value: &ciborium::Value, fields: &[&str]) {
    if_tracing(|trace| {
        let names = value.as_map().into_iter().flatten();
        for name in names.filter_map(|(name, _)| name.as_text()) {
            if !fields.contains(&name) {
                trace.skip(short(name), short(name));
            }
        }
    });
}
