//! One dialled connection: its lanes, one per class, opened when first used, and its end.
//!
//! Invariant: once a link has failed, none of its lanes accepts a request, and every pending request is answered.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quinn::VarInt;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use crate::close;
use crate::config::TransportConfig;
use crate::lane::{CallLane, Silence, large};
use crate::profile::{self, Distance};
use crate::stream_limit::Allowed;
use crate::{Class, PeerId};

/// A connection dialled by this process, verified in both directions.
#[derive(Debug)]
pub(crate) struct Link {
    connection: quinn::Connection,
    peer: PeerId,
    /// The address, if the peer was found where it has dialled from, and not by its route.
    pub(crate) source: Option<SocketAddr>,
    /// The distance for which the windows of the connection were chosen.
    distance: Distance,
    /// [`TransportConfig::silence_max`].
    silence_near: Duration,
    born: Instant,
    state: Mutex<State>,
    /// Created under the lock of `state`, but read without it, since every call reads it.
    lanes: [OnceLock<Arc<CallLane>>; Class::ALL.len()],
    /// The number of signs of life at the last check, and since when it has not changed.
    heard: Mutex<(u64, Instant)>,
    /// The exchanges that the peer still allows.
    exchanges: Allowed,
}

#[derive(Debug, Default)]
struct State {
    /// The reason, if this side is closing the connection.
    closing: Option<Arc<str>>,
    failed: Option<Arc<str>>,
}

impl Link {
    pub(crate) fn new(
        connection: quinn::Connection,
        peer: PeerId,
        distance: Distance,
        config: &TransportConfig,
    ) -> Self {
        Self {
            connection,
            peer,
            source: None,
            distance,
            silence_near: config.silence_max,
            born: Instant::now(),
            state: Mutex::default(),
            lanes: [const { OnceLock::new() }; Class::ALL.len()],
            heard: Mutex::new((0, Instant::now())),
            exchanges: Allowed::new(config),
        }
    }

    /// How long ago the connection came up.
    pub(crate) fn age(&self) -> Duration {
        self.born.elapsed()
    }

    pub(crate) fn peer(&self) -> &PeerId {
        &self.peer
    }

    pub(crate) fn distance(&self) -> Distance {
        self.distance
    }

    /// A permit for one more exchange, or the limit that is reached.
    pub(crate) fn exchange(&self, kind: u8) -> Result<OwnedSemaphorePermit, usize> {
        self.exchanges.take(&self.connection, kind)
    }

    pub(crate) fn connection(&self) -> &quinn::Connection {
        &self.connection
    }

    /// The number of signs of life so far. A link between regions may break in one direction, and the peer then goes on sending.
    /// So only its acknowledgements count.
    fn signs_of_life(&self) -> u64 {
        let stats = self.connection.stats();
        match self.distance {
            Distance::Near => stats.udp_rx.datagrams,
            Distance::Far => stats.frame_rx.acks,
        }
    }

    /// How long there has been no sign of life. The time counts from the first call that found no new one. Such a call
    /// also sends a datagram that the peer must acknowledge: a peer that works on a long answer has no other reason to
    /// send anything.
    pub(crate) fn silent_for(&self) -> Duration {
        let received = self.signs_of_life();
        let mut heard = self.heard.lock();
        if heard.0 != received {
            *heard = (received, Instant::now());
            return Duration::ZERO;
        }
        // Fails when the connection is lost, which is handled elsewhere.
        let _lost = self.connection.send_datagram(Bytes::from_static(&[0]));
        heard.1.elapsed()
    }

    /// How long the peer may show no sign of life.
    pub(crate) fn silence_max(&self) -> Duration {
        let measured = self.connection.rtt();
        let round_trip = match self.distance {
            Distance::Near => measured,
            Distance::Far => measured.min(self.connection.min_rtt() + profile::FAR_QUEUEING_MAX),
        };
        profile::silence_max(self.silence_near, round_trip)
    }

    /// Returns when the peer has shown no sign of life for too long.
    pub(crate) async fn until_silent(&self) {
        while self.silent_for() < self.silence_max() {
            tokio::time::sleep(self.silence_near / 2).await;
        }
    }

    /// Whether nothing is received for this time, although the peer is asked for an acknowledgement.
    pub(crate) async fn is_mute(&self, time: Duration) -> bool {
        let received = || self.connection.stats().udp_rx.datagrams;
        let before = received();
        let _lost = self.connection.send_datagram(Bytes::from_static(&[0]));
        tokio::time::sleep(time).await;
        received() == before
    }

    /// The lane of a class. The first use opens its stream.
    ///
    /// # Errors
    /// Why the link has failed.
    pub(crate) fn lane(
        self: &Arc<Self>,
        class: Class,
        config: &TransportConfig,
        tracker: &TaskTracker,
    ) -> Result<&CallLane, Arc<str>> {
        let place = &self.lanes[class.index()];
        if let Some(lane) = place.get() {
            return Ok(lane);
        }
        let state = self.state.lock();
        if let Some(reason) = &state.failed {
            return Err(reason.clone());
        }
        Ok(place.get_or_init(|| {
            let lane = Arc::new(CallLane::new(class, config));
            tracker.spawn(run_lane(self.clone(), lane.clone(), tracker.clone()));
            if class == Class::Action {
                tracker.spawn(large::receive(self.clone(), lane.clone(), tracker.clone()));
            }
            let timed = lane.clone();
            let link = self.clone();
            tracker.spawn(async move {
                let silence = || Silence {
                    lasted: link.silent_for(),
                    max: link.silence_max(),
                };
                timed.run_deadlines(silence).await;
            });
            lane
        }))
    }

    /// Closes the connection. The first reason is kept.
    pub(crate) fn close(&self, code: VarInt, reason: &str) {
        // Streams break when the connection ends. That is not a separate reason.
        if self.connection.close_reason().is_some() {
            return;
        }
        self.state.lock().closing.get_or_insert_with(|| reason.into());
        self.connection.close(code, reason.as_bytes());
    }

    /// Waits for the end of the connection and answers every pending request. Returns the reason.
    pub(crate) async fn until_lost(&self) -> Arc<str> {
        let error = self.connection.closed().await;
        let reason = {
            let mut state = self.state.lock();
            let reason = state
                .closing
                .clone()
                .unwrap_or_else(|| close::describe(&error).into());
            state.failed = Some(reason.clone());
            reason
        };
        for lane in self.lanes.iter().filter_map(OnceLock::get) {
            lane.fail(&reason);
        }
        reason
    }
}

/// Opens a lane's stream and writes to it. A separate task reads the answers.
async fn run_lane(link: Arc<Link>, lane: Arc<CallLane>, tracker: TaskTracker) {
    // An error here means that the connection has ended, which `until_lost` handles.
    let Ok((send, receive)) = link.connection.open_bi().await else {
        return;
    };
    tracker.spawn({
        let (link, lane) = (link.clone(), lane.clone());
        async move {
            let reason = lane.run_reader(receive).await.err();
            link.close(
                close::MALFORMED,
                reason.as_deref().unwrap_or("the peer ended the stream"),
            );
        }
    });
    if let Err(error) = lane.run_writer(send).await {
        link.close(close::MALFORMED, &format!("a stream broke: {error}"));
    }
}
