//! Limits of one connection and of one client address: open connections, and requests per second.
//!
//! Invariant: an address has an entry only while it has connections or has used a part of its rate, so the table is
//! bounded by the connections. IPv6 addresses count by their first 64 bits, because one client usually has all
//! addresses behind these.
//! Not here: limits of the whole node (`state`, `connection_limit`), limits of one address for one actor (`per_actor`).

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use clinch_types::ActorId;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::per_actor::{ActorLimits, ActorPermit};
use super::rate::{Bucket, OverLimit, Swept};
use crate::config::GatewayConfig;
use crate::http::address::Who;

/// The client addresses of a gateway, with their limits. A limit of 0 is none.
#[derive(Debug)]
pub(crate) struct Addresses {
    connections_max: usize,
    connection_rate: u32,
    address_rate: u32,
    /// Limits of one address for one actor; `None` without any.
    actor_limits: Option<Arc<ActorLimits>>,
    table: Mutex<Swept<IpAddr, Usage>>,
}

/// What an address uses now.
#[derive(Debug)]
struct Usage {
    connections: usize,
    bucket: Bucket,
}

impl Addresses {
    pub(crate) fn new(config: &GatewayConfig) -> Arc<Self> {
        Arc::new(Self {
            connections_max: config.max_connections_per_address,
            connection_rate: config.max_requests_per_second_per_connection,
            address_rate: config.max_requests_per_second_per_address,
            actor_limits: ActorLimits::new(config),
            table: Mutex::default(),
        })
    }

    fn table(&self) -> MutexGuard<'_, Swept<IpAddr, Usage>> {
        self.table.lock()
    }

    /// Admits a connection; `None` when its address has as many as it may have.
    pub(crate) fn connect(self: &Arc<Self>, ip: IpAddr) -> Option<Client> {
        let now = Instant::now();
        let ip = counted(ip);
        if self.connections_max > 0 || self.address_rate > 0 {
            let mut table = self.table();
            table.sweep(|usage| usage.connections > 0 || !usage.bucket.is_full(now));
            let usage = table.entries.entry(ip).or_insert_with(|| Usage {
                connections: 0,
                bucket: Bucket::new(self.address_rate, now),
            });
            if self.connections_max > 0 && usage.connections >= self.connections_max {
                return None;
            }
            usage.connections += 1;
        }
        let bucket = (self.connection_rate > 0).then(|| Bucket::new(self.connection_rate, now));
        Some(Client(Arc::new(Connection {
            addresses: self.clone(),
            ip,
            bucket: Mutex::new(bucket),
        })))
    }

    /// Whether any limit holds for clients.
    pub(crate) fn have_limits(&self) -> bool {
        self.connections_max > 0 || self.limit_requests()
    }

    fn limit_requests(&self) -> bool {
        self.connection_rate > 0 || self.address_rate > 0 || self.actor_limits.is_some()
    }
}

/// The address as it counts.
fn counted(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V4(v4) => v4.into(),
        IpAddr::V6(v6) => {
            let [a, b, c, d, ..] = v6.segments();
            Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0).into()
        }
    }
}

/// The client of one connection, with its limits. The connection counts until the last copy of this is dropped.
#[derive(Debug, Clone)]
pub(crate) struct Client(Arc<Connection>);

#[derive(Debug)]
struct Connection {
    addresses: Arc<Addresses>,
    ip: IpAddr,
    bucket: Mutex<Option<Bucket>>,
}

impl Client {
    /// A client without limits.
    pub(crate) fn unlimited() -> Self {
        Self(Arc::new(Connection {
            addresses: Addresses::new(&GatewayConfig::default()),
            ip: IpAddr::from([127, 0, 0, 1]),
            bucket: Mutex::new(None),
        }))
    }

    /// Whether any limit holds for requests. If not, requests need not be checked.
    pub(crate) fn is_limited(&self) -> bool {
        self.0.addresses.limit_requests()
    }

    /// Takes one request from the rates of the connection and of its address, or from neither.
    ///
    /// # Errors
    /// The limit that is reached.
    pub(crate) fn take_request(&self) -> Result<(), OverLimit> {
        self.take(true)
    }

    /// Takes a probe from the rate of its connection only: a load balancer shares its address with all its clients.
    ///
    /// # Errors
    /// The limit that is reached.
    pub(crate) fn take_probe(&self) -> Result<(), OverLimit> {
        self.take(false)
    }

