//! What an operator asks about sends that have not arrived, and the answer. Commands, gateway and shards share these types.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{ActorId, WallMs};

/// Names one send: its sender, and its number there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct SendId {
    /// The sender.
    pub source: ActorId,
    /// It grows with each send of that actor.
    pub number: u64,
}

impl fmt::Display for SendId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.source, self.number)
    }
}

impl FromStr for SendId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = text.split_once('-');
        let id = parts.and_then(|(source, number)| {
            Some(Self {
                source: source.parse().ok()?,
                number: number.parse().ok()?,
            })
        });
        id.ok_or(
            "the id of a send is the id of an actor, a hyphen and a number, as `clinch sends ls` shows it",
        )
    }
}

impl From<SendId> for String {
    fn from(id: SendId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for SendId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

/// Why a send has not arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SendStatus {
    /// Its last attempt has failed, or that of an earlier send to the same target. It is tried again.
    Waiting,
    /// It has failed for good, and is kept for an operator.
    Failed,
}

impl SendStatus {
    /// The word in commands, routes and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Failed => "failed",
        }
    }
}

impl FromStr for SendStatus {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = [Self::Waiting, Self::Failed]
            .into_iter()
            .find(|status| status.name() == text);
        found.ok_or("the status of a send is waiting or failed")
    }
}

/// What is done with the selected sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SendsChange {
    /// Failed sends are sent again.
    Retry,
    /// They are deleted.
    Drop,
}

/// The request of [`CallOp::Sends`](crate::CallOp::Sends). An owner refuses a filter that it does not know.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SendsQuery {
    /// Only this send.
    pub id: Option<SendId>,
    /// Only the sends of this actor.
    pub source: Option<ActorId>,
    /// Only those with this status.
    pub status: Option<SendStatus>,
    /// `None` only lists them.
    pub change: Option<SendsChange>,
    /// The [`SendsPage::cursor`] of the previous page.
    pub cursor: Option<String>,
    /// Adds this to the failed sends instead. The page is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<FailedWork>,
}

/// A schedule or a message that has failed in a TypeScript actor. It is the body of `POST /runners/failed-work`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedWork {
    /// The actor.
    pub actor: ActorId,
    /// The namespace for which the runner has a token. The gateway sets it.
    #[serde(default)]
    pub namespace: String,
    /// A text that the preload has drawn for this failure.
    pub id: String,
    /// Names work that repeats. Only its last failure is kept.
    pub series: Option<String>,
    /// As [`UndeliveredSend::action`].
    pub action: String,
    /// The error, as `group.code`.
    pub code: String,
    /// Its message, which also says whether the attempt has changed something.
    pub message: String,
    /// What shows the preload that a retry comes from a node.
    pub secret: String,
    /// What the preload needs to put the work back.
    pub work: String,
}

/// The sends that were listed or changed. A page may be empty although others follow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SendsPage {
    /// The sends.
    pub sends: Vec<UndeliveredSend>,
    /// Where the next page begins; `None` at the end.
    pub cursor: Option<String>,
}

/// A send that has not arrived.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndeliveredSend {
    /// Its id.
    pub id: SendId,
    /// Its status, before the change.
    pub status: SendStatus,
    /// The sender, as `namespace/type/key`. Only its id if it is destroyed.
    pub source: String,
    /// The target, as `namespace/type/key` or as an id.
    pub target: String,
    /// The name of the action, or `push:` and the name of a queue.
    pub action: String,
    /// The last error, as `group.code`.
    pub cause: String,
    /// The message of that error.
    pub message: String,
    /// When it has failed, or since when this owner has tried it in vain.
    pub since: WallMs,
}
