//! What the commands for backups print: progress and notes on stderr, each stored cut on stdout.

use std::time::Duration;

use clinch_backup::{Event, Manifest, time};
use clinch_types::text::visible;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::commands::status_notes::counted;
use crate::terminal::{Progress, announce};

/// Time between two updates of the progress: on a terminal, and in a log.
const LIVE_EVERY: Duration = Duration::from_millis(100);
const LINES_EVERY: Duration = Duration::from_secs(2);

/// Shows the events of one command.
pub(super) struct Shown {
    json: bool,
    state: Mutex<State>,
}

struct State {
    progress: Progress,
    /// The verb of the last update, and its time.
    last: Option<(&'static str, Instant)>,
}

impl Shown {
    pub(super) fn new(json: bool) -> Self {
        let state = State {
            progress: Progress::new(),
            last: None,
        };
        Self {
            json,
            state: Mutex::new(state),
        }
    }

    pub(super) fn event(&self, event: Event<'_>) {
        let mut state = self.state.lock();
        let share = |done: u64, all: u64| {
            let percent = (done.saturating_mul(100) / all.max(1)).min(100);
            format!("{} of {} ({percent} %)", size(done), size(all))
        };
        match event {
            Event::Reading { whole, shards, bytes } => {
                state.update(
                    "reading",
                    &format!(
                        "{}, {whole} of {} complete",
                        size(bytes),
                        counted(shards, "shard")
                    ),
                );
            }
            Event::Checking(done, all) => state.update("checking", &share(done, all)),
            Event::Restoring(done, all) => state.update("restoring", &share(done, all)),
            Event::Deleted(cuts) => state
                .progress
                .line(&format!("deleted {}", counted(cuts, "old cut"))),
            Event::Note(text) => state.progress.line(&visible(&text)),
            Event::Stored {
                cut,
                new_bytes,
                pause,
            } => {
                // The old one erases its line.
                state.progress = Progress::new();
                announce(&self.stored(cut, new_bytes, pause));
            }
        }
    }

    fn stored(&self, cut: &Manifest, new_bytes: u64, pause: Duration) -> String {
        if self.json {
            let mut stored = cut_json(cut);
            (stored["newBytes"], stored["pauseMs"]) = (json!(new_bytes), json!(pause.as_secs_f64() * 1000.0));
            return stored.to_string();
        }
        let without = match left_out(cut).join(", ") {
            names if names.is_empty() => names,
            names => format!(", without region {names}"),
        };
        format!(
            "stored cut {} of {}: {}, {}, {} new{without}",
            cut.number,
            time::show(cut.at),
            counted(cut.shard_count(), "shard"),
            size(cut.bytes()),
            size(new_bytes)
        )
    }
}

impl State {
    fn update(&mut self, verb: &'static str, text: &str) {
        let every = if self.progress.is_live() {
            LIVE_EVERY
        } else {
            LINES_EVERY
        };
        if self
            .last
            .is_none_or(|(last, at)| last != verb || at.elapsed() >= every)
        {
            self.last = Some((verb, Instant::now()));
            self.progress.update(&format!("{verb}: {text}"));
        }
    }
}

/// The names of the regions that a cut lacks.
pub(crate) fn left_out(cut: &Manifest) -> Vec<&str> {
    let regions = cut.regions.iter().filter(|region| region.is_left_out);
    regions.map(|region| region.name.as_str()).collect()
}

pub(super) fn cut_json(cut: &Manifest) -> Value {
    json!({
        "cut": cut.number, "time": time::show(cut.at), "at": cut.at, "cluster": cut.cluster, "name": cut.name,
        "shards": cut.shard_count(), "bytes": cut.bytes(), "regions": cut.regions,
    })
}

/// Bytes in their largest unit.
pub(super) fn size(bytes: u64) -> String {
    let mut units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")].into_iter();
    match units.find(|(bits, _)| bytes >> bits > 0) {
        Some((bits, unit)) => format!("{:.1} {unit}", bytes as f64 / (1u64 << bits) as f64),
        None => format!("{bytes} B"),
    }
}
