//! Settings of the transport. They are validated once, including their relations.

use std::sync::Arc;
use std::time::Duration;

use clinch_types::Clock;

/// Settings of one transport. [`TransportConfig::validate`] is called by `Transport::start`.
#[derive(Clone)]
pub struct TransportConfig {
    /// Interval of keep-alives on an idle connection. A shorter one notices a restarted peer sooner. Default: 1 s.
    pub keep_alive: Duration,
    /// Time without a packet after which a connection counts as lost. Both ends use the shorter of their values.
    /// Default: 5 s.
    pub idle_timeout: Duration,
    /// How long a peer with a pending action may show no sign of life. After that its answer counts as lost, with the
    /// error [`crate::TransportError::Perhaps`]. A live peer acknowledges packets within milliseconds, however long its
    /// action takes. Detection may take half as long again. On long links it is three measured round trips and 100 ms,
    /// if that is more. At least 100 ms. Default: 200 ms.
    pub silence_max: Duration,
    /// Timeout of one attempt to connect, name resolution included. A later answer serves the next attempt. Default: 2 s.
    pub dial_timeout: Duration,
    /// Pause after the first failed attempt. It doubles up to [`Self::backoff_max`]. Default: 50 ms.
    pub backoff_min: Duration,
    /// Maximum pause between two attempts. Default: 1 s.
    pub backoff_max: Duration,
    /// Maximum queued request bytes per connection and class. Above it callers wait. Default: 256 KiB.
    pub queue_bytes: usize,
    /// Maximum callers waiting for the queue, per connection and class. Default: 1024.
    pub waiting_max: usize,
    /// Maximum requests without an answer, per connection and class, at the dialler. Default: 16,384.
    pub pending_max: usize,
    /// Maximum requests that the handler has not answered yet, per connection and class. Default: 16,384.
    pub inbound_max: usize,
    /// Maximum unread bytes in transit per stream. Default: 256 KiB. More overflows UDP buffers on a fast network. A
    /// connection to another region needs bandwidth × round trip, so it has at least 8 MiB (see
    /// [`Transport::set_far`](crate::Transport::set_far)).
    pub stream_window: u32,
    /// Maximum snapshot streams that one peer may have open to this process. Default: 8.
    pub uni_streams_max: u32,
    /// Maximum exchanges that one peer may have open to this process: raw HTTP requests in progress, including
    /// server-sent events. The peer enforces the limit by its own setting, so use the same value on all nodes. Each
    /// exchange may use [`Self::stream_window`] bytes per direction. Default: 1,048,576, so that the limits of the
    /// gateways decide.
    pub exchanges_max: u32,
    /// Maximum accepted connections of clients, and the same of nodes. Default: 4096.
    pub connections_max: usize,
    /// Segmentation offload (GSO). It saves CPU, but rate limiters may drop its bursts. Default: on.
    pub segmentation_offload: bool,
    /// Maximum packet size that MTU discovery tries, in bytes. `None` stays at 1200. Default: 1452.
    pub mtu_upper_bound: Option<u16>,
    /// Seed of the random numbers of QUIC and of the retry pauses. `None` uses the system's. Use another seed for each
    /// start of a process: connection ids are drawn from it and must not repeat after a restart.
    pub rng_seed: Option<[u8; 32]>,
    /// The clock for the validity of certificates. `None` uses the system's.
    pub certificate_clock: Option<Arc<dyn Clock>>,
}

impl Default for TransportConfig {
    fn default() -> Self {
        Self {
            keep_alive: Duration::from_secs(1),
            idle_timeout: Duration::from_secs(5),
            silence_max: Duration::from_millis(200),
            dial_timeout: Duration::from_secs(2),
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_secs(1),
            queue_bytes: 256 << 10,
            waiting_max: 1024,
            pending_max: 16_384,
            inbound_max: 16_384,
            stream_window: 256 << 10,
            uni_streams_max: 8,
            exchanges_max: 1 << 20,
            connections_max: 4096,
            segmentation_offload: true,
            mtu_upper_bound: Some(1452),
            rng_seed: None,
            certificate_clock: None,
        }
    }
}

impl std::fmt::Debug for TransportConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TransportConfig")
            .field("keep_alive", &self.keep_alive)
            .field("idle_timeout", &self.idle_timeout)
            .field("queue_bytes", &self.queue_bytes)
            .field("stream_window", &self.stream_window)
            .finish_non_exhaustive()
    }
}

