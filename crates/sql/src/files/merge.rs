//! Copies tables from one database to another.
//!
//! Invariant: a table that the target has keeps its definition, indexes and triggers, which belong to the actor's migrations. The tables
//! of Clinch and RivetKit are not touched.

use std::path::Path;

use rusqlite::limits::Limit;
use rusqlite::{Connection, OptionalExtension as _};

use super::{Source, failed};
use crate::dropped::quoted;
use crate::versions::{Checked as _, has_table, parameter};
use crate::{Error, PAGE, VALUE_MAX};

/// What a merge has done.
#[derive(Debug, Default)]
pub struct Merged {
    /// The copied tables, each with the number of its rows.
    pub tables: Vec<(String, u64)>,
    /// The new tables whose foreign keys do not hold. SQLite does not enforce them by default.
    pub with_broken_keys: Vec<String>,
    /// What will fail in the actor, each with its remedy.
    pub warnings: Vec<String>,
}

/// An entry of a schema.
pub(super) struct Object {
    /// `virtual`, `shadow`, `table`, `view`, `index` or `trigger`. A shadow table has the data of a virtual one.
    pub(super) kind: String,
    pub(super) name: String,
    /// The table or view of an index or trigger. Otherwise the name again.
    table: String,
    sql: String,
    has_rowid: bool,
}

/// The objects of users, in an order in which they can be created.
pub(super) fn objects(sqlite: &Connection) -> Result<Vec<Object>, Error> {
    let mut query = sqlite.prepare(
        r"SELECT coalesce(t.type, s.type) AS kind, s.name, s.tbl_name, s.sql, coalesce(NOT t.wr, 0)
          FROM sqlite_schema s LEFT JOIN pragma_table_list t ON s.type = 'table' AND t.schema = 'main' AND t.name = s.name
          WHERE s.sql IS NOT NULL AND NOT (s.tbl_name LIKE 'sqlite\_%' ESCAPE '\' OR s.tbl_name LIKE '\_clinch\_%' ESCAPE '\'
            OR s.tbl_name LIKE '\_rivet\_%' ESCAPE '\')
          ORDER BY instr('table virtual shadow view index trigger', kind), s.rowid",
    )?;
    let all = query.query_map((), |row| {
        let (kind, name, table, sql, has_rowid) = row.try_into()?;
        Ok(Object {
            kind,
            name,
            table,
            sql,
            has_rowid,
        })
    })?;
    let mut all: Vec<Object> = all.collect::<Result<_, _>>()?;
    // SQLite goes by the name alone, but an index with the option `content` has no such shadow table.
    let external = all.iter().filter(|index| {
        index.kind == "virtual"
            && index
                .sql
                .to_lowercase()
                .split_whitespace()
                .collect::<String>()
                .contains("content=")
    });
    let external = Vec::from_iter(external.map(|index| format!("{}_content", index.name)));
    for table in all.iter_mut().filter(|table| {
        table.kind == "shadow" && external.iter().any(|name| name.eq_ignore_ascii_case(&table.name))
    }) {
        "table".clone_into(&mut table.kind);
    }
    all.sort_by_key(|object| object.kind != "table");
    Ok(all)
}

/// A text in small letters, with a blank around each word, and without quotes and other punctuation.
fn words(text: &str) -> String {
    let words = text
        .split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| !word.is_empty());
    format!(" {} ", Vec::from_iter(words).join(" ").to_lowercase())
}

impl Object {
    pub(super) fn is_shadow_of(&self, owner: &Self) -> bool {
        self.kind == "shadow"
            && owner.kind == "virtual"
            && self
                .name
                .rsplit_once('_')
                .is_some_and(|(name, _)| name.eq_ignore_ascii_case(&owner.name))
    }

    fn has_rows(&self) -> bool {
        matches!(&*self.kind, "table" | "shadow")
    }

    fn is_table(&self) -> bool {
        self.has_rows() || self.kind == "virtual"
    }

