//! The file with the views of a namespace. It is a plain database, and can always be built again.
//!
//! Invariant: the rows of a page commit together with its cursor. Users' statements run on connections that only read.
//! Not here: what fills the file, and when it may be read (`clinch-server`).

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ciborium::Value;
use clinch_types::feed::Change;
use clinch_types::find::Argument;
use clinch_types::view::{Edit, Plan, SEARCH, Select, Selection};
use clinch_types::{ActorError, code};
use parking_lot::Mutex;
use rusqlite::config::DbConfig;
use rusqlite::functions::FunctionFlags;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, ErrorCode, OpenFlags, OptionalExtension as _, ToSql, params, params_from_iter};

use crate::versions::{Checked as _, parameter, prepare_one, set_authorizer, set_progress_handler};
use crate::{Error, PAGE, VALUE_MAX, check_result, memory, rules, searches, values, vfs};

/// Most bytes of the rows of a query. The rest of a reply is left for their encoding.
const RESULT_MAX: usize = 900 << 10;
/// How long the truncation of the WAL waits for running queries.
const BUSY_MAX: Duration = Duration::from_millis(500);
/// Writes go to random pages. The cache holds those of a commit. The check of a file reads all pages, so it comes before this.
const CACHE: &str = "PRAGMA cache_size = -32768";
/// Many commits share a checkpoint.
const SETTINGS: &str = "PRAGMA auto_vacuum = FULL; PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; \
    PRAGMA secure_delete = ON; PRAGMA temp_store = MEMORY; PRAGMA wal_autocheckpoint = 16384; \
    CREATE TABLE IF NOT EXISTS _views (name TEXT PRIMARY KEY, definition TEXT, cursor TEXT); \
    CREATE TABLE IF NOT EXISTS _unreadable (view TEXT, place TEXT, id TEXT, key TEXT, error TEXT, PRIMARY KEY (view, place))";

/// An open file. Its methods fail when it is damaged or full.
pub struct ViewFile {
    path: PathBuf,
    /// Those that are idle. They close before the writer, which then deletes the WAL.
    readers: Mutex<Vec<Connection>>,
    writer: Mutex<Connection>,
    is_damaged: AtomicBool,
}

fn shown(error: Error) -> ActorError {
    let text = match &error {
        Error::Full => {
            let text = "the views of the namespace have reached `storage.views-mib`, or the disk is full: raise that setting, or remove \
                        one with `clinch views rm`";
            return ActorError::new("view", code::FULL, text);
        }
        Error::Stopped => {
            "the query has run too long: narrow it, or create the view with an index".to_owned()
        }
        Error::Denied => "this statement is not allowed: select only from views".to_owned(),
        Error::Failed(text) if text.starts_with("no such") => {
            format!("{text}; `clinch views ls` shows the views and their columns")
        }
        other => other.to_string(),
    };
    ActorError::new("sql", error.code(), text)
}

fn bound(argument: &Argument) -> impl ToSql {
    parameter(match argument {
        Argument::Null => ValueRef::Null,
        Argument::Bool(value) => ValueRef::Integer((*value).into()),
        Argument::Integer(value) => ValueRef::Integer(*value),
        Argument::Real(value) => ValueRef::Real(*value),
        Argument::Text(text) => ValueRef::Text(text.as_bytes()),
        Argument::Blob(bytes) => ValueRef::Blob(bytes),
    })
}

/// The names, each in the place of every `#` of a pattern, with commas between them.
fn list(names: &[String], pattern: &str) -> String {
    let each = names
        .iter()
        .map(|name| pattern.replace('#', &format!("\"{name}\"")));
    Vec::from_iter(each).join(", ")
}

fn all_columns(plan: &Plan) -> Vec<String> {
    let own = ["place", "id", "key", "version"].map(str::to_owned);
    [&own[..], &plan.columns[..]].concat()
}

