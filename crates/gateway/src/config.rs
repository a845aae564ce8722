//! Settings of the gateway. They are checked once, where they are read.

use std::path::PathBuf;
use std::time::Duration;

use clinch_types::text;
use serde::{Deserialize, Serialize};

/// Settings of the gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct GatewayConfig {
    /// Base URL to which clients send all requests after their first. Default: none, clients keep their endpoint.
    pub client_endpoint: Option<String>,
    /// Origins whose pages may use the gateway, also with their users' cookies, such as `https://app.example`. Requests of pages from
    /// other origins are refused, unless the list has `*`. Default: empty. Any page may then use a token, but gets no cookies through;
    /// a gateway without tokens serves only pages on localhost.
    pub allowed_origins: Vec<String>,
    /// Timeout of a call, including all retries inside the cluster. Default: 75,000. That is above the 60 s that an
    /// action may run, so that the caller gets the reply of the actor and not a timeout of the gateway.
    pub call_timeout_ms: u64,
    /// Timeout for the headers of a request, and how long an idle connection stays open. Default: 75,000. Load balancers
    /// usually keep idle connections for 60 s, and must be the first to close them.
    pub header_read_timeout_ms: u64,
    /// Timeout for the body of a request; for each piece of a streamed one. Default: 30,000.
    pub body_read_timeout_ms: u64,
    /// How long pending requests may take once the gateway stops. Default: 35,000, for actions of 30 s.
    pub drain_timeout_ms: u64,
    /// Limit of open connections. Beyond it a new connection replaces the one that is idle for longest, and for at
    /// least a second. If there is none, the new one is answered 503 and closed, unless it asks for `/health` or
    /// `/ready`. Default: 10,000.
    pub max_connections: usize,
    /// Limit of concurrent requests over all connections. Further requests are answered `actor.overloaded`. Default:
    /// 8,192 (times 64 KiB of body: at most 512 MiB).
    pub max_in_flight: usize,
    /// Limit of WebSockets and streamed bodies together. Further ones are refused. Default: 10,000.
    pub max_sockets: usize,
    /// Time between two pings of a WebSocket. Default: 5,000.
    pub socket_ping_ms: u64,
    /// Silence after which a WebSocket counts as lost; at least twice `socket-ping-ms`. Default: 15,000.
    pub socket_silence_ms: u64,
    /// Memory for request bodies above 64 KiB that are read whole, as a number of bodies of the largest size, 8 MiB.
    /// Memory is reserved for bytes received, not for the declared length. A request that finds none left is answered
    /// `actor.overloaded`. Default: 64.
    pub max_large_bodies: usize,
    /// Limit of bytes in memory over all connections: responses and events that clients have not read, and incomplete
    /// messages. Beyond it the connection with the most is closed. At least 16 MiB. Default: 268,435,456.
    pub max_unread_bytes: usize,
    /// Largest size of all headers of a request, in bytes. Default: 65,536.
    pub max_header_bytes: usize,
    /// Limit of open connections of one client address (an IPv6 address counts by its /64). Further ones are answered
    /// 503 and closed. Default: 0, no limit, because all clients behind a proxy have the same address, unless
    /// `http.trusted-proxies` names it.
    pub max_connections_per_address: usize,
    /// Limit of requests and frames per second of one connection. Further requests are answered `guard.rate_limit`, and
    /// further frames wait. Default: 0, no limit.
    pub max_requests_per_second_per_connection: u32,
    /// The same limit for all connections of one client address. Default: 0, no limit.
    pub max_requests_per_second_per_address: u32,
    /// Limit of requests and frames per second of one client address to one actor. Further requests are answered
    /// `guard.rate_limit`, and further frames wait. Default: 0, no limit, because a backend that calls actors for many
    /// users has one address.
    pub max_requests_per_second_per_actor: u32,
    /// Limit of concurrent requests of one client address to one actor, including connections that are being opened.
    /// Further ones are answered `guard.rate_limit`. Default: 0, no limit, for the same reason.
    pub max_in_flight_per_actor: u32,
    /// Certificates for TLS in PEM, that of the server first. Default: none, plain HTTP.
    pub cert: Option<PathBuf>,
    /// The private key of the first certificate, in PEM. Default: none.
    pub key: Option<PathBuf>,
}

