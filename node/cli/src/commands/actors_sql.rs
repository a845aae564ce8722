//! `clinch actors sql`: statements on the SQL database of an actor, and its export as a file of SQLite.
//!
//! Invariant: without `--write` the request goes to a route that cannot write. An export replaces its file only when it is complete.
//! Not here: the import of a file (`cli::images`).

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clinch_actor::database::PAGE;
use clinch_client::{HttpClient, percent_encode};
use clinch_shard::images::Name;
use clinch_types::text::visible;
use clinch_types::{code, group};
use data_encoding::HEXLOWER;
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::address::InNamespace;
use crate::exit::{Failure, Outcome};
use crate::images::edit::{copy_database, edit_hosted, rewrite_database};
use crate::images::undo::UndoTo;
use crate::remote::Common;
use crate::terminal::table;
use crate::typed::Ask as _;
use clinch_server::internal::images::database::erase_deleted;
use clinch_server::internal::model::SqlRows;

/// Pages that one step of an export asks for.
const STEP_PAGES: usize = 150;
/// Steps without progress after which an export gives up.
const STALLS_MAX: u32 = 200;
/// How often an export may begin, because the actor has woken again or has changed very much at once.
const BEGINNINGS_MAX: u32 = 10;

/// Run SQL in the database of an actor, or export or import a file
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  clinch actors sql tenant acme \"SELECT * FROM invoices LIMIT 5\"\n  \
                        clinch actors sql tenant acme --write \"DELETE FROM invoices WHERE city = ?\" --args '[\"Oslo\"]'\n  \
                        clinch actors sql tenant acme --export acme.db\n  \
                        clinch actors sql tenant acme --import dump.sql\n\n\
                        Several statements are one transaction. The rows of the last one are printed."
)]
pub(crate) struct Args {
    /// The actor's type or id, or NAMESPACE/TYPE/KEY
    #[arg(value_name = "ACTOR")]
    name: String,
    /// The parts of the key, and the statement
    #[arg(value_name = "[KEY]... STATEMENT")]
    rest: Vec<String>,
    /// Allow statements that write; an actor that does not exist is created
    #[arg(long)]
    write: bool,
    /// Values for the parameters of the statement: a JSON array for `?`, or an object for `:name`
    #[arg(long, value_name = "JSON")]
    args: Option<String>,
    /// Export the database to this file instead of running a statement; overwrites the file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["write", "args"])]
    export: Option<PathBuf>,
    /// Copy the tables of this SQLite file or dump into the database, in place of a statement; an actor that does not exist is created
    #[arg(long, value_name = "FILE", conflicts_with_all = ["export", "args"])]
    import: Option<PathBuf>,
    /// With `--import`: delete the rows that the actor has in those tables
    #[arg(long, requires = "import", conflicts_with_all = ["export", "args"])]
    replace: bool,
    /// Stop the actor for a moment, and store its database again without any remains of deleted rows
    #[arg(long, conflicts_with_all = ["write", "args", "export", "import"])]
    erase_deleted: bool,
    #[command(flatten)]
    undo: UndoTo,
    #[command(flatten)]
    within: InNamespace,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(args: &Args) -> Outcome {
    let client = args.common.remote.client()?;
    let actor = async |key| args.within.address(&args.name, key)?.name(&client).await;
    if let Some(file) = &args.import {
        return Box::pin(import(args, &actor(&args.rest).await?, file)).await;
    }
    if args.erase_deleted {
        let address = args.within.address(&args.name, &args.rest)?;
        let actor = address.existing(&client).await?;
        rewrite_database(&args.common.remote, &actor.name).await?;
        return args.common.show(
            &json!({ "erased": actor.id }),
            &format!("erased the deleted rows of {}", actor.id),
        );
    }
    match (&args.export, &args.rest[..]) {
        (Some(file), key) => export(args, &actor(key).await?, file).await,
        (None, [key @ .., sql]) => statement(args, &actor(key).await?, sql).await,
        (None, []) => Err(Failure::usage(
            "the statement is missing: clinch actors sql NAME [KEY]... STATEMENT",
        )),
    }
}

fn path_of(actor: &Name, what: &str) -> String {
    let (name, namespace) = (
        percent_encode(&actor.actor_type),
        percent_encode(&actor.namespace),
    );
    let method = if what == "execute" {
        "getOrCreate&rvt-runner=default"
    } else {
        "get"
    };
    let key = match actor.key.in_url() {
        none if none.is_empty() => none,
        key => format!("&rvt-key={}", percent_encode(&key)),
    };
    format!("/gateway/{name}/inspector/database/{what}?rvt-namespace={namespace}&rvt-method={method}{key}")
}

async fn statement(args: &Args, actor: &Name, sql: &str) -> Outcome {
    let body = match args.args.as_deref().map(serde_json::from_str) {
        None => json!({ "sql": sql }),
        Some(Ok(list @ Value::Array(_))) => json!({ "sql": sql, "args": list }),
        Some(Ok(named @ Value::Object(_))) => json!({ "sql": sql, "properties": named }),
        Some(_) => {
            return Err(Failure::usage(
                "--args must be a JSON array or object, such as '[\"Oslo\", 3]'",
            ));
        }
    };
    let path = path_of(actor, if args.write { "execute" } else { "query" });
    let client = args.common.remote.client()?;
    let mut answer = client.ask::<SqlRows>(Method::POST, &path, Some(&body)).await;
    if args.write
        && answer
            .as_ref()
            .is_err_and(|error| error.is(group::ACTOR, code::PAUSED))
    {
        let body = body.clone();
        answer = crate::typed::read(
            &edit_hosted(&args.common.remote, actor, move |file| file.execute(body.clone())).await?,
        );
    }
    // A runner without the preload hides the message of SQLite. A query finds a wrong name or syntax, too.
    if let Err(hidden) = &mut answer
        && args.write
        && hidden.is("core", code::INTERNAL_ERROR)
    {
        match client
            .request(Method::POST, &path_of(actor, "query"), Some(&body))
            .await
        {
            Err(found) if found.is("sql", "failed") => *hidden = found,
            _ => {
                hidden.message +=
                    ". A runner without the preload takes one statement at a time, and its log has the cause"
            }
        }
    }
    let is_missing = answer
        .as_ref()
        .is_err_and(|error| error.is(group::ACTOR, code::NOT_FOUND));
    let answer = answer.map_err(|mut error| {
        if error.is(group::ACTOR, "read_only") {
            error.message += ": add --write";
        } else if is_missing && args.rest.len() == 1 {
            error.message += ". The last word is read as the statement";
        }
        error
    })?;
    args.common.show(&answer.json, &rows_text(&answer))
}

#[cfg(feature = "sql")]
async fn import(args: &Args, actor: &Name, file: &Path) -> Outcome {
    let prepare = async {
        let (client, read) = (args.common.remote.client()?, json!({ "sql": "SELECT 1" }));
        let (query, execute) = (path_of(actor, "query"), path_of(actor, "execute"));
        // A query needs no runner, but creates no actor.
        match client.request(Method::POST, &query, Some(&read)).await {
            Err(error) if error.is(group::ACTOR, code::NOT_FOUND) => {
                client.request(Method::POST, &execute, Some(&read)).await?
            }
            other => other?,
        };
        // Unlike a statement, an export runs the migrations.
        let step = json!({ "watch": "", "generation": 0, "pages": [] });
        match client
            .request(Method::POST, &path_of(actor, "export"), Some(&step))
            .await
        {
            Err(error) if !error.is(group::ACTOR, code::PAUSED) => Err(error.into()),
            _ => Ok(()),
        }
    };
    crate::images::sql::import(
        actor.clone(),
        (file, args.replace.then_some(&args.undo)),
        &args.common,
        prepare,
    )
    .await
}

#[cfg(not(feature = "sql"))]
async fn import(_: &Args, _: &Name, _: &Path) -> Outcome {
    Err(Failure::usage(
        "--import needs a program with the feature `sql` of the crate clinch",
    ))
}

fn rows_text(answer: &SqlRows) -> String {
    let columns = &answer.columns;
    if columns.is_empty() {
        return match answer.changes {
            Some(1) => "1 row changed".to_owned(),
            Some(changes) => format!("{changes} rows changed"),
            None if answer.rows == json!([]) => "done".to_owned(),
            None => answer.rows.to_string(),
        };
    }
    let cells = |row: &Value| columns.iter().map(|column| cell_text(&row[column])).collect();
    let rows: Vec<Vec<String>> = answer.rows.as_array().into_iter().flatten().map(cells).collect();
    let head: Vec<_> = columns.iter().map(|column| visible(column)).collect();
    table(&head.iter().map(|name| &**name).collect::<Vec<_>>(), &rows)
}

/// A gateway writes large integers and bytes as a marker and a text.
fn cell_text(cell: &Value) -> String {
    match (cell, cell[0].as_str(), cell[1].as_str()) {
        (Value::Null, ..) => "NULL".to_owned(),
        (Value::String(text), ..) => text.clone(),
        (_, Some("$BigInt"), Some(digits)) => digits.to_owned(),
        (_, Some("$Uint8Array"), Some(bytes)) => {
            let bytes = STANDARD.decode(bytes).unwrap_or_default();
            format!("x'{}'", HEXLOWER.encode(&bytes))
        }
        _ => cell.to_string(),
    }
}

/// The reply to a step of an export.
#[derive(Default, Deserialize)]
struct Step {
    watch: String,
    generation: u64,
    count: u32,
    changed: Vec<u32>,
    /// Each with its number, a marker and its bytes in base64.
    pages: Vec<(u32, (String, String))>,
}

/// The file that an export may replace: the given one, or that to which it links.
fn export_target(given: &Path) -> Outcome<PathBuf> {
    if given == Path::new("-") || given.metadata().is_ok_and(|found| !found.is_file()) {
        return Err(Failure::usage(format!(
            "--export {}: give the name of a regular file",
            given.display()
        )));
    }
    let target = match given.is_symlink() {
        true => given
            .canonicalize()
            .map_err(|error| Failure::usage(format!("--export {}: {error}", given.display())))?,
        false => given.to_owned(),
    };
    for ending in ["-wal", "-journal"] {
        let mut journal = target.clone().into_os_string();
        journal.push(ending);
        if Path::new(&journal).exists() {
            return Err(Failure::usage(format!(
                "SQLite would apply {} to the export: remove that file, or choose another name",
                journal.display()
            )));
        }
    }
    Ok(target)
}

async fn export(args: &Args, actor: &Name, target: &Path) -> Outcome {
    let target = &export_target(target)?;
    let unwritable =
        |error: std::io::Error| Failure::failed(format!("{} cannot be written: {error}", target.display()));
    let folder = target.parent().filter(|folder| !folder.as_os_str().is_empty());
    let file = tempfile::NamedTempFile::new_in(folder.unwrap_or(Path::new("."))).map_err(unwritable)?;
    let (client, path) = (args.common.remote.client()?, path_of(actor, "export"));
    let bytes = match client
        .request(
            Method::POST,
            &path,
            Some(&json!({ "watch": "", "generation": 0, "pages": [] })),
        )
        .await
    {
        Err(error) if error.is(group::ACTOR, code::PAUSED) => {
            copy_database(&args.common.remote, actor, file.as_file()).await?
        }
        Err(error) => return Err(error.into()),
        Ok(_) => u64::from(copy_pages(&client, &path, file.as_file(), unwritable).await?) * PAGE as u64,
    };
    file.as_file().set_len(bytes).map_err(unwritable)?;
    erase_deleted(file.as_file()).map_err(unwritable)?;
    file.as_file().sync_all().map_err(unwritable)?;
    file.persist(target).map_err(|failed| unwritable(failed.error))?;
    args.common.show(
        &json!({ "file": target.display().to_string(), "bytes": bytes }),
        &format!("{} has the database, {bytes} bytes", target.display()),
    )
}

/// Writes the pages of one moment to a file, by the steps of the export route at `path`. Returns their number.
pub(crate) async fn copy_pages(
    client: &HttpClient,
    path: &str,
    file: &File,
    unwritable: impl Fn(std::io::Error) -> Failure,
) -> Outcome<u32> {
    let (mut last, mut lacking) = (Step::default(), BTreeSet::new());
    let (mut beginnings, mut stalls) = (0, 0);
    while last.watch.is_empty() || !lacking.is_empty() {
        let pages: Vec<_> = lacking.iter().take(STEP_PAGES).collect();
        let body = json!({ "watch": last.watch, "generation": last.generation, "pages": pages });
        let step = client.request(Method::POST, path, Some(&body)).await?;
        let step: Step = serde_json::from_value(step).map_err(not_understood)?;
        let lacked = lacking.len();
        if step.watch != last.watch {
            (lacking, beginnings) = ((1..=step.count).collect(), beginnings + 1);
        }
        lacking.extend(&step.changed);
        lacking.split_off(&step.count.saturating_add(1));
        for (number, (_, page)) in &step.pages {
            let (page, at) = (
                STANDARD.decode(page).map_err(not_understood)?,
                u64::from(number.saturating_sub(1)),
            );
            file.write_all_at(&page, at * PAGE as u64).map_err(&unwritable)?;
            lacking.remove(number);
        }
        stalls += u32::from(lacking.len() >= lacked);
        if beginnings > BEGINNINGS_MAX || stalls > STALLS_MAX {
            return Err(Failure::failed(
                "the database changes faster than it is copied: export it when the actor is less busy",
            ));
        }
        last = step;
    }
    Ok(last.count)
}

fn not_understood(error: impl std::fmt::Display) -> Failure {
    Failure::failed(format!("the gateway's answer is no part of an export: {error}"))
}
