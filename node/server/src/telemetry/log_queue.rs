//! The lines of the log on their way to stderr. A thread of its own writes them, because the reader of stderr may hang.
//!
//! Invariant: adding a line never waits for stderr. A line that finds no room is counted, and the log says so in its place. Audit lines have
//! room that other lines cannot take.
//! Not here: the format and the filter (`log`).

use std::collections::VecDeque;
use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use metrics::counter;
use parking_lot::{Condvar, Mutex};

use super::metric_names::LOG_LINES_DROPPED;

/// Bytes of waiting lines, from which only audit lines are added.
const WAITING_MAX: usize = 8 << 20;
/// The further bytes for audit lines.
const AUDIT_RESERVE: usize = 4 << 20;
/// Nothing waits for an output that has made no progress for this time.
const PATIENCE: Duration = Duration::from_secs(1);
/// The longest flush.
const FLUSH_MAX: Duration = Duration::from_secs(5);

/// What a line is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Audit,
    Other,
}

impl Kind {
    pub(super) fn count_dropped(self, lines: u64) {
        let kind = match self {
            Self::Audit => "audit",
            Self::Other => "other",
        };
        counter!(LOG_LINES_DROPPED, "kind" => kind).increment(lines);
    }
}

enum Entry {
    Line(String),
    /// Lines that were dropped here.
    Gap {
        lines: u64,
        audit_lines: u64,
    },
}

#[derive(Default)]
struct State {
    entries: VecDeque<Entry>,
    bytes: usize,
    /// The numbers of entries that were ever added, and written.
    added: u64,
    written: u64,
    writing_since: Option<Instant>,
    /// Since when entries have waited without a break.
    behind_since: Option<Instant>,
}

/// See the module.
#[derive(Default)]
pub(super) struct LogQueue {
    state: Mutex<State>,
    has_entry: Condvar,
    has_written: Condvar,
}

#[expect(
    clippy::disallowed_methods,
    reason = "the log of a process is outside of every simulation"
)]
fn now() -> Instant {
    Instant::now()
}

impl LogQueue {
    /// Starts the thread, which runs until the process ends.
    pub(super) fn start(output: impl Write + Send + 'static) -> std::io::Result<Arc<Self>> {
        let queue = Arc::<Self>::default();
        let written = queue.clone();
        std::thread::Builder::new()
            .name("clinch-log".into())
            .spawn(move || written.write_to(output))?;
        Ok(queue)
    }

    /// Adds a line with its line end.
    pub(super) fn add(&self, kind: Kind, line: String) {
        let is_audit = kind == Kind::Audit;
        let mut state = self.state.lock();
        let has_room = state.bytes < WAITING_MAX + if is_audit { AUDIT_RESERVE } else { 0 };
        let audit_lines = u64::from(is_audit);
        if has_room {
            state.bytes += line.len() + size_of::<Entry>();
            state.push(Entry::Line(line));
        } else if let Some(Entry::Gap {
            lines,
            audit_lines: of_gap,
        }) = state.entries.back_mut()
        {
            (*lines, *of_gap) = (*lines + 1, *of_gap + audit_lines);
        } else {
            state.push(Entry::Gap {
                lines: 1,
                audit_lines,
            });
        }
        drop(state);
        self.has_entry.notify_one();
        if !has_room {
            kind.count_dropped(1);
        }
    }

    /// For how long the present write has lasted.
    pub(super) fn stalled(&self) -> Duration {
        let since = self.state.lock().writing_since;
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Waits until the lines that were added so far are written, unless the output has stalled.
    pub(super) fn flush(&self) {
        let end = now() + FLUSH_MAX;
        self.wait(|state| end.min(state.writing_since.unwrap_or_else(now) + PATIENCE));
    }

    /// Whether the lines that were added so far are written soon. An output that is behind causes no wait.
    pub(super) fn keeps_up(&self) -> bool {
        self.wait(|state| state.behind_since.unwrap_or_else(now) + PATIENCE)
    }

    fn wait(&self, deadline: impl Fn(&State) -> Instant) -> bool {
        let mut state = self.state.lock();
        let wanted = state.added;
        while state.written < wanted {
            let until = deadline(&state);
            if until <= now() {
                return false;
            }
            self.has_written.wait_until(&mut state, until);
        }
        true
    }

    fn write_to(&self, mut output: impl Write) {
        loop {
            let mut state = self.state.lock();
            self.has_entry
                .wait_while(&mut state, |state| state.entries.is_empty());
            let line = match state.entries.pop_front() {
                Some(Entry::Line(line)) => {
                    state.bytes -= line.len() + size_of::<Entry>();
                    line
                }
                Some(Entry::Gap { lines, audit_lines }) => format!(
                    "ERROR clinch::log: lines are missing here, because stderr did not take them in time lines={lines} audit_lines={audit_lines}\n"
                ),
                None => continue,
            };
            state.writing_since = Some(now());
            drop(state);
            // One write for each line, since other processes may share the pipe. The program goes on when its reader has ended.
            let _reader_has_ended = output.write_all(line.as_bytes());
            let mut state = self.state.lock();
            (state.written, state.writing_since) = (state.written + 1, None);
            if state.written == state.added {
                state.behind_since = None;
            }
            self.has_written.notify_all();
        }
    }
}

impl State {
    fn push(&mut self, entry: Entry) {
        self.entries.push_back(entry);
        self.added += 1;
        self.behind_since.get_or_insert_with(now);
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};

    use super::*;

    #[test]
    fn unread_log_keeps_audit_lines_longest_and_names_all_that_it_has_dropped() {
        let (reader, writer) = std::io::pipe().unwrap();
        let queue = LogQueue::start(writer).unwrap();
        let line = |word: &str| format!("{word}{}\n", " ".repeat(1 << 20));
        // No pipe has room for this line.
        queue.add(Kind::Other, line("first"));
        queue.flush();
        assert!(!queue.keeps_up() && queue.stalled() >= PATIENCE);
        for (kind, word, count) in [
            (Kind::Other, "other", 11),
            (Kind::Audit, "audit", 6),
            (Kind::Other, "other", 1),
        ] {
            (0..count).for_each(|_| queue.add(kind, line(word)));
        }
        let lines = BufReader::new(reader).lines().take(15);
        let ends = Vec::from_iter(lines.map(|line| {
            line.unwrap()
                .trim_end()
                .rsplit("time ")
                .next()
                .unwrap()
                .to_owned()
        }));
        let expected = [
            &["first"][..],
            &["other"; 8],
            &["lines=3 audit_lines=0"],
            &["audit"; 4],
            &["lines=3 audit_lines=2"],
        ];
        assert_eq!(ends, expected.concat());
    }
}
