//! The causes of the work that a turn starts: sends, calls, queue messages, schedules and runs. Their keys for side effects come from these.
//!
//! Invariant: no two committed turns derive the same cause. The commit of a turn uses its base up: it answers the request, removes the
//! schedule or message, or raises a stored count. Any other turn draws random causes. The exception is an awaited call, which repeats its work
//! when its caller runs again.
//! A derived cause has no actor id, version or present time, because a restore changes those.
//! Not here: the counts (`work_counts`), the keys of steps (`workflow::keys`), storing causes (`clinch-shard`).

use std::borrow::Cow;
use std::collections::BTreeMap;

use clinch_types::{ActorId, CallOp, Consistency, RequestId, SessionId, Target, codec, hash_128};

use super::start_keys::AttemptCounts;
use super::work_counts::{self, Prefix, WorkCounts};
use crate::cbor::with_sorted_maps;
use crate::{ActorMeta, Error, MessageId, OutgoingCall, Stored, Turn, derived_request};

/// What a turn knows about causes.
#[derive(Default)]
pub(super) struct Causes {
    /// Its own key, if that is not the id of its request.
    pub(super) own: Option<RequestId>,
    base: Base,
    /// How often it has started the same work.
    started: BTreeMap<u128, u64>,
    /// The messages that it has received, and may still work on.
    received: Vec<Received>,
    /// The counts that this update has used.
    counts: WorkCounts,
    pub(super) attempt: AttemptCounts,
    has_updated: bool,
    /// No earlier release can have made calls under its key, so their keys leave out the order of maps and the id of this actor.
    has_stable_keys: bool,
}

impl Causes {
    pub(super) fn has_cause(&self) -> bool {
        self.own.is_some() || matches!(self.base, Base::Popped { has_cause: true, .. })
    }
}

/// What the work of a turn comes from.
#[derive(Default, Clone)]
enum Base {
    /// The key of the turn.
    #[default]
    Own,
    /// The message that it has popped last.
    Popped {
        key: u128,
        has_cause: bool,
        counts: Prefix,
    },
    /// It is an update of a consumer that holds only this message.
    Held(Received),
    /// It is an update of the action with this key.
    Action(RequestId),
    /// It is an update of the step with this key.
    Step(RequestId),
    /// It may commit again under the same key, and nothing counts that.
    Random,
}

#[derive(Clone)]
struct Received {
    queue: String,
    id: MessageId,
    key: u128,
    has_cause: bool,
}

impl Received {
    fn counts(&self) -> Prefix {
        work_counts::key_of_message(&self.queue, self.id)
    }
}

impl ActorMeta {
    /// The key of this actor for a cause. A fork has another one, and an actor that a repeated send creates again has the same.
    pub fn key_for(&self, cause: u128) -> u128 {
        let cause = cause.to_be_bytes();
        let mut parts = vec![&cause[..], self.namespace.as_bytes(), self.name.as_bytes()];
        parts.extend(self.key.components().iter().map(|part| part.as_bytes()));
        hash_128(&parts)
    }
}

impl Stored {
    /// The key of the message for side effects.
    pub(crate) fn key(&self, actor: &ActorMeta) -> u128 {
        match self.cause {
            Some(cause) => actor.key_for(cause),
            // The id comes from the clock, so after a change of owner an empty queue may give one out again. Hence the content.
            None => hash_128(&[
                b"message",
                actor.id.as_bytes(),
                self.queue.as_bytes(),
                &self.id.0.to_be_bytes(),
                &self.body,
            ]),
        }
    }
}

/// A request as a cause. `None` for a call without a request id.
pub fn cause_in(request: RequestId) -> Option<u128> {
    (request.seq > 0).then(|| hash_128(&[&request.session.0.to_be_bytes(), &request.seq.to_be_bytes()]))
}

impl Turn {
    /// Sets the key of this turn for side effects, before it runs.
    pub fn set_cause(&self, cause: RequestId) {
        self.causes(|causes| {
            (causes.own, causes.base) = (Some(cause), Base::Own);
            causes.attempt = AttemptCounts::default();
            causes.has_stable_keys = cause != self.request;
        });
    }

    /// For a turn that commits without answering its request, before it runs: a retry of the request commits it again.
    pub fn draw_causes(&self) {
        self.causes(|causes| causes.base = Base::Random);
    }

    /// Makes this turn the next update of `parent`, before it runs.
    pub fn set_parent(&self, parent: &std::sync::Arc<Self>) {
        self.note_parent(parent);
        self.spans.continue_from(&parent.spans);
        let step = parent.attempt_of_step().map(|_| parent.request);
        let may_run_again = parent.may_run_again();
        let inherited = parent.causes(|causes| {
            causes.received.retain(|message| parent.works_on(message));
            causes.has_updated = true;
            let base = match (&causes.received[..], &causes.base, causes.own) {
                ([only], ..) => Base::Held(only.clone()),
                ([], Base::Own, Some(own)) => Base::Action(own),
                ([], ..) => step.map_or(Base::Random, Base::Step),
                _ => Base::Random,
            };
            Causes {
                own: causes.own,
                base,
                attempt: match may_run_again {
                    true => causes.attempt.for_update(),
                    false => AttemptCounts::default(),
                },
                has_stable_keys: causes.has_stable_keys,
                ..Causes::default()
            }
        });
        self.causes(|causes| *causes = inherited);
    }

