//! Images: the records of an actor at one moment, apart from its shard.
//!
//! Invariant: the *rows* of an image have no actor id in their keys. So an import can write only records of the actor that it names.
//!
//! | module | subject |
//! |---|---|
//! | `protocol` | what a command asks the owner of a key |
//! | `rows` | records as rows, and their check |
//! | `fold` | from the writes of a shard to the rows of some actors |
//! | `summary` | what an image has, for people |
//! | `export` | reading an actor while it runs |
//! | `imports`, `stage`, `replace` | the state of the imports, receiving rows, and putting them in place |
//! | `hosted` | the state of a TypeScript actor's storage actor |
//!
//! Not here: stopping the present actor (`shard::importing`), the file (`clinch-backup`), the commands (`clinch`).

pub(crate) mod export;
mod fold;
pub(crate) mod hosted;
pub(crate) mod imports;
mod protocol;
pub(crate) mod replace;
mod rows;
pub(crate) mod stage;
mod summary;

pub use self::fold::{Fold, Folded};
pub use self::protocol::{Identity, Name, Plan, Reply, Row, Step};
pub use self::summary::Summary;

/// The error of a request that cannot succeed as it is.
pub(crate) fn refused(why: impl Into<String>) -> clinch_types::CallError {
    clinch_types::ActorError::new("validation", "invalid_input", why.into()).into()
}
