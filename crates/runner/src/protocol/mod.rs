//! The messages between a runner and its engine, in all versions of RivetKit's protocol.
//!
//! The types are those of envoy version 8. `read` and `write` convert the other versions. Pure.

pub mod bare;
mod read;
mod sql;
#[cfg(test)]
mod tests;
mod version;
mod write;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

pub(crate) use self::read::read_state;
pub(crate) use self::sql::SqlOp;
pub(crate) use self::version::Protocol;

/// Names and values of HTTP headers. Each name occurs once.
pub type Headers = Vec<(String, String)>;

/// Names one request or WebSocket. Its gateway draws it.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize, Deserialize,
)]
pub(crate) struct TunnelId(pub(crate) u64);

/// A message of a WebSocket.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Frame {
    /// Its content.
    pub data: Vec<u8>,
    /// Whether it is binary, and not text.
    pub is_binary: bool,
}

impl Frame {
    /// What it counts in a window. An empty one takes memory, too.
    pub(crate) fn cost(&self) -> usize {
        self.data.len() + 256
    }
}

/// The end of a WebSocket.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Close {
    /// The code of the close frame.
    pub code: u16,
    /// Its reason.
    pub reason: String,
}

impl Close {
    /// A close frame.
    pub fn new(code: u16, reason: impl Into<String>) -> Self {
        let reason = reason.into();
        Self { code, reason }
    }
}

/// The head of an HTTP request, with the path inside the actor.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct RequestHead {
    pub(crate) method: String,
    pub(crate) path: String,
    pub(crate) headers: Headers,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct ResponseHead {
    pub(crate) status: u16,
    pub(crate) headers: Headers,
    pub(crate) body: Vec<u8>,
    /// Whether chunks follow the body.
    pub(crate) has_chunks: bool,
}

/// A message of a runner.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum FromRunner {
    /// The first message.
    Hello {
        /// Pool and version of the program. Envoys have them in the URL.
        pool: Option<(String, u32)>,
        names: Vec<String>,
        metadata: Option<String>,
    },
    Events(Vec<(Checkpoint, Event)>),
    AckCommands,
    /// The process is about to end.
    Stopping,
    Pong,
    Kv {
        actor: String,
        request: u32,
        op: KvOp,
    },
    Tunnel(TunnelId, Output),
    Sqlite {
        actor: String,
        generation: Option<u64>,
        request: SqliteRequest,
        op: SqliteOp,
    },
    /// SQL for the engine to run, from a runner without SQLite.
    Sql {
        actor: String,
        generation: u64,
        request: SqliteRequest,
        op: SqlOp,
    },
}

/// The position of a command or an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    pub(crate) actor: String,
    pub(crate) generation: u32,
    pub(crate) index: i64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Event {
    WantsSleep,
    /// The actor destroys itself, or it has failed. Only [`Event::Stopped`] says which.
    WantsStop,
    Running,
    Stopped {
        is_ok: bool,
        message: Option<String>,
    },
    SetAlarm(Option<i64>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum KvOp {
    Get(Vec<Vec<u8>>),
    List {
        query: KvQuery,
        is_reversed: bool,
        limit: Option<u64>,
    },
    Put(Vec<Vec<u8>>, Vec<Vec<u8>>),
    Delete(Vec<Vec<u8>>),
    DeleteRange(Vec<u8>, Vec<u8>),
    Drop,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum KvQuery {
    All,
    Range {
        start: Vec<u8>,
        end: Vec<u8>,
        excludes_end: bool,
    },
    Prefix(Vec<u8>),
}

/// A key and its value.
pub(crate) type KvPair = (Vec<u8>, Vec<u8>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum KvAnswer {
    Error(String),
    Got(Vec<KvPair>),
    Listed(Vec<KvPair>),
    Put,
    Deleted,
    Dropped,
}

/// What an answer about SQLite refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SqliteRequest {
    pub(crate) number: u32,
    /// The tag of the answer.
    pub(crate) tag: u8,
}

/// The number of a page, from 1, and its bytes.
pub(crate) type Page = (u32, Vec<u8>);

/// `head` is the number of commits that the runner expects. `size` is the number of pages after a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SqliteOp {
    GetPages {
        pages: Vec<u32>,
        head: Option<u64>,
    },
    Commit {
        pages: Vec<Page>,
        size: u32,
        head: Option<u64>,
    },
    StageBegin {
        head: Option<u64>,
    },
    StageSegment {
        txid: u64,
        first: u32,
        pages: Vec<Page>,
    },
    Finalize {
        txid: u64,
        size: u32,
        firsts: Vec<u32>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SqliteAnswer {
    /// Pages beyond the size have no bytes.
    Pages {
        pages: Vec<(u32, Option<Vec<u8>>)>,
        head: u64,
    },
    Committed {
        head: u64,
    },
    /// The id of a stage, or its bytes so far.
    Number(u64),
    /// The encoded results of a [`SqlOp`].
    #[cfg(feature = "sql")]
    Rows(Vec<u8>),
    Error {
        code: &'static str,
        message: String,
    },
}

/// What an actor sends into a tunnel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Output {
    Response(ResponseHead),
    Chunk {
        body: Vec<u8>,
        is_last: bool,
    },
    Abort,
    /// Bytes of the request's body that the actor has read.
    Window(u64),
    /// The actor reads no more of the request's body.
    CancelBody,
    Opened {
        hibernates: bool,
    },
    Message(Frame),
    Ack(u16),
    Close {
        close: Close,
        hibernates: bool,
    },
}

/// A message to a runner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ToRunner {
    Init {
        runner: String,
        /// How long the runner keeps its actors without a socket.
        lost_ms: i64,
        /// How long an actor may take to stop.
        stop_ms: i64,
        response_max: u64,
    },
    Start(Checkpoint, Start),
    Stop(Checkpoint, StopReason),
    AckEvents(Checkpoint),
    Kv(u32, KvAnswer),
    Tunnel {
        id: TunnelId,
        index: u16,
        input: Input,
    },
    Ping(i64),
    Sqlite(SqliteRequest, SqliteAnswer),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Start {
    pub(crate) name: String,
    pub(crate) key: String,
    pub(crate) created: i64,
    pub(crate) input: Option<Vec<u8>>,
    /// The WebSockets that stayed open while the actor slept.
    pub(crate) hibernating: Vec<TunnelId>,
    /// Only version 9 has it.
    pub(crate) fork: Option<Fork>,
}

/// The actor of which another one is a copy. It is also stored.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Fork {
    /// RivetKit runs its hook once for each such number.
    pub(crate) number: u128,
    pub(crate) actor: String,
    pub(crate) key: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopReason {
    Sleep = 0,
    /// The actor has asked for it.
    Asked = 1,
    Destroy = 2,
    GoingAway = 3,
    Lost = 4,
}

/// An actor's id and generation.
pub(crate) type Recipient = (String, u32);

/// What a tunnel brings to an actor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Input {
    Request {
        to: Recipient,
        head: RequestHead,
        /// `None` if it follows in chunks.
        body: Option<Vec<u8>>,
    },
    Chunk {
        body: Vec<u8>,
        is_last: bool,
    },
    Abort(Recipient),
    /// Bytes of the response's body that the client has read. Only from version 8 on.
    Window(u64),
    Open {
        to: Recipient,
        path: String,
        headers: Headers,
    },
    Message(Frame),
    Close(Close),
}
