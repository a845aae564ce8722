//! Follows a key to the region where it belongs, in a cluster whose namespaces span regions.
//!
//! Invariant: a region that answers with a grant has not executed the call. So the call goes on to the next region, under the same
//! request id.
//! Not here: the decision of each region (`clinch-shard`), finding the owner inside a region (`router`).

use std::sync::Arc;

use clinch_types::{
    ActorError, ActorId, CallError, CallOp, CallRequest, Consistency, Grant, Homes, Homing, HomingSlot, Key,
    NodeId, Reaction, RegionId, ShardId, Target, hash_128,
};
use tokio::time::Instant;

use crate::cut_off::Patience;
use crate::recent::Recent;
use crate::request::To;
use crate::router::Router;
use crate::shared_homes::is_third;

/// Number of keys whose region is remembered. There may be twice as many for some time.
const KEYS_MAX: usize = 50_000;

/// Maximum number of regions that one call asks. Each of them knows a newer grant than the one before.
const STOPS_MAX: u32 = 32;

/// The regions of keys that belong to another region than the one of this router. They are hints: a region that does not have the key
/// any more says who has it.
pub(crate) struct KnownHomes(Recent<u128, Grant>);

impl Default for KnownHomes {
    fn default() -> Self {
        Self(Recent::new(KEYS_MAX))
    }
}

impl KnownHomes {
    pub(crate) fn get(&self, key: u128) -> Option<Grant> {
        self.0.get(&key)
    }

    pub(crate) fn learn(&self, key: u128, grant: Grant) {
        let is_newer = |known: Grant| grant.generation > known.generation;
        if self.get(key).is_none_or(is_newer) {
            self.0.insert(key, grant);
        }
    }
}

/// The way of one call from region to region.
pub(crate) struct Search {
    key: u128,
    /// The region to ask now.
    pub(crate) region: RegionId,
    /// The region that the namespace is pinned to, as far as this call knows.
    pinned: Option<RegionId>,
    /// The grant that led there.
    grant: Option<Grant>,
    stops: u32,
    /// Whether the actor was in that region when it was last called from here. It may have come to the region of the caller since.
    is_guess: bool,
    /// Why an earlier region may have executed the call.
    perhaps: Option<String>,
}

impl Search {
    /// How long the call waits for the region that is asked now.
    pub(crate) fn patience(&self, of_call: Patience) -> Patience {
        if self.is_guess { Patience::Short } else { of_call }
    }

    fn first(key: u128, region: RegionId, grant: Option<Grant>) -> Self {
        Self {
            key,
            region,
            pinned: None,
            grant,
            stops: 0,
            is_guess: false,
            perhaps: None,
        }
    }
}

/// Whether a call may be answered from a copy in another region than that of its actor.
fn accepts_copy(request: &CallRequest) -> bool {
    matches!(request.consistency, Consistency::Stale { .. })
}

impl Router {
    /// The region of this router: that of its node, or that of the client.
    fn region(&self, homes: &Homes) -> Option<RegionId> {
        let inside = self.inner.local.as_ref().and_then(|local| local.region());
        let near = || {
            let node = self.inner.first_node.get()?;
            homes.nodes.get(node).copied()
        };
        let region = inside.or(self.inner.region).or_else(near);
        region.filter(|region| homes.has_shards_in(*region))
    }

    /// Whether a node is in another region than this router.
    pub(crate) fn is_in_other_region(&self, node: NodeId) -> bool {
        if self.inner.local.is_some() {
            return self.inner.transport.is_far(node);
        }
        let Some(homes) = self.inner.known.several_homes() else {
            return false;
        };
        let region = homes.nodes.get(&node);
        region.is_some_and(|region| Some(*region) != self.region(&homes))
    }

    /// Whether the actor of a call is probably in another region.
    pub(crate) fn is_far(&self, target: &Target) -> bool {
        let Some(homes) = self.inner.known.several_homes() else {
            return false;
        };
        let known = match target {
            Target::Id(id) => Some(
                self.inner
                    .homes
                    .get(name_of(*id))
                    .map_or(id.region(), |grant| grant.region),
            ),
            Target::Key {
                namespace, name, key, ..
            } => {
                let pinned = homes.pinned.get(namespace).copied();
                pinned.or_else(|| Some(self.inner.homes.get(hash_of(namespace, name, key))?.region))
            }
        };
        known.is_some_and(|region| Some(region) != self.region(&homes))
    }

