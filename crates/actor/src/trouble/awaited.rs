//! The calls of other actors that a turn waits for, and the last one that went wrong.
//!
//! Invariant: a turn that calls no actor pays nothing for this.

use std::collections::BTreeMap;
use std::fmt;

use clinch_types::{CallOp, Target, hosted};

use crate::{Error, OutgoingCall, Turn};

/// The calls of one turn.
#[derive(Default)]
pub(crate) struct Awaited {
    /// With name and target. The oldest is first.
    open: BTreeMap<u64, (String, Target)>,
    begun: u64,
    /// Since the last call began: the first one that has failed, and the first one that was dropped without an answer.
    failed: Option<String>,
    dropped: Option<String>,
}

/// Ends the wait for a call, also when its future is dropped.
struct Open<'a> {
    turn: &'a Turn,
    number: u64,
    is_ok: Option<bool>,
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.turn.awaited(|awaited| {
            let awaited = awaited.get_or_insert_default();
            let call = awaited.open.remove(&self.number).map(|(name, _)| name);
            match self.is_ok {
                Some(true) => {}
                Some(false) => awaited.failed = awaited.failed.take().or(call),
                None => awaited.dropped = awaited.dropped.take().or(call),
            }
        });
    }
}

impl Awaited {
    /// A call as operators see it.
    pub(crate) fn name_of(call: &OutgoingCall) -> String {
        let action = match &call.op {
            CallOp::Action { name, args } if name == hosted::CALL => {
                hosted::text_in(args).unwrap_or("an action")
            }
            CallOp::Action { name, .. } => name,
            CallOp::Push { queue, .. } => queue,
            _ => "a request",
        };
        format!("`{action}{OF}{}", Shown(&call.target))
    }

    /// The target of a call, without what would create the actor.
    pub(crate) fn target_of(call: &OutgoingCall) -> Target {
        match &call.target {
            Target::Id(id) => Target::Id(*id),
            Target::Key {
                namespace, name, key, ..
            } => Target::Key {
                namespace: namespace.clone(),
                name: name.clone(),
                key: key.clone(),
                create: None,
            },
        }
    }
}

/// Separates the action from the actor in the name of a call.
const OF: &str = "` of ";

struct Shown<'a>(&'a Target);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Target::Id(id) => write!(f, "{id}"),
            Target::Key {
                namespace, name, key, ..
            } => write!(f, "{namespace}/{}/{}", hosted::shown_name(name), key.escaped()),
        }
    }
}

impl Turn {
    /// The name of an actor, as [`Turn::awaits`] passes it.
    pub fn name_of(target: &Target) -> String {
        Shown(target).to_string()
    }

    /// Whether the turn waits for a call of an actor whose name passes the test.
    pub fn awaits(&self, test: impl Fn(&str) -> bool) -> bool {
        self.awaited(|awaited| {
            let mut open = awaited.iter().flat_map(|awaited| awaited.open.values());
            open.any(|(call, _)| call.split_once(OF).is_some_and(|(_, actor)| test(actor)))
        })
    }

    /// The targets of the oldest calls that the turn waits for. None of them creates an actor.
    pub fn awaited_targets(&self, max: usize) -> Vec<Target> {
        self.awaited(|awaited| {
            let open = awaited.iter().flat_map(|awaited| awaited.open.values());
            open.take(max).map(|(_, target)| target.clone()).collect()
        })
    }

    /// Waits for the answer to a call with this [name](Awaited::name_of) and [target](Awaited::target_of).
    pub(crate) async fn awaiting<T>(
        &self,
        call: (String, Target),
        answer: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let number = self.awaited(|awaited| {
            let awaited = awaited.get_or_insert_default();
            (awaited.failed, awaited.dropped) = (None, None);
            awaited.begun += 1;
            awaited.open.insert(awaited.begun, call);
            awaited.begun
        });
        let mut open = Open {
            turn: self,
            number,
            is_ok: None,
        };
        let result = answer.await;
        open.is_ok = Some(result.is_ok());
        drop(open);
        result
    }

    /// The oldest call that the turn waits for, and the number of the others. Empty if there is none.
    pub fn waits_for(&self) -> String {
        let text = self.awaited(|awaited| {
            let open = &awaited.as_ref()?.open;
            let (first, _) = open.values().next()?;
            Some(match open.len() - 1 {
                0 => first.clone(),
                others => format!("{first} and {others} more"),
            })
        });
        text.unwrap_or_default()
    }

    /// The call that probably explains why the turn has failed. One without an answer explains only a timeout.
    pub(super) fn failed_call(&self, has_timed_out: bool) -> String {
        let text = self.awaited(|awaited| {
            let awaited = awaited.as_ref()?;
            let oldest = awaited.open.values().next().map(|(name, _)| name);
            let unanswered = awaited.dropped.as_ref().or(oldest);
            let unanswered = unanswered.filter(|_| has_timed_out);
            unanswered.or(awaited.failed.as_ref()).cloned()
        });
        text.unwrap_or_default()
    }
}
