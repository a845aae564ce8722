//! Follows a key to the region where it belongs, in a cluster whose namespaces span regions.
//!
//! Invariant: a region that answers with a grant has not executed the call. So the call goes on to the next region, under the same
//! request id.
//! Not here: the decision of each region (`clinch-shard`), finding the owner inside a region (`router`), the way around a lost region
//! (`sweep`) or an unreachable one (`detour`).

use std::sync::{Arc, OnceLock};

use clinch_types::{
    ActorError, ActorId, CallError, CallOp, CallRequest, CallResponse, Consistency, Grant, Homes, Key,
    NodeId, Outcome, RegionHint, RegionId, ShardId, Target, code, group, hash_128,
};
use tokio::time::Instant;

use super::detour::{Detour, Stop};
use super::shared_homes::is_third;
use super::sweep::{Next, Sweep};
use crate::recent::Recent;
use crate::router::Router;
use crate::router::call::Patience;
use crate::router::failure::after;
use crate::router::request::To;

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

    /// The actor has just answered in this region.
    fn found(&self, key: u128, grant: Grant) {
        self.0.insert(key, grant);
    }

    pub(crate) fn learn(&self, key: u128, grant: Grant) {
        // A namespace may change its home, or be unpinned.
        let is_newer = |known: Grant| {
            grant.generation > known.generation || known.generation == Grant::PINNED && known != grant
        };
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
    perhaps: OnceLock<String>,
    /// The regions that are asked in turn, because the one that would know the way is lost.
    sweep: Option<Sweep>,
    /// Set while the call may still ask other regions instead of an unreachable one.
    detour: Option<Detour>,
}

impl Search {
    /// How long the call waits for the region that is asked now.
    pub(crate) fn patience(&self, of_call: Patience) -> Patience {
        let has_detour = self
            .detour
            .as_ref()
            .is_some_and(|detour| detour.avoids(self.region));
        if self.is_guess || has_detour {
            Patience::Short
        } else {
            of_call
        }
    }

    /// Goes on to the next region of a sweep.
    fn ask_next(&mut self, region: RegionId, request: &mut CallRequest) {
        (self.region, self.grant) = (region, None);
        if let Some(RegionHint::Spread { directory, grant, .. }) = &mut request.region_hint {
            *grant = None;
            // So no region takes a key for its own only because it has no record of it.
            if matches!(request.target, Target::Key { .. }) {
                *directory = self.sweep.as_ref().and_then(Sweep::lost).unwrap_or(*directory);
            }
        }
    }

