//! The filter of the log of a node, which a reload replaces.
//!
//! Invariant: audit lines pass every filter that does not name them.
//! Not here: the log itself (`log`). A program with a log of its own keeps its filter.

use std::sync::OnceLock;

use clinch_types::text;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::{EnvFilter, Registry, reload};

/// The filter of a node without one. openraft warns about every heartbeat that a dead node does not answer, many times a second. Clinch
/// itself logs the consequences.
pub const DEFAULT: &str = "info,openraft=error";
/// The target of audit lines.
pub(super) const AUDIT: &str = "clinch::audit";
/// Log targets whose name is a single word.
const PARTS: [&str; 8] = [
    "clinch", "openraft", "quinn", "rustls", "hyper", "sled", "tokio", "axum",
];

/// Replaces the filter of this process, if Clinch has set up the log.
static HANDLE: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

/// Reads the filter of a node.
///
/// # Errors
/// Shows the text, and the form that it must have.
pub fn parse(typed: &str) -> anyhow::Result<EnvFilter> {
    let bare = Some(text::setting(typed))
        .filter(|bare| !bare.is_empty())
        .unwrap_or(DEFAULT);
    let whole = if bare.contains(AUDIT) {
        bare.to_owned()
    } else {
        format!("{bare},{AUDIT}=info")
    };
    EnvFilter::try_new(whole).map_err(|_| {
        anyhow::anyhow!(
            "{bare:?} is no filter: use a level (error, warn, info, debug, trace, off), or add levels of parts, as in info,openraft=debug"
        )
    })
}

/// Why a filter may be a mistake. A single word that is not a level selects one part of the program: all of its events and no others.
pub fn doubt(typed: &str) -> Option<String> {
    let is_unknown = |word: &&str| {
        let is_part =
            !word.is_empty() && !word.contains(['=', '[', ':', '_']) && word.parse::<LevelFilter>().is_err();
        is_part && !PARTS.contains(word)
    };
    let part = text::setting(typed).split(',').map(str::trim).find(is_unknown)?;
    Some(format!(
        "{part:?} is not a level (error, warn, info, debug, trace, off), so it selects the events of a part with this name"
    ))
}

/// Makes a filter the one that [`replace`] replaces.
pub(crate) fn replaceable(filter: EnvFilter) -> reload::Layer<EnvFilter, Registry> {
    let (layer, handle) = reload::Layer::new(filter);
    // A process has one log.
    let _first = HANDLE.set(handle);
    layer
}

/// Whether Clinch has set up the log of this process.
pub(crate) fn is_replaceable() -> bool {
    HANDLE.get().is_some()
}

/// Uses this filter from now on.
pub fn replace(filter: EnvFilter) {
    if let Some(Err(error)) = HANDLE.get().map(|handle| handle.reload(filter)) {
        crate::warn!(%error, "the filter of the log cannot be replaced");
    }
}
