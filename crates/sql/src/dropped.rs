//! Runs the `ON DELETE` actions of dropped tables at the end of their transaction. Only then is it known that they were not rebuilt.
//!
//! Invariant: an action runs only for a parent that has no row left, and whose name no other table has taken by a rename.
//! Not here: `RESTRICT` and `NO ACTION`, whose rows the check of `foreign_keys` finds.

use std::collections::BTreeMap;

use rusqlite::config::DbConfig;
use rusqlite::{Connection, OptionalExtension as _};

use crate::{Error, vfs};

/// The parents that a transaction has dropped, by their names in lower case. A savepoint may have brought one back.
#[derive(Default)]
pub(crate) struct Dropped {
    /// The `CREATE TABLE` of each.
    definitions: BTreeMap<String, String>,
    /// The earlier names of each table that the transaction has renamed.
    former_names: BTreeMap<String, Vec<String>>,
}

/// One foreign key, in pieces of SQL.
struct Key {
    child: String,
    on_delete: String,
    /// `None` for the primary key.
    parent_columns: Option<String>,
    has_parent: String,
    set_null: String,
    set_default: String,
}

impl Dropped {
    /// Runs the `DROP TABLE` of a parent.
    pub(crate) fn drop_table<T>(
        &mut self,
        sqlite: &Connection,
        table: &str,
        run: impl FnOnce() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let before = find(sqlite, table)?;
        let ran = unenforced(sqlite, run)?;
        let table = table.to_ascii_lowercase();
        // By the end of the transaction, its replacement may have another name.
        if !self.was_moved_aside(sqlite, &table)? {
            self.definitions.extend(before.map(|(_, sql)| (table, sql)));
        }
        Ok(ran)
    }

    /// Runs an `ALTER TABLE`, and notes if it is a rename.
    pub(crate) fn alter_table<T>(
        &mut self,
        sqlite: &Connection,
        table: &str,
        run: impl FnOnce() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (before, ran) = (find(sqlite, table)?, run()?);
        let Some((rowid, _)) = before else { return Ok(ran) };
        let name = "SELECT lower(name) FROM sqlite_schema WHERE rowid = ?";
        let new: String = sqlite.query_row(name, [rowid], |row| row.get(0))?;
        let old = table.to_ascii_lowercase();
        if new != old {
            self.forget(&new);
            let mut names = self.former_names.get(&old).cloned().unwrap_or_default();
            names.push(old);
            names.retain(|name| *name != new);
            self.former_names.insert(new, names);
        }
        Ok(ran)
    }

    /// No action runs for this table.
    pub(crate) fn forget(&mut self, table: &str) {
        self.definitions.remove(&table.to_ascii_lowercase());
    }

    /// Forgets the tables that are back with rows. Without foreign keys, a `DELETE` could make them look dropped.
    pub(crate) fn forget_restored(&mut self, sqlite: &Connection) -> rusqlite::Result<()> {
        for (table, definition) in std::mem::take(&mut self.definitions) {
            if find(sqlite, &table)?.is_none() || !has_rows(sqlite, &table, "1")? {
                self.definitions.insert(table, definition);
            }
        }
        Ok(())
    }

    /// Runs the actions, and then `check`, which must cover all foreign keys. After an error the transaction must not commit.
    pub(crate) fn settle(
        self,
        sqlite: &Connection,
        check: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        if self.definitions.is_empty() {
            return check();
        }
        let (mut actions, mut clean_up) = (Vec::new(), Vec::new());
        for (table, definition) in &self.definitions {
            let keys = keys_to(sqlite, table)?;
            if keys.is_empty() || self.was_moved_aside(sqlite, table)? {
                continue;
            }
            if find(sqlite, table)?.is_none() {
                clean_up.extend(create_empty(sqlite, table, definition, &keys)?);
            } else if has_rows(sqlite, table, "1")? || vfs::has_deferred_violations(sqlite) {
                // With a violation, the orphans may be rows that were added after the table was created again.
                continue;
            }
            for key in keys {
                if has_rows(sqlite, &key.child, &key.has_parent)? {
                    actions.extend(key.action());
                }
            }
        }
        // SQLite runs all actions in one statement, so one may remove the orphans of another.
        let was_deferred: bool = sqlite.query_row("PRAGMA defer_foreign_keys", (), |row| row.get(0))?;
        sqlite.execute_batch("PRAGMA defer_foreign_keys = ON")?;
        actions.iter().try_for_each(|sql| sqlite.execute_batch(sql))?;
        check()?;
        // `OFF` resets SQLite's count of violations, which still includes rows of the dropped tables.
        sqlite.execute_batch(&format!(
            "PRAGMA defer_foreign_keys = OFF; PRAGMA defer_foreign_keys = {was_deferred}"
        ))?;
        unenforced(sqlite, || {
            Ok(clean_up.iter().try_for_each(|sql| sqlite.execute_batch(sql))?)
        })
    }

