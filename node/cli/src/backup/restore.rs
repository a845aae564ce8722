//! `clinch restore` and `clinch resume`, and the part of `clinch up --restore` that they share.

use std::time::Duration;

use clinch_backup::protocol::Waiting;
use clinch_backup::target::Target;
use clinch_backup::{Archive, Error, Manifest, RestoreOptions, time};
use clinch_client::HttpClient;
use clinch_types::{WallMs, code};
use http::Method;
use serde_json::json;

use super::access::RestoredAccess;
use super::shown::{Shown, cut_json, left_out};
use super::{Http, open};
use crate::commands::status_notes::counted;
use crate::commands::tokens::WAY_BACK;
use crate::exit::{Failure, Outcome};
use crate::remote::Common;
use crate::terminal::{grouped, print, say};
use crate::typed::Ask as _;
use clinch_server::internal::model::Resumed;

/// Each kind of restore prints it.
pub(crate) const KEYS_RULE: &str = "note: an automatic key is stable across retries and failovers; for an effect that must happen once across a \
    restore, name the job, and never by a counter or row id. With automatic keys, a job may now be repeated or skipped";

/// Fill a new cluster from a backup
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Start the nodes with empty data directories, the first one with `cluster.await-restore = true`. All files are checked \
                  before the cluster changes. If the command is interrupted, run it again. Afterwards the cluster serves calls, and is quiet \
                  until `clinch resume`.\n\nExamples:\n  clinch restore /var/backups/shop\n  \
                  clinch restore s3://bucket/shop --at 2026-03-01T12:00Z"
)]
pub(crate) struct RestoreArgs {
    /// Folder, or s3://bucket/prefix
    target: String,
    /// Restore the last cut at or before this time, which is in UTC unless it has an offset; default: the newest cut
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    at: Option<WallMs>,
    /// Leave out the tokens that `clinch tokens create` has made
    #[arg(long)]
    without_tokens: bool,
    #[command(flatten)]
    common: Common,
}

/// Let a restored cluster run its schedules, sends and workflows
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Stop the old cluster first: otherwise both do what is due.\n\nExample:\n  clinch resume"
)]
pub(crate) struct ResumeArgs {
    #[command(flatten)]
    common: Common,
}

/// A cut of a backup.
pub(crate) struct Source {
    pub(crate) target: Box<dyn Target>,
    pub(crate) cut: Manifest,
}

impl Source {
    /// The last cut at or before a time. Without one, the newest cut.
    pub(crate) async fn find(target: &str, at: Option<WallMs>) -> Outcome<Self> {
        let target = open(target)?;
        if let Some(at) = at.filter(|at| *at > clinch_types::Clock::wall(&clinch_server::SystemClock)) {
            say(&format!(
                "warning: {} is in the future, so it means the newest cut. A time without an offset is in UTC",
                clinch_backup::time::show(at)
            ));
        }
        let cut = Archive::new(&*target)
            .find(at)
            .await
            .map_err(|error| match error {
                Error::Damaged { .. } => Error::Refused(format!(
                    "{error}. To restore another cut, give --at its exact time: `clinch backup ls` shows it"
                )),
                other => other,
            })?;
        Ok(Self { target, cut })
    }

    /// Restores the cut, and shows the progress.
    pub(crate) async fn restore(
        &self,
        client: HttpClient,
        with_tokens: bool,
        patience: Duration,
    ) -> Outcome<Waiting> {
        let (gateway, shown) = (Http(client), Shown::new(false));
        let report = |event: clinch_backup::Event<'_>| shown.event(event);
        let access = Box::pin(RestoredAccess::of(self, &report)).await?;
        let state = access.changed_state()?;
        let options = RestoreOptions {
            state: state.as_deref(),
            with_tokens,
            patience,
        };
        let restored = clinch_backup::restore(&gateway, &*self.target, &self.cut, options, &report);
        let waiting = Box::pin(restored).await?;
        say(KEYS_RULE);
        for line in access.left_out(with_tokens) {
            say(&line);
        }
        if is_refused(&gateway.0).await {
            let now = clinch_types::Clock::wall(&clinch_server::SystemClock);
            let tokens = match access.has_admin_token(now) {
                true => {
                    "the tokens of the backup are restored, too: from now on, commands need one of its admin tokens (`--token`)"
                }
                false => "the cluster requires tokens, and no admin token of the cut is still valid",
            };
            say(&format!("{tokens}. {WAY_BACK}"));
        }
        Ok(waiting)
    }

    /// What was restored, and what waits.
    pub(crate) fn summary(&self, waiting: Waiting) -> String {
        let cut = &self.cut;
        let lacking = left_out(cut)
            .into_iter()
            .map(|name| format!("region {name} is not in the backup, and is given up\n"));
        format!(
            "restored cut {} of {}: {} {} in {}\n{}the cluster serves calls, and is quiet: `clinch resume` starts what waits\n  \
             schedules that are due     {}\n  one-way sends              {}\n  run hooks and workflows    {}\n  \
             connections to be ended    {}",
            cut.number,
            time::show(cut.at),
            grouped(waiting.actors),
            if waiting.actors == 1 { "actor" } else { "actors" },
            counted(cut.shard_count(), "shard"),
            lacking.collect::<String>(),
            grouped(waiting.schedules),
            grouped(waiting.sends),
            grouped(waiting.running),
            grouped(waiting.connections),
        )
    }
}

pub(crate) async fn restore(args: &RestoreArgs) -> Outcome {
    let remote = &args.common.remote;
    let (client, source) = (remote.client()?, Source::find(&args.target, args.at).await?);
    // Later requests wait for a cluster that does not answer. A wrong address is reported at once.
    client.request(Method::GET, "/health", None).await?;
    if args.without_tokens {
        Box::pin(refuse_to_open(&client, &source)).await?;
    }
    let waiting = source
        .restore(client, !args.without_tokens, remote.timeout())
        .await?;
    args.common.show(
        &json!({ "restored": cut_json(&source.cut), "waiting": waiting }),
        &source.summary(waiting),
    )
}

/// Whether the cluster wants another token than that of this client.
async fn is_refused(client: &HttpClient) -> bool {
    let asked = client.request(Method::GET, "/cluster", None).await;
    asked.is_err_and(|error| ["unauthorized", code::INVALID_TOKEN].contains(&&*error.code))
}

/// Data that tokens have protected must not come into a cluster that serves everybody.
async fn refuse_to_open(client: &HttpClient, source: &Source) -> Outcome {
    let anybody = client.clone().without_token();
    if !is_refused(&anybody).await && RestoredAccess::of(source, &|_| {}).await?.is_closed() {
        return Err(Failure::usage(
            "the cluster of the backup requires tokens, and this one would be open without them: first run \
             `clinch tokens create --kind admin`, and give that token to this command",
        ));
    }
    Ok(())
}

pub(crate) async fn resume(args: &ResumeArgs) -> Outcome {
    let client = args.common.remote.client()?;
    let answer = client
        .ask::<Resumed>(Method::POST, "/cluster/resume", None)
        .await?;
    print(&match answer.resumed {
        _ if args.common.json => answer.json.to_string(),
        true => {
            "the cluster is resumed: schedules, one-way sends, `run` hooks and workflows go on".to_owned()
        }
        false => "the cluster was resumed before".to_owned(),
    })
}
