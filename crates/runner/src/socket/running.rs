//! Asks the preload about the work of an actor that only its runner knows: actions over connections, firings and the steps of workflows.
//!
//! Invariant: the answer is only a reason to delay a move, so it waits for no commit. A runner that does not know the question refuses it
//! without calling the program, which counts as no work.

use std::time::Duration;

use clinch_types::WallMs;
use tokio::time::Instant;

use crate::protocol::{Headers, Output, RequestHead, TunnelId};

/// The preload answers with the age of the oldest work in ms, or with an empty body. It leaves out work that is past its timeout.
pub(super) const PATH: &str = "/inspector/clinch-running";
/// For how long an answer holds.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// The header of an actor's call with the time at which the first work of that chain of calls has begun.
const CAUSE: &str = "x-clinch-cause";

/// The header of the question with the key of the runner. RivetKit gives the preload the same path for a caller's raw request, which lacks it.
const RUNNER: &str = "x-clinch-runner";

/// RivetKit does not tell the preload the key of its runner, which it needs to drain it. So it asks the question itself, through a gateway.
pub(super) fn name_runner(head: &mut RequestHead, key: &str) {
    head.headers
        .retain(|(name, _)| !name.eq_ignore_ascii_case(RUNNER));
    if head.path == PATH {
        head.headers.push((RUNNER.to_owned(), key.to_owned()));
    }
}

/// Whether an actor has made this request for work that had begun by this time.
pub(super) fn is_caused_by(headers: &Headers, time: WallMs) -> bool {
    headers
        .iter()
        .any(|(name, value)| name == CAUSE && value.parse::<u64>().is_ok_and(|began| began <= time.0))
}

/// With a last cause, the question says that the actor finishes. The preload then holds back the calls that the node does not see.
pub(super) fn question_headers(key: &str, last_cause: Option<WallMs>) -> Headers {
    let mut headers = vec![(RUNNER.to_owned(), key.to_owned())];
    headers.extend(last_cause.map(|last| (CAUSE.to_owned(), last.0.to_string())));
    headers
}

/// What one generation knows.
#[derive(Clone, Copy, Default)]
pub(super) enum RunningWork {
    #[default]
    Unknown,
    Asked(TunnelId, Instant),
    Answered {
        at: Instant,
        /// When the oldest work has begun.
        oldest: Option<Instant>,
    },
}

impl RunningWork {
    /// Whether work may still run that had begun by this time. `ask` sends the question.
    pub(super) fn has_any_from(&mut self, time: Instant, ask: impl FnOnce() -> TunnelId) -> bool {
        match *self {
            Self::Answered { at, oldest } if at.elapsed() < PAUSE => {
                oldest.is_some_and(|began| began <= time)
            }
            Self::Asked(..) => true,
            Self::Unknown | Self::Answered { .. } => {
                *self = Self::Asked(ask(), Instant::now());
                true
            }
        }
    }

    /// Makes the next look ask again.
    pub(super) fn forget_answer(&mut self) {
        if matches!(self, Self::Answered { .. }) {
            *self = Self::Unknown;
        }
    }

    /// Whether the question has had no answer for this long, as from a runner that is blocked.
    pub(super) fn is_silent(&self, patience: Duration) -> bool {
        matches!(self, Self::Asked(_, at) if at.elapsed() >= patience)
    }

    /// Returns whether this message of the runner is the answer.
    pub(super) fn take(&mut self, id: TunnelId, output: &Output) -> bool {
        let asked = match *self {
            Self::Asked(own, asked) if own == id => asked,
            _ => return false,
        };
        let age: Option<u64> = match output {
            Output::Response(head) if head.status == 200 => std::str::from_utf8(&head.body)
                .ok()
                .and_then(|text| text.parse().ok()),
            Output::Response(_) | Output::Abort => None,
            _ => return false,
        };
        let oldest = age.map(|ms| asked.checked_sub(Duration::from_millis(ms)).unwrap_or(asked));
        let at = Instant::now();
        *self = Self::Answered { at, oldest };
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::ResponseHead;

    #[test]
    fn only_a_call_for_earlier_work_counts_as_caused() {
        for (name, value, is_caused) in [
            (CAUSE, "5", true),
            (CAUSE, "6", false),
            (CAUSE, "", false),
            ("other", "5", false),
        ] {
            let headers: Headers = vec![(name.to_owned(), value.to_owned())];
            assert_eq!(is_caused_by(&headers, WallMs(5)), is_caused, "{name} {value}");
        }
    }

    #[test]
    fn running_work_delays_a_move_only_if_it_has_begun_before() {
        let hour = Duration::from_secs(3600);
        for (status, body, shift, delays) in [
            (200, "0", hour, true),
            (200, "0", Duration::ZERO, false),
            (200, "", hour, false),
            (401, "5", hour, false),
        ] {
            let time = Instant::now() + shift;
            let mut work = RunningWork::Asked(TunnelId(1), Instant::now() + hour / 2);
            assert!(work.has_any_from(time, || TunnelId(2)));
            let answer = Output::Response(ResponseHead {
                status,
                headers: Vec::new(),
                body: body.into(),
                has_chunks: false,
            });
            assert!(!work.take(TunnelId(2), &answer));
            assert!(work.take(TunnelId(1), &answer));
            // The answer must not expire on a slow machine.
            if let RunningWork::Answered { at, .. } = &mut work {
                *at += hour;
            }
            assert_eq!(work.has_any_from(time, || TunnelId(2)), delays, "{status} {body}");
            work.forget_answer();
            assert!(work.has_any_from(time, || TunnelId(2)));
            work.forget_answer();
            assert!(work.take(TunnelId(2), &answer));
        }
    }
}
