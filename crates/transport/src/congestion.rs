//! Congestion control: CUBIC, which on a long link is not told of occasional losses.
//!
//! CUBIC takes each loss for congestion, and needs many round trips to recover. A long link also loses packets while it is idle.
//! Invariant: on a short link, and for frequent losses, a standing queue, ECN or an outage, this is CUBIC unchanged.

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::congestion::{Controller, ControllerFactory, CubicConfig};
use quinn_proto::RttEstimator;

use crate::profile::LONG_ROUND_TRIP;

/// One byte may be lost for so many that arrive: 2 %.
const ARRIVED_PER_LOST: u64 = 50;
/// Bytes that may be lost at once.
const BURST_MAX: u64 = 64 << 10;

/// Makes the controller of each connection.
pub(crate) struct Factory;

impl ControllerFactory for Factory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(Tolerant {
            cubic: Arc::new(CubicConfig::default()).build(now, mtu),
            path: Path::new(now),
        })
    }
}

/// What the acknowledgements say about a link.
#[derive(Clone, Copy)]
struct Path {
    shortest: Duration,
    /// The shortest round trips of the last round and of this one, and when this one began. A busy peer delays only some packets.
    recent: [Duration; 2],
    round: Instant,
    /// Bytes that may still be lost.
    allowance: u64,
}

impl Path {
    fn new(now: Instant) -> Self {
        Self {
            shortest: Duration::ZERO,
            recent: [Duration::MAX; 2],
            round: now,
            allowance: BURST_MAX / 8,
        }
    }

    fn arrived(&mut self, now: Instant, sent: Instant, bytes: u64, shortest: Duration) {
        // Before its first measurement, QUIC assumes a long link.
        self.shortest = shortest.min(now.saturating_duration_since(sent));
        if self.shortest < LONG_ROUND_TRIP {
            return;
        }
        if sent > self.round {
            (self.recent, self.round) = ([self.recent[1], Duration::MAX], now);
        }
        self.recent[1] = self.recent[1].min(now.saturating_duration_since(sent));
        self.allowance = BURST_MAX.min(self.allowance + bytes / ARRIVED_PER_LOST);
    }

    /// Counts a loss, and returns whether it is no sign of congestion. ECN reports 0 bytes.
    fn tolerates(&mut self, lost: u64) -> bool {
        let has_queue = self.recent[0].min(self.recent[1]) > self.shortest + self.shortest / 4;
        let is_rare = (1..=self.allowance).contains(&lost);
        self.allowance = self.allowance.saturating_sub(lost);
        self.shortest >= LONG_ROUND_TRIP && is_rare && !has_queue
    }
}

struct Tolerant {
    cubic: Box<dyn Controller>,
    path: Path,
}

impl Controller for Tolerant {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet: u64) {
        self.cubic.on_sent(now, bytes, last_packet);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.path.arrived(now, sent, bytes, rtt.min());
        self.cubic.on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, largest: Option<u64>) {
        self.cubic.on_end_acks(now, in_flight, app_limited, largest);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost: u64) {
        if !self.path.tolerates(lost) || is_persistent {
            self.cubic.on_congestion_event(now, sent, is_persistent, lost);
        }
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self {
            cubic: self.cubic.clone_box(),
            path: self.path,
        })
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether all losses are tolerated, if one packet in so many is lost.
    fn tolerates(shortest_ms: u64, round_trip_ms: u64, one_in: u64) -> bool {
        let (begun, ms) = (tokio::time::Instant::now().into_std(), Duration::from_millis);
        let mut path = Path::new(begun);
        (1..5000).all(|packet| {
            path.arrived(
                begun + ms(packet + round_trip_ms),
                begun + ms(packet),
                1200,
                ms(shortest_ms),
            );
            packet % one_in != 0 || path.tolerates(1200)
        })
    }

    #[test]
    fn loss_is_tolerated_only_if_it_is_rare_on_a_long_link_without_a_queue() {
        assert!(tolerates(150, 155, 1000) && tolerates(150, 155, 100));
        assert!(!tolerates(150, 155, 25), "frequent");
        assert!(!tolerates(150, 200, 1000), "a queue");
        assert!(!tolerates(1, 1, 1000), "a short link");
    }
}
