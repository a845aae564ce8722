//! `clinch verify`: compares the replicas of each shard.

use clinch_client::HttpClient;
use clinch_types::text::visible;
use serde_json::json;

use crate::exit::{Failure, Outcome};
use crate::remote::Common;
use crate::terminal::{grouped, print, say};
use crate::typed::{Ask as _, WithJson};
use clinch_server::internal::model::{Verdict, Verification};
use clinch_server::internal::notes::counted;

/// Read all replicas of each shard, and compare them at one log index
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The cluster serves meanwhile. Exits with status 1 if a replica is damaged, differs from the others, or cannot be checked.\n\nExamples:\n  clinch verify\n  clinch verify --shard 2"
)]
pub(crate) struct Args {
    /// Only this shard, or `control` for the cluster state
    #[arg(long, value_name = "ID", value_parser = shard)]
    shard: Option<String>,
    #[command(flatten)]
    common: Common,
}

fn shard(text: &str) -> Result<String, &'static str> {
    match text.parse::<u32>() {
        Ok(id) => Ok(id.to_string()),
        Err(_) if text == "control" => Ok(text.to_owned()),
        Err(_) => Err("give the number of a shard, or `control`"),
    }
}

pub(crate) async fn run(args: &Args) -> Outcome {
    let client = args.common.remote.client()?;
    let shards: Vec<String> = match &args.shard {
        Some(shard) => vec![shard.clone()],
        None => client
            .cluster()
            .await?
            .shards
            .iter()
            .map(|shard| shard.id.to_string())
            .chain(["control".into()])
            .collect(),
    };
    let mut all = Vec::new();
    for shard in &shards {
        let found = verify(&client, shard).await?;
        if !args.common.json {
            print(&format!("[{}/{}] {}", all.len() + 1, shards.len(), lines(&found)))?;
        }
        all.push(found);
    }
    if args.common.json {
        print(&json!({ "shards": all }).to_string())?;
    }
    if all.iter().any(|found| found.result == Verdict::Different) {
        return Err(Failure::failed(
            "the replicas differ. A node that has found its own damage exits, and repairs it at its next start. Otherwise stop the node \
             that differs from the majority, and copy its data directory: if other nodes were restored or have lost files, it may have \
             the only copy of some writes. Then move `state` or `state.redb` out of the directory, and start the node again",
        ));
    }
    if all.iter().any(|found| found.result != Verdict::Equal) {
        return Err(Failure::failed(
            "some replicas could not be checked: run this again when `clinch status` shows no problem",
        ));
    }
    Ok(())
}

async fn verify(client: &HttpClient, shard: &str) -> Outcome<WithJson<Verification>> {
    let (mut query, mut shown) = (String::new(), None);
    loop {
        let found = client
            .get::<Verification>(&format!("/cluster/shards/{shard}/verification{query}"))
            .await?;
        let Some(cursor) = &found.cursor else {
            return Ok(found);
        };
        query = format!("?cursor={}", clinch_client::percent_encode(cursor));
        let (read, all) = found.replicas.iter().fold((0, 1), |(read, all), one| {
            (read + one.read_bytes, all + one.bytes)
        });
        let percent = (read * 100 / all).min(99);
        if shown.replace(percent / 10) != Some(percent / 10) {
            say(&format!(
                "{}: {percent} % of {} MiB read",
                name(shard),
                grouped(all >> 20)
            ));
        }
    }
}

fn name(shard: &str) -> String {
    match shard {
        "control" => "cluster state".to_owned(),
        id => format!("shard {}", visible(id)),
    }
}

fn lines(found: &Verification) -> String {
    let (name, at) = (
        name(&found.shard),
        found
            .index
            .map(|index| format!(" at log index {index}"))
            .unwrap_or_default(),
    );
    let records = |records: Option<u64>| counted(records.unwrap_or(0) as usize, "record");
    let head = match (found.result, found.replicas.first()) {
        (Verdict::Equal, Some(first)) => {
            return format!(
                "{name}: equal{at} ({}, {})",
                counted(found.replicas.len(), "replica"),
                records(first.records)
            );
        }
        (Verdict::Different, _) => format!("{name}: DIFFERENT{at}"),
        _ => format!("{name}: incomplete"),
    };
    found
        .replicas
        .iter()
        .fold(head, |text, one| match (&one.error, &one.digest) {
            (Some(error), _) => format!("{text}\n  node {}: {}", one.node, visible(error)),
            (None, Some(digest)) => format!(
                "{text}\n  node {}: digest {}, {}",
                one.node,
                visible(digest),
                records(one.records)
            ),
            (None, None) => text,
        })
}