    /// Whether the table was renamed to make room for another. That is a rebuild whose children have followed the old table by mistake.
    fn was_moved_aside(&self, sqlite: &Connection, table: &str) -> rusqlite::Result<bool> {
        for name in self.former_names.get(table).into_iter().flatten() {
            if find(sqlite, name)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Key {
    fn action(&self) -> Option<String> {
        let (child, rows) = (quoted(&self.child), &self.has_parent);
        let values = match self.on_delete.as_str() {
            "CASCADE" => return Some(format!("DELETE FROM {child} WHERE {rows}")),
            "SET NULL" => &self.set_null,
            "SET DEFAULT" => &self.set_default,
            _ => return None,
        };
        Some(format!("UPDATE OR ABORT {child} SET {values} WHERE {rows}"))
    }
}

/// The foreign keys that refer to a table, the newest first, as SQLite runs them.
fn keys_to(sqlite: &Connection, table: &str) -> rusqlite::Result<Vec<Key>> {
    let sql = r#"SELECT s.name, k.on_delete,
            group_concat(format('"%w"', k."to")) FILTER (WHERE k."to" NOT NULL),
            group_concat(format('"%w" NOT NULL', c.name), ' AND '),
            group_concat(format('"%w" = NULL', c.name)),
            group_concat(format('"%w" = (%s)', c.name, ifnull(c.dflt_value, 'NULL')))
        FROM sqlite_schema s CROSS JOIN pragma_foreign_key_list(s.name) k CROSS JOIN pragma_table_xinfo(s.name) c
        WHERE s.type = 'table' AND k."table" = ? COLLATE NOCASE AND c.name = k."from"
        GROUP BY s.rowid, k.id ORDER BY s.rowid DESC, k.id"#;
    let mut statement = sqlite.prepare(sql)?;
    let keys = statement.query_map([table], |row| {
        Ok(Key {
            child: row.get(0)?,
            on_delete: row.get(1)?,
            parent_columns: row.get(2)?,
            has_parent: row.get(3)?,
            set_null: row.get(4)?,
            set_default: row.get(5)?,
        })
    })?;
    keys.collect()
}

/// Creates a dropped table again, because SQLite cannot change a child without its parent. Returns the statements that undo it.
fn create_empty(
    sqlite: &Connection,
    table: &str,
    definition: &str,
    keys: &[Key],
) -> Result<Vec<String>, Error> {
    let name = quoted(table);
    let mut undo = vec![format!("DROP TABLE {name}")];
    // An index, or a view with its triggers, may have taken the name.
    let others = "SELECT sql FROM sqlite_schema WHERE iif(type = 'index', name, tbl_name) = ? COLLATE NOCASE ORDER BY rowid";
    for sql in sqlite.prepare(others)?.query_map([table], |row| row.get(0))? {
        undo.push(sql?);
    }
    sqlite.execute_batch(&format!(
        "DROP INDEX IF EXISTS {name}; DROP VIEW IF EXISTS {name}; {definition}"
    ))?;
    for (number, columns) in keys
        .iter()
        .filter_map(|key| key.parent_columns.as_ref())
        .enumerate()
    {
        let index = quoted(&format!("_clinch_key_{number}_{table}"));
        let created = sqlite.execute_batch(&format!("CREATE UNIQUE INDEX {index} ON {name} ({columns})"));
        match created.map_err(Error::from) {
            // SQLite also ignores a key whose columns the parent lacks.
            Ok(()) | Err(Error::Failed(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(undo)
}

fn unenforced<T>(sqlite: &Connection, run: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    sqlite.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, false)?;
    let ran = run();
    sqlite.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, true)?;
    ran
}

/// The rowid of a table in the schema, and its definition.
fn find(sqlite: &Connection, table: &str) -> rusqlite::Result<Option<(i64, String)>> {
    let sql = "SELECT rowid, sql FROM sqlite_schema WHERE type = 'table' AND name = ? COLLATE NOCASE";
    sqlite.query_row(sql, [table], |row| row.try_into()).optional()
}

pub(crate) fn has_rows(sqlite: &Connection, table: &str, condition: &str) -> rusqlite::Result<bool> {
    sqlite
        .prepare(&format!("SELECT 1 FROM {} WHERE {condition}", quoted(table)))?
        .exists(())
}

pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
