//! On a long link, a large reply to a call has a stream of its own. On that of its class, all later replies would wait for it, and for
//! each of its lost packets.
//!
//! The acceptor opens the stream, and writes one frame.
//! Invariant: a reply for which no stream is free stays on that of its class. So the limit of streams also bounds their memory.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::BytesMut;
use tokio_util::task::TaskTracker;

use super::CallLane;
use crate::close;
use crate::frame::Frame;
use crate::link::Link;
use crate::profile::LONG_ROUND_TRIP;

/// Large replies under way on one connection.
pub(crate) const STREAMS_MAX: u32 = 32;
/// Bytes from which a reply is large.
const LARGE: usize = 32 << 10;
/// Below all classes, and above snapshots and copies.
const PRIORITY: i32 = 0;

/// Sends a reply on a stream of its own, if it should and can have one.
pub(crate) fn send(connection: &quinn::Connection, tracker: &TaskTracker, frame: &Frame) -> bool {
    if frame.body.len() < LARGE || connection.min_rtt() < LONG_ROUND_TRIP {
        return false;
    }
    let Poll::Ready(Ok((mut stream, _))) =
        pin!(connection.open_bi()).poll(&mut Context::from_waker(Waker::noop()))
    else {
        return false;
    };
    let mut head = BytesMut::new();
    frame.encode_head(&mut head);
    let mut pieces = [head.freeze(), frame.body.clone()];
    tracker.spawn(async move {
        // Both fail only with the connection, whose loss ends the call. Dropping the stream finishes it.
        let _lost = stream.set_priority(PRIORITY);
        let _lost = stream.write_all_chunks(&mut pieces).await;
    });
    true
}

/// Passes large replies to their callers until the connection ends.
pub(crate) async fn receive(link: Arc<Link>, lane: Arc<CallLane>, tracker: TaskTracker) {
    while let Ok((_, stream)) = link.connection().accept_bi().await {
        let (link, lane) = (link.clone(), lane.clone());
        tracker.spawn(async move {
            if let Err(reason) = lane.run_reader(stream).await {
                link.close(close::MALFORMED, &reason);
            }
        });
    }
}
