//! An operator who takes backups, sets the namespace of the shop back to their cuts, and sometimes undoes that.
//!
//! The steps are those of `clinch namespaces restore`. Many commands are killed, and each that fails is run again.

use std::collections::BTreeSet;
use std::convert::identity;
use std::io::Cursor;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clinch::simulate::internal_images::namespace::{NamespaceCut, NamespaceImage};
use clinch::simulate::internal_images::{Owners, Reply, Request, malformed, replace};
use clinch_backup::{Archive, Event, back_up};
use clinch_test_support::HttpResponse;
use clinch_types::{ActorError, Clock, Version, code, codec, group};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{Known, NAMESPACE};
use crate::sim::backups::command::{Gateways, Memory, options};

/// How long a command waits for a cluster that cannot answer.
const PATIENCE: Duration = Duration::from_secs(10);
const AGAIN: Duration = Duration::from_millis(200);

/// The shop at one cut.
#[derive(Clone)]
pub(super) struct Image {
    bytes: Vec<u8>,
    /// The sales that it must have.
    certain: BTreeSet<i64>,
}

/// The stage of a restore in which its command is killed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kill {
    Stopped,
    Saved,
    /// Before the first deletion.
    Advanced,
    Clearing,
    Filling,
}

/// One command's way to the owners.
struct Command<'a> {
    operator: &'a Operator,
    kill: Option<Kill>,
    /// Cancelled when the command is in that stage.
    reached: CancellationToken,
}

impl Command<'_> {
    fn reach(&self, stage: Kill) {
        if self.kill == Some(stage) {
            self.reached.cancel();
        }
    }
}

impl Owners for Command<'_> {
    fn send<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<Reply, ActorError>> {
        Box::pin(async move {
            let message = codec::encode(request).map_err(malformed)?;
            let answer = self
                .operator
                .gateways
                .exchange(request.path(), message.into())
                .await;
            if matches!(request, Request::Advance(..)) {
                self.reach(Kill::Advanced);
                self.reach(Kill::Clearing);
            }
            codec::decode(&answer.map_err(|error| {
                refusal(&error).unwrap_or_else(|| {
                    ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, error.to_string())
                })
            })?)
            .map_err(malformed)
        })
    }

    fn draw_ticket(&self) -> u128 {
        self.operator.rng.lock().random()
    }

    fn patience(&self) -> Duration {
        PATIENCE
    }
}

/// The error that a gateway has answered with.
fn refusal(error: &anyhow::Error) -> Option<ActorError> {
    let body: serde_json::Value = serde_json::from_slice(&error.downcast_ref::<HttpResponse>()?.body).ok()?;
    Some(ActorError::new(
        body["group"].as_str()?,
        body["code"].as_str()?,
        body["message"].as_str()?,
    ))
}

pub(super) struct Operator {
    pub(super) gateways: Arc<Gateways>,
    pub(super) clock: Box<dyn Clock>,
    pub(super) rng: Mutex<StdRng>,
    pub(super) known: Arc<Mutex<Known>>,
    pub(super) stop: Arc<AtomicBool>,
}

impl Operator {
    fn below(&self, end: u64) -> u64 {
        self.rng.lock().random_range(0..end)
    }