    /// Says where to ask first for the actor of a call. `None` if its region is clear.
    pub(crate) fn search(&self, request: &mut CallRequest) -> Result<Option<Search>, CallError> {
        request.homing = HomingSlot::default();
        let Some(homes) = self.inner.known.several_homes() else {
            return Ok(None);
        };
        let Target::Key {
            namespace,
            name,
            key,
            create,
        } = &request.target
        else {
            return Ok(self.search_id(&homes, request));
        };
        if let Some(region) = create.as_ref().and_then(|create| create.region)
            && !homes.has_shards_in(region)
        {
            return Err(no_shards(&homes, region));
        }
        let (hash, caller) = (hash_of(namespace, name, key), self.region(&homes));
        let has_copy = |caller: &RegionId| homes.copied_from(namespace, *caller).is_some();
        let near = caller.filter(|caller| accepts_copy(request) && has_copy(caller));
        if let Some(home) = homes.pinned.get(namespace) {
            request.homing = HomingSlot(Some(Homing::Pinned));
            return Ok(Some(Search {
                pinned: Some(*home),
                ..Search::first(hash, near.unwrap_or(*home), None)
            }));
        }
        // The actor may have come to the region of the caller since, which then serves it without the other one.
        let known = self.inner.homes.get(hash).filter(|_| near.is_none());
        let known = known.filter(|grant| {
            Some(grant.region) == caller || !self.is_region_cut_off(grant.region, &request.target)
        });
        request.homing = HomingSlot(Some(Homing::Spread {
            directory: homes.first,
            caller,
            grant: known.map(|grant| grant.generation),
        }));
        Ok(Some(Search {
            key: hash,
            region: known.map(|grant| grant.region).or(caller).unwrap_or(homes.first),
            pinned: None,
            grant: known,
            stops: 0,
            perhaps: None,
            is_guess: known.is_some_and(|grant| caller.is_some_and(|caller| caller != grant.region)),
        }))
    }

    /// An id says where its actor was created. The actor may have moved since.
    fn search_id(&self, homes: &Homes, request: &mut CallRequest) -> Option<Search> {
        let Target::Id(id) = &request.target else {
            return None;
        };
        let key = name_of(*id);
        let here = self.region(homes);
        let reads_copy = accepts_copy(request) && here.is_some_and(|here| homes.keeps_copies(here));
        // After the loss of the region to which the actor has moved, another one may have taken it over.
        let known = self.inner.homes.get(key);
        let known =
            known.filter(|grant| !reads_copy && !self.is_region_cut_off(grant.region, &request.target));
        let born = Some(id.region()).filter(|region| homes.has_shards_in(*region));
        let directory = born.unwrap_or(homes.first);
        // The region of the caller may have a copy, or may have taken over from one that is lost.
        let near = here.filter(|here| {
            known.is_none()
                && *here != directory
                && (reads_copy || self.is_region_cut_off(directory, &request.target))
        });
        request.homing = HomingSlot(Some(Homing::Spread {
            directory,
            caller: None,
            grant: known.map(|grant| grant.generation),
        }));
        let region = known.map(|grant| grant.region).or(near).unwrap_or(directory);
        Some(Search::first(key, region, known))
    }