    /// The object with its kind and name.
    fn among<'a>(&self, others: &'a [Self]) -> Option<&'a Self> {
        others
            .iter()
            .find(|other| other.kind == self.kind && other.name.eq_ignore_ascii_case(&self.name))
    }

    fn blame<T>(&self, result: Result<T, impl Into<Error>>) -> Result<T, Error> {
        let kind = if self.is_table() { "table" } else { &self.kind };
        result.map_err(|error| failed(format!("{kind} {:?}: {}", self.name, error.into())))
    }

    /// Runs a statement that ends with its name.
    pub(super) fn run(&self, sqlite: &Connection, start: &str) -> Result<(), Error> {
        self.blame(sqlite.execute_batch(&format!("{start} {}", quoted(&self.name))))
    }

    /// Begins or ends ignoring all writes to this table, for this connection.
    fn guard(&self, sqlite: &Connection, is_on: bool) -> Result<(), Error> {
        ["INSERT", "UPDATE", "DELETE"].into_iter().try_for_each(|write| {
            let (trigger, table) = (
                quoted(&format!("_clinch_{write}_{}", self.name)),
                quoted(&self.name),
            );
            self.blame(sqlite.execute_batch(&match is_on {
                true => format!(
                    "CREATE TEMP TRIGGER {trigger} BEFORE {write} ON main.{table} \
                     BEGIN SELECT RAISE(IGNORE); END"
                ),
                false => format!("DROP TRIGGER IF EXISTS temp.{trigger}"),
            }))
        })
    }

    pub(super) fn create(&self, sqlite: &Connection) -> Result<(), Error> {
        self.blame(sqlite.execute(&self.sql, ())).map(drop)
    }
}

impl Source {
    pub(super) fn shares_table_with(&self, target: &Connection) -> Result<bool, Error> {
        let old = objects(target)?;
        Ok(objects(&self.sqlite)?
            .iter()
            .any(|table| table.among(&old).is_some()))
    }

