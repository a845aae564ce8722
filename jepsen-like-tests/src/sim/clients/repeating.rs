//! Clients that send one request several times, and compare the responses.

use std::collections::VecDeque;
use std::time::Duration;

use clinch_types::CallRequest;
use rand::RngExt as _;

use super::{Manner, Member, Way};
use crate::doors::Direct;
use crate::history::{Answer, Op, Outcome};
use crate::sim::Broken;

/// Number of answered requests that a late client keeps.
const KEPT_MAX: usize = 64;
/// Number of late copies after each new request, and the timeout of each.
const COPIES: usize = 3;
const COPY_TIMEOUT: Duration = Duration::from_millis(300);

/// A request that had an effect.
struct Answered {
    request: CallRequest,
    key: String,
    op: Op,
    answer: Answer,
}

impl Member {
    pub(super) async fn repeat(mut self, way: Way, manner: Manner) {
        let Some(doors) = way.doors() else { return };
        self.reads = self.reads.min(30);
        let mut kept = VecDeque::new();
        while !self.stopped() {
            let (key, op) = self.draw();
            // Any client can build the request: they share the session and the counter of requests.
            let request = match manner {
                Manner::Late { acknowledges: false } => doors[0].request_to_repeat(&key, op),
                _ => doors[0].request(&key, op),
            };
            let id = self.crew.calls.recorder.invoke(&self.name, &key, op);
            let answer = self.insist(&doors, &request, &key, op).await;
            let answered = answer.is_ok();
            self.learn(&key, &answer);
            self.crew.calls.recorder.complete(id, answer.clone());
            if matches!(manner, Manner::Late { .. }) && answered && op.is_remembered(&answer.list) {
                kept.push_front(Answered {
                    request,
                    key,
                    op,
                    answer,
                });
                kept.truncate(KEPT_MAX);
                self.send_late_copies(&doors, &kept).await;
            }
            self.rest(answered).await;
        }
    }

    async fn send_late_copies(&mut self, doors: &[Direct], kept: &VecDeque<Answered>) {
        for _ in 0..COPIES {
            let old = &kept[self.rng.random_range(0..kept.len())];
            let door = &doors[self.rng.random_range(0..doors.len())];
            if let Ok(again) = door.send(&old.request, COPY_TIMEOUT).await {
                self.compare(&old.key, old.op, &old.answer, &[again]);
            }
        }
    }

    /// Sends one request until there is a response: sometimes to several nodes at once, sometimes again afterwards.
    async fn insist(&mut self, doors: &[Direct], request: &CallRequest, key: &str, op: Op) -> Answer {
        let attempts = self.rng.random_range(3..40);
        let mut perhaps = false;
        let mut error = String::new();
        for _ in 0..attempts {
            let timeout = Duration::from_millis(self.rng.random_range(30..800));
            let (one, two) = (
                self.rng.random_range(0..doors.len()),
                self.rng.random_range(0..doors.len()),
            );
            let twice = self.rng.random_bool(0.3);
            let second = async {
                if twice {
                    Some(doors[two].send(request, timeout).await)
                } else {
                    None
                }
            };
            let (first, second) = tokio::join!(doors[one].send(request, timeout), second);
            let mut answers = Vec::new();
            for result in [Some(first), second].into_iter().flatten() {
                match result {
                    Ok(answer) => answers.push(answer),
                    Err(no) => {
                        perhaps |= no.perhaps;
                        error = no.text;
                    }
                }
            }
            if let Some(answer) = answers.pop() {
                if self.rng.random_bool(0.2) {
                    let again = doors[self.rng.random_range(0..doors.len())]
                        .send(request, timeout)
                        .await;
                    answers.extend(again.ok());
                }
                self.compare(key, op, &answer, &answers);
                return answer;
            }
            let pause = self.rng.random_range(1..60);
            tokio::time::sleep(Duration::from_millis(pause)).await;
        }
        Answer::error(perhaps, error)
    }

    /// G5: a repeated request receives the first response. Requests without a change are not recorded, so they may run
    /// again.
    fn compare(&self, key: &str, op: Op, first: &Answer, others: &[Answer]) {
        if !op.is_remembered(&first.list) {
            return;
        }
        for other in others {
            let same_version = |a: &Answer| a.meta.as_ref().map(|m| m.version);
            let same_value = other.outcome == first.outcome && other.list == first.list;
            if !same_value || same_version(other) != same_version(first) {
                self.crew.broken.lock().push(Broken {
                    law: "A5 exactly once (G5)".into(),
                    text: format!(
                        "{} called {op:?} of {key} with one request id, and received {} and {}",
                        self.name,
                        told(first),
                        told(other)
                    ),
                });
            }
        }
    }
}

fn told(answer: &Answer) -> String {
    match (answer.outcome, &answer.meta) {
        (Outcome::Ok(value), Some(meta)) => format!("{value} (version {})", meta.version),
        (outcome, _) => format!("{outcome:?}"),
    }
}