    fn take(&self, counts_for_address: bool) -> Result<(), OverLimit> {
        let now = Instant::now();
        let addresses = &self.0.addresses;
        let mut bucket = self.0.bucket.lock();
        if let Some(bucket) = bucket.as_mut() {
            bucket.check(now).map_err(|after| OverLimit {
                setting: "max-requests-per-second-per-connection",
                limit: addresses.connection_rate,
                after: Some(after),
            })?;
        }
        if counts_for_address
            && addresses.address_rate > 0
            && let Some(usage) = addresses.table().entries.get_mut(&self.0.ip)
        {
            usage.bucket.take(now).map_err(|after| OverLimit {
                setting: "max-requests-per-second-per-address",
                limit: addresses.address_rate,
                after: Some(after),
            })?;
        }
        if let Some(bucket) = bucket.as_mut() {
            bucket.spend();
        }
        Ok(())
    }

    /// Begins a request to this actor, within the limits of the address for the actor. `None` when there are no such
    /// limits.
    ///
    /// # Errors
    /// The limit that is reached.
    pub(crate) fn begin_request(&self, who: &Who) -> Result<Option<ActorPermit>, OverLimit> {
        let limits = self.0.addresses.actor_limits.as_ref();
        limits.map(|limits| limits.begin(self.0.ip, who)).transpose()
    }

    /// Takes a frame to this actor from the rate of the address for the actor.
    ///
    /// # Errors
    /// The limit that is reached.
    pub(crate) fn take_frame(&self, actor: ActorId) -> Result<(), OverLimit> {
        match &self.0.addresses.actor_limits {
            Some(limits) => limits.take_frame(self.0.ip, actor),
            None => Ok(()),
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(usage) = self.addresses.table().entries.get_mut(&self.ip) {
            usage.connections = usage.connections.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::rate::SWEEP_MIN;
    use super::*;

    fn addresses(config: GatewayConfig) -> Arc<Addresses> {
        Addresses::new(&config)
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_has_its_connections_and_no_more_until_one_ends() {
        let all = addresses(GatewayConfig {
            max_connections_per_address: 2,
            ..GatewayConfig::default()
        });
        let first = all.connect(ip("10.0.0.1")).unwrap();
        let _second = all.connect(ip("::ffff:10.0.0.1")).unwrap();
        assert!(all.connect(ip("10.0.0.1")).is_none());
        assert!(all.connect(ip("10.0.0.2")).is_some());
        drop(first);
        assert!(all.connect(ip("10.0.0.1")).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn addresses_of_one_network_of_version_6_are_one() {
        let all = addresses(GatewayConfig {
            max_connections_per_address: 1,
            ..GatewayConfig::default()
        });
        let _one = all.connect(ip("2001:db8:1:2::1")).unwrap();
        assert!(all.connect(ip("2001:db8:1:2:ffff::9")).is_none());
        assert!(all.connect(ip("2001:db8:1:3::1")).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_rate_is_refused_beyond_a_second_s_worth_and_comes_back_with_time() {
        let all = addresses(GatewayConfig {
            max_requests_per_second_per_address: 10,
            max_requests_per_second_per_connection: 8,
            ..GatewayConfig::default()
        });
        let (one, other) = (
            all.connect(ip("10.0.0.1")).unwrap(),
            all.connect(ip("10.0.0.1")).unwrap(),
        );
        for _ in 0..8 {
            one.take_request().unwrap();
        }
        assert_eq!(
            one.take_request().unwrap_err().setting,
            "max-requests-per-second-per-connection"
        );
        other.take_request().unwrap();
        other.take_request().unwrap();
        let refused = other.take_request().unwrap_err();
        assert_eq!(
            (refused.setting, refused.limit),
            ("max-requests-per-second-per-address", 10)
        );
        // A new connection does not bring a new rate for its address.
        drop((one, other));
        let again = all.connect(ip("10.0.0.1")).unwrap();
        assert!(again.take_request().is_err());
        tokio::time::advance(refused.after.unwrap() + Duration::from_millis(1)).await;
        again.take_request().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_is_refused_for_its_address_costs_its_connection_nothing() {
        let all = addresses(GatewayConfig {
            max_requests_per_second_per_address: 1,
            max_requests_per_second_per_connection: 3,
            ..GatewayConfig::default()
        });
        let one = all.connect(ip("10.0.0.1")).unwrap();
        one.take_request().unwrap();
        for _ in 0..5 {
            let refused = one.take_request().unwrap_err();
            assert_eq!(refused.setting, "max-requests-per-second-per-address");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn addresses_that_came_once_are_forgotten() {
        let all = addresses(GatewayConfig {
            max_requests_per_second_per_address: 1,
            ..GatewayConfig::default()
        });
        for n in 0..5 * SWEEP_MIN as u32 {
            drop(all.connect(IpAddr::from(n.to_be_bytes())).unwrap());
        }
        assert!(all.table().entries.len() <= SWEEP_MIN);
    }
}
