//! What a connection needs because of its length: how long its peer may be silent, and how many bytes may be under way.
//!
//! The silence follows the measured round trip. The windows must be chosen before there is a measurement, so they follow
//! the region of the peer. The dialler knows it, and tells the acceptor by the length of the first connection id. QUIC
//! lets the dialler choose that length.
//! Not here: which nodes are far (the node knows the cluster state).

use std::time::Duration;

use quinn::ConnectionId;
use rand::RngExt;

use crate::config::TransportConfig;

/// Minimum window of a stream to another region, in bytes: 100 MB/s at a round trip of 80 ms.
pub const FAR_STREAM: u32 = 8 << 20;
/// Minimum unacknowledged bytes that a sender may have on a connection to another region.
const FAR_CONNECTION: u64 = 64 << 20;
/// A link whose shortest round trip takes this long is a long one, whatever the regions of its ends are.
pub(crate) const LONG_ROUND_TRIP: Duration = Duration::from_millis(10);
/// Added to three round trips: an acknowledgement may be late, and so may the check.
const SILENCE_SLACK: Duration = Duration::from_millis(100);
/// How much longer than its shortest one the round trip to another region may count. After a cut, the measured one includes the cut.
pub(crate) const FAR_QUEUEING_MAX: Duration = Duration::from_millis(100);

/// Length of the first connection id of a far dialler, in bytes. That of others is quinn's, which is 20.
const FAR_ID_BYTES: usize = 18;

/// How far away the peer of a connection is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Distance {
    /// In the same region, or unknown.
    Near,
    /// In another region.
    Far,
}

/// The limits of one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LinkProfile {
    /// Maximum unread bytes in transit per stream.
    pub(crate) stream_window: u32,
    /// Maximum bytes that a sender keeps until they are acknowledged, over all streams.
    pub(crate) connection_window: u64,
}

impl LinkProfile {
    /// The profile of connections of this length. `streams` is the maximum number of streams in one direction.
    ///
    /// The window of the connection is large enough that only the window of a stream can block its sender: one slow stream
    /// must not block others. For the same reason the receiver sets no limit for the whole connection.
    pub(crate) fn new(config: &TransportConfig, distance: Distance, streams: u64) -> Self {
        let near = Self {
            stream_window: config.stream_window,
            connection_window: u64::from(config.stream_window).saturating_mul(streams.max(8)),
        };
        match distance {
            Distance::Near => near,
            Distance::Far => Self {
                stream_window: near.stream_window.max(FAR_STREAM),
                connection_window: near.connection_window.max(FAR_CONNECTION),
            },
        }
    }
}

/// How long a peer at this round trip may show no sign of life. `near` is the setting for short links.
pub(crate) fn silence_max(near: Duration, round_trip: Duration) -> Duration {
    near.max(round_trip * 3 + SILENCE_SLACK)
}

/// Draws the first connection id of a far dialler.
pub(crate) fn far_id(rng: &mut impl RngExt) -> ConnectionId {
    ConnectionId::new(&rng.random::<[u8; FAR_ID_BYTES]>())
}

/// How far away a dialler is, according to its first connection id.
pub(crate) fn distance_of(first_id: &ConnectionId) -> Distance {
    if first_id.len() == FAR_ID_BYTES {
        Distance::Far
    } else {
        Distance::Near
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    #[test]
    fn links_inside_a_building_keep_their_settings() {
        let config = TransportConfig::default();
        for round_trip in [0, 1, 33] {
            let silence = silence_max(config.silence_max, Duration::from_millis(round_trip));
            assert_eq!(silence, config.silence_max, "{round_trip} ms");
        }
        let near = LinkProfile::new(&config, Distance::Near, 1000);
        assert_eq!(near.stream_window, config.stream_window);
        assert_eq!(near.connection_window, 1000 * u64::from(config.stream_window));
    }

    #[test]
    fn long_links_get_time_and_room() {
        let config = TransportConfig::default();
        let silence = silence_max(config.silence_max, Duration::from_millis(200));
        assert_eq!(silence, Duration::from_millis(700));
        let far = LinkProfile::new(&config, Distance::Far, 8);
        assert_eq!((far.stream_window, far.connection_window), (8 << 20, 64 << 20));
        let many = LinkProfile::new(&config, Distance::Far, 1000);
        let near = LinkProfile::new(&config, Distance::Near, 1000);
        assert_eq!(
            many.connection_window, near.connection_window,
            "never less than near"
        );
    }

    #[test]
    fn the_first_connection_id_tells_how_far_the_dialler_is() {
        let id = far_id(&mut StdRng::seed_from_u64(1));
        assert_eq!(distance_of(&id), Distance::Far);
        assert_eq!(distance_of(&ConnectionId::new(&[7; 20])), Distance::Near);
    }
}
