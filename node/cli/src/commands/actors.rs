//! `clinch actors`: listing, finding, calling and destroying actors through a gateway.

use clap::Subcommand;
use clinch_actor::Registry;
use clinch_client::percent_encode;
use clinch_types::keyed::Idempotency;
use clinch_types::text::visible;
use clinch_types::{ActorId, Clock as _, code, group, limits};
use http::Method;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::actor_state;
use crate::address::{self, ActorArgs, Address, InNamespace};
use crate::check;
use crate::exit::{Failure, Outcome};
use crate::images;
use crate::remote::Common;
use crate::terminal::{print, say, table};
use crate::typed::{Ask as _, WithJson};
use clinch_server::SystemClock;
use clinch_server::internal::model::{ActorList, ListedActor, ListedWarning};

/// List, find, call, check and destroy actors
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: ActorsCommand,
}

#[derive(Debug, Subcommand)]
enum ActorsCommand {
    /// List the actors of a type
    #[command(after_help = "Example:\n  clinch actors ls counter --limit 20")]
    Ls {
        /// The actor type
        name: String,
        /// Only actors that live in this region
        #[arg(long, value_name = "NAME")]
        region: Option<String>,
        /// Maximum number of actors to list
        #[arg(long, default_value_t = 100)]
        limit: usize,
        /// The namespace of the actors
        #[arg(long, default_value = "default")]
        namespace: String,
        #[command(flatten)]
        common: Common,
    },
    Find(crate::find::actors::Args),
    History(crate::find::history::Args),
    /// Show one actor
    #[command(after_help = "Example:\n  clinch actors get room europe lobby")]
    Get {
        #[command(flatten)]
        actor: ActorArgs,
        #[command(flatten)]
        common: Common,
    },
    /// Call an action; an actor that does not exist is created
    #[command(
        after_help = "Examples:\n  clinch actors call counter my-counter increment '[3]'\n  \
                      clinch actors call counter my-counter getCount\n\n\
                      The parts of the key go between the actor type and the action. The arguments are a JSON array \
                      and may be left out. The result is printed as JSON."
    )]
    Call {
        /// The actor's type or id, or NAMESPACE/TYPE/KEY
        #[arg(value_name = "ACTOR")]
        name: String,
        /// The parts of the key, the action, and its arguments as a JSON array
        #[arg(value_name = "[KEY]... ACTION [ARGS]", required = true)]
        rest: Vec<String>,
        /// Pool of runners in which a TypeScript actor is created
        #[arg(long, value_name = "NAME", default_value = "default")]
        pool: String,
        /// A random text; a repetition with the same one gets the first answer, for 24 hours
        #[arg(long, value_name = "TEXT")]
        idempotency_key: Option<String>,
        #[command(flatten)]
        within: InNamespace,
        #[command(flatten)]
        common: Common,
    },
    Check(check::Args),
    Inspect(super::actor_inspect::Args),
    State(actor_state::Args),
    Sql(super::actors_sql::Args),
    Export(images::export::Args),
    Import(images::import::Args),
    Restore(images::restore::Args),
    Fork(images::import::ForkArgs),
    /// Move an actor to another region
    #[command(
        after_help = "The actor takes along all that it has. Its calls wait meanwhile, and its connections move with it.\n\nExample:\n  \
                      clinch actors move 000003ff0123456789abcdef00112233 --region us"
    )]
    Move {
        #[command(flatten)]
        actor: ActorArgs,
        /// Name of the region
        #[arg(long, value_name = "NAME")]
        region: String,
        #[command(flatten)]
        common: Common,
    },
    /// Stop an actor: its calls are refused, and its schedules and the sends to it wait
    #[command(after_help = "Example:\n  clinch actors pause room europe lobby")]
    Pause {
        #[command(flatten)]
        actor: ActorArgs,
        #[command(flatten)]
        common: Common,
    },
    /// Let a paused actor go on
    #[command(after_help = "Example:\n  clinch actors resume 000003ff0123456789abcdef00112233")]
    Resume {
        #[command(flatten)]
        actor: ActorArgs,
        #[command(flatten)]
        common: Common,
    },
    Destroy(super::actors_destroy::Args),
}

