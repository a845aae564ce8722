//! `clinch actors destroy`: one actor, or those of a list.
//!
//! Invariant: a list is read and looked up as a whole before anything is destroyed. A line with an id never destroys another actor, so the
//! command can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clinch_client::{HttpClient, percent_encode};
use clinch_shard::images::Name;
use clinch_types::text::visible;
use clinch_types::{ActorError, ActorId, code, group};
use futures_util::{StreamExt as _, stream};
use http::Method;
use serde_json::json;
use tokio::time::Instant;

use super::actors::request;
use super::status_notes::counted;
use crate::address::{Actor, InNamespace, by_id_in, by_name};
use crate::exit::{Failure, Outcome};
use crate::images::actor_json;
use crate::images::selection::read_list;
use crate::remote::Common;
use crate::terminal::{Progress, grouped, is_confirmed, print, say, table};

/// Requests at the same time.
const REQUESTS_MAX: usize = 16;
/// Failures after which the command gives up.
const FAILURES_MAX: usize = 50;

/// Destroy an actor, or a list of them, and delete the data permanently
#[derive(Debug, clap::Args)]
#[command(
    after_help = "For a list, the command asks first, and also drops the actors' failed sends. If it is interrupted, run it again.\n\nExamples:\n  \
    clinch actors destroy 000003ff0123456789abcdef00112233\n  \
    clinch actors find order --where customer=ada --json > ada.jsonl\n  \
    clinch actors destroy --list ada.jsonl --dry-run"
)]
pub(crate) struct Args {
    /// The actor's type or id, or NAMESPACE/TYPE/KEY
    #[arg(required_unless_present = "list")]
    actor: Option<String>,
    /// The parts of the key, or the key as commands print it
    key: Vec<String>,
    /// File with the lines of `clinch actors find --json`, or - for standard input; lines without a namespace get that of --namespace
    #[arg(long, value_name = "FILE", conflicts_with = "actor")]
    list: Option<PathBuf>,
    /// Show the actors, but destroy none
    #[arg(long)]
    dry_run: bool,
    /// Do not start a TypeScript actor for its `onDestroy`
    #[arg(long)]
    skip_hook: bool,
    /// Do not ask
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    within: InNamespace,
    #[command(flatten)]
    common: Common,
}

/// Shows how many of the actors are done.
struct Counter {
    verb: &'static str,
    done: u64,
    all: usize,
    shown: Instant,
    progress: Progress,
}

impl Counter {
    fn new(verb: &'static str, all: usize) -> Self {
        Self {
            verb,
            done: 0,
            all,
            shown: Instant::now(),
            progress: Progress::new(),
        }
    }

    fn add(&mut self) {
        self.done += 1;
        let pause = Duration::from_millis(if self.progress.is_live() { 100 } else { 2000 });
        if self.shown.elapsed() >= pause {
            self.shown = Instant::now();
            let (done, all) = (grouped(self.done), grouped(self.all as u64));
            self.progress.update(&format!("{} {done} of {all}", self.verb));
        }
    }
}

pub(super) async fn run(args: &Args) -> Outcome {
    if let Some(list) = &args.list {
        return args.destroy_list(list).await;
    }
    let address = args
        .within
        .address(args.actor.as_deref().unwrap_or_default(), &args.key)?;
    if args.dry_run {
        return args.show(&[address.existing(&args.common.remote.client()?).await?], 0);
    }
    let (id, _) = request(&args.common, &address, Method::DELETE, args.query()).await?;
    args.common
        .show(&json!({ "destroyed": id }), &format!("{id} destroyed"))
}

/// The actor with the id of a line, or else that with its name.
async fn look_up(client: &HttpClient, name: &Name, id: Option<ActorId>) -> Result<Option<Actor>, ActorError> {
    if let Some(id) = id
        && let Some(actor) = by_id_in(client, &name.namespace, id).await?
    {
        return Ok(Some(actor));
    }
    by_name(client, name).await
}

/// The listed actors that exist, and the number of lines without one.
async fn existing(client: &HttpClient, lines: &[(Name, Option<ActorId>)]) -> Outcome<(Vec<Actor>, usize)> {
    let (mut actors, mut missing) = (BTreeMap::new(), 0);
    let mut counter = Counter::new("looked up", lines.len());
    for lines in lines.chunks(REQUESTS_MAX) {
        let found = lines.iter().map(|(name, id)| look_up(client, name, *id));
        for ((name, id), actor) in lines.iter().zip(futures_util::future::try_join_all(found).await?) {
            counter.add();
            match actor {
                Some(actor) if actor.name != *name => {
                    return Err(Failure::usage(visible(&format!(
                        "nothing was changed: the list has the id {} for {name}, but that is {}",
                        actor.id, actor.name
                    ))));
                }
                Some(actor) if id.is_none_or(|id| id == actor.id) => drop(actors.insert(actor.id, actor)),
                Some(actor) => {
                    missing += 1;
                    counter.progress.line(&visible(&format!(
                        "warning: {name} was created again, with the id {}, and is left out",
                        actor.id
                    )));
                }
                None => missing += 1,
            }
        }
    }
    let mut actors = Vec::from_iter(actors.into_values());
    actors.sort_by(|one, other| one.name.cmp(&other.name));
    Ok((actors, missing))
}