    fn works_on(&self, message: &Received) -> bool {
        !self.life.leases().is_free(&message.queue, message.id)
    }

    pub(super) fn note_received(&self, queue: &str, id: MessageId, key: u128, has_cause: bool) {
        self.causes(|causes| {
            causes
                .received
                .retain(|message| message.key != key && self.works_on(message));

            causes.received.push(Received {
                queue: queue.to_owned(),
                id,
                key,
                has_cause,
            });
        });
    }

    /// The message is the cause of the rest of this turn.
    pub(super) fn note_popped(&self, message: &Stored) {
        let (key, has_cause) = (message.key(&self.actor), message.cause.is_some());
        let counts = work_counts::key_of_message(&message.queue, message.id);
        self.causes(|causes| {
            causes.base = Base::Popped {
                key,
                has_cause,
                counts,
            }
        });
    }

    /// The key of the last message that this turn has popped, if that had a cause.
    pub(crate) fn popped(&self) -> Option<u128> {
        self.causes(|causes| match causes.base {
            Base::Popped {
                key, has_cause: true, ..
            } => Some(key),
            _ => None,
        })
    }

    /// Whether it is a firing of a single schedule that was set before layout 8.
    pub(crate) fn fires_without_cause(&self) -> bool {
        self.fire.as_ref().is_some_and(|fire| fire.name.is_none()) && self.own_cause().is_none()
    }

    /// The cause of the next work that this turn starts.
    pub(crate) fn cause_of(&self, work: &[&[u8]], arguments: &[u8]) -> u128 {
        let derived = self.derived_cause(work, arguments);
        let derived = derived.filter(|_| !clinch_types::planted!("keys-without-causes"));
        derived.unwrap_or_else(|| self.host.random_u128())
    }

    fn derived_cause(&self, work: &[&[u8]], arguments: &[u8]) -> Option<u128> {
        let hash = |base: u128, code: &[&[u8]]| {
            hash_128(
                &[
                    &[&base.to_be_bytes()[..]],
                    code,
                    work,
                    &[&*with_sorted_maps(arguments)],
                ]
                .concat(),
            )
        };
        let numbered = |work: u128, count: u128| hash_128(&[&work.to_be_bytes(), &count.to_be_bytes()]);
        let counted = |counts, work| Some(numbered(work, self.count_of(counts, work)?));
        // Hooks share a request with each other and with its action. A message is the same cause whichever code takes it.
        let code = [self.what.as_bytes(), &[self.kind as u8]];
        let work = match self.causes(|causes| causes.base.clone()) {
            Base::Own => {
                let work = hash(cause_in(self.request_id())?, &code);
                work.wrapping_add(self.count_in_turn(work))
            }
            Base::Action(request) => counted(
                work_counts::key_of_action(request),
                hash(cause_in(request)?, &code),
            )?,
            Base::Held(message) if self.is_queued(&message) => {
                counted(message.counts(), hash(message.key, &[]))?
            }
            Base::Popped { key, counts, .. } => {
                let work = hash(key, &[]);
                numbered(
                    work,
                    work_counts::read(self, counts, work)? + self.count_in_turn(work) + 1,
                )
            }
            Base::Step(request) => {
                counted(work_counts::key_of_action(request), hash(cause_in(request)?, &[]))?
            }
            Base::Held(_) | Base::Random => return None,
        };
        Some(self.actor.key_for(work))
    }

    /// Deletes the counts of the step with this key, in the commit that ends it.
    pub(crate) fn end_step(&self, key: u128) -> Result<(), Error> {
        let request = RequestId {
            session: SessionId(key),
            seq: 1,
        };
        work_counts::store(self, WorkCounts::new(), Some(request))
    }

    /// How often this turn has started the work before.
    fn count_in_turn(&self, work: u128) -> u128 {
        let count = self.causes(|causes| {
            *causes
                .started
                .entry(work)
                .and_modify(|count| *count += 1)
                .or_default()
        });
        count.into()
    }

    /// Whether no other commit has the key of this turn.
    pub(super) fn commits_once(&self) -> bool {
        self.causes(|causes| matches!(causes.base, Base::Own))
    }