    /// The shard to ask now. `any` is the one of the first region.
    pub(crate) fn stop_of<'a>(&self, search: &Search, any: ShardId, request: &'a CallRequest) -> To<'a> {
        let region = Some(search.region);
        To {
            shard: self.inner.known.shard_in(&request.target, region).unwrap_or(any),
            target: Some(&request.target),
            region,
            pinned: search.pinned,
        }
    }

    /// Looks at the result of a region. Returns `None` if another region must be asked, which the search and the request then name.
    pub(crate) async fn follow<T>(
        &self,
        search: &mut Search,
        request: &mut CallRequest,
        result: Result<T, CallError>,
        deadline: Instant,
    ) -> Option<Result<T, CallError>> {
        let error = match result {
            Ok(value) => {
                if let Some(grant) = search.grant {
                    self.inner.homes.learn(search.key, grant);
                    if let Some((homes, here)) = self.caller_of(request).filter(|_| search.stops > 1)
                        && is_third(&homes, here, grant.region)
                    {
                        Box::pin(self.share_home(here, (&request.target, search.key), Some(grant), deadline))
                            .await;
                    }
                }
                return Some(Ok(value));
            }
            Err(error) => error,
        };
        let is_guess = std::mem::take(&mut search.is_guess);
        // A call that may have run in the lost region is not repeated.
        if let (CallError::Unavailable { shard, .. }, None) = (&error, &search.perhaps)
            && let Some(home) = self.stop_of(search, *shard, request).successor(&self.inner.known)
        {
            (search.region, search.pinned, search.grant) = (home, Some(home), None);
            request.homing = HomingSlot(Some(Homing::Pinned));
            return None;
        }
        let Some(mut grant) = Grant::of(&error) else {
            let is_unheard = matches!(error, CallError::Unavailable { .. } | CallError::Perhaps { .. });
            if let Some(Homing::Spread {
                caller: Some(home),
                grant,
                ..
            }) = request.homing.0.as_mut().filter(|_| is_guess && is_unheard)
            {
                // If the other region has executed the call, it still has the actor, and the next answer leads back to it.
                if let CallError::Perhaps { reason } = error {
                    search.perhaps = Some(reason);
                }
                (search.region, search.grant, search.stops) = (*home, None, 1);
                *grant = None;
                return None;
            }
            let error = self.explained(search, error);
            return Some(Err(match search.perhaps.take() {
                Some(before) if error.reaction() != Reaction::Final => CallError::Perhaps {
                    reason: format!("{before}; {error}"),
                },
                _ => error,
            }));
        };
        if let Some(shared) = Box::pin(self.shared_home(search, request, grant, deadline)).await {
            (grant, search.is_guess) = (shared, true);
        }
        search.stops += 1;
        let is_known = search.stops < STOPS_MAX && Box::pin(self.knows(grant.region, deadline)).await;
        if !is_known {
            let reason = format!(
                "the key belongs to region {}, which cannot be found",
                grant.region
            );
            let shard = ShardId(0);
            return Some(Err(match search.perhaps.take() {
                Some(before) => CallError::Perhaps {
                    reason: format!("{before}; {reason}"),
                },
                None => CallError::Unavailable { shard, reason },
            }));
        }
        if matches!(request.op, CallOp::Poll { .. }) && (1..Grant::PINNED).contains(&grant.generation) {
            // The answer to a poll may take long, and the calls of its connection should follow the actor now.
            self.inner.homes.learn(search.key, grant);
        }
        (search.region, search.grant) = (grant.region, Some(grant));
        if let HomingSlot(Some(homing)) = &mut request.homing {
            match homing {
                _ if grant.generation == Grant::PINNED => *homing = Homing::Pinned,
                Homing::Spread { grant: brought, .. } => *brought = Some(grant.generation),
                Homing::Pinned => {}
            }
        }
        None
    }

    /// The regions, and that of the caller, for a call by key in a namespace that spans regions.
    fn caller_of(&self, request: &CallRequest) -> Option<(Arc<Homes>, RegionId)> {
        let Homing::Spread { caller, .. } = request.homing.0? else {
            return None;
        };
        self.inner.known.several_homes().zip(caller)
    }

    /// The third region in which another caller of this region has found the key, if the first answer only names the first region.
    async fn shared_home(
        &self,
        search: &Search,
        request: &CallRequest,
        answer: Grant,
        deadline: Instant,
    ) -> Option<Grant> {
        let is_unknown = search.stops == 0 && answer.generation == 0;
        let (homes, here) = self.caller_of(request).filter(|_| is_unknown)?;
        homes.slots.keys().find(|home| is_third(&homes, here, **home))?;
        let shared = self
            .share_home(here, (&request.target, search.key), None, deadline)
            .await?;
        let is_cut_off = self.is_region_cut_off(shared.region, &request.target);
        (is_third(&homes, here, shared.region) && !is_cut_off).then_some(shared)
    }

    /// Waits until the routes have this region.
    async fn knows(&self, region: RegionId, deadline: Instant) -> bool {
        loop {
            if self
                .inner
                .known
                .several_homes()
                .is_some_and(|homes| homes.has_shards_in(region))
            {
                return true;
            }
            let pause = self.inner.config.pause_max;
            if Instant::now() + pause >= deadline {
                return false;
            }
            self.learn_homes(deadline).await;
            tokio::time::sleep(pause).await;
        }
    }

    /// Adds to an error why another region was asked for a key of this one.
    fn explained(&self, search: &Search, error: CallError) -> CallError {
        let asked_directory = search.stops > 0 && search.grant.is_some_and(|grant| grant.generation == 0);
        let Some(homes) = self.inner.known.several_homes().filter(|_| asked_directory) else {
            return error;
        };
        let here = self
            .region(&homes)
            .map_or_else(|| "the caller's".to_owned(), |here| homes.name_of(here));
        let directory = homes.name_of(search.region);
        let why = format!(
            "region {here} does not know this key, and region {directory} has to say where it belongs"
        );
        match error {
            CallError::Unavailable { shard, reason } => CallError::Unavailable {
                shard,
                reason: format!("{why}: {reason}"),
            },
            CallError::Perhaps { reason } => CallError::Perhaps {
                reason: format!("{why}: {reason}"),
            },
            definite => definite,
        }
    }
}

/// The name of an id among the hashes of keys. Both are random, so they do not collide.
fn name_of(id: ActorId) -> u128 {
    u128::from_be_bytes(*id.as_bytes())
}

fn hash_of(namespace: &str, name: &str, key: &Key) -> u128 {
    let parts = [namespace, name]
        .into_iter()
        .chain(key.components().iter().map(|part| &**part));
    hash_128(&parts.map(str::as_bytes).collect::<Vec<_>>())
}

fn no_shards(homes: &Homes, region: RegionId) -> CallError {
    let names: Vec<&str> = homes.names.keys().map(String::as_str).collect();
    let text = format!(
        "region {region} has no shards, so no actor can live there: the regions of this cluster are {}",
        names.join(", ")
    );
    ActorError::new("validation", "invalid_input", text).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(region: u16, generation: u64) -> Grant {
        Grant {
            region: RegionId(region),
            generation,
        }
    }

    #[test]
    fn the_newest_region_of_a_key_is_remembered() {
        let homes = KnownHomes::default();
        homes.learn(1, grant(1, 2));
        homes.learn(1, grant(0, 1));
        assert_eq!(homes.get(1), Some(grant(1, 2)), "an old answer may come late");
        homes.learn(1, grant(2, 3));
        assert_eq!(homes.get(1), Some(grant(2, 3)));
    }
}
