//! Images: the records of an actor at one moment, apart from its shard.
//!
//! Invariant: the *rows* of an image have no actor id in their keys. So an import can write only records of the actor that it names.
//!
//! | module | subject |
//! |---|---|
//! | `protocol` | what a command asks the owner of a key |
//! | `rows` | records as rows, and their check |
//! | `fold` | from the writes of a shard to the rows of some actors |
//! | `copy` | the rows of an actor while a command changes them |
//! | `summary`, `work` | what an image has, for people |
//! | `export` | reading an actor while it runs |
//! | `imports`, `stage`, `stop`, `replace` | the import of an actor: its state, receiving rows, stopping the present actor, the exchange |
//! | `fill`, `sends` | the import of a namespace, and its sends |
//! | `records`, `versions` | from rows to records, for both |
//! | `database` | the rows of an SQL database |
//! | `hosted`, `generations` | the state of a TypeScript actor's storage actor |
//!
//! Not here: the life of actors (`shard::importing`), the file (`clinch-backup`), the commands (`clinch`).

mod copy;
mod database;
pub(crate) mod export;
pub(crate) mod fill;
mod fold;
pub(crate) mod generations;
pub(crate) mod hosted;
pub(crate) mod imports;
mod protocol;
mod records;
pub(crate) mod replace;
mod rows;
mod sends;
pub(crate) mod stage;
pub(crate) mod stop;
mod summary;
pub(crate) mod versions;
mod work;

pub use self::copy::ActorCopy;
pub use self::database::{DatabaseRow, DatabaseRows};
pub use self::fold::{Fold, Folded, OpenSend, Rows, ShardMark};
pub use self::protocol::{Code, Fill, Identity, Name, Part, Plan, Present, Reply, Row, Step};
pub use self::rows::is_state;
pub use self::stop::HOLD_MAX;
pub use self::summary::Summary;
pub use self::versions::unused_version;
pub use self::work::ListedSend;

/// The error of a request that cannot succeed as it is.
pub(crate) fn refused(why: impl Into<String>) -> clinch_types::CallError {
    clinch_types::ActorError::new("validation", "invalid_input", why.into()).into()
}