async fn destroy(client: &HttpClient, actor: &Actor, query: &str) -> Result<(), ActorError> {
    let path = format!(
        "/actors/{}{query}namespace={}",
        actor.id,
        percent_encode(&actor.name.namespace)
    );
    match client.request(Method::DELETE, &path, None).await {
        Err(error) if !error.is(group::ACTOR, code::NOT_FOUND) => Err(error),
        _ => Ok(()),
    }
}

impl Args {
    /// The query of a request, before its namespace.
    fn query(&self) -> &'static str {
        if self.skip_hook { "?skip-hook=true&" } else { "?" }
    }

    async fn destroy_list(&self, list: &Path) -> Outcome {
        let lines = Vec::from_iter(read_list(list, &self.within)?);
        if let Some(given) = &self.within.namespace
            && let Some((name, _)) = lines.iter().find(|(name, _)| name.namespace != *given)
        {
            return Err(Failure::usage(visible(&format!(
                "the list has {name} of namespace {:?}, but --namespace is {given:?}",
                name.namespace
            ))));
        }
        let client = self.common.remote.client()?;
        let (actors, missing) = existing(&client, &lines).await?;
        if missing > 0 {
            say(&format!(
                "not found, or destroyed before: {}",
                counted(missing, "actor")
            ));
        }
        if self.dry_run {
            return self.show(&actors, missing);
        }
        if !actors.is_empty() && !self.yes {
            confirm(&actors, list != Path::new("-"))?;
        }
        let mut counter = Counter::new("destroyed", actors.len());
        let (mut destroyed, mut failures) = (Vec::new(), Vec::new());
        let requests = Vec::from_iter(
            actors
                .iter()
                .map(async |actor| (actor, destroy(&client, actor, self.query()).await)),
        );
        let mut outcomes = stream::iter(requests).buffer_unordered(REQUESTS_MAX);
        while failures.len() < FAILURES_MAX
            && let Some((actor, outcome)) = outcomes.next().await
        {
            match outcome {
                Ok(()) => {
                    destroyed.push(actor);
                    counter.add();
                }
                Err(error) => {
                    let line = format!("{} ({}): {}", actor.name, actor.id, error.message);
                    counter.progress.line(&visible(&line));
                    failures.push(error);
                }
            }
        }
        drop(counter);
        // Those of an earlier run of the command, too.
        let mut gone = BTreeSet::from_iter(lines.iter().filter_map(|(_, id)| *id));
        actors.iter().for_each(|actor| _ = gone.remove(&actor.id));
        gone.extend(destroyed.iter().map(|actor| actor.id));
        match super::sends::drop_failed(&self.common, &gone).await {
            Ok(0) => {}
            Ok(count) => say(&format!("dropped {}", counted(count, "failed send"))),
            Err(failure) => say(&visible(&format!(
                "warning: their failed sends may remain, so run the command again with the admin token: {:#}",
                failure.error
            ))),
        }
        let listed = Vec::from_iter(destroyed.iter().map(|actor| actor_json(&actor.name, actor.id)));
        let text = format!("destroyed {}", counted(destroyed.len(), "actor"));
        let json = json!({ "destroyed": listed, "missing": missing });
        self.common.show(&json, &text)?;
        let Some(error) = failures.pop() else {
            return Ok(());
        };
        let left = counted(actors.len() - destroyed.len(), "actor");
        say(&format!("{left} may remain: run the command again"));
        Err(error.into())
    }

    fn show(&self, actors: &[Actor], missing: usize) -> Outcome {
        if self.common.json {
            let actors = Vec::from_iter(actors.iter().map(|actor| actor_json(&actor.name, actor.id)));
            return print(&json!({ "would_destroy": actors, "missing": missing }).to_string());
        }
        let row = |Actor { id, name }: &Actor| {
            vec![
                name.namespace.clone(),
                name.actor_type.clone(),
                name.key.escaped(),
                id.to_string(),
            ]
        };
        let rows = Vec::from_iter(actors.iter().map(row));
        print(&table(&["NAMESPACE", "TYPE", "KEY", "ID"], &rows))?;
        print(&format!(
            "would destroy {}; nothing was changed",
            counted(actors.len(), "actor")
        ))
    }
}

fn confirm(actors: &[Actor], may_read: bool) -> Outcome {
    let mut counts = BTreeMap::<_, usize>::new();
    for Actor { name, .. } in actors {
        *counts.entry((&name.namespace, &name.actor_type)).or_default() += 1;
    }
    let rows = counts.into_iter().map(|((namespace, actor_type), count)| {
        vec![namespace.clone(), actor_type.clone(), count.to_string()]
    });
    say(&table(&["NAMESPACE", "TYPE", "ACTORS"], &Vec::from_iter(rows)));
    let question = format!("Destroy {} with all their data?", counted(actors.len(), "actor"));
    match may_read && is_confirmed(&question)? {
        true => Ok(()),
        false => Err(Failure::failed(
            "nothing was changed: --yes destroys without a question",
        )),
    }
}