    /// The cause of the sent start with this hash, if the turn works on a message.
    pub(super) fn cause_of_start_for_message(&self, start: u128) -> Option<u128> {
        let derive = || self.derived_cause(&[b"start", &start.to_be_bytes()], &[]);
        match self.causes(|causes| (causes.base.clone(), causes.attempt.is_of_parent())) {
            (Base::Popped { .. }, _) | (Base::Held(_), false) => derive(),
            // An action or step that runs again gets the run that it has started for this message. So the cause is stored among the counts.
            (Base::Held(message), true) if message.has_cause => {
                let entry = hash_128(&[self.numbered_key(start ^ message.key).as_bytes()]);
                let stored = work_counts::read(self, message.counts(), entry)?;
                let cause = if stored == 0 { derive()? } else { stored };
                self.causes(|causes| causes.counts.insert((message.counts(), entry), cause));
                Some(cause)
            }
            _ => None,
        }
    }

    /// The request id that the target of a send without an idempotency key shows. `None` for an operation without one.
    pub(crate) fn cause_of_send(&self, target: &Target, op: &CallOp) -> Result<Option<RequestId>, Error> {
        let other = Some(target).filter(|target| **target != Target::Id(self.actor.id));
        let other = codec::encode(&other.map(with_sorted_input).as_deref()).map_err(Error::internal)?;
        let cause = match op {
            CallOp::Action { name, args } => self.cause_of(&[b"action", &other, name.as_bytes()], args),
            CallOp::Push { queue, body, .. } => self.cause_of(&[b"push", &other, queue.as_bytes()], body),
            CallOp::Keyed(keyed) => self.cause_of(&[b"keyed", &other, keyed.key.text.as_bytes()], &[]),
            _ => return Ok(None),
        };
        Ok(Some(derived_request(&[&cause.to_be_bytes()])))
    }

    /// Gives an awaited call a cause as a send has, if a restore may repeat this turn.
    pub(crate) fn add_cause(&self, call: &mut OutgoingCall) -> Result<(), Error> {
        let is_plain = call.idempotency_key.is_none()
            && call.params.is_none()
            && call.client.is_none()
            && call.consistency == Consistency::Linearizable
            && matches!(call.op, CallOp::Action { .. } | CallOp::Push { .. });
        // A turn without a deadline may run for months, and would count each of its calls.
        if is_plain && self.deadline.is_some() && (self.fire.is_some() || self.has_cause()) {
            call.cause = self.cause_of_send(&call.target, &call.op)?.map(Box::new);
        }
        Ok(())
    }

    /// A message that has left its queue has no counts any more.
    fn is_queued(&self, message: &Received) -> bool {
        let page = self
            .host
            .queue_page(self.actor.id, &message.queue, false, message.id, 1);
        page.is_ok_and(|page| page.first().is_some_and(|stored| stored.id == message.id))
    }

    /// A number that this work has had in no update. `None` if the counts cannot be read.
    fn count_of(&self, counts: Prefix, work: u128) -> Option<u128> {
        let count = work_counts::read(self, counts, work)? + self.count_in_turn(work) + 1;
        self.causes(|causes| causes.counts.insert((counts, work), count));
        Some(count)
    }

    /// The code of the turn has succeeded. Stores the counts that it has used, and deletes those of the work that it ends.
    pub(super) fn store_counts(&self) -> Result<(), Error> {
        let (counts, ended) = self.causes(|causes| {
            if causes.has_updated {
                // A task that outlives the action would find no counts.
                causes.base = Base::Random;
            }
            (causes.counts.clone(), causes.own.filter(|_| causes.has_updated))
        });
        work_counts::store(self, counts, ended)
    }

    /// Notes that no earlier release can have made calls under the key of this turn.
    pub(crate) fn use_stable_keys(&self) {
        self.causes(|causes| causes.has_stable_keys = true);
    }

    /// A value as it counts for the derived idempotency key of a call. Earlier releases have counted the order of its maps.
    pub(crate) fn value_in_key<'a>(&self, value: &'a [u8]) -> Cow<'a, [u8]> {
        match self.causes(|causes| causes.has_stable_keys) {
            true => with_sorted_maps(value),
            false => Cow::Borrowed(value),
        }
    }

    /// As [`Turn::value_in_key`], for a target.
    pub(crate) fn target_in_key<'a>(&self, target: &'a Target) -> Cow<'a, Target> {
        match self.causes(|causes| causes.has_stable_keys) {
            true => self.stable_target(target),
            false => Cow::Borrowed(target),
        }
    }

    /// A target without what a restore changes: the id of this actor, and the order of maps in the input that would create it.
    pub(super) fn stable_target<'a>(&self, target: &'a Target) -> Cow<'a, Target> {
        match *target == Target::Id(self.actor.id) {
            true => Cow::Owned(Target::Id(ActorId::default())),
            false => with_sorted_input(target),
        }
    }
}

fn with_sorted_input(target: &Target) -> Cow<'_, Target> {
    let mut sorted = Cow::Borrowed(target);
    if let Target::Key {
        create: Some(create), ..
    } = target
        && let Some(input) = &create.input
        && let Target::Key {
            create: Some(create), ..
        } = sorted.to_mut()
    {
        create.input = Some(with_sorted_maps(input).into_owned());
    }
    sorted
}
