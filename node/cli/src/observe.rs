//! The log of the program, and the export of the spans of turns to an OpenTelemetry collector.

use clinch_types::text;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use super::exit::{Outcome, ResultExt as _};
use super::terminal::say;
use clinch_server::internal::{log, log_filter};

/// The variable with the filter of the log, as in `CLINCH_LOG=debug` or `CLINCH_LOG=info,openraft=debug`.
const LOG_VARIABLE: &str = "CLINCH_LOG";

/// How long the program waits at its end for the export of the last spans.
#[cfg(feature = "otlp")]
const SPANS_MAX: std::time::Duration = std::time::Duration::from_secs(3);

/// The export of spans, if a collector is configured.
pub(super) struct Spans {
    #[cfg(feature = "otlp")]
    export: Option<clinch_server::otlp::Export>,
}

/// Starts logging to stderr. Only a command that `is_node` warns if it cannot export spans: the variables may be meant for another program.
pub(super) fn begin(default: &str, is_node: bool) -> Outcome<Spans> {
    let typed = std::env::var_os(LOG_VARIABLE).unwrap_or_default();
    let (filter, doubt) = filter(&typed.to_string_lossy(), default).usage()?;
    let log = log::layer(filter);
    if let Some(doubt) = doubt {
        say(&doubt);
    }
    let all = tracing_subscriber::registry().with(log);
    let warn = |why: &str| {
        if is_node {
            say(&format!("warning: this node exports no traces: {why}"));
        }
    };
    #[cfg(feature = "otlp")]
    match clinch_server::otlp::layer() {
        Ok(Some((layer, export))) => {
            all.with(layer).init();
            if is_node {
                say("this node exports traces, because an OTEL_EXPORTER_OTLP variable names a collector");
            }
            let export = Some(export);
            return Ok(Spans { export });
        }
        Ok(None) => {}
        Err(error) => warn(&format!("{error:#}")),
    }
    #[cfg(not(feature = "otlp"))]
    for name in [
        "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
        "OTEL_EXPORTER_OTLP_ENDPOINT",
    ] {
        if std::env::var_os(name).is_some_and(|value| !value.is_empty()) {
            warn(&format!(
                "{name} is set, but this program was built without the feature `otlp`"
            ));
        }
    }
    all.init();
    Ok(Spans {
        #[cfg(feature = "otlp")]
        export: None,
    })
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
