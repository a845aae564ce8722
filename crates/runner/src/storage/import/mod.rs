//! Takes in a hosted actor with its data from another engine, in the steps that `clinch import` sends.
//!
//! Invariants: an actor does not start between its reservation and the end of its import. An import never changes an actor that has
//! started here, or that it has not reserved.
//! Not here: reading the other engine (the program `clinch`).

pub(crate) mod origins;
mod steps;
pub(super) mod turns;

use clinch_types::{ActorError, ActorId, CallError, CreateSpec, Key, Target, code, codec, group, hosted};

use self::origins::Origins;
pub use self::steps::{Finish, Piece, Reservation, Reserve, Step, Unlisted};
use self::turns::Turn;
pub(crate) use self::turns::UNFINISHED;
use super::keys::{Numbered, RUNNER_END};
use super::messages::{FencedChange, FencedQuery, Found, Query};
use super::{SocketId, Sqlite, Store, StoreError, ask, creation_input, query};
use crate::pools::{PoolChange, check_pool_name};
use crate::protocol::{KvOp, SqliteAnswer, SqliteOp};
use crate::runners::Runners;
use crate::socket::check_names;

/// The action of both built-in actors for an import.
pub(crate) const ACTION: &str = "@import";

/// The import into one namespace. It keeps nothing between two steps, so each may go to another node.
pub struct Importer<'a> {
    /// Those of the node that has got the step.
    pub runners: &'a Runners,
    /// The namespace of the actors.
    pub namespace: &'a str,
}

impl Importer<'_> {
    /// Does a step, and encodes its answer.
    ///
    /// # Errors
    /// As any call. `validation.invalid_input` if the actor cannot be taken in.
    pub async fn run(&self, step: Step) -> Result<Vec<u8>, CallError> {
        let answer = match step {
            Step::Names => codec::encode(&self.runners.hosted_names(self.namespace).await?),
            Step::Reserve(reserve) => codec::encode(&self.reserve(reserve).await?),
            Step::Begin { id, writer, replaces } => codec::encode(&self.begin(id, writer, replaces).await?),
            Step::Write { id, writer, piece } => {
                let stored = write(self.store(id, writer), piece).await.map_err(failed)?;
                codec::encode(&stored.checksum())
            }
            Step::Finish { id, writer, finish } => {
                let turn = Turn::Finish(SocketId(writer), finish);
                codec::encode(&self.turn::<()>(Target::Id(id), &turn).await?)
            }
            Step::Unlisted { run, after } => codec::encode(&self.unlisted(run, after).await?),
        };
        answer.map_err(|error| invalid(error.to_string()))
    }

    async fn reserve(&self, wanted: Reserve) -> Result<Reservation, CallError> {
        let key = Key::parse(&wanted.key).map_err(|error| invalid(error.to_string()))?;
        self.announce(&wanted.name, &wanted.pool).await?;
        let (origin, pool) = (wanted.origin.clone(), wanted.pool);
        let turn = Turn::Reserve { origin, pool };
        if let Some(id) = self.origins().note(&wanted.origin, wanted.run, None).await? {
            match self.turn(Target::Id(id), &turn).await {
                Err(CallError::Failed(error)) if error.is(group::ACTOR, code::NOT_FOUND) => {}
                found => return found,
            }
            if !wanted.even_if_destroyed {
                return Ok(Reservation::Destroyed(id));
            }
        }
        let target = Target::Key {
            namespace: self.namespace.to_owned(),
            name: hosted::stored_name(&wanted.name),
            key,
            create: Some(CreateSpec {
                input: creation_input(turns::NO_POOL, None),
                region: None,
            }),
        };
        let reservation = self.turn(target, &turn).await?;
        if let Reservation::Ours { id, .. } = reservation {
            self.origins().note(&wanted.origin, wanted.run, Some(id)).await?;
        }
        Ok(reservation)
    }

    /// Makes the name a hosted one, as a runner would.
    async fn announce(&self, name: &str, pool: &str) -> Result<(), CallError> {
        check_pool_name(pool)?;
        let names = check_names(vec![name.to_owned()]).map_err(invalid)?;
        if self.runners.is_own_type(name) {
            return Err(invalid(format!(
                "the nodes have a Rust actor type {name:?}, which would get its calls: rename that type"
            )));
        }
        self.runners.enable().await?;
        let known = self.runners.pools.recent(self.namespace).await?;
        if !(known.names.contains(name) && known.pools.contains_key(pool)) {
            self.runners
                .pools
                .change(self.namespace, pool, PoolChange::Announce(names))
                .await?;
        }
        Ok(())
    }

    async fn begin(&self, id: ActorId, writer: u64, replaces: Option<u64>) -> Result<bool, CallError> {
        if !self
            .turn::<bool>(Target::Id(id), &Turn::Begin(SocketId(writer), replaces))
            .await?
        {
            return Ok(false);
        }
        let store = self.store(id, writer);
        let delete_all = || FencedChange::KvDeleteRange(Vec::new(), vec![RUNNER_END, u8::MAX]);
        while store.change(delete_all()).await.map_err(failed)? {}
        Ok(true)
    }

    async fn unlisted(&self, run: u64, after: String) -> Result<Unlisted, CallError> {
        let mut page = self.origins().unlisted(run, after).await?;
        for (origin, id) in std::mem::take(&mut page.actors) {
            match query::<Found>(&self.runners.router, Target::Id(id), Query::Locate).await {
                Ok(_) => page.actors.push((origin, id)),
                Err(CallError::Failed(error)) if error.is(group::ACTOR, code::NOT_FOUND) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(page)
    }

    async fn turn<A: codec::Decode<()>>(&self, target: Target, turn: &Turn) -> Result<A, CallError> {
        Ok(ask(&self.runners.router, target, (ACTION, turn), true).await?.1)
    }

    fn origins(&self) -> Origins<'_> {
        Origins(&self.runners.router, self.namespace)
    }

    fn store(&self, id: ActorId, writer: u64) -> Store {
        Store {
            router: self.runners.router.clone(),
            id,
            fence: turns::fence(SocketId(writer)),
        }
    }
}