/// A setting, or a combination of two, that cannot work.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The timeout must allow for one lost keep-alive.
    #[error(
        "idle-timeout {idle_timeout:?} must be at least twice keep-alive {keep_alive:?}, and keep-alive above zero"
    )]
    IdleTimeout {
        /// The keep-alive interval.
        keep_alive: Duration,
        /// The idle timeout.
        idle_timeout: Duration,
    },
    /// QUIC's idle timeout is in milliseconds, below 2^62.
    #[error("idle-timeout {idle_timeout:?} is out of range")]
    IdleRange {
        /// The idle timeout.
        idle_timeout: Duration,
    },
    /// The first pause must not exceed the maximum.
    #[error("backoff-min {min:?} must be above zero and not above backoff-max {max:?}")]
    Backoff {
        /// The first pause.
        min: Duration,
        /// The longest pause.
        max: Duration,
    },
    /// A setting is out of range.
    #[error("{name} is {value}, must be {min} to {max}")]
    Range {
        /// The setting's name.
        name: &'static str,
        /// Its value.
        value: u64,
        /// The minimum.
        min: u64,
        /// The maximum.
        max: u64,
    },
}

impl TransportConfig {
    /// Validates every setting and their relations.
    ///
    /// # Errors
    /// The first invalid setting, with its value and the allowed ones.
    pub fn validate(self) -> Result<Self, ConfigError> {
        let (keep_alive, idle_timeout) = (self.keep_alive, self.idle_timeout);
        if keep_alive.is_zero() || idle_timeout < keep_alive.saturating_mul(2) {
            return Err(ConfigError::IdleTimeout {
                keep_alive,
                idle_timeout,
            });
        }
        // Silence is checked every half of it, and an acknowledgement may be 25 ms late.
        if self.silence_max < Duration::from_millis(100) {
            return Err(ConfigError::Range {
                name: "silence-max in ms",
                value: self.silence_max.as_millis() as u64,
                min: 100,
                max: u64::MAX,
            });
        }
        if quinn::IdleTimeout::try_from(idle_timeout).is_err() {
            return Err(ConfigError::IdleRange { idle_timeout });
        }
        if self.backoff_min.is_zero() || self.backoff_min > self.backoff_max {
            return Err(ConfigError::Backoff {
                min: self.backoff_min,
                max: self.backoff_max,
            });
        }
        let dial_ms = u64::try_from(self.dial_timeout.as_millis()).unwrap_or(u64::MAX);
        // The queue's semaphore counts bytes in a u32. QUIC packets have at least 1200 bytes.
        let ranges: [(&'static str, u64, u64, u64); 9] = [
            ("dial-timeout (ms)", dial_ms, 1, 600_000),
            ("queue-bytes", self.queue_bytes as u64, 4 << 10, 1 << 30),
            ("waiting-max", self.waiting_max as u64, 1, 1 << 20),
            ("pending-max", self.pending_max as u64, 1, 1 << 20),
            ("inbound-max", self.inbound_max as u64, 1, 1 << 20),
            ("stream-window", u64::from(self.stream_window), 16 << 10, 1 << 30),
            ("exchanges-max", u64::from(self.exchanges_max), 1, 1 << 20),
            ("connections-max", self.connections_max as u64, 1, 1 << 20),
            (
                "mtu-upper-bound",
                u64::from(self.mtu_upper_bound.unwrap_or(1200)),
                1200,
                65_527,
            ),
        ];
        for (name, value, min, max) in ranges {
            if value < min || value > max {
                return Err(ConfigError::Range {
                    name,
                    value,
                    min,
                    max,
                });
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_contradict_each_other_are_refused_with_both_values() {
        assert!(TransportConfig::default().validate().is_ok());
        let second = Duration::from_secs(1);
        let config = TransportConfig {
            keep_alive: second,
            idle_timeout: second,
            ..Default::default()
        };
        let error = config.validate().unwrap_err();
        assert_eq!(
            error,
            ConfigError::IdleTimeout {
                keep_alive: second,
                idle_timeout: second
            }
        );
        let config = TransportConfig {
            backoff_min: second * 2,
            ..Default::default()
        };
        assert!(matches!(config.validate(), Err(ConfigError::Backoff { .. })));
        let config = TransportConfig {
            queue_bytes: 0,
            ..Default::default()
        };
        assert!(matches!(
            config.validate(),
            Err(ConfigError::Range {
                name: "queue-bytes",
                value: 0,
                ..
            })
        ));
    }
}
