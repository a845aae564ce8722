//! How the answers of reads are released: after a round of the quorum, under the lease of the owner if `raft.leases` is on, or
//! from an older state.
//!
//! Invariant: an answer leaves only if this node was the owner *after* the answer was made. The lease is not trusted
//! from the moment a transfer is requested.
//! Not here: which batches an answer waits for (`commit`) and how an older state is read (`stale`), both in
//! `clinch-shard`.

use std::time::Duration;

use clinch_shard::{Held, ReplyTo, StaleRead, max_age};
use clinch_types::{CallError, CallRequest, Epoch, Target, fp, planted};
use openraft::ReadPolicy;
use openraft::async_runtime::Instant as _;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use super::{Role, ShardTask};
use crate::driver::ShardHandle;

impl ShardTask {
    /// Answers a read that accepts an older state, if this node can. Returns every other call.
    pub(super) fn stale(
        &self,
        request: Box<CallRequest>,
        deadline: Instant,
        reply: ReplyTo,
    ) -> Option<(Box<CallRequest>, Instant, ReplyTo)> {
        let Some(max_age) = max_age(&request) else {
            return Some((request, deadline, reply));
        };
        let has_copy = self.has_copy(&request.target, max_age);
        let epoch = self.known_within(max_age);
        let call = (request, deadline, reply);
        let context = &self.context.shard;
        let ask_owner = || {
            let shard = ShardHandle {
                id: context.id,
                tx: self.tx.upgrade()?,
            };
            Some(move |(request, deadline, reply)| shard.call(request, deadline, reply))
        };
        let call = match ask_owner().filter(|_| has_copy) {
            Some(ask_owner) => match StaleRead::of_copy(context, call, ask_owner) {
                Ok(read) => {
                    read.run();
                    return None;
                }
                Err(call) => call,
            },
            None => call,
        };
        let (Some(epoch), Some(ask_owner)) = (epoch, ask_owner()) else {
            return Some(call);
        };
        match StaleRead::of(context, epoch, call, ask_owner) {
            Ok(read) => {
                read.run();
                None
            }
            Err(call) => Some(call),
        }
    }

    /// Whether this node has a copy of an actor of another region that is not older than this.
    fn has_copy(&self, target: &Target, max_age: Duration) -> bool {
        let (routes, homes) = self.context.router.maps();
        let me = self.context.shard.region;
        if homes.copies.to.is_empty() || !homes.keeps_copies(me) {
            return false;
        }
        let home = match target {
            Target::Key { namespace, .. } => homes.copied_from(namespace, me),
            Target::Id(id) if id.region() != me => Some(id.region()),
            // The actor may have moved.
            Target::Id(_) => {
                let mut copied = homes.copies.to.keys();
                copied.find_map(|namespace| homes.copied_from(namespace, me))
            }
        };
        let source = home.filter(|home| *home != me);
        let source = source.and_then(|home| homes.shard_in(&routes, home, target.slot()));
        let age = source.and_then(|source| self.context.copy_times.age(self.context.shard.id, source));
        age.is_some_and(|age| age < max_age && self.context.suspensions.throughout(age))
            && self.context.shard.reader.ready()
    }

    /// The epoch in which this node has owned the shard, if a majority has confirmed its leadership within this time.
    /// The ownership may have been given up since: until the confirmation, no other node can have acknowledged newer
    /// writes.
    fn known_within(&self, max_age: Duration) -> Option<Epoch> {
        let leading = self.raft.as_leader().ok()?;
        let acked = leading.last_quorum_acked()?;
        let epoch = Epoch(leading.term());
        let owned = self.owned == Some(epoch) && self.context.shard.reader.ready();
        let age = acked.elapsed();
        let is_known = owned && age < max_age && self.context.suspensions.throughout(age);
        is_known.then_some(Epoch(epoch.0 + self.ahead))
    }

