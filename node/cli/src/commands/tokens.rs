//! `clinch tokens`: creates, issues, lists and revokes the tokens of a cluster.
//!
//! Invariant: stdout of `create` and `issue` has the token and nothing else, so that a script can keep it.

use clap::{ArgGroup, Subcommand};
use clinch_client::percent_encode;
use clinch_gateway::NewToken;
use clinch_gateway::scoped::{IssuedToken, TokenRequest, is_scoped};
use clinch_membership::AccessKind;
use clinch_types::text;
use http::Method;
use serde_json::{Value, json};

use super::status::cell;
use crate::address::InNamespace;
use crate::duration;
use crate::exit::{Failure, Outcome};
use crate::remote::Common;
use crate::terminal::{print, say, table};
use crate::typed::Ask as _;
use clinch_server::internal::model::{Enforced, TokenCreated, TokenList, TokenRevoked, TokenView};

const PATH: &str = "/cluster/tokens";

/// The way back after the last admin token is lost.
pub(crate) const WAY_BACK: &str =
    "Without an admin token, add one to the configuration file of a node, and send that node SIGUSR1";

/// Create, issue, list and revoke the tokens of a cluster
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: TokensCommand,
}

#[derive(Debug, Subcommand)]
enum TokensCommand {
    /// Create a token, and print it once
    #[command(
        after_help = "The first token closes all gateways of the cluster for good, so make it an admin token.\n\nExamples:\n  \
                            clinch tokens create --kind admin\n  \
                            clinch tokens create --kind secret --namespace shop --expires 90d --note \"web servers\""
    )]
    Create {
        /// What it allows: publishable, secret, runner, admin or metrics
        #[arg(long, value_name = "KIND", value_parser = NewToken::kind_named)]
        kind: AccessKind,
        /// The only namespace that it is valid for; default: `default`, but all for an admin or metrics token
        #[arg(long, value_name = "NAME")]
        namespace: Option<String>,
        /// Make it valid for all namespaces
        #[arg(long, conflicts_with = "namespace")]
        all_namespaces: bool,
        /// How long it is valid, as in 30m, 12h, 90d, 4w or 1y; default: until it is revoked
        #[arg(long, value_name = "DURATION", value_parser = duration::lifetime)]
        expires: Option<std::time::Duration>,
        /// Description of the token
        #[arg(long, value_name = "TEXT")]
        note: Option<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Issue a short-lived token that can call one actor and nothing else
    #[command(
        after_help = "Example:\n  clinch tokens issue --actor 000003ff0123456789abcdef00112233 --subject ada --expires 10m"
    )]
    Issue(IssueArgs),
    /// List the tokens, without their secrets
    #[command(after_help = "Example:\n  clinch tokens ls --json")]
    Ls {
        #[command(flatten)]
        common: Common,
    },
    /// Revoke a token, and close its sockets
    #[command(
        group = ArgGroup::new("which").required(true).args(["id", "inspectors", "issued"]),
        after_help = "Examples:\n  clinch tokens revoke 3f9c2a7e5b1d4c60\n  clinch tokens revoke --inspectors\n  clinch tokens revoke --issued"
    )]
    Revoke {
        /// Id of the token, or the whole token
        id: Option<String>,
        /// Revoke the inspector tokens of all actors
        #[arg(long)]
        inspectors: bool,
        /// Revoke all scoped tokens that were issued until now
        #[arg(long)]
        issued: bool,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Debug, clap::Args)]
struct IssueArgs {
    /// The actor: its id, its type and key, or NAMESPACE/TYPE/KEY
    #[arg(long, num_args = 1.., required = true, action = clap::ArgAction::Set)]
    actor: Vec<String>,
    #[command(flatten)]
    within: InNamespace,
    /// The user who gets it; the actor can read that
    #[arg(long, value_name = "TEXT")]
    subject: Option<String>,
    /// Allow only the actions and queues that are named; repeat it for each action
    #[arg(long = "action", value_name = "NAME")]
    actions: Vec<String>,
    /// Likewise, for each queue
    #[arg(long = "queue", value_name = "NAME")]
    queues: Vec<String>,
    /// Allow only the actions of a Rust actor that take `&self`
    #[arg(long, conflicts_with = "queues")]
    read_only: bool,
    /// How long it is valid, from 1s to 24h
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = duration::lifetime)]
    expires: std::time::Duration,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(args: &Args) -> Outcome {
    match &args.command {
        TokensCommand::Create {
            kind,
            namespace,
            all_namespaces,
            expires,
            note,
            common,
        } => {
            let expires = expires.map(|lifetime| format!("{}s", lifetime.as_secs()));
            let mut body = json!({ "kind": kind.name(), "expires": expires, "note": note });
            if *all_namespaces {
                body["allNamespaces"] = json!(true);
            } else {
                // Without it, a node of the last release would make a token for all namespaces.
                body["namespace"] = json!(namespace.clone().or_else(|| NewToken::default_namespace(*kind)));
            }
            create(&body, common).await
        }
        TokensCommand::Ls { common } => {
            let answer = common.remote.client()?.get::<TokenList>(PATH).await?;
            common.show(&answer.json, &list(&answer))
        }
        TokensCommand::Issue(args) => issue(args).await,
        TokensCommand::Revoke {
            id, issued, common, ..
        } => revoke(id.as_deref(), *issued, common).await,
    }
}