async fn list_page(
    common: &Common,
    path: &str,
) -> Outcome<ActorList<WithJson<ListedActor>, WithJson<ListedWarning>>> {
    Ok(common.remote.client()?.get(path).await?.value)
}

fn print_list(common: &Common, list: &Listed) -> Outcome {
    common.show(
        &json!(list),
        &actors_text(&list.actors, &list.warnings, SystemClock.wall().0),
    )
}

/// Actors as a gateway lists them.
#[derive(Default, serde::Serialize)]
struct Listed {
    actors: Vec<WithJson<ListedActor>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<WithJson<ListedWarning>>,
    /// Whether the gateway has more actors than the list shows.
    #[serde(rename = "more", skip_serializing_if = "std::ops::Not::not")]
    is_cut: bool,
}

pub(crate) async fn run(args: &Args, registry: &Registry) -> Outcome {
    match &args.command {
        ActorsCommand::Check(args) => check::run(args, registry).await,
        ActorsCommand::Inspect(args) => super::actor_inspect::run(args).await,
        ActorsCommand::State(args) => actor_state::run(args).await,
        ActorsCommand::Ls {
            name,
            region,
            limit,
            namespace,
            common,
        } => ls(common, namespace, name, region.as_deref(), *limit).await,
        ActorsCommand::Find(args) => Box::pin(crate::find::actors::run(args, registry)).await,
        ActorsCommand::History(args) => Box::pin(crate::find::history::run(args)).await,
        ActorsCommand::Get { actor, common } => get(common, actor).await,
        ActorsCommand::Call {
            name,
            rest,
            pool,
            idempotency_key,
            within,
            common,
        } => call(common, within, name, rest, pool, idempotency_key.as_deref()).await,
        ActorsCommand::Sql(args) => super::actors_sql::run(args).await,
        ActorsCommand::Export(args) => Box::pin(images::export::run(args)).await,
        ActorsCommand::Import(args) => Box::pin(images::import::run(args)).await,
        ActorsCommand::Restore(args) => Box::pin(images::restore::run(args)).await,
        ActorsCommand::Fork(args) => Box::pin(images::import::fork(args)).await,
        ActorsCommand::Move {
            actor,
            region,
            common,
        } => {
            let route = format!("/move?region={}&", percent_encode(region));
            change(
                common,
                actor,
                &route,
                &format!("is in region {} now", visible(region)),
            )
            .await
        }
        ActorsCommand::Pause { actor, common } => change(common, actor, "/pause?", "paused").await,
        ActorsCommand::Resume { actor, common } => change(common, actor, "/resume?", "resumed").await,
        ActorsCommand::Destroy(args) => Box::pin(super::actors_destroy::run(args)).await,
    }
}

/// Sends a request to a route below the actor's id. `route` ends where the next parameter begins.
pub(super) async fn request(
    common: &Common,
    address: &Address,
    method: Method,
    route: &str,
) -> Outcome<(ActorId, Value)> {
    let client = common.remote.client()?;
    let send = async |id, namespace: &str| {
        let path = format!("/actors/{id}{route}namespace={}", percent_encode(namespace));
        client
            .request(method.clone(), &path, None)
            .await
            .map(|answer| (id, answer))
    };
    // An id needs no lookup, unless its actor is in another namespace.
    if let Some(id) = address.own_id() {
        match send(id, &address.literal.namespace).await {
            Err(error) if address.is_in_any_namespace && error.is(group::ACTOR, code::NOT_FOUND) => {}
            answer => return Ok(answer?),
        }
    }
    let (id, namespace) = address.id(&client).await?;
    Ok(send(id, &namespace).await?)
}

async fn change(common: &Common, actor: &ActorArgs, route: &str, done: &str) -> Outcome {
    let (id, answer) = request(common, &actor.address()?, Method::POST, route).await?;
    common.show(&answer, &format!("{id} {done}"))
}