    fn first(key: u128, region: RegionId, grant: Option<Grant>) -> Self {
        Self {
            key,
            region,
            pinned: None,
            grant,
            stops: 0,
            is_guess: false,
            perhaps: OnceLock::new(),
            sweep: None,
            detour: None,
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
        request.region_hint = None;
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
            && (!homes.has_shards_in(region)
                || homes.is_given_up(region) && !homes.pinned.contains_key(namespace))
        {
            return Err(no_shards(&homes, region));
        }
        let (hash, caller) = (hash_of(namespace, name, key), self.region(&homes));
        let has_copy = |caller: &RegionId| homes.copied_from(namespace, *caller).is_some();
        let near = caller.filter(|caller| accepts_copy(request) && has_copy(caller));
        if let Some(home) = homes.pinned.get(namespace) {
            if near.is_none() && homes.is_given_up(*home) {
                return Err(awaits_promotion(&homes, namespace, *home));
            }
            request.region_hint = Some(RegionHint::Pinned);
            return Ok(Some(Search {
                pinned: Some(*home),
                ..Search::first(hash, near.unwrap_or(*home), None)
            }));
        }
        // The actor may have come to the region of the caller since, which then serves it without the other one.
        let known = self.inner.homes.get(hash).filter(|_| near.is_none());
        let known = known.filter(|grant| {
            Some(grant.region) == caller || !self.is_out_of_reach(&homes, grant.region, &request.target)
        });
        request.region_hint = Some(RegionHint::Spread {
            directory: homes.first,
            caller,
            // A hint is no right to create the key: a quorum recovery may have lost its grant, and given out another.
            grant: None,
        });
        let region = known.map(|grant| grant.region).or(caller);
        Ok(Some(Search {
            is_guess: known.is_some_and(|grant| caller.is_some_and(|caller| caller != grant.region)),
            detour: Detour::new(&homes, caller),
            ..Search::first(hash, region.unwrap_or_else(|| homes.directory()), known)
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
            known.filter(|grant| !reads_copy && !self.is_out_of_reach(homes, grant.region, &request.target));
        let born = Some(id.region()).filter(|region| homes.has_shards_in(*region));
        let directory = born.unwrap_or(homes.first);
        request.region_hint = Some(RegionHint::Spread {
            directory,
            caller: None,
            grant: known.map(|grant| grant.generation),
        });
        if let Some(known) = known {
            return Some(Search::first(key, known.region, Some(known)));
        }
        // The actor may have come here, and this region may have a copy of it.
        let near = here.filter(|_| reads_copy || request.op == CallOp::Look);
        let mut search = Search::first(key, near.unwrap_or(directory), None);
        if near.is_none() && self.is_out_of_reach(homes, directory, &request.target) {
            let mut sweep = self.sweep_without(homes, directory, &request.target);
            if let Some(region) = sweep.take() {
                (search.region, search.sweep) = (region, Some(sweep));
            }
        }
        Some(search)
    }

    /// As [`Router::search`], for a call by id that only this region is to answer.
    pub(crate) fn search_in(&self, region: RegionId, id: ActorId, request: &mut CallRequest) -> Search {
        request.region_hint = Some(RegionHint::Pinned);
        let generation = 0;
        // The next call with this id finds the actor at once.
        Search::first(name_of(id), region, Some(Grant { region, generation }))
    }

    /// Whether a region is given up, or none of its replicas for an actor can be reached.
    fn is_out_of_reach(&self, homes: &Homes, region: RegionId, target: &Target) -> bool {
        homes.is_given_up(region) || self.is_region_cut_off(region, target)
    }

    /// The regions to ask instead of a lost one, that of the caller first. If it is only cut off, so may others be: they are left out.
    fn sweep_without(&self, homes: &Homes, lost: RegionId, target: &Target) -> Sweep {
        let cut_off = (!homes.is_given_up(lost)).then_some(Grant {
            region: lost,
            generation: 0,
        });
        let is_asked = |region: &RegionId| cut_off.is_none() || !self.is_region_cut_off(*region, target);
        Sweep::new(homes.living().filter(is_asked), self.region(homes), cut_off)
    }

    /// Decides about an answer that names a lost region, or that comes while the regions are asked in turn. `None` for other answers.
    fn around_lost(&self, search: &mut Search, request: &CallRequest, grant: Grant) -> Option<Next> {
        let homes = self.inner.known.several_homes()?;
        let target = &request.target;
        let is_by_id = matches!(target, Target::Id(_));
        // An id may have a new home as soon as its region is lost. A key has one only if its namespace has.
        let is_lost = homes.is_given_up(grant.region)
            || (is_by_id
                && grant.generation != Grant::PINNED
                && self.is_region_cut_off(grant.region, target));
        if !is_lost && search.sweep.is_none() {
            return None;
        }
        search.detour = None;
        let sweep = search
            .sweep
            .get_or_insert_with(|| self.sweep_without(&homes, grant.region, target));
        Some(sweep.answered(&homes, search.region, (grant, is_lost), is_by_id))
    }

    /// Decides about the silence of a region, and about the answers of those that are asked instead. Returns whether the call goes on.
    fn takes_detour<T>(
        &self,
        search: &mut Search,
        request: &mut CallRequest,
        outcome: &Outcome<T>,
        deadline: Instant,
    ) -> bool {
        let Some(detour) = &mut search.detour else {
            return false;
        };
        let region = search.region;
        let brought = match &mut request.region_hint {
            Some(RegionHint::Spread { grant, .. }) => Some(grant),
            Some(RegionHint::Pinned) | None => None,
        };
        match outcome {
            Outcome::Redirect(grant) if !detour.follows(region, *grant) => {}
            Outcome::Failed(error @ (CallError::Unavailable { .. } | CallError::Perhaps { .. }))
                if detour.avoids(region)
                    && !search.is_guess
                    && Instant::now() + self.inner.config.pause_max < deadline =>
            {
                if let CallError::Perhaps { reason } = error {
                    search.perhaps.get_or_init(|| reason.clone());
                }
                // A call that may have run stays with this region, and now waits for it as long as its caller wants.
                let Some(brought) = brought.as_deref().filter(|_| search.perhaps.get().is_none()) else {
                    search.detour = None;
                    return true;
                };
                detour.missed(Stop {
                    region,
                    named_by: search.grant,
                    brought: *brought,
                });
            }
            Outcome::Done(_) | Outcome::Redirect(_) | Outcome::Failed(_) => return false,
        }
        let homes = self.inner.known.maps().1;
        let reachable = homes
            .living()
            .filter(|region| !self.is_region_cut_off(*region, &request.target));
        let Some((stop, brought)) = detour.next(reachable).zip(brought) else {
            return false;
        };
        (search.region, search.grant, *brought) = (stop.region, stop.named_by, stop.brought);
        search.detour.take_if(|detour| !detour.has_begun());
        true
    }

    /// The shard to ask now. `any` is the one of the first region.
    pub(crate) fn stop_of<'a>(&self, search: &'a Search, any: ShardId, request: &'a CallRequest) -> To<'a> {
        let region = Some(search.region);
        To {
            shard: self.inner.known.shard_in(&request.target, region).unwrap_or(any),
            target: Some(&request.target),
            region,
            pinned: search.pinned,
            perhaps: Some(&search.perhaps),
        }
    }

    /// Looks at the result of a region. Returns `None` if another region must be asked, which the search and the request then name.
    pub(crate) async fn follow<T>(
        &self,
        search: &mut Search,
        request: &mut CallRequest,
        response: CallResponse<T>,
        deadline: Instant,
    ) -> Option<CallResponse<T>> {
        if self.takes_detour(search, request, &response.outcome, deadline) {
            return None;
        }
        let mut grant = match response.outcome {
            Outcome::Done(_) => {
                self.remember(search, request, deadline).await;
                return Some(response);
            }
            Outcome::Failed(error) => {
                let error = self.final_error(search, request, error)?;
                return Some(CallResponse::failed(error).with_idempotency(response.idempotency));
            }
            Outcome::Redirect(grant) => grant,
        };
        search.is_guess = false;
        match self.around_lost(search, request, grant) {
            Some(Next::Follow(next)) => grant = next,
            Some(Next::Ask(region)) => {
                search.ask_next(region, request);
                return None;
            }
            Some(Next::Fail(error)) => {
                return Some(CallResponse::failed(after(search.perhaps.take(), error)));
            }
            None => {}
        }
        if search.sweep.is_none()
            && let Some(shared) = Box::pin(self.shared_home(search, request, grant, deadline)).await
        {
            (grant, search.is_guess) = (shared, true);
        }
        let pause = self.inner.config.pause_max;
        if grant.generation == Grant::PINNED && search.stops > 1 && Instant::now() + pause < deadline {
            // Two regions name each other until both have heard of a switch.
            Box::pin(tokio::time::sleep(pause)).await;
            search.stops = 1;
        }
        if search.pinned.is_some_and(|home| home != grant.region) {
            Box::pin(self.learn_homes(deadline)).await;
        }
        search.stops += 1;
        let is_known = search.stops < STOPS_MAX && Box::pin(self.knows(grant.region, deadline)).await;
        if !is_known {
            let reason = format!(
                "the key belongs to region {}, which cannot be found",
                grant.region
            );
            let shard = ShardId(0);
            return Some(CallResponse::failed(after(
                search.perhaps.take(),
                CallError::Unavailable { shard, reason },
            )));
        }
        if matches!(request.op, CallOp::Poll { .. }) && (1..Grant::PINNED).contains(&grant.generation) {
            // The answer to a poll may take long, and the calls of its connection should follow the actor now.
            self.inner.homes.learn(search.key, grant);
        }
        (search.region, search.grant) = (grant.region, Some(grant));
        if let Some(region_hint) = &mut request.region_hint {
            match region_hint {
                _ if grant.generation == Grant::PINNED => *region_hint = RegionHint::Pinned,
                // A shared home is a hint, too.
                RegionHint::Spread { grant: brought, .. } => {
                    *brought = (!search.is_guess).then_some(grant.generation)
                }
                // The namespace was unpinned.
                RegionHint::Pinned if matches!(request.target, Target::Key { .. }) => {
                    let homes = self.maps().1;
                    *region_hint = RegionHint::Spread {
                        directory: homes.first,
                        caller: self.region(&homes),
                        grant: Some(grant.generation),
                    };
                }
                RegionHint::Pinned => {}
            }
        }
        None
    }

    /// The error of a call that has failed in a region. `None` if another region must be asked.
    fn final_error(
        &self,
        search: &mut Search,
        request: &mut CallRequest,
        error: CallError,
    ) -> Option<CallError> {
        let is_guess = std::mem::take(&mut search.is_guess);
        // A call that may have run in the lost region is not repeated.
        if let (CallError::Unavailable { shard, .. }, None) = (&error, search.perhaps.get())
            && let Some(home) = self.stop_of(search, *shard, request).successor(&self.inner.known)
        {
            (search.region, search.pinned, search.grant) = (home, Some(home), None);
            request.region_hint = Some(RegionHint::Pinned);
            return None;
        }
        let is_unheard = matches!(error, CallError::Unavailable { .. } | CallError::Perhaps { .. });
        if let Some(RegionHint::Spread {
            caller: Some(home),
            grant,
            ..
        }) = request.region_hint.as_mut().filter(|_| is_guess && is_unheard)
        {
            // If the other region has executed the call, it still has the actor, and the next answer leads back to it.
            if let CallError::Perhaps { reason } = error {
                search.perhaps.get_or_init(|| reason);
            }
            (search.region, search.grant, search.stops) = (*home, None, 1);
            *grant = None;
            return None;
        }
        let error = self.explained(search, error);
        Some(after(search.perhaps.take(), error))
    }

    /// Keeps the region that has answered a call.
    async fn remember(&self, search: &Search, request: &CallRequest, deadline: Instant) {
        let is_look_by_id = matches!(request.target, Target::Id(_)) && request.op == CallOp::Look;
        // What was known before may lead to a region that is lost or cut off.
        let is_detour = search.detour.as_ref().is_some_and(Detour::has_begun);
        if search.sweep.is_some() || is_detour || (is_look_by_id && search.stops == 0) {
            let (region, generation) = (search.region, 0);
            self.inner
                .homes
                .found(search.key, search.grant.unwrap_or(Grant { region, generation }));
        } else if let Some(grant) = search.grant {
            self.inner.homes.learn(search.key, grant);
            if let Some((homes, here)) = self.caller_of(request).filter(|_| search.stops > 1)
                && is_third(&homes, here, grant.region)
            {
                Box::pin(self.share_home(here, (&request.target, search.key), Some(grant), deadline)).await;
            }
        }
    }

    /// The regions, and that of the caller, for a call by key in a namespace that spans regions.
    fn caller_of(&self, request: &CallRequest) -> Option<(Arc<Homes>, RegionId)> {
        let RegionHint::Spread { caller, .. } = request.region_hint? else {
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

/// The error for a namespace whose region is given up, and whose copy has not taken over.
fn awaits_promotion(homes: &Homes, namespace: &str, home: RegionId) -> CallError {
    let reason = format!(
        "region {} was given up, and the copy of namespace {namespace:?} has not taken over: `clinch regions promote` does that",
        homes.name_of(home)
    );
    ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, reason).into()
}

fn no_shards(homes: &Homes, region: RegionId) -> CallError {
    let names: Vec<String> = homes.living().map(|region| homes.name_of(region)).collect();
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
