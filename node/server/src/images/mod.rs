//! The client's side of images: exports actors and namespaces from a cluster or a backup, checks an image, and imports it.
//!
//! Invariant: the cluster and chance are reached only through [`Owners`], and an image is any reader or writer. So a command, a node and
//! a simulation run the same code.
//! Not here: the owner's side (`clinch-shard`), the blocks of the file (`clinch-backup`), the commands (`clinch-cli`).

pub mod database;
pub mod edit;
mod erased;
pub mod export;
pub mod file;
pub mod import;
pub mod namespace;
pub mod past;
pub mod replace;
pub mod session;

use std::time::Duration;

use bincode::{Decode, Encode};

use clinch_shard::images::{Fill, Name, Reply, Step};
use clinch_types::{ActorError, RegionId, Slot, Version, code, codec, group};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

const STEP_PATH: &str = "/cluster/images/step";
/// The first and the longest pause before a step is repeated.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// Bytes of rows in one request, unless it has only one. Proxies often refuse more than a MiB.
const PART_BYTES: usize = 512 << 10;
/// What each row counts beyond its length.
const ROW_BYTES: usize = 128;
/// Small actors that are read or imported at once, so that their steps share commits.
pub const ACTORS_AT_ONCE: usize = 32;
/// Bytes of rows up to which an actor is small.
const SMALL_BYTES: usize = 256 << 10;
/// Bytes up to which a temporary file is in memory.
const IN_MEMORY_MAX: usize = 16 << 20;

/// A file without a name.
pub fn scratch() -> tempfile::SpooledTempFile {
    tempfile::spooled_tempfile(IN_MEMORY_MAX)
}

/// What a command asks a gateway.
#[derive(Debug, Encode, Decode)]
pub enum Request {
    /// A step for the owner of a key.
    Actor { name: Name, ticket: u128, step: Step },
    /// Begins or continues the import of a namespace → its [`Reply::Version`], or [`Reply::Wait`].
    Close(Closing),
    /// A step for the owner of a slot.
    Fill(Slot, Fill),
    /// Ends the import of a namespace that has this version, or any → [`Reply::Ready`] or [`Reply::Wait`].
    Open(String, Option<Version>),
    /// Closes a namespace that may have actors → the [`Reply::Version`] while it is unchanged, [`Reply::Interrupted`] or [`Reply::Wait`].
    Stop(Closing),
    /// As [`Request::Close`], in place of the import with this version.
    Advance(Closing, Version),
    /// → the [`Reply::Slots`] of a namespace's regions, or [`Reply::Wait`] during a split.
    Shards(String),
    /// A step for one of these shards.
    InShard((RegionId, Slot), Fill),
    /// Several [`Request::Actor`] that are not audited → the reply or the error of each. Release 0.1.3 refuses it.
    Bundle(Vec<(Name, u128, Step)>),
}

/// What the cluster must know of the image of a namespace.
#[derive(Debug, Clone, Encode, Decode)]
pub struct Closing {
    pub(crate) namespace: String,
    /// The region of its ids, unless they have several.
    pub(crate) region: Option<RegionId>,
    /// Its checksum, or a stage of [`replace`].
    pub(crate) image: u128,
    /// The highest version of its actors.
    pub(crate) highest: Version,
}

impl Request {
    /// Its route. Those that only carry data leave no audit line.
    pub fn path(&self) -> &'static str {
        match self {
            Self::Actor {
                step: Step::Watch, ..
            } => "/cluster/images/export",
            Self::Actor {
                step: Step::Begin(_), ..
            }
            | Self::Close(_)
            | Self::Stop(_)
            | Self::Advance(..)
            | Self::Open(..) => "/cluster/images/import",
            Self::Actor { .. } | Self::Fill(..) | Self::Shards(_) | Self::InShard(..) | Self::Bundle(_) => {
                STEP_PATH
            }
        }
    }

    /// Whether it leaves an audit line.
    pub fn is_audited(&self) -> bool {
        self.path() != STEP_PATH
    }

    /// Repeats it until it is done or refused.
    pub async fn ask(self, owners: &dyn Owners) -> Result<Reply, ActorError> {
        let (mut answered, mut pause) = (Instant::now(), PAUSE_MIN);
        loop {
            match owners.send(&self).await {
                Ok(Reply::Wait | Reply::Runs) => answered = Instant::now(),
                Err(error) if may_pass(&error) && answered.elapsed() < owners.patience() => {}
                answer => return answer,
            }
            tokio::time::sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }
}

/// The error for a step or a reply that cannot be encoded or decoded.
pub fn malformed(error: codec::CodecError) -> ActorError {
    crate::debug!(%error, "a step of an export or import cannot be read");
    ActorError::new(
        group::MESSAGE,
        "malformed",
        "a message cannot be read: the command and all nodes need the same release",
    )
}

/// The way to the owners of a cluster.
pub trait Owners: Sync {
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