impl Default for GatewayConfig {
    fn default() -> Self {
        Self {
            client_endpoint: None,
            allowed_origins: Vec::new(),
            call_timeout_ms: 75_000,
            header_read_timeout_ms: 75_000,
            body_read_timeout_ms: 30_000,
            drain_timeout_ms: 35_000,
            max_connections: 10_000,
            max_in_flight: 8_192,
            max_sockets: 10_000,
            socket_ping_ms: 5_000,
            socket_silence_ms: 15_000,
            max_large_bodies: 64,
            max_unread_bytes: 256 << 20,
            max_header_bytes: 64 << 10,
            max_connections_per_address: 0,
            max_requests_per_second_per_connection: 0,
            max_requests_per_second_per_address: 0,
            max_requests_per_second_per_actor: 0,
            max_in_flight_per_actor: 0,
            cert: None,
            key: None,
        }
    }
}

/// Why settings are refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A limit of zero would refuse everything.
    #[error("gateway setting {setting} must not be 0")]
    Zero {
        /// The name of the setting.
        setting: &'static str,
    },
    /// The HTTP library needs a larger buffer.
    #[error("gateway setting max-header-bytes is {value}, at least {MIN_HEADER_BYTES} are needed")]
    HeaderBytes {
        /// The refused value.
        value: usize,
    },
    /// A single response may be larger.
    #[error("gateway setting max-unread-bytes is {value}, at least {MIN_UNREAD_BYTES} are needed")]
    UnreadBytes {
        /// The refused value.
        value: usize,
    },
    /// TLS needs both settings, and the gateway does not fall back to plain HTTP.
    #[error("gateway settings cert and key go together: {missing} is missing")]
    HalfOfTls {
        /// The name of the setting.
        missing: &'static str,
    },
    /// A single lost ping would close the socket.
    #[error(
        "gateway setting socket-silence-ms is {silence}, it must be at least twice socket-ping-ms, which is {ping}"
    )]
    Silence {
        /// The time between pings.
        ping: u64,
        /// The allowed silence.
        silence: u64,
    },
    /// Clients would store an endpoint that they cannot use.
    #[error(
        "gateway setting client-endpoint is {:?}, it must begin with http:// or https://",
        text::without_credentials(value)
    )]
    Endpoint {
        /// The refused value.
        value: String,
    },
}

/// hyper panics on a smaller read buffer.
const MIN_HEADER_BYTES: usize = 8192;
/// 1 MiB of CBOR may be 7 MiB as JSON.
const MIN_UNREAD_BYTES: usize = 16 << 20;

impl GatewayConfig {
    /// Checks the settings. Called where they are read, so that every `GatewayConfig` in use is valid.
    ///
    /// # Errors
    /// See [`ConfigError`].
    pub fn validate(self) -> Result<Self, ConfigError> {
        for (setting, zero) in [
            ("call-timeout-ms", self.call_timeout_ms == 0),
            ("header-read-timeout-ms", self.header_read_timeout_ms == 0),
            ("body-read-timeout-ms", self.body_read_timeout_ms == 0),
            ("max-connections", self.max_connections == 0),
            ("max-in-flight", self.max_in_flight == 0),
            ("max-sockets", self.max_sockets == 0),
            ("socket-ping-ms", self.socket_ping_ms == 0),
            ("max-large-bodies", self.max_large_bodies == 0),
        ] {
            if zero {
                return Err(ConfigError::Zero { setting });
            }
        }
        let (ping, silence) = (self.socket_ping_ms, self.socket_silence_ms);
        if silence < ping.saturating_mul(2) {
            return Err(ConfigError::Silence { ping, silence });
        }
        if self.max_header_bytes < MIN_HEADER_BYTES {
            return Err(ConfigError::HeaderBytes {
                value: self.max_header_bytes,
            });
        }
        if self.max_unread_bytes < MIN_UNREAD_BYTES {
            return Err(ConfigError::UnreadBytes {
                value: self.max_unread_bytes,
            });
        }
        match (&self.cert, &self.key) {
            (Some(_), None) => return Err(ConfigError::HalfOfTls { missing: "key" }),
            (None, Some(_)) => return Err(ConfigError::HalfOfTls { missing: "cert" }),
            _ => {}
        }
        match self.client_endpoint {
            Some(value) if !value.starts_with("http://") && !value.starts_with("https://") => {
                Err(ConfigError::Endpoint { value })
            }
            _ => Ok(self),
        }
    }

