//! The log on stderr.
//!
//! Not here: reading and replacing its filter (`log_filter`).

use std::io;

use clinch_types::text;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::{FilterExt as _, LevelFilter, filter_fn};
use tracing_subscriber::layer::{Filter, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer, Registry};

use super::log_filter;

/// The log, with a filter that a reload can replace.
pub fn layer(filter: EnvFilter) -> impl Layer<Registry> {
    let colours = io::IsTerminal::is_terminal(&io::stderr());
    tracing_subscriber::fmt::layer()
        .with_writer(move || Log { colours })
        .with_ansi(colours)
        // These errors are printed with a macro that panics when the reader of stderr has ended.
        .log_internal_errors(false)
        .with_filter(log_filter::replaceable(filter).and(shows_no_data()))
}

/// Applies the setting `log`, unless it is empty. Begins the log if the process has none.
pub(crate) fn obey(setting: &str) -> anyhow::Result<()> {
    if setting.is_empty() {
        return Ok(());
    }
    let filter = log_filter::parse(setting)?;
    if log_filter::is_replaceable() {
        log_filter::replace(filter);
    } else if tracing::dispatcher::has_been_set() {
        crate::warn!(
            log = setting,
            "the setting `log` has no effect: this program has its own subscriber of `tracing`"
        );
    } else if let Err(error) = tracing_subscriber::registry().with(layer(filter)).try_init() {
        crate::warn!(%error, "the setting `log` does not cover a logger that this program has set");
    }
    Ok(())
}

/// Excludes trace events of the state store: they contain the written data, including secrets of the cluster.
fn shows_no_data<S>() -> impl Filter<S> {
    let harmless =
        |event: &Metadata<'_>| *event.level() != Level::TRACE || !event.target().starts_with("sled");
    // The level is limited by the other filter.
    filter_fn(harmless).with_max_level_hint(LevelFilter::TRACE)
}

/// Writes the log to stderr. Each event is one line. A write error is ignored, so that the program continues when the
/// reader of stderr has ended.
struct Log {
    /// Whether the log is coloured. Then escape characters are kept; those in text of users are removed before.
    colours: bool,
}

impl io::Write for Log {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event);
        let line = text.trim_end_matches('\n');
        let shown = text::visible_but(line, |c| c == '\t' || c == '\u{1b}' && self.colours);
        let _ = writeln!(io::stderr().lock(), "{shown}");
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
