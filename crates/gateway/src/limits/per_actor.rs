//! Limits of one client address for one actor: requests per second, and concurrent requests.
//!
//! Invariant: an address has an entry for an actor only while a request is pending or a part of the rate is used, and a
//! rate is whole again after a second. So the table is bounded by the pending requests and by the requests of a second.
//! An actor counts under its id. The id of an actor that is addressed by key is known from its first reply on. Before
//! that, and for a moment after another actor has taken the key, the id and the key have an entry each.
//! Not here: limits of one address for all actors together (`per_address`).

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use clinch_types::{ActorId, hash_128};
use http::Extensions;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::rate::{Bucket, OverLimit, Swept};
use crate::config::GatewayConfig;
use crate::http::address::Who;

/// Largest number of keys whose ids are remembered. Beyond it all are forgotten, which gives each client one extra
/// entry, for a second.
const IDS_MAX: usize = 65_536;

/// The limits of one address for one actor, and what is used of them. A limit of 0 is none.
#[derive(Debug)]
pub(crate) struct ActorLimits {
    rate: u32,
    in_flight_max: u32,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    usage: Swept<(IpAddr, ActorName), Usage>,
    /// Ids of actors that were addressed by key, under the hash of the key.
    ids: HashMap<u128, ActorId>,
}

/// What an actor counts under.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum ActorName {
    Id(ActorId),
    Key(u128),
}

/// What one address uses of one actor now.
#[derive(Debug)]
struct Usage {
    in_flight: u32,
    bucket: Bucket,
}

impl ActorLimits {
    /// `None` when the settings have no such limits.
    pub(crate) fn new(config: &GatewayConfig) -> Option<Arc<Self>> {
        let rate = config.max_requests_per_second_per_actor;
        let in_flight_max = config.max_in_flight_per_actor;
        (rate > 0 || in_flight_max > 0).then(|| {
            Arc::new(Self {
                rate,
                in_flight_max,
                table: Mutex::default(),
            })
        })
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock()
    }

    /// Begins a request of an address to an actor.
    ///
    /// # Errors
    /// The limit that is reached; then nothing is taken.
    pub(crate) fn begin(self: &Arc<Self>, ip: IpAddr, who: &Who) -> Result<ActorPermit, OverLimit> {
        let now = Instant::now();
        let mut table = self.table();
        let (actor, key) = match who {
            Who::Id(id) => (ActorName::Id(*id), None),
            Who::Key {
                namespace, name, key, ..
            } => {
                let mut parts: Vec<&[u8]> = vec![namespace.as_bytes(), name.as_bytes()];
                parts.extend(key.components().iter().map(|part| part.as_bytes()));
                let hash = hash_128(&parts);
                let id = table.ids.get(&hash);
                (
                    id.map_or(ActorName::Key(hash), |id| ActorName::Id(*id)),
                    Some(hash),
                )
            }
        };
        let usage = table.usage_of((ip, actor), self.rate, now);
        if self.in_flight_max > 0 && usage.in_flight >= self.in_flight_max {
            return Err(OverLimit {
                setting: "max-in-flight-per-actor",
                limit: self.in_flight_max,
                after: None,
            });
        }
        self.take(usage, now)?;
        usage.in_flight += 1;
        Ok(ActorPermit(Arc::new(Pending {
            limits: self.clone(),
            name: (ip, actor),
            key,
        })))
    }

    /// Takes one frame of a connection from the rate.
    ///
    /// # Errors
    /// The limit that is reached.
    pub(crate) fn take_frame(&self, ip: IpAddr, actor: ActorId) -> Result<(), OverLimit> {
        let now = Instant::now();
        let mut table = self.table();
        let usage = table.usage_of((ip, ActorName::Id(actor)), self.rate, now);
        self.take(usage, now)
    }

    fn take(&self, usage: &mut Usage, now: Instant) -> Result<(), OverLimit> {
        if self.rate == 0 {
            return Ok(());
        }
        usage.bucket.take(now).map_err(|after| OverLimit {
            setting: "max-requests-per-second-per-actor",
            limit: self.rate,
            after: Some(after),
        })
    }
}

impl Table {
    fn usage_of(&mut self, name: (IpAddr, ActorName), rate: u32, now: Instant) -> &mut Usage {
        self.usage
            .sweep(|usage| usage.in_flight > 0 || !usage.bucket.is_full(now));
        self.usage.entries.entry(name).or_insert_with(|| Usage {
            in_flight: 0,
            bucket: Bucket::new(rate, now),
        })
    }
}

/// One request to one actor. It counts as pending until the last copy of this is dropped.
#[derive(Debug, Clone)]
pub(crate) struct ActorPermit(Arc<Pending>);

#[derive(Debug)]
struct Pending {
    limits: Arc<ActorLimits>,
    name: (IpAddr, ActorName),
    /// The hash of the key, if the actor was addressed by key.
    key: Option<u128>,
}

impl ActorPermit {
    /// Notes the id of the actor, which the reply has told.
    pub(crate) fn note_id(&self, actor: ActorId) {
        let Some(key) = self.0.key.filter(|_| self.0.name.1 != ActorName::Id(actor)) else {
            return;
        };
        let mut table = self.0.limits.table();
        let ids = &mut table.ids;
        if ids.len() >= IDS_MAX && !ids.contains_key(&key) {
            ids.clear();
        }
        ids.insert(key, actor);
    }
}