    pub(crate) fn call_timeout(&self) -> Duration {
        Duration::from_millis(self.call_timeout_ms)
    }

    pub(crate) fn header_read_timeout(&self) -> Duration {
        Duration::from_millis(self.header_read_timeout_ms)
    }

    pub(crate) fn body_read_timeout(&self) -> Duration {
        Duration::from_millis(self.body_read_timeout_ms)
    }

    pub(crate) fn socket_ping(&self) -> Duration {
        Duration::from_millis(self.socket_ping_ms)
    }

    pub(crate) fn socket_silence(&self) -> Duration {
        Duration::from_millis(self.socket_silence_ms)
    }

    pub(crate) fn drain_timeout(&self) -> Duration {
        Duration::from_millis(self.drain_timeout_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_sound_and_settings_that_refuse_everything_are_not() {
        assert!(GatewayConfig::default().validate().is_ok());
        let none = GatewayConfig {
            max_connections: 0,
            ..GatewayConfig::default()
        };
        assert_eq!(
            none.validate(),
            Err(ConfigError::Zero {
                setting: "max-connections"
            })
        );
        let silence = GatewayConfig {
            socket_silence_ms: 9_999,
            ..GatewayConfig::default()
        };
        let error = silence.validate().unwrap_err();
        assert!(
            error.to_string().contains("9999") && error.to_string().contains("5000"),
            "{error}"
        );
        let endpoint = GatewayConfig {
            client_endpoint: Some("node-1:6420".into()),
            ..GatewayConfig::default()
        };
        assert!(matches!(endpoint.validate(), Err(ConfigError::Endpoint { .. })));
        let half = GatewayConfig {
            cert: Some("cert.pem".into()),
            ..GatewayConfig::default()
        };
        assert_eq!(half.validate(), Err(ConfigError::HalfOfTls { missing: "key" }));
        let headers = GatewayConfig {
            max_header_bytes: 100,
            ..GatewayConfig::default()
        };
        assert_eq!(headers.validate(), Err(ConfigError::HeaderBytes { value: 100 }));
    }

    #[test]
    fn every_bound_is_checked_at_its_edge_and_named() {
        let with = |settings: serde_json::Value| {
            serde_json::from_value::<GatewayConfig>(settings)
                .unwrap()
                .validate()
        };
        for setting in [
            "call-timeout-ms",
            "header-read-timeout-ms",
            "body-read-timeout-ms",
            "max-connections",
            "max-in-flight",
            "max-sockets",
            "max-large-bodies",
            "socket-ping-ms",
        ] {
            let error = with(serde_json::json!({ setting: 0 })).unwrap_err();
            assert_eq!(
                error.to_string(),
                format!("gateway setting {setting} must not be 0")
            );
            assert!(with(serde_json::json!({ setting: 1 })).is_ok(), "{setting}");
        }
        let pings = |silence| {
            with(serde_json::json!({ "socket-ping-ms": 5, "socket-silence-ms": silence })).map(|_| ())
        };
        assert_eq!(pings(10), Ok(()));
        assert_eq!(pings(9), Err(ConfigError::Silence { ping: 5, silence: 9 }));
        let headers = |bytes| with(serde_json::json!({ "max-header-bytes": bytes })).map(|_| ());
        let unread = |bytes| with(serde_json::json!({ "max-unread-bytes": bytes })).map(|_| ());
        assert_eq!(unread(MIN_UNREAD_BYTES), Ok(()));
        let less = MIN_UNREAD_BYTES - 1;
        assert_eq!(unread(less), Err(ConfigError::UnreadBytes { value: less }));
        assert_eq!(headers(MIN_HEADER_BYTES), Ok(()));
        assert_eq!(
            headers(MIN_HEADER_BYTES - 1),
            Err(ConfigError::HeaderBytes {
                value: MIN_HEADER_BYTES - 1
            })
        );
    }
}
