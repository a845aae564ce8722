//! What the statements of a session may do.
//!
//! Invariant: no statement reaches another file, changes a setting of the process, or raises a limit.

use rusqlite::hooks::{AuthAction, Authorization};

use crate::rules::{DENIED_FUNCTIONS, PRAGMAS, READ_PRAGMAS, is_among};

/// The error of a statement that breaks a rule.
pub(super) const DENIED: &str = "this statement is not allowed: the engine refuses ATTACH, VACUUM INTO, extensions, and pragmas for files, limits and debugging";

/// Pragmas that concern only this connection or its database.
const ALLOWED: [&str; 16] = [
    "analysis_limit",
    "auto_vacuum",
    "automatic_index",
    "case_sensitive_like",
    "collation_list",
    "database_list",
    "foreign_keys",
    "ignore_check_constraints",
    "incremental_vacuum",
    "legacy_alter_table",
    "module_list",
    "query_only",
    "recursive_triggers",
    "secure_delete",
    "shrink_memory",
    "trusted_schema",
];
/// Pragmas with which programs tune SQLite for a local file. They can be read, and setting them does nothing.
const IGNORED: [&str; 13] = [
    "busy_timeout",
    "cache_size",
    "cache_spill",
    "encoding",
    "journal_mode",
    "journal_size_limit",
    "locking_mode",
    "mmap_size",
    "page_size",
    "synchronous",
    "temp_store",
    "wal_autocheckpoint",
    "wal_checkpoint",
];

/// Who prepares a statement.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Author {
    User,
    /// A statement of the user that runs, such as `VACUUM`.
    Sqlite,
    Session,
}

pub(super) fn authorize(action: &AuthAction<'_>, author: Author) -> Authorization {
    let is_allowed = match *action {
        _ if author == Author::Session => true,
        // `VACUUM` builds its copy in a temporary database.
        AuthAction::Attach { filename } => filename.is_empty() && author == Author::Sqlite,
        AuthAction::Detach { .. } | AuthAction::Unknown { .. } => false,
        AuthAction::Pragma {
            pragma_name: name,
            pragma_value: value,
        } => {
            if value.is_some() && is_among(&IGNORED, name) {
                return Authorization::Ignore;
            }
            [&PRAGMAS[..], &ALLOWED, &IGNORED]
                .iter()
                .any(|names| is_among(names, name))
                || value.is_none() && is_among(&READ_PRAGMAS, name)
        }
        AuthAction::Function { function_name } => !is_among(&DENIED_FUNCTIONS, function_name),
        _ => true,
    };
    if is_allowed {
        Authorization::Allow
    } else {
        Authorization::Deny
    }
}