/// Notes the id of the actor for a request with these extensions, if it has a permit.
pub(crate) fn note_id(extensions: &Extensions, actor: ActorId) {
    if let Some(permit) = extensions.get::<ActorPermit>() {
        permit.note_id(actor);
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let mut table = self.limits.table();
        let entries = &mut table.usage.entries;
        if let Some(usage) = entries.get_mut(&self.name) {
            usage.in_flight = usage.in_flight.saturating_sub(1);
            if usage.in_flight == 0 && usage.bucket.is_full(Instant::now()) {
                entries.remove(&self.name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clinch_types::{Key, RegionId, Slot};

    use super::super::rate::SWEEP_MIN;
    use super::*;

    fn limits(rate: u32, in_flight: u32) -> Arc<ActorLimits> {
        ActorLimits::new(&GatewayConfig {
            max_requests_per_second_per_actor: rate,
            max_in_flight_per_actor: in_flight,
            ..GatewayConfig::default()
        })
        .unwrap()
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn id(number: u128) -> ActorId {
        ActorId::new(RegionId(0), Slot(1), number)
    }

    fn by_key(key: &str) -> Who {
        Who::Key {
            namespace: "default".into(),
            name: "counter".into(),
            key: Key::new([key]).unwrap(),
            create: None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_address_has_its_rate_of_one_actor_and_more_comes_back_with_time() {
        let limits = limits(3, 0);
        let (here, actor) = (ip("10.0.0.1"), Who::Id(id(1)));
        for _ in 0..3 {
            limits.begin(here, &actor).unwrap();
        }
        let refused = limits.begin(here, &actor).unwrap_err();
        assert_eq!(
            (refused.setting, refused.limit),
            ("max-requests-per-second-per-actor", 3)
        );
        limits.begin(here, &Who::Id(id(2))).unwrap();
        limits.begin(ip("10.0.0.2"), &actor).unwrap();
        // Frames of a connection are taken from the same rate.
        let after = limits.take_frame(here, id(1)).unwrap_err().after.unwrap();
        tokio::time::advance(after - Duration::from_millis(1)).await;
        assert!(limits.begin(here, &actor).is_err());
        tokio::time::advance(Duration::from_millis(2)).await;
        limits.take_frame(here, id(1)).unwrap();
        assert!(limits.begin(here, &actor).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn one_address_has_its_places_at_one_actor_and_each_is_given_back_once() {
        let limits = limits(0, 2);
        let (here, actor) = (ip("10.0.0.1"), Who::Id(id(1)));
        let first = limits.begin(here, &actor).unwrap();
        let second = limits.begin(here, &actor).unwrap();
        let refused = limits.begin(here, &actor).unwrap_err();
        assert_eq!(
            refused,
            OverLimit {
                setting: "max-in-flight-per-actor",
                limit: 2,
                after: None
            }
        );
        limits.begin(here, &Who::Id(id(2))).unwrap();
        limits.begin(ip("10.0.0.2"), &actor).unwrap();
        // A copy keeps the place.
        let copy = first.clone();
        drop(first);
        assert!(limits.begin(here, &actor).is_err());
        drop(copy);
        let third = limits.begin(here, &actor).unwrap();
        assert!(limits.begin(here, &actor).is_err());
        drop((second, third));
        assert!(limits.table().usage.entries.is_empty(), "nothing is in flight");
    }

    #[tokio::test(start_paused = true)]
    async fn key_and_id_of_an_actor_share_a_limit_after_the_first_answer() {
        let limits = limits(2, 0);
        let here = ip("10.0.0.1");
        let permit = limits.begin(here, &by_key("a")).unwrap();
        permit.note_id(id(1));
        limits.begin(here, &by_key("a")).unwrap();
        limits.begin(here, &Who::Id(id(1))).unwrap();
        assert!(limits.begin(here, &Who::Id(id(1))).is_err());
        assert!(limits.begin(here, &by_key("a")).is_err());
        limits.begin(here, &by_key("b")).unwrap();
        // Another actor has the key now.
        permit.note_id(id(2));
        limits.begin(here, &by_key("a")).unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_is_refused_a_place_costs_nothing_of_the_rate() {
        let limits = limits(2, 1);
        let (here, actor) = (ip("10.0.0.1"), Who::Id(id(1)));
        let held = limits.begin(here, &actor).unwrap();
        for _ in 0..5 {
            let refused = limits.begin(here, &actor).unwrap_err();
            assert_eq!(refused.setting, "max-in-flight-per-actor");
        }
        drop(held);
        limits.begin(here, &actor).unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn idle_limits_and_ids_are_evicted() {
        let limits = limits(1, 0);
        for n in 0..20 * SWEEP_MIN as u128 {
            drop(limits.begin(ip("10.0.0.1"), &Who::Id(id(n))).unwrap());
            // A thousand requests a second.
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        assert!(limits.table().usage.entries.len() <= 2 * SWEEP_MIN);
        for n in 0..IDS_MAX + 2 {
            let permit = limits.begin(ip("10.0.0.1"), &by_key(&n.to_string())).unwrap();
            permit.note_id(id(n as u128));
        }
        assert!(limits.table().ids.len() <= IDS_MAX);
    }
}
