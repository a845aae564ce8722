//! The transaction of a turn: takes the actor's connection at the first statement, and turns the commit into an effect.
//!
//! Invariant: a connection is used again only if it has seen exactly the stored pages. It is kept with the generation that they will
//! have if its turn commits. After a turn that fails, at any point, the generations differ.

use std::sync::Arc;

use bytes::Bytes;
use clinch_sql::{Access, Changes, Connection, Error as SqlError};
use clinch_types::{code, group, limit, planted};
use tokio::time::Instant;

use super::GROUP;
use super::outside::OfTurn;
use crate::context::turn::Effect;
use crate::database::erasing::{Survey, wipe};
use crate::database::pages::store_of;
use crate::database::{PAGE, PageHead, PagesOut, pack};
use crate::{ActionKind, Error, Origin, Turn};

/// Most pages in the log entry of their turn. More are staged, in entries of this size, so that they do not hold up the shard.
const ENTRY_PAGES: usize = 64;

/// The SQL of a running turn.
pub(crate) struct Session {
    /// The generation of the pages when the turn began.
    generation: u64,
    /// The open transaction, and the head that it will leave.
    open: Option<(Connection, PageHead)>,
}

impl Session {
    pub(super) fn new(turn: &Turn) -> Self {
        Self {
            generation: turn.life.database().generation(),
            open: None,
        }
    }

    /// The actor's connection, or a new one.
    fn connect(&self, turn: &Turn, deadline: Option<Instant>) -> Result<(Connection, PageHead), Error> {
        let (head, options) = (
            store_of(turn)?.head(turn.actor.id)?,
            turn.life.actor_type().options(),
        );
        let access = Access {
            outside: Arc::new(OfTurn::new(
                turn,
                head,
                deadline.unwrap_or(turn.began + options.action_timeout),
            )),
            count: head.count,
            count_max: (options.sql_max / PAGE) as u32,
            now_ms: turn.now.0,
            may_write: turn.may_write(),
        };
        let is_current = |(_, generation): &(_, u64)| {
            *generation == self.generation || planted!("connection-survives-failure")
        };
        // A database is set up by the connection that first writes to it.
        let connection = match turn.life.database().idle.take().filter(is_current) {
            Some((connection, _)) if head.count > 0 => connection.resume(access),
            _ => Connection::open(access),
        };
        Ok((connection.map_err(|error| explain(turn, error))?, head))
    }
}

/// Runs statements in the transaction of a turn.
pub(super) fn with<T>(
    turn: &Turn,
    calls: impl FnOnce(&mut Connection) -> Result<T, SqlError>,
) -> Result<T, Error> {
    let mut session = turn.sql.lock();
    let session = session.as_mut().ok_or_else(|| refusal(turn))?;
    if turn.may_write() {
        let (connection, _) = match &mut session.open {
            Some(open) => open,
            None => session.open.insert(session.connect(turn, turn.deadline)?),
        };
        return calls(connection).map_err(|error| explain(turn, error));
    }
    // Reads take turns with the connection, statement by statement.
    let (mut connection, _) = session.connect(turn, turn.deadline)?;
    let (result, database) = (calls(&mut connection), turn.life.database());
    if database.generation() != session.generation {
        let message =
            "the turn that waited for this reentrant read has ended and changed the database: call again";
        return Err(Error::new(GROUP, "changed", message));
    }
    if connection.finish().is_ok() {
        database.idle.keep(connection, session.generation);
    }
    result.map_err(|error| explain(turn, error))
}

/// Begins the transaction of a turn with the migrations that the database lacks.
pub(super) fn migrate(turn: &Turn, migrations: &[(&str, i64)], hash: u64) -> Result<(), Error> {
    if store_of(turn)?.head(turn.actor.id)?.schema == hash {
        return Ok(());
    }
    let mut session = turn.sql.lock();
    let session = session.as_mut().ok_or_else(|| refusal(turn))?;
    let limit = turn.life.actor_type().options().migrate_timeout;
    let (mut connection, head) = session.connect(turn, Some(turn.began + limit))?;
    let is_level = connection
        .migrate(migrations)
        .map_err(|error| explain(turn, error))?;
    // The hooks that follow have their own time.
    let deadline = turn.deadline.unwrap_or(turn.began + limit);
    connection.continue_with(Arc::new(OfTurn::new(turn, head, deadline)));
    // A database that is ahead keeps its own hash.
    let schema = if is_level { hash } else { head.schema };
    session.open = Some((connection, PageHead { schema, ..head }));
    Ok(())
}

