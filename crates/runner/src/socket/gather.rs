//! Collects the outputs that share a confirmation, and a packet to each gateway.
//!
//! RivetKit writes the copies of an event one by one, which takes long in a large room. The first ones leave at once. Each later group
//! may grow to half of those that have left, so the number of groups grows only with the logarithm of the room's size.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;

use super::queue::{Held, Step};
use crate::tunnel::Down;

/// Copies of an event that leave without any wait.
const PROMPT_COPIES: usize = 64;
/// A group ends when no copy has come for so long.
const GAP: Duration = Duration::from_millis(3);
const WAIT_MAX: Duration = Duration::from_millis(50);

/// The event that is leaving.
#[derive(Default)]
pub(super) struct Gather {
    hash: u128,
    /// How many of its copies have left, and when the last did. The same message may be a new event later.
    released: usize,
    last: Option<Instant>,
}

/// The hash of the last output, if the one before is its copy for another client.
fn event_at_end(held: &[Held]) -> Option<u128> {
    let [
        ..,
        (one, Down::Message(before), _),
        (other, Down::Message(last), _),
    ] = held
    else {
        return None;
    };
    (one.id() != other.id() && Arc::ptr_eq(before, last)).then(|| clinch_types::hash_128(&[&last.data]))
}

impl Gather {
    /// The group that begins with this output, and the step that has ended it.
    pub(super) async fn group(
        &mut self,
        first: Held,
        steps: &mut mpsc::UnboundedReceiver<Step>,
    ) -> (Vec<Held>, Option<Step>) {
        let (mut held, mut before, began) = (vec![first], 0, Instant::now());
        loop {
            while let Ok(step) = steps.try_recv() {
                match step {
                    Step::Output(next) => held.push(next),
                    other => return (held, Some(other)),
                }
            }
            let Some(hash) = event_at_end(&held) else {
                return (held, None);
            };
            if hash != self.hash || self.last.is_none_or(|last| last + 4 * GAP < began) {
                (self.hash, self.released) = (hash, 0);
            }
            let is_large = self.released < PROMPT_COPIES || held.len() >= self.released / 2;
            if is_large || held.len() == before || began.elapsed() >= WAIT_MAX {
                (self.released, self.last) = (self.released + held.len(), Some(Instant::now()));
                return (held, None);
            }
            before = held.len();
            Box::pin(tokio::time::sleep(GAP)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::Frame;
    use crate::tunnel::Downlink;

    #[tokio::test(start_paused = true)]
    async fn copies_for_a_large_room_leave_in_few_groups_and_those_for_a_small_one_at_once() {
        for (sockets, groups, delay) in [(80, 2, Duration::ZERO), (10_000, 15, 2 * GAP)] {
            let (sender, mut steps) = mpsc::unbounded_channel();
            let frame = Arc::new(Frame {
                data: vec![1],
                is_binary: true,
            });
            let runner = tokio::spawn(async move {
                for id in 0..sockets {
                    if id % 40 == 0 {
                        tokio::time::sleep(Duration::from_millis(1)).await;
                    }
                    drop(sender.send(Step::Output((
                        Downlink::unread(id),
                        Down::Message(frame.clone()),
                        None,
                    ))));
                }
                Instant::now()
            });
            let (mut gather, mut sizes) = (Gather::default(), Vec::new());
            while let Some(Step::Output(first)) = steps.recv().await {
                sizes.push(gather.group(first, &mut steps).await.0.len() as u64);
            }
            assert!(
                sizes.len() <= groups && sizes.iter().sum::<u64>() == sockets,
                "{sizes:?}"
            );
            assert!(runner.await.unwrap().elapsed() <= delay);
        }
    }
}