async fn ls(common: &Common, namespace: &str, name: &str, region: Option<&str>, limit: usize) -> Outcome {
    let region = region.map_or_else(String::new, |region| {
        format!("&region={}", percent_encode(region))
    });
    let mut list = Listed::default();
    let mut cursor = String::new();
    loop {
        // One more than the limit, to find out whether the list is truncated.
        let page = (limit - list.actors.len())
            .saturating_add(1)
            .min(limits::LIST_MAX as usize);
        let path = format!(
            "/actors?namespace={}&name={}&limit={page}&cursor={}{region}",
            percent_encode(namespace),
            percent_encode(name),
            percent_encode(&cursor),
        );
        let mut answer = list_page(common, &path).await?;
        list.actors.extend(answer.actors);
        answer
            .warnings
            .retain(|warning| list.warnings.iter().all(|known| known.code != warning.code));
        list.warnings.extend(answer.warnings);
        match answer.pagination.cursor {
            Some(next) if next != cursor && list.actors.len() <= limit => cursor = next,
            _ => break,
        }
    }
    list.is_cut = list.actors.len() > limit;
    list.actors.truncate(limit);
    print_list(common, &list)?;
    if list.is_cut {
        say(&format!(
            "only the first {limit} actors are shown, there are more: raise --limit to see them"
        ));
    }
    Ok(())
}

async fn get(common: &Common, actor: &ActorArgs) -> Outcome {
    let address = actor.address()?;
    let name = address.name(&common.remote.client()?).await?;
    let ActorList { actors, warnings, .. } = list_page(common, &address::path_of(&name)).await?;
    if actors.is_empty() {
        return Err(address.missing());
    }
    print_list(
        common,
        &Listed {
            actors,
            warnings,
            is_cut: false,
        },
    )
}

async fn call(
    common: &Common,
    within: &InNamespace,
    name: &str,
    rest: &[String],
    pool: &str,
    idempotency_key: Option<&str>,
) -> Outcome {
    let (key, action, args) = split_call(rest)?;
    let (client, has_args) = (common.remote.client()?, rest.len() > key.len() + 1);
    let actor = within.address(name, key)?.name(&client).await?;
    let (name, key) = (&actor.actor_type, actor.key.components());
    let client = client.in_namespace(&actor.namespace).in_pool(pool);
    let output = match idempotency_key {
        None => client.call_with_text(name, key, action, args).await,
        Some(text) => {
            let answer = client.call_idempotent(name, key, action, args, text).await;
            if matches!(answer, Ok((_, Idempotency::Ignored))) {
                say(
                    "the idempotency key was ignored, so a repetition would run again: keys need a Rust \
                     actor with the default durability or a durable runner",
                );
            }
            answer.map(|(output, _)| output)
        }
    };
    let output = output.map_err(|mut error| {
        if error.is(group::ACTOR, code::ACTION_NOT_FOUND) && !has_args {
            error.message.truncate(error.message.trim_end_matches('.').len());
            error.message += ". The last word is read as the action. Arguments go in brackets behind it, as in: increment '[5]'";
        }
        error
    })?;
    // RivetKit writes this for an action that returns nothing.
    let is_undefined = output == json!(["$Undefined", 0]);
    print(&if is_undefined { Value::Null } else { output }.to_string())
}

/// Splits `[KEY]... ACTION [ARGS]`. The last word is the arguments if it begins with `[`.
///
/// The arguments are passed on as text: parsed as numbers, long integers would lose digits.
fn split_call(rest: &[String]) -> Outcome<(&[String], &str, &str)> {
    let (front, args) = match rest {
        [front @ .., last] if last.trim_start().starts_with('[') => {
            serde_json::from_str::<IgnoredAny>(last).map_err(|error| {
                Failure::usage(format!(
                    "the arguments {last} are not a valid JSON array: {error}"
                ))
            })?;
            (front, last.as_str())
        }
        all => (all, "[]"),
    };
    match front {
        [key @ .., action] => Ok((key, action, args)),
        [] => Err(Failure::usage(
            "the action is missing: clinch actors call NAME [KEY]... ACTION [ARGS]",
        )),
    }
}

