//! One long-lived stream per class, with requests in one direction and answers in the other.
//!
//! One writer task per direction writes everything that waits in one write, and one reader decodes all frames of a
//! read. So tens of requests share packets, encryption and system calls. A task or a stream per request costs 8 times
//! more, several streams per class 4 times.
//! Invariant: classes share only the connection. A full queue of one class never delays another, and QUIC sends the
//! more urgent class first.

mod call;
mod gone;
pub(crate) mod large;
mod outbox;
mod pending;
mod serve;

use std::future::poll_fn;

use bytes::{Bytes, BytesMut};
pub(crate) use call::{CallLane, Silence};
use clinch_types::step_aside;
use outbox::Outbox;
pub(crate) use serve::{ReadEnd, ServeLane};

use crate::frame::Frame;

/// The purpose of a request. Each class has its own stream. Ordered by urgency, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    /// Votes and heartbeats: small and urgent.
    Vote,
    /// Log replication.
    Append,
    /// Calls to actors.
    Action,
    /// Membership, routes, administration.
    Control,
}

impl Class {
    /// All classes.
    pub const ALL: [Self; 4] = [Self::Vote, Self::Append, Self::Action, Self::Control];

    pub(crate) fn index(self) -> usize {
        match self {
            Self::Vote => 0,
            Self::Append => 1,
            Self::Action => 2,
            Self::Control => 3,
        }
    }

    /// The metric label.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Vote => "vote",
            Self::Append => "append",
            Self::Action => "action",
            Self::Control => "control",
        }
    }

    /// The priority of the class's stream. QUIC sends higher priorities first. Snapshots have [`STREAM_PRIORITY`].
    fn priority(self) -> i32 {
        match self {
            Self::Vote => 3,
            Self::Append => 2,
            Self::Action => 1,
            Self::Control => 1,
        }
    }
}

/// Priority of snapshot streams: lower than every class.
pub(crate) const STREAM_PRIORITY: i32 = -1;

/// First byte of every stream: the format version.
pub(crate) const STREAM_VERSION: u8 = 1;

/// Maximum bytes passed to QUIC at once. It is low because a frame passed to QUIC counts as sent.
const BATCH_BYTES: usize = 64 << 10;
/// Bodies up to this size are copied after their header, so that packets consist of few pieces.
const COPY_MAX: usize = 8 << 10;
/// How often a writer lets other tasks run before one write, at most.
const GATHER_MAX: usize = 4;

/// Lets the tasks run that are ready, as long as they add frames. It never waits for time or for the network.
async fn gather(outbox: &Outbox) {
    for _ in 0..GATHER_MAX {
        let before = outbox.bytes();
        step_aside().await;
        if outbox.bytes() == before {
            return;
        }
    }
}

/// Writes the frames of the outbox until it is closed. Calls `taken` with each batch before it is written, which may take frames out.
///
/// The first frame wakes this task before other tasks that are about to send. If `should_gather`, they run first, for a larger batch.
/// Otherwise that would only wake another thread.
async fn write_all(
    outbox: &Outbox,
    stream: &mut quinn::SendStream,
    should_gather: impl Fn() -> bool,
    taken: impl Fn(&mut Vec<Frame>),
) -> Result<(), quinn::WriteError> {
    let (mut frames, mut pieces, mut buffer) = (Vec::new(), Vec::<Bytes>::new(), BytesMut::new());
    while poll_fn(|cx| outbox.poll_any(cx)).await {
        if should_gather() {
            gather(outbox).await;
        }
        outbox.take(&mut frames, BATCH_BYTES);
        taken(&mut frames);
        let small = |frame: &Frame| {
            if frame.body.len() <= COPY_MAX {
                frame.wire_len()
            } else {
                0
            }
        };
        buffer.reserve(frames.iter().map(small).sum());
        for frame in frames.drain(..) {
            frame.encode_head(&mut buffer);
            if frame.body.len() <= COPY_MAX {
                buffer.extend_from_slice(&frame.body);
            } else {
                pieces.push(buffer.split().freeze());
                pieces.push(frame.body);
            }
        }
        if !buffer.is_empty() {
            pieces.push(buffer.split().freeze());
        }
        stream.write_all_chunks(&mut pieces).await?;
        pieces.clear();
    }
    Ok(())
}