/// The statements that create a view. A blank in a name keeps it apart from all views.
fn schema(plan: &Plan) -> String {
    let (view, unique) = (&plan.view, if plan.query.sql.is_none() { "UNIQUE" } else { "" });
    let mut all = vec![
        format!("CREATE TABLE \"{view}\" ({})", list(&all_columns(plan), "#")),
        format!("CREATE {unique} INDEX \"{view} place\" ON \"{view}\" (place)"),
    ];
    for (number, columns) in plan.indexes.iter().enumerate() {
        all.push(format!(
            "CREATE INDEX \"{view} {number}\" ON \"{view}\" ({})",
            list(&[&columns[..], &["place".to_owned()]].concat(), "#")
        ));
    }
    if !plan.search.is_empty() {
        let table = format!("\"{view}{SEARCH}\"");
        let [columns, old, new] = ["#", "old.#", "new.#"].map(|pattern| list(&plan.search, pattern));
        let add = format!("INSERT INTO {table} (rowid, {columns}) VALUES (new.rowid, {new});");
        let delete =
            format!("INSERT INTO {table} ({table}, rowid, {columns}) VALUES ('delete', old.rowid, {old});");
        all.extend([
            format!("CREATE VIRTUAL TABLE {table} USING fts5({columns}, content = \"{view}\")"),
            format!("INSERT INTO {table} ({table}, rank) VALUES ('secure-delete', 1)"),
            format!("CREATE TRIGGER \"{view} insert\" AFTER INSERT ON \"{view}\" BEGIN {add} END"),
            format!("CREATE TRIGGER \"{view} delete\" AFTER DELETE ON \"{view}\" BEGIN {delete} END"),
            format!("CREATE TRIGGER \"{view} update\" AFTER UPDATE ON \"{view}\" WHEN ({old}) IS NOT ({new}) BEGIN {delete} {add} END"),
        ]);
    }
    all.join(";\n")
}

fn edit(sqlite: &Connection, plan: &Plan, edits: &[Edit]) -> rusqlite::Result<()> {
    let (view, columns, has_one_row) = (&plan.view, all_columns(plan), plan.query.sql.is_none());
    let mut insert = format!("INSERT INTO \"{view}\" VALUES ({})", list(&columns, "?"));
    if has_one_row {
        // Texts that stay are not indexed again.
        insert += &format!(
            " ON CONFLICT (place) DO UPDATE SET {}",
            list(&columns[1..], "# = excluded.#")
        );
    }
    let mut insert = sqlite.prepare_cached(&insert)?;
    let mut delete = sqlite.prepare_cached(&format!("DELETE FROM \"{view}\" WHERE place BETWEEN ? AND ?"))?;
    let mut forget =
        sqlite.prepare_cached("DELETE FROM _unreadable WHERE view = ? AND place BETWEEN ? AND ?")?;
    for edit in edits {
        match edit {
            Change::Clear { first, last } => {
                forget.execute([view, first, last])?;
                delete.execute([first, last])?;
            }
            Change::Put {
                place,
                version,
                actor,
            } => {
                let (id, key, rows) = actor;
                let own = [place, id, key].map(|text| Argument::Text(text.clone()));
                let version = [Argument::Integer(*version as i64)];
                forget.execute(params![view, place, place])?;
                if !has_one_row || rows.is_err() {
                    delete.execute(params![place, place])?;
                }
                for row in rows.iter().flatten() {
                    insert.execute(params_from_iter(own.iter().chain(&version).chain(row).map(bound)))?;
                }
                if let Err(error) = rows {
                    let mut note = sqlite.prepare_cached("INSERT INTO _unreadable VALUES (?, ?, ?, ?, ?)")?;
                    note.execute(params![view, place, id, key, error])?;
                }
            }
        }
    }
    Ok(())
}

fn unreadable(sqlite: &Connection, view: &str) -> rusqlite::Result<u64> {
    let mut count = sqlite.prepare_cached("SELECT count(*) FROM _unreadable WHERE view = ?")?;
    count.query_row([view], |row| row.get(0)).map(i64::unsigned_abs)
}

