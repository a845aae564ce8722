//! `clinch actors history`: one actor at each cut of a backup.
//!
//! Invariant: memory has the actor at two cuts. A cut at which it cannot be read is named, and fails the command at its end.

mod changes;

use clinch_backup::{Archive, Error, Manifest, time};
use clinch_server::SystemClock;
use clinch_server::internal::images::export::{Wanted, name_in_backup};
use clinch_server::internal::images::past::{Replay, gap};
use clinch_shard::Past;
use clinch_shard::images::{Fold, Folded};
use clinch_types::find::{Fit, Found, Query};
use clinch_types::text::visible;
use clinch_types::{Clock as _, WallMs};
use futures_util::StreamExt as _;
use serde_json::{Value, json};

use self::changes::Change;
use super::TABLE_ROWS;
use super::actors::{arguments, value_cell};
use super::past::search_of;
use crate::address::{ActorArgs, Address};
use crate::backup::restore::Source;
use crate::commands::status_notes::counted;
use crate::exit::{Failure, Outcome};
use crate::terminal::{print, say, table};

const HEAD: [&str; 6] = ["CUT", "TIME", "EVENT", "PATH", "BEFORE", "AFTER"];
/// Manifests that are read at a time.
const CUTS_AT_ONCE: usize = 32;

/// Show how an actor has changed from cut to cut of a backup
#[derive(Debug, clap::Args)]
#[command(
    after_help = "No cluster is needed. Changes between two cuts are shown as one.\n\nExamples:\n  \
    clinch actors history account ada --from /var/backups/shop --since 2d\n  \
    clinch actors history tenant acme --from /var/backups/shop --sql 'SELECT * FROM credits'"
)]
pub(crate) struct Args {
    #[command(flatten)]
    actor: ActorArgs,
    /// The backup: a folder, or s3://bucket/prefix
    #[arg(long, value_name = "BACKUP")]
    from: String,
    /// Begin with the last cut before this long ago, such as 2d, or before this time; default: the oldest cut
    #[arg(long, value_name = "WHEN", value_parser = since)]
    since: Option<WallMs>,
    /// Compare only the values at these paths, separated by commas
    #[arg(long, value_name = "PATHS", value_delimiter = ',')]
    fields: Vec<String>,
    /// Compare the rows of this SELECT in the database of the actor
    #[arg(long, value_name = "SELECT", allow_hyphen_values = true)]
    sql: Option<String>,
    /// Values for the parameters of the SELECT, as a JSON array
    #[arg(long = "args", value_name = "JSON", requires = "sql")]
    arguments: Option<String>,
    /// Print one JSON object on each line
    #[arg(long)]
    json: bool,
}

fn since(text: &str) -> Result<WallMs, String> {
    match crate::duration::lifetime(text) {
        Ok(age) => Ok(WallMs(
            SystemClock.wall().0.saturating_sub(age.as_millis() as u64),
        )),
        Err(_) => time::parse(text).map_err(|error| format!("write a duration such as 2d, or {error}")),
    }
}

/// What was printed so far.
#[derive(Default)]
struct History {
    is_json: bool,
    /// Whether a write is shown that has changed nothing of what is compared.
    shows_all_writes: bool,
    /// What the words of the user may mean. Once an actor is found, only its key stays.
    meanings: Vec<Wanted>,
    /// The actor at the last cut, and as it was last read.
    actor: Option<Folded>,
    read: Option<Found<Value>>,
    fits: Vec<Fit>,
    rows: Vec<Vec<String>>,
    cuts: usize,
    unread: usize,
    has_found: bool,
}

impl History {
    fn find(&mut self, past: &Past) -> Outcome<Option<Folded>> {
        for index in 0..self.meanings.len() {
            if let Some(actor) = past.with_fold(|fold| self.meanings[index].in_fold(fold))? {
                if !self.has_found {
                    say(&visible(&format!("the history of {}", actor.identity.name)));
                    self.meanings = vec![self.meanings[index].clone()];
                    self.has_found = true;
                }
                return Ok(Some(actor));
            }
        }
        Ok(None)
    }

    fn not_read(&mut self, why: &str) {
        self.unread += 1;
        say(&visible(why));
    }

    /// Prints what differs at the cut that the fold has reached.
    fn add(&mut self, past: &Past, cut: &Manifest, namespace: &str) -> Outcome {
        let now = self.find(past)?;
        if now.is_none()
            && let Some(gap) = gap(cut, namespace)?
        {
            self.not_read(&gap);
            return Ok(());
        }
        self.cuts += 1;
        let id = now.as_ref().map(|now| now.identity.id);
        if let Some(gone) = self.actor.take_if(|old| Some(old.identity.id) != id) {
            self.read = None;
            self.print(cut, "destroyed", &gone, &[])?;
        }
        let Some(now) = now else { return Ok(()) };
        let before = self.actor.replace(now.clone());
        if before.as_ref().is_some_and(|old| old.version == now.version) {
            return Ok(());
        }
        let found: Found<Value> = past.one(&now, &mut self.fits)?;
        let too_large = found.too_large.first();
        let too_large =
            too_large.map(|path| format!("`{path}` is too large: choose smaller values with --fields"));
        if let Some(why) = found.error.clone().or(too_large) {
            self.not_read(&format!("at cut {}, it cannot be read: {why}", cut.number));
            return Ok(());
        }
        let old = self.read.take();
        let changes = changes::between(old.as_ref(), &found);
        let event = match old {
            None if before.is_none() && self.cuts > 1 => "created",
            None => "first",
            Some(_) if changes.is_empty() => "written",
            Some(_) => "changed",
        };
        if old.is_none() || !changes.is_empty() || self.shows_all_writes {
            self.print(cut, event, &now, &changes)?;
        }
        self.read = Some(found);
        Ok(())
    }

