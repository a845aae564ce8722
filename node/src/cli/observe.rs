//! The log of the program, and the export of the spans of turns to an OpenTelemetry collector.

use std::io;

use clinch_types::text;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::{FilterExt as _, LevelFilter, filter_fn};
use tracing_subscriber::layer::{Filter, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _};

use super::exit::{Outcome, ResultExt as _};
use super::terminal::say;
use crate::telemetry::log_filter;

/// The variable with the filter of the log, as in `CLINCH_LOG=debug` or `CLINCH_LOG=info,openraft=debug`.
const LOG_VARIABLE: &str = "CLINCH_LOG";

/// How long the program waits at its end for the export of the last spans.
#[cfg(feature = "otlp")]
const SPANS_MAX: std::time::Duration = std::time::Duration::from_secs(3);

/// The export of spans, if a collector is configured.
pub(super) struct Spans {
    #[cfg(feature = "otlp")]
    export: Option<crate::telemetry::otlp::Export>,
}

/// Starts logging to stderr.
pub(super) fn begin(default: &str) -> Outcome<Spans> {
    let typed = std::env::var_os(LOG_VARIABLE).unwrap_or_default();
    let (filter, doubt) = filter(&typed.to_string_lossy(), default).usage()?;
    let colours = io::IsTerminal::is_terminal(&io::stderr());
    let log = tracing_subscriber::fmt::layer()
        .with_writer(move || Log { colours })
        .with_ansi(colours)
        // These errors are printed with a macro that panics when the reader of stderr has ended.
        .log_internal_errors(false)
        .with_filter(log_filter::replaceable(filter).and(shows_no_data()));
    if let Some(doubt) = doubt {
        say(&doubt);
    }
    let all = tracing_subscriber::registry().with(log);
    #[cfg(feature = "otlp")]
    if let Some((layer, export)) = crate::telemetry::otlp::layer().usage()? {
        all.with(layer).init();
        let export = Some(export);
        return Ok(Spans { export });
    }
    all.init();
    Ok(Spans {
        #[cfg(feature = "otlp")]
        export: None,
    })
}

/// Excludes trace events of the state store: they contain the written data, including secrets of the cluster.
fn shows_no_data<S>() -> impl Filter<S> {
    let harmless =
        |event: &Metadata<'_>| *event.level() != Level::TRACE || !event.target().starts_with("sled");
    // The level is limited by the other filter.
    filter_fn(harmless).with_max_level_hint(LevelFilter::TRACE)
}

/// Parses the text of the variable to a filter, with a warning if the text may be a mistake.
fn filter(typed: &str, default: &str) -> anyhow::Result<(EnvFilter, Option<String>)> {
    let bare = match text::setting(typed) {
        "" => default,
        bare => bare,
    };
    let filter = EnvFilter::try_new(bare).map_err(|_| {
        anyhow::anyhow!(
            "{LOG_VARIABLE} is {bare:?}: use a level (error, warn, info, debug, trace, off), or add levels of parts, as in \
             info,openraft=debug"
        )
    })?;
    let doubt = log_filter::doubt(bare).map(|doubt| format!("{LOG_VARIABLE}: {doubt}"));
    Ok((filter, doubt))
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

impl Spans {
    /// Runs the program's work while spans are exported.
    pub(super) async fn around<T>(self, work: impl Future<Output = T>) -> T {
        #[cfg(feature = "otlp")]
        if let Some(export) = self.export {
            let (stop, leaving) = (export.stop(), tokio::spawn(export.run()));
            let outcome = work.await;
            stop.cancel();
            // A slow collector must not delay the exit.
            let _ = tokio::time::timeout(SPANS_MAX, leaving).await;
            return outcome;
        }
        work.await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_level_is_read_as_people_write_it_with_warnings_for_unclear_parts() {
        let read = |typed| {
            let (filter, doubt) = filter(typed, "info").unwrap();
            (filter.to_string(), doubt.is_some())
        };
        for (typed, meant) in [
            ("DEBUG\r\n", "debug"),
            ("\"Warn\"", "warn"),
            ("", "info"),
            ("\r", "info"),
        ] {
            assert_eq!(read(typed), (meant.into(), false), "{typed:?}");
        }
        assert!(!read("info,openraft=debug").1 && !read("openraft").1);
        assert!(read("verbose").1 && read("warning").1);
        let error = format!("{:#}", filter("info,openraft=loud", "info").unwrap_err());
        assert!(error.contains(LOG_VARIABLE) && error.contains("loud"), "{error}");
    }
}