    async fn read(&self, stopped: Option<Version>) -> Result<NamespaceCut> {
        let (target, mut options) = (Memory::default(), options(&*self.clock, false, 0));
        options.patience = PATIENCE;
        let stored = Mutex::new(None);
        let report = |event: Event<'_>| {
            if let Event::Stored { cut, .. } = event {
                *stored.lock() = Some(cut.clone());
            }
        };
        Box::pin(back_up(&*self.gateways, &target, &options, &report)).await?;
        let cut = stored.into_inner().context("the backup has stored no cut")?;
        NamespaceCut::read(Archive::new(&target), &cut, NAMESPACE, stopped).await
    }

    fn write(&self, cut: &NamespaceCut, certain: BTreeSet<i64>) -> Result<Image> {
        let mut bytes = Vec::new();
        let damaged = cut.write(&mut bytes);
        let is_whole = damaged.as_ref().is_ok_and(Vec::is_empty);
        if !is_whole {
            self.known
                .lock()
                .problem
                .get_or_insert(format!("an image lacks actors: {damaged:?}"));
        }
        ensure!(is_whole, "no image was written");
        Ok(Image { bytes, certain })
    }

    pub(super) async fn export(&self) -> Result<Image> {
        let certain = self.known.lock().certain.clone();
        self.write(&self.read(None).await?, certain)
    }

    /// Works until the faults end, and leaves the namespace open.
    pub(super) async fn run(self, mut image: Image) {
        let mut undo = None;
        loop {
            sleep(Duration::from_millis(1000 + self.below(4000))).await;
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            undo = self
                .restore(
                    &undo
                        .filter(|_| self.below(4) == 0)
                        .unwrap_or_else(|| image.clone()),
                )
                .await;
            sleep(Duration::from_millis(self.below(4000))).await;
            if !self.stop.load(Ordering::Relaxed) && self.below(3) > 0 {
                image = self.export().await.unwrap_or(image);
            }
        }
    }

    /// Repeats the command until it succeeds. Returns the image that undoes it.
    async fn restore(&self, image: &Image) -> Option<Image> {
        self.known.lock().begin_restore();
        let kills = [
            Kill::Stopped,
            Kill::Saved,
            Kill::Advanced,
            Kill::Advanced,
            Kill::Advanced,
            Kill::Clearing,
            Kill::Filling,
        ];
        let (mut undo, mut kill) = (None, kills.get(self.below(9) as usize).copied());
        loop {
            let command = Command {
                operator: self,
                kill,
                reached: CancellationToken::new(),
            };
            let killed = async {
                command.reached.cancelled().await;
                let within_ms = match command.kill {
                    Some(Kill::Advanced) => 1,
                    Some(Kill::Clearing | Kill::Filling) => 300,
                    _ => 30,
                };
                sleep(Duration::from_millis(self.below(within_ms))).await;
            };
            tokio::select! {
                biased;
                () = killed => kill = None,
                done = Box::pin(self.replace(&command, image, &mut undo)) => match done {
                    Ok(()) => break,
                    Err(error) => {
                        let mut known = self.known.lock();
                        known.fired.add("namespace-restore-failed", 1);
                        known.last_error = Some(format!("{error:#}"));
                    }
                },
            }
            sleep(AGAIN).await;
        }
        let mut known = self.known.lock();
        known.fired.add(
            "namespace-restore-under-faults",
            (!self.stop.load(Ordering::Relaxed)).into(),
        );
        known.end_restore(image.certain.clone());
        undo
    }

    async fn replace(&self, command: &Command<'_>, image: &Image, undo: &mut Option<Image>) -> Result<()> {
        let mut image = NamespaceImage::open(Cursor::new(image.bytes.clone()), |_| {})?;
        let read = |version| {
            command.reach(Kill::Stopped);
            self.read(Some(version))
        };
        let save = |present: Option<&NamespaceCut>| {
            if let Some(present) = present {
                let certain = self.known.lock().certain.clone();
                // The first counts: a command that was killed may have been done.
                undo.get_or_insert(self.write(present, certain)?);
            } else {
                self.known.lock().fired.add("namespace-restore-continued", 1);
            }
            command.reach(Kill::Saved);
            Ok(())
        };
        let emptied = replace::empty(command, image.check(command).await?, read, save, identity).await;
        let version = emptied.map_err(|(_, error)| error)?;
        command.reach(Kill::Filling);
        image.fill(command, version, |_| {}).await?;
        self.known.lock().fired.add("send-restored", image.totals.sends);
        Ok(())
    }
}
