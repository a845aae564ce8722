//! Actor types that stored actors or waiting sends have, and the running program lacks. No call fails because of them.
//!
//! Invariant: a type is reported only as long as a shard of this node says so.

use super::{Failing, Troubles, Who};

/// What needs a type that the program lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// A stored actor.
    Actor,
    /// A send that waits.
    Send,
}

impl Needs {
    /// The `kind` in a report.
    pub fn name(self) -> &'static str {
        match self {
            Self::Actor => "no-code",
            Self::Send => "no-target",
        }
    }
}

/// Keeps such types in the reports, until it is dropped.
#[derive(Debug)]
pub struct MissingCode(Troubles, u64);

impl Troubles {
    /// Begins a list of types without code.
    pub fn missing_code(&self) -> MissingCode {
        let mut state = self.0.lock();
        state.last_number += 1;
        MissingCode(self.clone(), state.last_number)
    }
}

impl MissingCode {
    /// Replaces the list. Each type has one actor as an example, and the action that is asked of it.
    pub fn set(&self, needs: Needs, types: impl Iterator<Item = (Who, String)>) {
        let types = types.take(super::TYPES_MAX).map(|(actor, action)| Failing {
            actor,
            kind: needs.name().to_owned(),
            action,
            error: "actor.not_registered".to_owned(),
            count: 1,
            ..Failing::default()
        });
        let types = types.collect();
        self.0.0.lock().missing_code.insert(self.1, types);
    }
}

impl Drop for MissingCode {
    fn drop(&mut self) {
        self.0.0.lock().missing_code.remove(&self.1);
    }
}