    /// Drops from the database in a file all that a merge would leave as it is. Returns whether a table is left.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn keep_replaced_in(&self, file: &Path) -> Result<bool, Error> {
        let target = Connection::open(file)?;
        target.execute_batch("PRAGMA foreign_keys = OFF; PRAGMA synchronous = OFF")?;
        let new = objects(&self.sqlite)?;
        for object in objects(&target)?.iter().rev() {
            match &*object.kind {
                "view" | "trigger" => object.run(&target, &format!("DROP {}", object.kind))?,
                "table" | "virtual" if object.among(&new).is_none() => object.run(&target, "DROP TABLE")?,
                _ => {}
            }
        }
        target.execute_batch("VACUUM")?;
        self.shares_table_with(&target)
    }

    /// Copies all tables into the database in a file, which may be empty. Without `replaces`, those that it has must have no rows.
    ///
    /// # Errors
    /// Names the table that does not fit. The file is of no use then.
    pub fn merge_into(&self, file: &Path, replaces: bool) -> Result<Merged, Error> {
        let target = Connection::open(file)?;
        target
            .set_limit(Limit::SQLITE_LIMIT_LENGTH, VALUE_MAX as i32)
            .checked()?;
        if file.metadata().map_err(failed)?.len() == 0 {
            target.execute_batch(&format!("PRAGMA page_size = {PAGE}; PRAGMA auto_vacuum = FULL"))?;
        }
        target.execute_batch(
            "PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA foreign_keys = OFF; BEGIN",
        )?;
        let (new, old, mut merged) = (objects(&self.sqlite)?, objects(&target)?, Merged::default());
        let were_broken = with_broken_keys(&target, &old);
        // The rows arrive as they are. Only a virtual table that the source lacks, such as a search index, must follow them.
        let following = Vec::from_iter(
            old.iter()
                .filter(|table| table.kind == "virtual" && table.among(&new).is_none()),
        );
        let fires = |trigger: &Object| {
            following
                .iter()
                .any(|table| words(&trigger.sql).contains(&words(&table.name)))
        };
        let paused = Vec::from_iter(
            old.iter()
                .filter(|object| object.kind == "trigger" && !fires(object)),
        );
        paused
            .iter()
            .try_for_each(|trigger| trigger.run(&target, "DROP TRIGGER"))?;
        create_tables(&target, &new, &old, replaces)?;
        let tables = || new.iter().filter(|object| object.has_rows()); // A trigger that still fires may write to other tables, too.
        let guarded = Vec::from_iter(
            old.iter()
                .filter(|table| table.kind == "table" && !following.is_empty()),
        );
        guarded.iter().try_for_each(|table| table.guard(&target, true))?;

        for table in tables() {
            let has_rowid = table.has_rowid && table.among(&old).is_none_or(|own| own.has_rowid);
            let is_guarded = guarded
                .iter()
                .any(|own| own.name.eq_ignore_ascii_case(&table.name));
            table.guard(&target, false)?;
            table.run(&target, "DELETE FROM")?;
            let rows = table.blame(self.copy_rows(&target, &table.name, has_rowid))?;
            table.guard(&target, is_guarded)?;
            merged
                .tables
                .extend((table.kind == "table").then(|| (table.name.clone(), rows)));
        }
        for table in new.iter().filter(|object| object.kind == "virtual") {
            // An index without content may refuse to count.
            let rows = self.sqlite.query_row(
                &format!("SELECT count(*) FROM {}", quoted(&table.name)),
                (),
                |row| row.get(0).map(i64::unsigned_abs),
            );
            merged
                .tables
                .extend(rows.ok().map(|rows| (table.name.clone(), rows)));
        }
        let is_old = |table: &str| old.iter().any(|other| other.table.eq_ignore_ascii_case(table));
        let added = new
            .iter()
            .filter(|object| !object.is_table() && !is_old(&object.table));
        paused
            .into_iter()
            .chain(added)
            .try_for_each(|object| object.create(&target))?;
        merged.with_broken_keys = with_broken_keys(&target, &objects(&target)?);
        merged
            .with_broken_keys
            .retain(|table| !were_broken.contains(table));
        if let Some(table) = merged.with_broken_keys.iter().find(|table| is_old(table)) {
            return Err(failed(format!(
                "a row of table {table:?} would have no parent for its foreign key"
            )));
        }
        target.execute_batch("COMMIT")?;
        merged.warnings = try_out(file, new.iter().filter(|object| !is_old(&object.table)))?;
        Ok(merged)
    }

    /// Returns their number.
    fn copy_rows(&self, target: &Connection, table: &str, has_rowid: bool) -> Result<u64, Error> {
        let mut names = self
            .sqlite
            .prepare("SELECT name FROM pragma_table_xinfo(?) WHERE hidden = 0")?;
        let mut columns = Vec::from_iter(has_rowid.then(|| "_rowid_".to_owned()));
        for name in names.query_map([table], |row| row.get::<_, String>(0))? {
            columns.push(quoted(&name?));
        }
        let (list, places) = (columns.join(", "), vec!["?"; columns.len()].join(", "));
        let mut select = self
            .sqlite
            .prepare(&format!("SELECT {list} FROM main.{}", quoted(table)))?;
        let mut insert = target.prepare(&format!(
            "INSERT OR ABORT INTO {} ({list}) VALUES ({places})",
            quoted(table)
        ))?;
        let (mut rows, mut count) = (select.raw_query(), 0);
        while let Some(row) = rows.next()? {
            for column in 0..columns.len() {
                insert.raw_bind_parameter(column + 1, parameter(row.get_ref(column)?))?;
            }
            count += insert.raw_execute()? as u64;
        }
        // `AUTOINCREMENT` must not give out the ids of deleted rows either.
        if let (Some(Some(theirs)), Some(own)) = (sequence(&self.sqlite, table)?, sequence(target, table)?) {
            let statement = match own {
                Some(_) => "UPDATE sqlite_sequence SET seq = max(seq, ?2) WHERE name = ?1 COLLATE NOCASE",
                None => "INSERT INTO sqlite_sequence VALUES (?1, ?2)",
            };
            target.execute(statement, (table, theirs))?;
        }
        Ok(count)
    }
}

/// The highest id that a table has had, if it has had one. `None` in a database without `AUTOINCREMENT`.
fn sequence(sqlite: &Connection, table: &str) -> rusqlite::Result<Option<Option<i64>>> {
    let read = || {
        sqlite
            .query_row(
                "SELECT seq FROM sqlite_sequence WHERE name = ? COLLATE NOCASE",
                [table],
                |row| row.get(0),
            )
            .optional()
    };
    has_table(sqlite, "sqlite_sequence")?.then(read).transpose()
}

