//! `clinch backup`: takes backups, lists their cuts, and checks their files.
//!
//! Not here: how that is done (`clinch-backup`).

mod access;
pub(crate) mod restore;
pub(crate) mod setting;
mod shown;
pub(crate) mod temporary;

use std::time::Duration;

use bytes::Bytes;
use clap::Subcommand;
use clinch_backup::target::{self, Target};
use clinch_backup::{Archive, BackupOptions, Error, Gateway, Manifest, Thin, USUAL_RATES, time};
use clinch_client::HttpClient;
use clinch_gateway::BoxFuture;
use clinch_types::{code, text};
use futures_util::StreamExt as _;
use ring::rand::SystemRandom;
use serde_json::{Value, json};

pub(crate) use self::shown::left_out;
use self::shown::{Shown, cut_json, size};
use super::commands::status_notes::counted;
use super::exit::{Failure, Kind, Outcome};
use super::remote::Common;
use super::terminal::{print, print_as, say, table};
use crate::duration;
use clinch_server::SystemClock;

/// The newest cuts that `ls` shows, unless all are asked for.
const LISTED_MAX: usize = 50;
/// The damaged files that `verify` names in its text.
const NAMED_MAX: usize = 20;
/// A request without an answer is reported after this time.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Back up a running cluster, or look at a backup
#[derive(Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    after_help = "A backup has cuts: each is one moment of all shards. The command adds what is new to a backup that is there. It needs an \
                  admin token if the gateway has tokens.\n\nExamples:\n  clinch backup --to /var/backups/shop\n  \
                  clinch backup --to s3://bucket/shop --follow --keep 4w --thin 1d:1h\n  clinch backup verify /var/backups/shop"
)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Look>,
    /// Folder, or s3://bucket/prefix
    #[arg(long, value_name = "TARGET", required = true)]
    to: Option<String>,
    /// Back up continuously
    #[arg(long)]
    follow: bool,
    /// Time between two cuts; default: 10s, and 1m with several regions
    #[arg(long, value_name = "DURATION", requires = "follow", value_parser = duration::lifetime)]
    every: Option<Duration>,
    /// Delete cuts that are older than this, as in 4w, 30d or 12h; the newest one stays
    #[arg(long, value_name = "DURATION", value_parser = duration::lifetime)]
    keep: Option<Duration>,
    /// Of the cuts that are older than AGE, keep the first in each PERIOD (in UTC), as in `1d:1h`; may be repeated
    #[arg(long, value_name = "AGE:PERIOD", value_parser = thin_in)]
    thin: Vec<Thin>,
    /// Take a full backup that depends on no earlier file
    #[arg(long)]
    full: bool,
    /// Leave out a region that is lost or cut off; may be repeated
    #[arg(long, value_name = "NAME")]
    without_region: Vec<String>,
    /// MiB per second at which the shards are read; default: 32, and down to 1 while the cluster is busy
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..=100_000))]
    bandwidth_mib: Option<u64>,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Subcommand)]
enum Look {
    /// List the cuts of a backup
    #[command(after_help = "Example:\n  clinch backup ls /var/backups/shop")]
    Ls {
        /// Folder, or s3://bucket/prefix
        target: String,
        /// List all cuts, not only the oldest one and the 50 newest
        #[arg(long)]
        all: bool,
        /// Print all cuts as JSON
        #[arg(long)]
        json: bool,
    },
    /// Read all files of a backup, and name those that are damaged
    #[command(after_help = "Example:\n  clinch backup verify s3://bucket/shop")]
    Verify {
        /// Folder, or s3://bucket/prefix
        target: String,
        /// Print as JSON
        #[arg(long)]
        json: bool,
    },
}