/// A query of FTS5 for all words of a text. No part of the text is an operator.
fn words(text: &str) -> String {
    let words = text.split(|one: char| one.is_whitespace() || one == '"' || one == '\0');
    let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    format!("\"{}\"", words.join("\" \""))
}

fn open_reader(path: &Path) -> rusqlite::Result<Connection> {
    let flags =
        OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_URI | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let mut sqlite = Connection::open_with_flags(path, flags)?;
    sqlite.execute_batch("PRAGMA temp_store = MEMORY")?;
    // A misspelt column in double quotes would be a text.
    sqlite.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
    sqlite
        .set_limit(Limit::SQLITE_LIMIT_LENGTH, VALUE_MAX as i32)
        .checked()?;
    searches::limit(&sqlite)?;
    let pure = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC;
    sqlite.create_scalar_function("words", 1, pure, |call| Ok(words(&call.get::<String>(0)?)))?;
    // A checked statement is no transaction, so only `select` begins one.
    let authorize = |context: AuthContext<'_>| match matches!(context.action, AuthAction::Transaction { .. })
        || rules::allows(&context)
    {
        true => Authorization::Allow,
        false => Authorization::Deny,
    };
    set_authorizer(&mut sqlite, Some(authorize))?;
    Ok(sqlite)
}

impl ViewFile {
    /// Opens or creates a file of at most so many bytes, and checks its pages. Without a path, it is in memory.
    pub fn open(path: Option<&Path>, bytes_max: u64) -> Result<Self, ActorError> {
        static OPENED: AtomicU64 = AtomicU64::new(0);
        vfs::register_once();
        let number = OPENED.fetch_add(1, Ordering::Relaxed);
        let path = path.map_or_else(
            || format!("file:/views-{number}?vfs=memdb").into(),
            Path::to_owned,
        );
        let file = Self {
            writer: Mutex::new(Connection::open(&path).map_err(|error| shown(error.into()))?),
            path,
            readers: Mutex::default(),
            is_damaged: AtomicBool::new(false),
        };
        let verdict: String = file.write(|sqlite| {
            sqlite.busy_timeout(BUSY_MAX)?;
            let pages = bytes_max / PAGE as u64;
            sqlite.execute_batch(&format!("{SETTINGS}; PRAGMA max_page_count = {pages}"))?;
            let verdict = sqlite.query_row("PRAGMA quick_check(1)", [], |row| row.get(0))?;
            sqlite.execute_batch(CACHE).map(|()| verdict)
        })?;
        match verdict.as_str() {
            "ok" => Ok(file),
            _ => Err(shown(Error::Storage(verdict))),
        }
    }

    /// Whether it must be deleted.
    pub fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    /// Says that it must be deleted.
    pub fn give_up(&self) {
        self.is_damaged.store(true, Ordering::Relaxed);
    }

    fn failure(&self, error: rusqlite::Error) -> Error {
        use ErrorCode::{CannotOpen, DatabaseCorrupt, NotADatabase, SystemIoFailure};
        let Some(DatabaseCorrupt | NotADatabase | SystemIoFailure | CannotOpen) = error.sqlite_error_code()
        else {
            return error.into();
        };
        self.give_up();
        Error::Storage(error.to_string())
    }

    fn write<T>(&self, calls: impl FnOnce(&mut Connection) -> rusqlite::Result<T>) -> Result<T, ActorError> {
        calls(&mut self.writer.lock()).map_err(|error| shown(self.failure(error)))
    }

    /// Deletes the views that are not wanted, by their name and the text of their definition.
    pub fn retain(&self, is_wanted: impl Fn(&str, &str) -> bool) -> Result<(), ActorError> {
        self.write(|sqlite| {
            let sqlite = sqlite.transaction()?;
            let views: Vec<(String, String)> = sqlite
                .prepare("SELECT name, definition FROM _views")?
                .query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?
                .collect::<rusqlite::Result<_>>()?;
            for (view, _) in views.iter().filter(|(view, text)| !is_wanted(view, text)) {
                sqlite.execute_batch(&format!(
                    "DROP TABLE \"{view}\"; DROP TABLE IF EXISTS \"{view}{SEARCH}\""
                ))?;
                sqlite.execute("DELETE FROM _views WHERE name = ?", [view])?;
                sqlite.execute("DELETE FROM _unreadable WHERE view = ?", [view])?;
            }
            sqlite.commit()
        })
    }

