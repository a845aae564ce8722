//! The actor types and application data of a program.
//!
//! Building a registry never fails, so that it reads as one expression. [`Registry::check`] returns the first error; a
//! node calls it at startup.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::options::OptionsError;
use crate::{Actor, ActorType, TypeOf};

/// Actor types by name, application data by type. Cheap to clone.
///
/// ```
/// # extern crate clinch_actor as clinch;
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Counter(i64);
/// # #[clinch::actor]
/// # impl Counter { #[action] fn increment(&mut self, by: i64) -> i64 { self.0 += by; self.0 } }
/// /// Turns read it with `c.data::<MailServer>()`.
/// struct MailServer(String);
///
/// # fn main() {
/// let registry = clinch::Registry::new().actor::<Counter>().data(MailServer("mail.example".into()));
/// assert!(registry.check().is_ok());
/// # }
/// ```
#[derive(Clone, Default)]
pub struct Registry(Arc<Inner>);

#[derive(Clone, Default)]
struct Inner {
    types: BTreeMap<&'static str, Arc<dyn ActorType>>,
    /// Types of Clinch itself, each for all names with its prefix. The first that fits counts.
    built_in: Vec<(&'static str, Arc<dyn ActorType>)>,
    data: BTreeMap<TypeId, Arc<dyn Any + Send + Sync>>,
    failure: Option<RegistryError>,
}

/// Why a registry is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RegistryError {
    /// The actor name cannot be used in paths and queries.
    #[error("actor name {name:?} is refused: {reason}")]
    ActorName {
        /// The name.
        name: &'static str,
        /// The reason.
        reason: &'static str,
    },
    /// Two actor types have the same name.
    #[error("two actor types have the name {name:?}")]
    DuplicateActor {
        /// The name.
        name: &'static str,
    },
    /// Two values of application data have the same type.
    #[error("application data of type {type_name} was given twice")]
    DuplicateData {
        /// The Rust type.
        type_name: &'static str,
    },
    /// An action name is empty or exceeds the limit.
    #[error("actor {actor:?} has an action with the name {action:?}: it must have 1 to 128 bytes")]
    ActionName {
        /// The actor.
        actor: &'static str,
        /// The action.
        action: &'static str,
    },
    /// Two actions have the same name.
    #[error("actor {actor:?} has two actions with the name {action:?}")]
    DuplicateAction {
        /// The actor.
        actor: &'static str,
        /// The action.
        action: &'static str,
    },
    /// A migration fails in an empty database.
    #[error("SQL of actor {actor:?}: {reason}")]
    Migration {
        /// The actor.
        actor: &'static str,
        /// The migration and its error.
        reason: String,
    },
    /// An option is out of range.
    #[error("options of actor {actor:?}: {source}")]
    Options {
        /// The actor.
        actor: &'static str,
        /// The option, its value and its bound.
        source: OptionsError,
    },
}

impl Registry {
    /// An empty registry.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an actor type.
    #[must_use]
    pub fn actor<A: Actor>(mut self) -> Self {
        let inner = Arc::make_mut(&mut self.0);
        let added = TypeOf::<A>::new().and_then(|actor| {
            if inner.types.contains_key(A::NAME) {
                return Err(RegistryError::DuplicateActor { name: A::NAME });
            }
            inner.types.insert(A::NAME, Arc::new(actor));
            Ok(())
        });
        if let Err(error) = added {
            inner.failure.get_or_insert(error);
        }
        self
    }

    /// Adds a type of Clinch itself for all names with this prefix. [`Registry::types`] leaves it out.
    ///
    /// # Panics
    /// If the type is invalid.
    #[doc(hidden)]
    #[must_use]
    pub fn built_in<A: Actor>(mut self, prefix: &'static str) -> Self {
        let actor = TypeOf::<A>::new().expect("built-in types are valid");
        Arc::make_mut(&mut self.0)
            .built_in
            .push((prefix, Arc::new(actor)));
        self
    }

    /// Adds a value that every actor can access by its type: a connection pool, a client, settings.
    #[must_use]
    pub fn data<T: Send + Sync + 'static>(mut self, value: T) -> Self {
        let inner = Arc::make_mut(&mut self.0);
        if inner.data.insert(TypeId::of::<T>(), Arc::new(value)).is_some() {
            inner.failure.get_or_insert(RegistryError::DuplicateData {
                type_name: std::any::type_name::<T>(),
            });
        }
        self
    }

    /// Removes these actor types, and the data of the type `T`.
    #[doc(hidden)]
    #[must_use]
    pub fn without<T: 'static>(mut self, names: &[String]) -> Self {
        let inner = Arc::make_mut(&mut self.0);
        inner
            .types
            .retain(|name, _| !names.iter().any(|removed| removed == name));
        inner.data.remove(&TypeId::of::<T>());
        self
    }

    /// Lets this actor type delete stored fields that it does not know. Returns whether the type is registered.
    #[doc(hidden)]
    pub fn drop_unknown_fields(&mut self, name: &str) -> bool {
        let found = Arc::make_mut(&mut self.0).types.get_mut(name);
        found.map(|kind| *kind = kind.dropping_unknown_fields()).is_some()
    }

    /// Checks the registry.
    ///
    /// # Errors
    /// The first error that occurred while the registry was built.
    pub fn check(&self) -> Result<(), RegistryError> {
        self.0.failure.clone().map_or(Ok(()), Err)
    }

    /// Finds an actor type by its name on the wire.
    pub fn get(&self, name: &str) -> Option<&Arc<dyn ActorType>> {
        let built_in = || {
            self.0
                .built_in
                .iter()
                .find(|(prefix, _)| name.starts_with(prefix))
        };
        self.0.types.get(name).or_else(|| Some(&built_in()?.1))
    }

    /// All actor types, by name.
    pub fn types(&self) -> impl Iterator<Item = &Arc<dyn ActorType>> {
        self.0.types.values()
    }

    /// Application data by type; see [`crate::Host::data`].
    pub fn data_of(&self, type_id: TypeId) -> Option<Arc<dyn Any + Send + Sync>> {
        self.0.data.get(&type_id).cloned()
    }
}