async fn create(body: &Value, common: &Common) -> Outcome {
    let made = common
        .remote
        .client()?
        .ask::<Enforced<TokenCreated>>(Method::POST, PATH, Some(body))
        .await?;
    let shown = if common.json {
        made.json.to_string()
    } else {
        cell(&made.change.token)
    };
    print(&shown).map_err(|failure| {
        let id = cell(&made.change.view.id);
        Failure::failed(format!(
            "token {id} was created, but cannot be written to stdout ({:#}): run `clinch tokens revoke {id}`, and create another one. {WAY_BACK}",
            failure.error
        ))
    })?;
    say(&format!(
        "token {} created. Keep it now: it cannot be shown again",
        cell(&made.change.view.id)
    ));
    if made.change.first {
        say(
            "This is the first token, so all gateways of the cluster are closed for good: every request needs a token, also after this one \
             has expired or was revoked. Commands take it from --token or CLINCH_TOKEN",
        );
    }
    if made.change.lacks_admin {
        say(&format!(
            "Warning: this token cannot administer the cluster, and there is no other one. {WAY_BACK}"
        ));
    }
    let meanwhile = if made.change.first {
        "may stay open"
    } else {
        "may refuse the token"
    };
    say_unreached(&made, meanwhile);
    Ok(())
}

async fn issue(args: &IssueArgs) -> Outcome {
    let (common, client) = (&args.common, args.common.remote.client()?);
    let (actor, namespace) = &args
        .within
        .address(&args.actor[0], &args.actor[1..])?
        .id(&client)
        .await?;
    let mut request = TokenRequest::for_actor(*actor)
        .namespace(namespace)
        .expires_in(args.expires);
    if let Some(subject) = &args.subject {
        request = request.subject(subject);
    }
    if !args.actions.is_empty() {
        request = request.actions(&args.actions);
    }
    if !args.queues.is_empty() {
        request = request.queues(&args.queues);
    }
    if args.read_only {
        request = request.read_only();
    }
    let issued = client
        .ask::<IssuedToken>(Method::POST, "/auth/tokens", Some(&json!(request)))
        .await?;
    // The route does not look for the actor. With a wrong id or namespace, the token would open nothing.
    client
        .get::<Value>(&format!(
            "/actors/{actor}?namespace={}",
            percent_encode(namespace)
        ))
        .await?;
    common.show(&issued.json, &issued.token.escape_default().to_string())?;
    say(&format!(
        "the token can call actor {actor} until {}",
        date(Some(issued.expires_ts.0)).unwrap_or_default()
    ));
    Ok(())
}

async fn revoke(given: Option<&str>, is_for_issued: bool, common: &Common) -> Outcome {
    if given.map(text::setting).is_some_and(is_scoped) {
        return Err(Failure::usage(
            "a single scoped token cannot be revoked: revoke the token that has issued it, or all with `clinch tokens revoke --issued`",
        ));
    }
    // The text is not shown: it may be a token of a file.
    let no_id = || {
        Failure::usage(
            "the id of a token has 16 hexadecimal digits: `clinch tokens ls` lists the ids. To revoke a token of a configuration file, \
             delete it there and run `clinch reload`",
        )
    };
    let id = given
        .map(|given| NewToken::id_in(text::setting(given)).ok_or_else(no_id))
        .transpose()?;
    let group = if is_for_issued { "issued" } else { "inspectors" };
    let path = format!("{PATH}/{}", id.unwrap_or(group));
    let done = common
        .remote
        .client()?
        .ask::<Enforced<TokenRevoked>>(Method::DELETE, &path, None)
        .await?;
    print(&match id {
        _ if common.json => done.json.to_string(),
        Some(id) => format!("token {id} revoked"),
        None if is_for_issued => "all scoped tokens are revoked".to_owned(),
        None => "the inspector tokens of all actors are revoked".to_owned(),
    })?;
    if done.change.last_admin == Some(true) {
        say(&format!(
            "It was the last admin token of the cluster, and the gateways stay closed. {WAY_BACK}"
        ));
    }
    say_unreached(&done, "may still accept it");
    Ok(())
}

/// Names the nodes that have not confirmed a change.
pub(super) fn say_unreached<T>(answer: &Enforced<T>, meanwhile: &str) {
    for node in &answer.unreached {
        say(&format!(
            "node {} has not confirmed the change: it {meanwhile} until it hears from the cluster",
            cell(node)
        ));
    }
}

/// A time in ms as UTC, to the second.
pub(super) fn date(ms: Option<u64>) -> Option<String> {
    /// The first moment of the year 10,000, which the library refuses.
    const END_MS: u64 = 253_402_300_800_000;
    let time = std::time::UNIX_EPOCH + std::time::Duration::from_millis(ms.filter(|ms| *ms < END_MS)?);
    let text = httpdate::fmt_http_date(time);
    let [_, day, month, year, clock, _] = text.split(' ').collect::<Vec<_>>()[..] else {
        return None;
    };
    let month = "JanFebMarAprMayJunJulAugSepOctNovDec".find(month)? / 3 + 1;
    Some(format!("{year}-{month:02}-{day}T{clock}Z"))
}

fn list(answer: &TokenList) -> String {
    let tokens = &answer.tokens;
    if tokens.is_empty() {
        return match answer.closed {
            true => {
                "the cluster has no tokens. It had one, so its gateways accept only the tokens of their files"
            }
            false => "the cluster has no tokens. Those of configuration files are not listed",
        }
        .to_owned();
    }
    let row = |token: &TokenView| {
        let expires = date(token.expires).unwrap_or_else(|| "never".to_owned());
        vec![
            cell(&token.id),
            cell(&token.kind),
            token.namespace.as_ref().map_or_else(|| "(all)".to_owned(), cell),
            date(Some(token.created)).unwrap_or_default(),
            if token.expired {
                format!("{expires} (expired)")
            } else {
                expires
            },
            cell(&token.note),
        ]
    };
    let rows: Vec<_> = tokens.iter().map(row).collect();
    table(&["ID", "KIND", "NAMESPACE", "CREATED", "EXPIRES", "NOTE"], &rows)
}