/// The tables that have a row without a parent, or a foreign key that SQLite cannot check.
fn with_broken_keys(sqlite: &Connection, objects: &[Object]) -> Vec<String> {
    let is_broken = |table: &str| {
        sqlite
            .prepare("SELECT 1 FROM pragma_foreign_key_check(?)")?
            .exists([table])
    };
    let broken = objects
        .iter()
        .filter(|object| object.kind == "table" && is_broken(&object.name).unwrap_or(true));
    broken.map(|table| table.name.clone()).collect()
}

/// Creates the tables that the target lacks, and checks that the others may be filled.
fn create_tables(target: &Connection, new: &[Object], old: &[Object], replaces: bool) -> Result<(), Error> {
    for table in new.iter().filter(|object| object.is_table()) {
        let has_rows = || {
            target
                .prepare(&format!("SELECT 1 FROM {}", quoted(&table.name)))?
                .exists(())
        };
        match table.among(old) {
            _ if table.kind == "shadow" => {}
            None => table.create(target)?,
            // Its shadow tables are copied, which have no names of columns.
            Some(own) if table.kind == "virtual" && words(&own.sql) != words(&table.sql) => {
                return Err(failed(format!(
                    "virtual table {:?} has another definition in the actor: drop one of them",
                    table.name
                )));
            }
            Some(_) if replaces || !table.blame(has_rows())? => {}
            Some(_) => {
                return Err(failed(format!(
                    "table {:?} of the actor has rows: --replace deletes them",
                    table.name
                )));
            }
        }
    }
    Ok(())
}

/// Prepares each kind of write to the table of a trigger. That compiles the trigger.
fn try_trigger(sqlite: &Connection, name: &str) -> rusqlite::Result<()> {
    const COLUMNS: &str = "SELECT own.tbl_name, columns.name FROM sqlite_schema own, pragma_table_info(own.tbl_name) columns \
        WHERE own.type = 'trigger' AND own.name = ? AND own.tbl_name IN (SELECT name FROM sqlite_schema WHERE type = 'table')";
    let mut columns = sqlite.prepare(COLUMNS)?;
    let mut rows = columns.query([name])?;
    while let Some(row) = rows.next()? {
        let (table, column) = (
            quoted(&row.get::<_, String>(0)?),
            quoted(&row.get::<_, String>(1)?),
        );
        sqlite.prepare(&format!("INSERT INTO {table} DEFAULT VALUES"))?;
        sqlite.prepare(&format!("UPDATE {table} SET {column} = NULL"))?;
        sqlite.prepare(&format!("DELETE FROM {table}"))?;
    }
    Ok(())
}

/// Opens the result as its actor will, and tries the new objects. Returns warnings.
fn try_out<'a>(file: &Path, new: impl Iterator<Item = &'a Object>) -> Result<Vec<String>, Error> {
    const SHADOW: &str =
        "SQLite takes a table NAME_content for a part of the search index NAME, so rename one of them";
    let sqlite = Connection::open(file)?;
    sqlite.set_db_config(rusqlite::config::DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
    sqlite
        .prepare("SELECT 1 FROM sqlite_schema")
        .map_err(|error| failed(format!("the actor could not open the result: {error}. {SHADOW}")))?;
    let warning = |object: &Object| {
        let (start, remedy) = match &*object.kind {
            "trigger" => {
                let error = object.blame(try_trigger(&sqlite, &object.name)).err()?;
                return Some(format!(
                    "statements will fail on {error}. Define it again without that"
                ));
            }
            "view" => ("SELECT * FROM", "Define it again without that"),
            "table" if object.name.to_lowercase().ends_with("_content") => ("DELETE FROM", SHADOW),
            _ => return None,
        };
        let error = object
            .blame(sqlite.prepare(&format!("{start} {}", quoted(&object.name))))
            .err()?;
        Some(format!("statements will fail on {error}. {remedy}"))
    };
    Ok(new.filter_map(warning).collect())
}
