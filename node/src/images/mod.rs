//! The client's side of images: exports actors from a cluster or a backup, checks an image, and imports it.
//!
//! An image has any number of actors. Each begins with a row that has an empty key and its [`Identity`](clinch_shard::images::Identity).
//! Invariant: the cluster and chance are reached only through [`Owners`], and an image is any reader or writer. So a command, a node and
//! a simulation run the same code.
//! Not here: the owner's side (`clinch-shard`), the blocks of the file (`clinch-backup`), the commands (`crate::cli`).

pub(crate) mod export;
pub(crate) mod import;

use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_client::{RoutedCall, Router};
use clinch_shard::images::{Name, Reply, Step};
use clinch_types::{ActorError, CallError, CallOp, CreateSpec, Target, code, codec, group};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

/// The first and the longest pause before a step is repeated.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// How long a command that has failed tries to tell the owner. Otherwise its export or stage expires.
const CANCEL_MAX: Duration = Duration::from_secs(2);
/// Bytes up to which a temporary file is in memory.
const IN_MEMORY_MAX: usize = 16 << 20;

/// A file without a name.
pub(crate) fn scratch() -> tempfile::SpooledTempFile {
    tempfile::spooled_tempfile(IN_MEMORY_MAX)
}

/// A step for the owner of a key.
#[derive(Debug, Encode, Decode)]
pub(crate) struct Request {
    pub(crate) name: Name,
    pub(crate) ticket: u128,
    pub(crate) step: Step,
}

impl Request {
    /// Sends it to the owner of its key.
    pub(crate) async fn route(&self, router: &Router, timeout: Duration) -> Result<Reply, CallError> {
        let Self { name, ticket, step } = self;
        // A key without an actor gets the region of the id, to which calls by id go. Later steps must leave it there.
        let create = match step {
            Step::Watch | Step::Read(_) | Step::Stage(..) | Step::Finish(_) | Step::Cancel => None,
            Step::Check(plan) | Step::Begin(plan) => {
                let (born, homes) = (plan.keeps.map(|(id, _)| id.region()), router.maps().1);
                let region = born.filter(|born| homes.has_shards_in(*born) && !homes.is_given_up(*born));
                Some(CreateSpec { input: None, region })
            }
        };
        let target = Target::Key {
            namespace: name.namespace.clone(),
            name: name.actor_type.clone(),
            key: name.key.clone(),
            create,
        };
        let request = codec::encode(&(ticket, step)).map_err(malformed)?;
        let call = RoutedCall {
            timeout: Some(timeout),
            ..RoutedCall::new(target, CallOp::Image { request })
        };
        let output = Box::pin(router.call(call)).await?.output;
        Ok(codec::decode(&output).map_err(malformed)?)
    }

    /// Its route. Only the first step of an export or an import leaves an audit line.
    pub(crate) fn path(&self) -> &'static str {
        match self.step {
            Step::Watch => "/cluster/images/export",
            Step::Begin(_) => "/cluster/images/import",
            _ => "/cluster/images/step",
        }
    }
}

/// The error for a step or a reply that cannot be encoded or decoded.
pub(crate) fn malformed(error: codec::CodecError) -> ActorError {
    ActorError::new(
        group::MESSAGE,
        "malformed",
        format!("{error}: the command and all nodes need the same release"),
    )
}

/// The way to the owners of a cluster.
pub(crate) trait Owners: Sync {
    /// Sends a step once.
    fn send<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<Reply, ActorError>>;

    /// A random number.
    fn draw_ticket(&self) -> u128;

    /// How long a step is repeated while the cluster cannot answer.
    fn patience(&self) -> Duration;
}

/// Whether the same step may succeed later.
fn may_pass(error: &ActorError) -> bool {
    matches!(
        &*error.code,
        code::SERVICE_UNAVAILABLE
            | code::REQUEST_TIMEOUT
            | code::OVERLOADED
            | "rate_limit"
            | "incoming_timed_out"
    )
}

/// One export or import.
struct Session<'a> {
    owners: &'a dyn Owners,
    name: &'a Name,
    ticket: u128,
}

impl<'a> Session<'a> {
    fn new(owners: &'a dyn Owners, name: &'a Name) -> Self {
        Self {
            owners,
            name,
            ticket: owners.draw_ticket(),
        }
    }

    /// Repeats a step until it is done or refused.
    async fn ask(&self, step: Step) -> Result<Reply, ActorError> {
        let request = Request {
            name: self.name.clone(),
            ticket: self.ticket,
            step,
        };
        let (mut answered, mut pause) = (Instant::now(), PAUSE_MIN);
        loop {
            match self.owners.send(&request).await {
                Ok(Reply::Wait | Reply::Runs) => answered = Instant::now(),
                Err(error) if may_pass(&error) && answered.elapsed() < self.owners.patience() => {}
                answer => return answer,
            }
            tokio::time::sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }

    async fn cancel(&self) {
        drop(tokio::time::timeout(CANCEL_MAX, self.ask(Step::Cancel)).await);
    }
}
