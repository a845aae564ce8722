//! Lets the small steps of several actors share a request. They then reach their owners together, and share commits.
//!
//! Invariant: a step that a bundle has not answered is sent alone, and each step may be repeated.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clinch_client::HttpClient;
use clinch_server::internal::images::Request;
use clinch_shard::images::{Name, Reply, Step};
use clinch_types::{ActorError, codec};
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Bytes of a request that may join a bundle.
const STEP_BYTES_MAX: usize = 8 << 10;
/// How long the first step waits for others.
const GATHER: Duration = Duration::from_millis(2);
/// A bundle is as slow as its slowest step, and the holds of the other actors must not expire meanwhile.
const ANSWER_MAX: Duration = Duration::from_secs(2);

type Answer = Result<Reply, ActorError>;
type Waiting = ((Name, u128, Step), oneshot::Sender<Answer>);

/// See the module.
#[derive(Default)]
pub(super) struct Bundles {
    waiting: Mutex<Vec<Waiting>>,
    /// Set when a bundle has failed or was late.
    is_off: AtomicBool,
}

impl Bundles {
    /// The answer to a request of so many bytes. `None` if it must be sent alone.
    pub(super) async fn send(
        self: &Arc<Self>,
        client: &HttpClient,
        request: &Request,
        bytes: usize,
    ) -> Option<Answer> {
        let Request::Actor { name, ticket, step } = request else {
            return None;
        };
        if bytes > STEP_BYTES_MAX || request.is_audited() || self.is_off.load(Ordering::Relaxed) {
            return None;
        }
        let (sender, answer) = oneshot::channel();
        let is_first = {
            let mut waiting = self.waiting.lock();
            waiting.push(((name.clone(), *ticket, step.clone()), sender));
            waiting.len() == 1
        };
        if is_first {
            tokio::spawn(self.clone().post(client.clone()));
        }
        answer.await.ok()
    }

    async fn post(self: Arc<Self>, client: HttpClient) {
        tokio::time::sleep(GATHER).await;
        let waiting = std::mem::take(&mut *self.waiting.lock());
        if waiting.len() == 1 {
            return;
        }
        let (steps, senders): (Vec<_>, Vec<_>) = waiting.into_iter().unzip();
        let request = Request::Bundle(steps);
        let answers = async {
            let message = codec::encode(&request).ok()?;
            let answers = client.post_bytes(request.path(), message.into()).await.ok()?;
            codec::decode::<Vec<Answer>>(&answers).ok()
        };
        let Ok(Some(answers)) = tokio::time::timeout(ANSWER_MAX, answers).await else {
            return self.is_off.store(true, Ordering::Relaxed);
        };
        for (sender, answer) in senders.into_iter().zip(answers) {
            // The renewal of a hold may no longer be awaited.
            drop(sender.send(answer));
        }
    }
}