pub(crate) async fn run(args: &Args) -> Outcome {
    match &args.command {
        None if args.to.as_deref() == Some("-") && !std::path::Path::new("-").is_dir() => {
            Err(Failure::usage(
                "--to -: a backup has many files, and cannot go to standard output: give a folder, or s3://bucket/prefix",
            ))
        }
        None => Box::pin(take(args)).await,
        Some(Look::Ls { target, all, json }) => list(&*open(target)?, *all || *json, *json).await,
        Some(Look::Verify { target, json }) => verify(&*open(target)?, *json).await,
    }
}

fn thin_in(rule: &str) -> Result<Thin, String> {
    let (after, period) = rule
        .split_once(':')
        .ok_or("write an age and a period: 1d:1h keeps hourly cuts after a day")?;
    Ok(Thin {
        after: duration::lifetime(after)?,
        period: duration::lifetime(period)?,
    })
}

fn open(name: &str) -> Outcome<Box<dyn Target>> {
    let variable = |name| crate::remote::path(std::env::var(name).ok().as_deref());
    // In the container of a node, a command with keys of its own inherits the variable of the node.
    let has_keys = variable("AWS_ACCESS_KEY_ID")
        .or(variable("CLINCH_S3_USE_ROLE"))
        .is_some();
    let file = variable("CLINCH_BACKUP_KEYS").filter(|_| !has_keys);
    target::open_with(name, file.as_deref()).map_err(Failure::usage)
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let is_unavailable = matches!(error, Error::Unavailable(_));
        let mut failure = Self::failed(text::visible(&error.to_string()));
        if is_unavailable {
            failure.kind = Kind::Unavailable;
        }
        failure
    }
}

/// A gateway that is reached over HTTP.
struct Http(HttpClient);

impl Gateway for Http {
    fn post(&self, path: &'static str, message: Bytes) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(async move {
            let mut answer = std::pin::pin!(self.0.post_bytes(path, message));
            let answer = match tokio::time::timeout(SILENCE_MAX, &mut answer).await {
                Ok(answer) => answer,
                Err(_) => {
                    say(&format!(
                        "waiting: the gateway has not answered for {} s",
                        SILENCE_MAX.as_secs()
                    ));
                    answer.await
                }
            };
            let too_large = Some(http::StatusCode::PAYLOAD_TOO_LARGE);
            answer.map_err(|error| match &*error.code {
                _ if HttpClient::proxy_status(&error) == too_large => Error::Refused(format!(
                    "{}. Let the proxy pass requests of 16 MiB, or give the address of a node",
                    error.message
                )),
                code::SERVICE_UNAVAILABLE
                | code::REQUEST_TIMEOUT
                | code::OVERLOADED
                | "rate_limit"
                | "incoming_timed_out" => Error::Unavailable(error.message),
                "invalid_input" => Error::Refused(error.message),
                _ => Error::Refused(Failure::from(error).error.to_string()),
            })
        })
    }
}

async fn take(args: &Args) -> Outcome {
    let target = open(args.to.as_deref().unwrap_or_default())?;
    let gateway = Http(args.common.remote.client()?);
    let random = ring::rand::generate(&SystemRandom::new())
        .map_err(|_| Failure::failed("the system has no random numbers"))?;
    for region in &args.without_region {
        say(&format!(
            "warning: this backup lacks the actors of region {region}, even those with a copy elsewhere, unless `clinch regions promote` has moved them"
        ));
    }
    let options = BackupOptions {
        follows: args.follow,
        every: args.every,
        keep: args.keep,
        thin: args.thin.clone(),
        is_full: args.full,
        without: args.without_region.clone(),
        bytes_per_second: args
            .bandwidth_mib
            .map_or(USUAL_RATES, |mib| mib << 20..=mib << 20),
        patience: args.common.remote.timeout(),
        random: u64::from_le_bytes(random.expose()),
        clock: &SystemClock,
        checks_time: true,
    };
    let shown = Shown::new(args.common.json);
    let report = |event: clinch_backup::Event<'_>| shown.event(event);
    tokio::select! {
        taken = Box::pin(clinch_backup::back_up(&gateway, &*target, &options, &report)) => Ok(taken?),
        asked = super::asked_to_end() => match args.follow {
            true => Ok(asked?),
            false => Err(Failure::failed("the backup was interrupted: `clinch backup ls` lists the cuts that are stored")),
        },
    }
}