    fn print(&mut self, cut: &Manifest, event: &str, actor: &Folded, changes: &[Change<'_>]) -> Outcome {
        let at = time::show(cut.at);
        if self.is_json {
            let line = json!({
                "cut": cut.number, "time": at, "event": event,
                "actor_id": actor.identity.id, "version": actor.version.0, "changes": changes,
            });
            return print(&line.to_string());
        }
        let start = [cut.number.to_string(), at, event.to_owned()];
        let shown = |value: Option<&Value>| value.map_or_else(|| "-".to_owned(), value_cell);
        let cells = |change: &Change<'_>| [change.path.clone(), shown(change.before), shown(change.after)];
        self.rows.extend(changes.is_empty().then(|| start.to_vec()));
        for change in changes {
            self.rows.push([start.clone(), cells(change)].concat());
        }
        if self.rows.len() >= TABLE_ROWS {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Outcome {
        let rows = std::mem::take(&mut self.rows);
        if rows.is_empty() {
            Ok(())
        } else {
            print(&table(&HEAD, &rows))
        }
    }

    async fn read_cuts(&mut self, archive: Archive<'_>, numbers: &[u64], past: &Past) -> Outcome {
        let (mut replay, namespace) = (Replay::default(), self.meanings[0].names()[0].namespace.clone());
        for batch in numbers.chunks(CUTS_AT_ONCE) {
            let cuts: Vec<_> = archive.manifests(batch.to_vec()).collect().await;
            for (number, cut) in cuts {
                match cut {
                    Ok(cut) => {
                        replay.advance(archive, &cut, past).await?;
                        self.add(past, &cut, &namespace)?;
                    }
                    // A backup that follows deletes old cuts meanwhile.
                    Err(Error::Damaged { .. }) if archive.has_deleted(number).await? => {}
                    Err(error @ Error::Damaged { .. }) => self.not_read(&error.to_string()),
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(())
    }
}

/// An id is looked up in the newest cut, and then in the first one.
async fn meanings(address: Address, source: &Source, first: u64) -> Outcome<Vec<Wanted>> {
    let Some(id) = address.own_id() else {
        let names = [address.literal].into_iter().chain(address.printed);
        return Ok(names.map(|name| Wanted::shown_as(name, None)).collect());
    };
    let archive = Archive::new(&*source.target);
    let mut name = name_in_backup(archive, &source.cut, id).await?;
    if name.is_none() {
        let cut = archive.manifest(first).await?;
        name = name_in_backup(archive, &cut, id).await?;
    }
    let name = name.filter(|name| address.is_in_any_namespace || name.namespace == address.literal.namespace);
    let missing = || {
        Failure::failed(format!(
            "the first and the newest cut have no actor {id}: give its type and key"
        ))
    };
    Ok(vec![Wanted::exactly(name.ok_or_else(missing)?)])
}

pub(crate) async fn run(args: &Args) -> Outcome {
    let is_whole = args.fields.is_empty() && args.sql.is_none();
    let mut fields = args.fields.clone();
    fields.extend(is_whole.then(|| ".".to_owned()));
    let query = Query {
        fields,
        sql: args.sql.clone(),
        args: arguments(args.arguments.as_deref())?,
        // Otherwise the rows could differ although the actor is the same.
        is_repeatable: true,
        ..Query::default()
    };
    let (address, source) = (args.actor.address()?, Source::find(&args.from, None).await?);
    let past = search_of(query.clone(), &source.cut)?;
    let archive = Archive::new(&*source.target);
    let mut numbers = archive.cuts().await?;
    let first = match args.since {
        None => numbers[0],
        since => match archive.find(since).await {
            Ok(cut) => cut.number,
            Err(Error::Refused(_)) => numbers[0],
            Err(error) => return Err(error.into()),
        },
    };
    numbers.retain(|number| *number >= first);
    let mut history = History {
        is_json: args.json,
        shows_all_writes: is_whole,
        meanings: Box::pin(meanings(address, &source, first)).await?,
        ..History::default()
    };
    past.with_fold(|fold| *fold = Fold::of_names(history.meanings.iter().flat_map(Wanted::names)));
    let read = Box::pin(history.read_cuts(archive, &numbers, &past)).await;
    history.flush()?;
    read?;
    for warning in query.warnings(&history.fits) {
        say(&visible(&format!("warning: {warning}")));
    }
    match (history.unread, history.has_found) {
        (0, true) => Ok(()),
        (0, false) => Err(Failure::failed(visible(&format!(
            "no cut from {first} on has an actor {}: check its type and key, --namespace and --since",
            history.meanings[0].names()[0]
        )))),
        (unread, _) => Err(Failure::failed(format!(
            "the history may be incomplete: the actor was not read at {}",
            counted(unread, "cut")
        ))),
    }
}