    /// Releases reads after a round of the quorum, or at once under a valid lease.
    pub(super) fn release_reads(&mut self, ready: Vec<Held>) {
        // Checked after the answers were made. So a pause before this line cannot release a stale answer.
        let valid = self.lease_holds() || planted!("stale-read");
        let Role::Owner { owner, .. } = &mut self.role else {
            return;
        };
        if valid {
            fp!("shard.read_under_lease");
            for release in ready {
                owner.release(release);
            }
            return;
        }
        self.doubtful.extend(ready);
        self.begin_confirm();
    }

    /// Whether this node leads, but has not heard from a majority for so long that another node may own the shard. Raft
    /// itself would continue to lead, and let its callers wait.
    pub(super) fn is_cut_off(&self) -> bool {
        // The lease of this group, which is longer while its votes are slow.
        let lease = Duration::from_millis(self.raft.config().election_timeout_max);
        let patience = if planted!("lease-too-long") {
            lease * 10
        } else {
            lease * 2
        };
        if matches!(self.role, Role::Follower) || self.led.1.elapsed() < patience {
            return false;
        }
        let voters = self
            .server
            .borrow_watched()
            .membership_config
            .membership()
            .voter_ids()
            .count();
        // A single voter is its own majority, and gets no acknowledgements.
        voters > 1
            && self.raft.as_leader().is_ok_and(|leading| {
                leading
                    .last_quorum_acked()
                    .is_none_or(|acked| acked.elapsed() >= patience)
            })
    }

    pub(super) fn cut_off(&self) -> CallError {
        self.unavailable("this node led it last, and cannot reach a majority of its replicas")
    }

    /// Whether this node still leads in the term in which it took the shard over.
    fn leads(&self) -> bool {
        let Role::Owner { leader, .. } = &self.role else {
            return false;
        };
        let leading = self.raft.as_leader();
        leading.is_ok_and(|leading| leading.to_committed_leader_id() == *leader)
    }

    fn lease_holds(&self) -> bool {
        let Role::Owner { leader, owner } = &self.role else {
            return false;
        };
        if !self.context.trusts_leases || self.lease_void == Some(owner.term()) {
            return false;
        }
        let trusted = if planted!("lease-too-long") {
            self.context.config.raft.lease() * 5
        } else {
            self.context.config.raft.lease_trusted()
        };
        self.raft.as_leader().is_ok_and(|leading| {
            leading.to_committed_leader_id() == *leader
                && leading.last_quorum_acked().is_some_and(|acked| {
                    let age = acked.elapsed();
                    age < trusted && self.context.suspensions.throughout(age)
                })
        })
    }

    /// Asks the quorum whether this node is still the owner. One round serves all waiting reads.
    pub(super) fn begin_confirm(&mut self) {
        if self.confirm.is_some() || self.doubtful.is_empty() {
            return;
        }
        self.confirming = std::mem::take(&mut self.doubtful);
        let (tx, rx) = tokio::sync::oneshot::channel();
        self.confirm = Some(rx);
        let raft = self.raft.clone();
        self.context.shard.tasks.spawn_until_stop(async move {
            let confirmed = raft.ensure_linearizable(ReadPolicy::ReadIndex).await.is_ok();
            fp!("shard.read_confirmed");
            // An error means that the task of the shard does not wait for this round.
            let _gone = tx.send(confirmed);
        });
    }

    pub(super) fn confirmed(&mut self, confirmed: bool) {
        self.confirm = None;
        // The round may belong to an earlier term.
        let confirmed = confirmed && self.leads();
        let confirming = std::mem::take(&mut self.confirming);
        let reason = "the owner cannot reach a majority of the shard's replicas";
        let error = self.unavailable(reason);
        if let Role::Owner { owner, .. } = &mut self.role {
            owner.note_confirmed();
            for release in confirming {
                if confirmed {
                    owner.release(release)
                } else {
                    owner.refuse(release, error.clone())
                }
            }
        }
        self.begin_confirm();
    }
}
