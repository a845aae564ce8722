//! Items of a shop, and a record of what was acknowledged to their callers.

use std::collections::BTreeMap;
use std::time::Duration;

use clinch::Cluster;
use clinch::prelude::*;
use clinch_types::ActorId;
use serde::{Deserialize, Serialize};

const KEYS: usize = 40;
/// The number of ways in which an item changes. Some are more frequent.
pub(crate) const CHANGES: u64 = 9;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Item {
    count: u64,
}

/// What a caller sees of an item: its count, its KV entry, its messages and its schedules. Each change makes one of them grow.
pub(crate) type Seen = (u64, u64, usize, usize);

#[clinch::actor(name = "item")]
impl Item {
    #[action]
    fn add(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    #[action]
    fn note(&mut self, c: &Ctx<Self>) -> Result<()> {
        let notes: u64 = c.kv().get("notes")?.unwrap_or(0);
        c.kv().put("notes", &(notes + 1))
    }

    #[action]
    fn plan(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.me().add().after(Duration::from_secs(3600)).map(drop)
    }

    #[action]
    fn fill(&mut self, c: &Ctx<Self>, from: usize) -> Result<()> {
        c.kv()
            .put_batch((0..100).map(|number| (format!("fill-{from}-{number}"), vec![1_u8; 20])))
    }

    #[action]
    fn clear(&mut self, c: &Ctx<Self>) -> Result<usize> {
        c.kv().delete_range("fill-", "fill.")
    }

    #[action]
    fn filled(&self, c: &Ctx<Self>) -> Result<usize> {
        Ok(c.kv().list("fill-")?.len())
    }

    #[action]
    fn seen(&self, c: &Ctx<Self>) -> Result<Seen> {
        let notes = c.kv().get("notes")?.unwrap_or(0);
        let (waiting, plans) = (c.queue::<u64>("orders").len()?, c.schedules().list()?.len());
        Ok((self.count, notes, waiting, plans))
    }
}

/// The acknowledged changes of all items. `None` for one that was destroyed.
#[derive(Default)]
pub(crate) struct Acknowledged {
    pub(crate) items: BTreeMap<ActorId, Option<Seen>>,
    pub(crate) keys: BTreeMap<ActorId, String>,
    /// The living items.
    by_key: BTreeMap<String, ActorId>,
    random: u64,
}

impl Acknowledged {
    /// Changes some item, and notes what was acknowledged.
    pub(crate) async fn change(&mut self, shop: &Cluster) {
        // The multiplier is that of Knuth's MMIX.
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        let key = (self.random >> 33) as usize % KEYS;
        self.change_one(shop, format!("k{key}"), (self.random >> 50) % CHANGES)
            .await;
    }

    /// Creates an item, or changes it in one of several ways.
    pub(crate) async fn change_one(&mut self, shop: &Cluster, key: String, change: u64) {
        let item = shop.get::<Item>(&key);
        let Some(&id) = self.by_key.get(&key) else {
            item.add().await.expect("it is created");
            let id = item.existing().resolve().await.expect("it exists");
            self.items.insert(id, Some((1, 0, 0, 0)));
            self.keys.insert(id, key.clone());
            self.by_key.insert(key, id);
            return;
        };
        let seen = self.items.get_mut(&id).expect("a known item");
        let (count, notes, waiting, plans) = seen.as_mut().expect("a living item");
        match change {
            0..=2 => {
                *count += 1;
                assert_eq!(item.add().await.expect("it counts"), *count);
            }
            3 | 4 => {
                *notes += 1;
                item.note().await.expect("it is noted");
            }
            5 | 6 => {
                *waiting += 1;
                item.queue::<u64>("orders").push(7).await.expect("it is pushed");
            }
            7 => {
                *plans += 1;
                item.plan().await.expect("it is planned");
            }
            _ => {
                *seen = None;
                item.destroy().await.expect("it is destroyed");
                self.by_key.remove(&key);
            }
        }
    }

    /// What a region has after it has taken over, as if all of that was acknowledged there.
    pub(crate) async fn after(&self, shop: &Cluster) -> Self {
        let mut new = Self {
            keys: self.keys.clone(),
            random: self.random,
            ..Self::default()
        };
        for (id, key) in &self.keys {
            if let Some(seen) = found(shop, *id, key).await {
                new.items.insert(*id, Some(seen));
                new.by_key.insert(key.clone(), *id);
            }
        }
        new
    }

    /// The items of which a region lacks acknowledged changes, each with what it has.
    pub(crate) async fn missing(&self, shop: &Cluster) -> Missing {
        let mut missing = BTreeMap::new();
        for (id, acknowledged) in &self.items {
            let found = found(shop, *id, &self.keys[id]).await;
            if found != *acknowledged {
                missing.insert(*id, found);
            }
        }
        missing
    }

    /// Checks that the ids of all items lead to them, or to nothing if they were destroyed.
    pub(crate) async fn check_ids(&self, shop: &Cluster) {
        for (id, acknowledged) in &self.items {
            let found = match shop.get_by_id::<Item>(*id).seen().await {
                Ok(seen) => Some(seen),
                Err(error) if error.is("actor", "not_found") => None,
                Err(error) => panic!("{id}: {error}"),
            };
            assert_eq!(found, *acknowledged, "{id}");
        }
    }
}

pub(crate) type Missing = BTreeMap<ActorId, Option<Seen>>;

/// What a region has of an item. Its key may belong to another one.
async fn found(shop: &Cluster, id: ActorId, key: &str) -> Option<Seen> {
    let item = shop.get::<Item>(key).existing();
    match item.resolve().await {
        Ok(found) if found == id => Some(item.seen().await.expect("it exists")),
        Ok(_) => None,
        Err(error) if error.is("actor", "not_found") => None,
        Err(error) => panic!("{key}: {error}"),
    }
}
