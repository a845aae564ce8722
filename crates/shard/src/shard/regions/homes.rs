//! Sends calls by key to the region where the key belongs, in a cluster whose namespaces span regions.
//!
//! Invariant: a grant is sent only after it is committed.
//! Not here: the rules (`crate::regions::homes`), following the answer (`clinch-client`).

use std::io;

use clinch_types::{
    ActorError, ActorId, CallError, CallOp, Grant, RegionHint, RegionId, Slot, Target, planted, wire,
};

use crate::PendingCall;
use crate::regions::homes::{Known, Place, next_home, put_grant, read_grant};
use crate::shard::Shard;
use crate::store::keys::{self, KeyHash};

impl Shard {
    /// Redirects the call if its key belongs to another region. Otherwise returns it, and this region may create the actor.
    pub(in crate::shard) fn redirect_to_home(
        &mut self,
        target: &Target,
        (op, if_active): (&CallOp, bool),
        region_hint: Option<RegionHint>,
        call: PendingCall,
    ) -> io::Result<Option<PendingCall>> {
        if let Target::Id(id) = target
            && self.copies.keeps_copies()
            && !self.actors.contains(id)
            && let Some(error) = self.serving().only_copied(*id)?
        {
            self.answer_after(self.commit.horizon(), call, Err(error));
            return Ok(None);
        }
        if let (Target::Id(id), Some(RegionHint::Pinned)) = (target, region_hint)
            && !self.actors.contains(id)
            && let Some(moved) = self
                .moved_to(*id)?
                .filter(|moved| moved.generation == Grant::PINNED)
            && self.commit.get(&keys::record(*id))?.is_none()
        {
            // This region was the new home, and was then lost itself.
            self.answer_after(self.commit.horizon(), call, Err(wire::redirect_error(moved)));
            return Ok(None);
        }
        let Some(RegionHint::Spread {
            directory,
            caller,
            grant,
        }) = region_hint
        else {
            return Ok(Some(call));
        };
        let Target::Key {
            namespace,
            name,
            key,
            create,
        } = target
        else {
            return match target {
                Target::Id(id) => self.redirect_id_to_home(*id, (directory, grant), call),
                Target::Key { .. } => Ok(Some(call)),
            };
        };
        if self.context.is_only_home(namespace) {
            // The caller does not know yet that the other region is lost.
            return Ok(Some(call));
        }
        let hash = KeyHash::of(namespace, name, key);
        if self.actors.with_key(hash).is_some() || self.commit.id_of(hash)?.is_some() {
            return Ok(Some(call));
        }
        let creates = match op {
            CallOp::Create => true,
            CallOp::Destroy => false,
            op => create.is_some() && !op.is_look() && !if_active,
        };
        let slot = target.slot();
        if let Some(generation) = grant
            && let Some(id) = self.incoming_with_key(slot, hash)?
            && self.finish_move_in(id, generation)?
        {
            return Ok(Some(call));
        }
        let me = self.context.region;
        let rule = || {
            let rule = self.actor_type(name)?.options().region?;
            let homes = (self.context.regions)();
            homes
                .names
                .get(rule)
                .copied()
                .filter(|region| !homes.is_given_up(*region))
        };
        let wished = create.as_ref().and_then(|create| create.region);
        let wished = wished.or_else(rule).or(caller);
        let known = Known {
            me,
            directory,
            stored: self.grant_of(slot, hash)?,
            brought: grant,
        };
        match known.place(creates.then(|| wished.unwrap_or(me))) {
            Place::Here { record } => {
                if let Some(grant) = record {
                    self.record_grant(slot, hash, grant);
                }
                Ok(Some(call))
            }
            Place::Elsewhere { grant, is_new } => {
                if is_new && !planted!("grant-forgotten") {
                    self.record_grant(slot, hash, grant);
                }
                self.answer_after(self.commit.horizon(), call, Err(wire::redirect_error(grant)));
                Ok(None)
            }
        }
    }

    /// As [`Shard::redirect_to_home`], for a call by id. `born` is the region in the id, `grant` is the generation of the grant that
    /// has led it here.
    fn redirect_id_to_home(
        &mut self,
        id: ActorId,
        (born, grant): (RegionId, Option<u64>),
        call: PendingCall,
    ) -> io::Result<Option<PendingCall>> {
        if self.actors.contains(&id) || self.commit.get(&keys::record(id))?.is_some() {
            return Ok(Some(call));
        }
        if let Some(generation) = grant
            && self.finish_move_in(id, generation)?
        {
            return Ok(Some(call));
        }
        match self.moved_to(id)? {
            // A call that follows the grant of a pinned namespace does not come here, so it cannot go in a circle.
            Some(moved) if moved.region != self.context.region => {
                let grant = moved;
                self.answer_after(self.commit.horizon(), call, Err(wire::redirect_error(grant)));
                Ok(None)
            }
            // The caller has asked here first, because this region may have a copy, or may have promoted its copy.
            None if grant.is_none() && born != self.context.region => {
                let region = born;
                let grant = Grant {
                    region,
                    generation: 0,
                };
                self.answer_after(self.commit.horizon(), call, Err(wire::redirect_error(grant)));
                Ok(None)
            }
            // A higher generation is that of a move, which leads to the last region that had the actor.
            None if matches!(grant, None | Some(0 | Grant::PINNED)) => {
                let next = next_home(&(self.context.regions)(), self.context.region, born);
                let Some(region) = next else { return Ok(Some(call)) };
                let generation = 0;
                let grant = Grant { region, generation };
                self.answer_after(self.commit.horizon(), call, Err(wire::redirect_error(grant)));
                Ok(None)
            }
            Some(_) | None => Ok(Some(call)),
        }
    }

    /// Checks whether a new actor may be in this region, if [`Shard::redirect_to_home`] does not know.
    pub(in crate::shard) fn check_region(
        &self,
        namespace: &str,
        region_hint: Option<RegionHint>,
        (slot, hash): (Slot, KeyHash),
        wish: Option<RegionId>,
    ) -> io::Result<Result<(), CallError>> {
        let me = self.context.region;
        // This region stands in for those that the namespace has left.
        let has_left = |region| {
            (self.context.regions)()
                .copies
                .left
                .get(namespace)
                .is_some_and(|left| left.contains(&region))
        };
        Ok(match region_hint {
            Some(RegionHint::Spread { .. }) => Ok(()),
            Some(RegionHint::Pinned) if wish.is_some_and(|wish| wish != me && !has_left(wish)) => {
                let text = "all actors of this namespace live in one region, and the call asks for another one: leave the region \
                            out, or use another namespace";
                Err(ActorError::new("validation", "invalid_input", text).into())
            }
            Some(RegionHint::Pinned) => Ok(()),
            None if self.context.is_only_home(namespace) => Ok(()),
            // The cluster has got a second region, and the node that has sent the call does not know it yet.
            None => match self.grant_of(slot, hash)? {
                Some(Grant { region, .. }) if region != me => Err(CallError::Unavailable {
                    shard: self.context.id,
                    reason: format!("the key belongs to region {region}, which this node does not know yet"),
                }),
                Some(_) | None => Ok(()),
            },
        })
    }

    pub(in crate::shard) fn grant_of(&self, slot: Slot, hash: KeyHash) -> io::Result<Option<Grant>> {
        read_grant(&self.commit, &self.context, &keys::grant(slot, hash))
    }

    fn record_grant(&mut self, slot: Slot, hash: KeyHash, grant: Grant) {
        put_grant(&mut self.commit, &self.context, keys::grant(slot, hash), grant);
        self.commit.end(ActorId::default());
    }
}