    /// Creates a view unless it exists. Returns its cursor, and the number of its unreadable actors.
    pub fn define(&self, plan: &Plan, definition: &str) -> Result<(Option<String>, u64), ActorError> {
        self.write(|sqlite| {
            let (sqlite, view) = (sqlite.transaction()?, plan.view.as_str());
            let sql = "SELECT cursor FROM _views WHERE name = ?";
            let stored: Option<Option<String>> =
                sqlite.query_row(sql, [view], |row| row.get(0)).optional()?;
            if stored.is_none() {
                sqlite.execute_batch(&schema(plan))?;
                sqlite.execute("INSERT INTO _views VALUES (?, ?, NULL)", [view, definition])?;
            }
            let count = unreadable(&sqlite, view)?;
            sqlite.commit().map(|()| (stored.flatten(), count))
        })
    }

    /// Stores a page. Returns the number of unreadable actors of its view.
    pub fn apply(&self, plan: &Plan, edits: &[Edit], cursor: &str) -> Result<u64, ActorError> {
        self.write(|sqlite| {
            let (sqlite, view) = (sqlite.transaction()?, plan.view.as_str());
            edit(&sqlite, plan, edits)?;
            sqlite.execute("UPDATE _views SET cursor = ? WHERE name = ?", [cursor, view])?;
            let count = unreadable(&sqlite, view)?;
            sqlite.commit().map(|()| count)
        })
    }

    /// Empties the cache of the writes.
    pub fn free_cache(&self) {
        drop(self.write(|sqlite| sqlite.execute_batch("PRAGMA shrink_memory")));
    }

    /// Empties all caches, and the WAL, which has deleted rows. Returns `false` if a query has prevented that.
    pub fn truncate(&self) -> bool {
        self.free_cache();
        self.readers.lock().clear();
        let sql = "PRAGMA wal_checkpoint(TRUNCATE)";
        self.write(|sqlite| sqlite.query_row(sql, [], |row| row.get::<_, bool>(0))) == Ok(false)
    }

    /// Runs a checked statement until `must_end`, and counts the actors that these views lack at that moment.
    pub fn select(
        &self,
        select: &Select,
        views: &[String],
        must_end: impl FnMut() -> bool + Send + 'static,
    ) -> Result<Selection<Vec<Value>>, ActorError> {
        let failure = |error: rusqlite::Error| self.failure(error);
        let idle = self.readers.lock().pop();
        let mut sqlite = idle
            .map_or_else(|| open_reader(&self.path), Ok)
            .map_err(|error| shown(failure(error)))?;
        let result = memory::limited(|| -> Result<Selection<Vec<Value>>, Error> {
            set_progress_handler(&mut sqlite, 1000, must_end)?;
            let (_moment, mut lacking) = (sqlite.unchecked_transaction()?, 0);
            for view in views {
                lacking += unreadable(&sqlite, view).map_err(failure)?;
            }
            let mut statement = prepare_one(&sqlite, &select.sql).map_err(failure)?;
            let mut found = statement.query(params_from_iter(select.args.iter().map(bound)))?;
            let (mut rows, mut bytes) = (Vec::new(), 0);
            while let Some(row) = found.next().map_err(failure)? {
                let mut cells = Vec::new();
                for column in 0..row.as_ref().column_count() {
                    let (value, size) = values::read(row.get_ref(column)?);
                    bytes += size;
                    check_result(bytes, RESULT_MAX)?;
                    cells.push(value);
                }
                bytes += 2;
                rows.push(cells);
            }
            drop(found);
            let columns = statement.column_names().into_iter().map(str::to_owned).collect();
            Ok(Selection {
                columns,
                rows,
                unreadable: lacking,
            })
        });
        self.readers.lock().push(sqlite);
        result.map_err(shown)
    }
}
