//! Sends calls by key to the region where the key belongs, in a cluster whose namespaces span regions.
//!
//! Invariant: a grant is sent only after it is committed. A key with recorded answers for idempotency keys leaves only by a move, which
//! takes them along.
//! Not here: the rules (`crate::regions::homes`), following the answer (`clinch-client`).

use std::io;

use clinch_types::{
    ActorError, ActorId, CallError, CallOp, Grant, RegionHint, RegionId, Slot, Target, hosted, planted, wire,
};

use crate::regions::homes::{Known, Place, next_home, put_grant, read_grant};
use crate::shard::Shard;
use crate::store::keys::{self, KeyHash};
use crate::{Context, PendingCall};

/// Whether an operation creates a missing actor. `is_asked` is whether its caller wants that.
fn creates(op: &CallOp, is_asked: bool) -> bool {
    match op {
        CallOp::Create => true,
        CallOp::Destroy => false,
        op => is_asked && !op.is_look(),
    }
}

fn living_region(context: &Context, name: &str) -> Option<RegionId> {
    let homes = (context.regions)();
    homes
        .names
        .get(name)
        .copied()
        .filter(|region| !homes.is_given_up(*region))
}

/// Sends a call to a region that knows more.
fn redirect_without_grant(region: RegionId) -> CallError {
    wire::redirect_error(Grant {
        region,
        generation: 0,
    })
}

impl Shard {
    /// Redirects the call if its key belongs to another region. Otherwise returns it, and this region may create the actor.
    pub(in crate::shard) fn redirect_to_home(
        &mut self,
        target: &Target,
        (op, if_active): (&CallOp, bool),
        region_hint: Option<RegionHint>,
        mut call: PendingCall,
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
        let (namespace, name, key, create) = match target {
            Target::Id(id) => return self.redirect_id_to_home(*id, (directory, grant), call),
            Target::Key {
                namespace,
                name,
                key,
                create,
            } => (namespace, name, key, create),
        };
        if self.context.is_only_home(namespace) {
            // The caller does not know yet that the other region is lost.
            return Ok(Some(call));
        }
        let (me, hash) = (self.context.region, KeyHash::of(namespace, name, key));
        let mirror = hosted::region_of_mirror(name, key);
        if let Some(region) = mirror.filter(|region| *region != me) {
            self.answer(call, Err(redirect_without_grant(region)));
            return Ok(None);
        }
        if mirror.is_some() || self.actors.with_key(hash).is_some() || self.commit.id_of(hash)?.is_some() {
            return Ok(Some(call));
        }
        let slot = target.slot();
        if let Some(generation) = grant
            && let Some(id) = self.incoming_with_key(slot, hash)?
            && self.finish_move_in(id, generation)?
        {
            return Ok(Some(call));
        }
        let rule = || living_region(&self.context, self.actor_type(name)?.options().region?);
        let wished = create.as_ref().and_then(|create| create.region);
        let mut wish = creates(op, create.is_some() && !if_active)
            .then(|| wished.or_else(rule).or(caller).unwrap_or(me));
        // An import brings its own answers.
        if wish.is_some_and(|wish| wish != me)
            && !matches!(op, CallOp::Image { .. })
            && self.calls.keyed.has_calls_of(&self.commit, slot, hash)?
            && !planted!("region-key-without-answers")
        {
            call.moves_to = wish.replace(me);
        }
        let known = Known {
            me,
            directory,
            stored: self.grant_of(slot, hash)?,
            brought: grant,
        };
        match known.place(wish) {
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
                self.answer_after(self.commit.horizon(), call, Err(redirect_without_grant(born)));
                Ok(None)
            }
            // A higher generation is that of a move, which leads to the last region that had the actor.
            None if matches!(grant, None | Some(0 | Grant::PINNED)) => {
                let next = next_home(&(self.context.regions)(), self.context.region, born);
                let Some(region) = next else { return Ok(Some(call)) };
                self.answer_after(self.commit.horizon(), call, Err(redirect_without_grant(region)));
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