async fn list(target: &dyn Target, is_all: bool, json: bool) -> Outcome {
    let archive = Archive::new(target);
    let mut numbers = archive.cuts().await?;
    let hidden = if is_all {
        0
    } else {
        numbers.len().saturating_sub(LISTED_MAX + 1)
    };
    numbers.drain(1..=hidden);
    let (mut cuts, mut rows, mut damaged) = (Vec::new(), Vec::new(), Vec::new());
    let mut manifests = archive.manifests(numbers);
    while let Some((number, cut)) = manifests.next().await {
        match cut {
            Ok(cut) if json => cuts.push(cut_json(&cut)),
            Ok(cut) => rows.push(row(&cut)),
            Err(Error::Damaged { .. }) if archive.has_deleted(number).await? => {}
            Err(error @ Error::Damaged { .. }) => {
                damaged.push(text::visible(&error.to_string()).into_owned())
            }
            Err(error) => return Err(error.into()),
        }
    }
    print_as(
        json,
        &Value::from(cuts),
        &table(&["CUT", "TIME", "CLUSTER", "SHARDS", "SIZE", "LEFT OUT"], &rows),
    )?;
    if hidden > 0 {
        say(&format!(
            "the list leaves out {} after the oldest one: --all shows everything",
            counted(hidden, "cut")
        ));
    }
    match damaged.is_empty() {
        true => Ok(()),
        false => Err(Failure::failed(damaged.join("\n"))),
    }
}

fn row(cut: &Manifest) -> Vec<String> {
    let left_out = Some(left_out(cut).join(", ")).filter(|names| !names.is_empty());
    vec![
        cut.number.to_string(),
        time::show(cut.at),
        cut.name.clone(),
        cut.shard_count().to_string(),
        size(cut.bytes()),
        left_out.unwrap_or_else(|| "-".to_owned()),
    ]
}

async fn verify(target: &dyn Target, json: bool) -> Outcome {
    let shown = Shown::new(json);
    let verified = Archive::new(target).verify(&|event| shown.event(event)).await?;
    drop(shown);
    let damaged = verified
        .damaged
        .iter()
        .map(|error| text::visible(&error.to_string()).into_owned());
    let damaged: Vec<String> = damaged.collect();
    let (cuts, newest) = (counted(verified.cuts, "cut"), verified.newest.as_ref());
    if json {
        let (files, bytes, lost) = (verified.files, verified.bytes, &verified.lost);
        let newest = newest.map(cut_json);
        print(&json!({ "cuts": verified.cuts, "files": files, "bytes": bytes, "damaged": damaged, "lostCuts": lost, "newest": newest }).to_string())?;
    } else if let Some(newest) = newest.filter(|_| damaged.is_empty()) {
        let (files, bytes, at) = (
            counted(verified.files, "file"),
            size(verified.bytes),
            time::show(newest.at),
        );
        print(&format!(
            "{target} is intact: {cuts}, {files}, {bytes}. Its newest cut is that of {at}"
        ))?;
    }
    if damaged.is_empty() {
        return Ok(());
    }
    let left = newest.map_or_else(
        || "No cut can be restored".to_owned(),
        |cut| format!("The newest cut that can is that of {}", time::show(cut.at)),
    );
    let more = match damaged.len().saturating_sub(NAMED_MAX) {
        0 => String::new(),
        more => format!("\nand {more} more, which --json lists"),
    };
    Err(anyhow::anyhow!(
        "{}{more}\n{} of {cuts} cannot be restored. {left}. `clinch backup --full` stores a cut that needs no earlier file. \
         To give up a damaged cut, delete its file in `cuts`",
        damaged[..damaged.len().min(NAMED_MAX)].join("\n"),
        verified.lost.len()
    )
    .into())
}
