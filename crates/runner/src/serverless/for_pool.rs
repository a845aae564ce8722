//! One request for all actors of a pool, as RivetKit expects before 2.3. An ordinary runner connects while it lasts.
//!
//! Invariant: the node drains that runner before it ends the request, because the host may then stop the process.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::handler::Handler;
use super::{CONNECT_MAX, ENDED_EARLY, HAND_OVER, not_connected};
use crate::directory::{RunnerInfo, RunnerStatus};
use crate::protocol::bare::Reader;
use crate::runners::Runners;

/// How long a runner without actors stays.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// Time between two checks of the runner.
const CHECK: Duration = Duration::from_millis(200);
/// Bytes of the first line of the response.
const LINE_MAX: usize = 1024;
/// The runner requires a number of slots, and only reports it back.
const SLOTS: &str = "100000";

/// Is set when the runner of a request has connected, or will not.
pub(super) type Connected = Arc<SetOnce<Result<(), String>>>;

impl Handler {
    /// Sends the request unless one is under way, and waits for its runner.
    pub(crate) async fn ask_for_runner(self: Arc<Self>, runners: &Arc<Runners>) -> Result<(), String> {
        let spawn = || {
            let (connected, handler) = (Connected::default(), self.clone());
            let request = PoolRequest {
                runners: runners.clone(),
                handler,
            };
            runners
                .tasks
                .spawn_until_stop(Box::pin(request.run(connected.clone())));
            connected
        };
        let connected = self.request.lock().get_or_insert_with(spawn).clone();
        connected.wait().await.clone()
    }
}

struct PoolRequest {
    runners: Arc<Runners>,
    handler: Arc<Handler>,
}

impl PoolRequest {
    async fn run(self, connected: Connected) {
        let hand_over = Instant::now() + self.handler.time_to_hand_over();
        let sent = timeout(CONNECT_MAX, self.send()).await;
        let (key, mut body) = match sent.unwrap_or_else(|_| Err(not_connected(&self.handler.pool))) {
            Ok(sent) => sent,
            Err(problem) => {
                *self.handler.request.lock() = None;
                return drop(connected.set(Err(problem)));
            }
        };
        drop(connected.set(Ok(())));
        tokio::select! {
            biased;
            () = async { while let Some(Ok(_)) = body.frame().await {} } => {}
            _ = timeout_at(hand_over, self.until_unused(&key)) => {}
        }
        *self.handler.request.lock() = None;
        let Some(runner) = self.runner(&key) else { return };
        self.runners.drain(&runner).await;
        let drained = async {
            while self
                .runner(&key)
                .is_some_and(|now| now.actors > 0 || now.status != RunnerStatus::Draining)
            {
                sleep(CHECK).await;
            }
        };
        drop(timeout(HAND_OVER, drained).await);
        // Not every web server tells RivetKit that the request has ended.
        self.runners.evict(&runner).await;
    }

    /// Returns the key of the runner when this node lists it, and the rest of the response.
    async fn send(&self) -> Result<(String, Incoming), String> {
        let Handler {
            namespace, pool, to, ..
        } = &*self.handler;
        let headers = [
            ("x-rivet-endpoint", to.endpoint.as_str()),
            ("x-rivet-runner-name", pool),
            ("x-rivet-namespace-name", namespace),
            ("x-rivet-total-slots", SLOTS),
        ];
        let (mut body, mut text) = (
            self.runners.web.send(to, "/start", &headers, None).await?,
            Vec::new(),
        );
        while !text.contains(&b'\n') && text.len() < LINE_MAX {
            let frame = body.frame().await.and_then(Result::ok).ok_or(ENDED_EARLY)?;
            text.extend(frame.into_data().unwrap_or_default());
        }
        let key = key_in(&text).ok_or("its serverless runner has not answered /start as RivetKit does")?;
        let mut changes = self.runners.directory.changes();
        while self.runner(&key).is_none() && changes.changed().await.is_ok() {}
        Ok((key, body))
    }

    fn runner(&self, key: &str) -> Option<RunnerInfo> {
        let all = self.runners.list(Some(&self.handler.namespace));
        all.into_iter().find(|runner| runner.key == key)
    }

    /// Waits until the runner is idle, takes no more actors, or is gone.
    async fn until_unused(&self, key: &str) {
        let mut used = Instant::now();
        while used.elapsed() < IDLE_MAX
            && let Some(runner) = self
                .runner(key)
                .filter(|runner| runner.status != RunnerStatus::Draining)
        {
            if runner.actors > 0 {
                used = Instant::now();
            }
            sleep(CHECK).await;
        }
    }
}

/// The first event of the response has a version, a tag and the key of the runner.
fn key_in(response: &[u8]) -> Option<String> {
    let line = response.split(|byte| *byte == b'\n').next()?;
    let event = STANDARD.decode(line.strip_prefix(b"data:")?.trim_ascii()).ok()?;
    Some(Reader::new(event.get(3..)?).str().ok()?.to_owned())
}
