//! The log on stderr.
//!
//! Invariant: no thread that logs or panics waits for a reader of stderr that hangs.
//! Not here: reading and replacing its filter (`log_filter`), the lines that wait (`log_queue`).

use std::io::{self, Write as _};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clinch_types::text;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::{FilterExt as _, LevelFilter, filter_fn};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::{Filter, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer, Registry};

use super::log_filter;
use super::log_queue::{Kind, LogQueue};

/// `None` if the system has provided no thread. Then each line is written at once.
static QUEUE: OnceLock<Option<Arc<LogQueue>>> = OnceLock::new();

fn queue() -> Option<&'static LogQueue> {
    QUEUE.get()?.as_deref()
}

/// The log, with a filter that a reload can replace.
pub fn layer(filter: EnvFilter) -> impl Layer<Registry> {
    QUEUE.get_or_init(start);
    let colours = io::IsTerminal::is_terminal(&io::stderr());
    tracing_subscriber::fmt::layer()
        .with_writer(Log {
            colours,
            kind: Kind::Other,
        })
        .with_ansi(colours)
        // These errors are printed with a macro that panics when the reader of stderr has ended.
        .log_internal_errors(false)
        .fmt_fields(super::log_fields::QuotedFields)
        .event_format(super::log_actor::format(colours))
        .with_filter(log_filter::replaceable(filter).and(shows_no_data()))
}

/// Starts the queue, and empties it at the exit of the process and before the message of a panic.
#[expect(unsafe_code, reason = "the standard library has no hook for the exit")]
fn start() -> Option<Arc<LogQueue>> {
    extern "C" fn at_exit() {
        flush();
    }
    let queue = LogQueue::start(io::stderr()).ok()?;
    // SAFETY: the function lives as long as the process, and does not exit it.
    unsafe { libc::atexit(at_exit) };
    let (before, probed) = (std::panic::take_hook(), queue.clone());
    std::panic::set_hook(Box::new(move |panic| {
        // The default hook writes to stderr itself. An empty line shows whether that would block.
        probed.add(Kind::Other, "\n".to_owned());
        match probed.keeps_up() {
            true => before(panic),
            false => write_line(&text::visible(&panic.to_string())),
        }
    }));
    Some(queue)
}

/// Waits until all lines so far are written, but not for a reader that hangs.
pub fn flush() {
    queue().map(LogQueue::flush);
}

/// For how long stderr has not taken a line.
pub(crate) fn stalled() -> Duration {
    queue().map_or(Duration::ZERO, LogQueue::stalled)
}

/// Makes the counters of dropped lines visible, so that the first such line is an increase.
pub(crate) fn register_metrics() {
    Kind::Audit.count_dropped(0);
    Kind::Other.count_dropped(0);
}

/// Adds a line that passes every filter.
pub(crate) fn write_line(line: &str) {
    write(Kind::Other, line);
}

fn write(kind: Kind, line: &str) {
    match queue() {
        Some(queue) => queue.add(kind, format!("{line}\n")),
        None => drop(writeln!(io::stderr(), "{line}")),
    }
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

/// Makes each event one line.
#[derive(Clone, Copy)]
struct Log {
    /// Whether the log is coloured. Then escape characters are kept; those in text of users are removed before.
    colours: bool,
    kind: Kind,
}

impl MakeWriter<'_> for Log {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        *self
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self {
        match event.target() {
            log_filter::AUDIT => Self {
                kind: Kind::Audit,
                ..*self
            },
            _ => *self,
        }
    }
}

impl io::Write for Log {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event);
        let line = text.trim_end_matches('\n');
        let shown = text::visible_but(line, |c| c == '\t' || c == '\u{1b}' && self.colours);
        write(self.kind, &shown);
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