fn actors_text(
    actors: &[WithJson<ListedActor>],
    warnings: &[WithJson<ListedWarning>],
    now_ms: u64,
) -> String {
    // In a cluster with one region, the name of that is a number.
    let has_regions = actors
        .iter()
        .any(|actor| actor.datacenter.parse::<u16>().is_err());
    let rows: Vec<Vec<String>> = actors
        .iter()
        .map(|actor| {
            let age = actor
                .create_ts
                .map_or_else(|| "-".into(), |created| age(now_ms.saturating_sub(created)));
            let mut row = vec![
                actor.actor_id.clone(),
                actor.name.clone(),
                actor.key.clone(),
                age,
                status_text(actor, now_ms),
            ];
            row.extend(has_regions.then(|| actor.datacenter.clone()));
            row
        })
        .collect();
    let mut titles = vec!["ID", "NAME", "KEY", "AGE", "STATUS"];
    titles.extend(has_regions.then_some("REGION"));
    let mut shown = table(&titles, &rows);
    for warning in warnings {
        shown.push_str(&format!("\nwarning: {}", visible(&warning.message)));
    }
    shown
}

/// The status of an actor. For a crashed actor also the error, since when it fails, and when the next attempt follows.
fn status_text(actor: &ListedActor, now_ms: u64) -> String {
    let status = &actor.status;
    let Some(crash) = &actor.crash else {
        return status.clone();
    };
    let since = crash
        .since_ts
        .map_or_else(|| "-".into(), |since| age(now_ms.saturating_sub(since)));
    let next = match crash.next_try_ts {
        Some(next) => format!("next try in {}", age(next.saturating_sub(now_ms))),
        None => "next try with the next call".to_owned(),
    };
    format!(
        "{status}: {}.{}, {} in a row for {since}, {next}",
        crash.group,
        crash.code,
        crash.failures.unwrap_or(1)
    )
}

/// A duration in its largest unit.
pub(super) fn age(ms: u64) -> String {
    let seconds = ms / 1000;
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m", seconds / 60),
        3600..86_400 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(rest: &[&str]) -> Outcome<(Vec<String>, String, String)> {
        let rest: Vec<String> = rest.iter().map(|part| (*part).to_owned()).collect();
        split_call(&rest).map(|(key, action, args)| (key.to_vec(), action.to_owned(), args.to_owned()))
    }

    #[test]
    fn a_call_is_a_key_an_action_and_perhaps_arguments() {
        let (key, action, args) = split(&["a", "b", "increment", "[18446744073709551617]"]).unwrap();
        assert_eq!(
            (key, action.as_str(), args.as_str()),
            (
                vec!["a".into(), "b".into()],
                "increment",
                "[18446744073709551617]"
            )
        );
        let (key, action, args) = split(&["getCount"]).unwrap();
        assert_eq!((key.len(), action.as_str(), args.as_str()), (0, "getCount", "[]"));
        assert!(split(&["increment", "[3"]).is_err());
        assert!(split(&["[3]"]).is_err());
    }

    #[test]
    fn a_status_says_why_an_actor_is_not_well_and_when_it_is_tried_again() {
        let status_text =
            |actor: &Value, now| status_text(&serde_json::from_value(actor.clone()).unwrap(), now);
        let crashed = |next: Value| {
            let crash = json!({"group": "user", "code": "no_deal", "failures": 3, "since_ts": 1000,
                "next_try_ts": next});
            status_text(&json!({"status": "crashed", "crash": crash}), 61_500)
        };
        let why = "crashed: user.no_deal, 3 in a row for 1m, next try";
        assert_eq!(crashed(Value::Null), format!("{why} with the next call"));
        assert_eq!(crashed(json!(63_500)), format!("{why} in 2s"));
        assert_eq!(status_text(&json!({"status": "sleeping"}), 0), "sleeping");
    }

    #[test]
    fn ages_are_shown_in_their_largest_unit() {
        assert_eq!(
            [900, 61_000, 7_200_000, 200_000_000].map(age),
            ["0s", "1m", "2h", "2d"]
        );
    }
}