/// Commits a piece, and reads it back as a runner would.
async fn write(store: Store, piece: Piece) -> Result<Piece, StoreError> {
    match piece {
        Piece::Input(number, bytes) => {
            let entry = (Numbered::Input.key(number).to_vec(), bytes);
            store.change::<()>(FencedChange::KvPut(vec![entry])).await?;
            Ok(Piece::Input(
                number,
                store.query(FencedQuery::Input(number)).await?,
            ))
        }
        Piece::Entries(pairs) => {
            let (keys, values): (Vec<_>, _) = pairs.into_iter().unzip();
            store.kv(KvOp::Put(keys.clone(), values)).await?;
            store.get(&keys).await.map(Piece::Entries)
        }
        Piece::Pages(pages) => {
            let numbers = Vec::from_iter(pages.iter().map(|(number, _)| *number));
            let (size, head) = (numbers.last().copied().unwrap_or_default(), None);
            let mut sqlite = Sqlite::for_import(store);
            sqlite.run(SqliteOp::Commit { pages, size, head }).await?;
            let SqliteAnswer::Pages { pages, .. } =
                sqlite.run(SqliteOp::GetPages { pages: numbers, head }).await?
            else {
                unreachable!("a read is answered with pages");
            };
            let stored = pages
                .into_iter()
                .filter_map(|(number, page)| Some((number, page?)));
            Ok(Piece::Pages(stored.collect()))
        }
    }
}

/// The error for those who want an actor before all its data have arrived.
pub(crate) fn unfinished() -> ActorError {
    let message = format!("the actor cannot be used, because {UNFINISHED}");
    ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, message)
}

fn invalid(message: String) -> CallError {
    ActorError::new("validation", "invalid_input", message).into()
}

fn failed(error: StoreError) -> CallError {
    match error {
        StoreError::Unreachable(error) => error,
        StoreError::Refused(message) => invalid(message),
        StoreError::Replaced(_) => {
            invalid("the actor was destroyed, or another import has taken it over".to_owned())
        }
    }
}