/// Commits the transaction of a turn, and records its pages as an effect.
pub(super) async fn commit(turn: Arc<Turn>) -> Result<(), Error> {
    let session = turn.sql.lock().take();
    let Some((generation, (mut connection, head))) =
        session.and_then(|session| Some((session.generation, session.open?)))
    else {
        return Ok(());
    };
    let mut changes = connection.finish().map_err(|error| explain(&turn, error))?;
    let idle = &turn.life.database().idle;
    if changes.left() == 0 {
        idle.keep(connection, generation);
        return Ok(());
    }
    match erase_ends(&mut changes).map_err(|error| explain(&turn, error))? {
        // It could write the erased bytes again from its cache.
        true => drop(connection),
        false => idle.keep(connection, generation + 1),
    }
    // Nothing would delete the staged pages of an actor whose creation fails.
    let is_staged = changes.left() > limit!("sql.entry_pages", ENTRY_PAGES) && turn.origin != Origin::Create;
    while is_staged && changes.left() > 0 {
        let pages = take(&turn, &mut changes, limit!("sql.entry_pages", ENTRY_PAGES))?;
        store_of(&turn)?.stage(&turn, pages).await?;
    }
    if changes.left() * PAGE > crate::EFFECTS_MAX {
        let (bytes, max) = (changes.left() * PAGE, crate::EFFECTS_MAX);
        let message = format!(
            "the new actor writes {bytes} bytes of pages, at most {max} are allowed: fill its tables in an action"
        );
        return Err(Error::new(group::ACTOR, "turn_too_large", message));
    }
    turn.record(Effect::Pages(PagesOut {
        pages: take(&turn, &mut changes, usize::MAX)?,
        is_staged,
        count: changes.count(),
        schema: head.schema,
    }))
}

/// Erases what freed pages have kept of deleted rows, now that other rows use them. Returns whether there was anything.
fn erase_ends(changes: &mut Changes) -> Result<bool, clinch_sql::Error> {
    let mut survey = Survey::default();
    changes.each(|number, page| survey.note(number, page))?;
    let ends = survey.ends();
    ends.iter()
        .try_for_each(|(number, end)| changes.erase(*number, *end))?;
    Ok(!ends.is_empty())
}

fn take(turn: &Turn, changes: &mut Changes, most: usize) -> Result<Vec<(u32, Bytes)>, Error> {
    let pages = changes.take(most, |page| {
        let mut page = page.to_vec();
        wipe(&mut page);
        Bytes::from(pack(&page))
    });
    let pages = pages.map_err(|error| explain(turn, error))?;
    turn.life.database().will_change(&pages, turn.now);
    Ok(pages)
}

/// Why a turn without a session may not use SQL.
fn refusal(turn: &Turn) -> Error {
    let message = if turn.life.actor_type().schema().is_none() {
        format!(
            "the actor type {} has no database: add `sql = MIGRATIONS` to its attribute",
            turn.actor.name
        )
    } else if turn.kind == ActionKind::Interleaved {
        "an action without `self` and background work use SQL inside `c.try_read` or `c.try_update`"
            .to_owned()
    } else {
        "SQL cannot be used in `on_state_change`, in `can_subscribe`, or after the end of the turn".to_owned()
    };
    Error::new(GROUP, "unavailable", message)
}

fn explain(turn: &Turn, error: SqlError) -> Error {
    match error {
        SqlError::Full => {
            let max = turn.life.actor_type().options().sql_max;
            let message =
                format!("the database would have more than {max} bytes: delete rows, or raise `sql_max`");
            Error::new(GROUP, "full", message)
        }
        SqlError::ReadOnly => {
            let message =
                "the statement writes, and this turn only reads: take `&mut self`, or use `c.try_update`";
            Error::new(group::ACTOR, "read_only", message)
        }
        SqlError::Stopped => {
            let ms = turn
                .deadline
                .map_or(0, |deadline| (deadline - turn.began).as_millis());
            let message = format!(
                "the statement was ended at the turn's limit of {ms} ms: add an index, or raise `action_timeout`"
            );
            Error::new(group::ACTOR, code::ACTION_TIMED_OUT, message)
        }
        other => Error::new(GROUP, other.code(), other.to_string()),
    }
}
