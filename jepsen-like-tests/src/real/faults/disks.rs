//! Disks that are slow, full, lost, restored from a backup, or not mounted.

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use tokio::process::Command;

use super::{Fault, LASTS, Nemesis, members, named};
use crate::real::finding::{DATA_WINS, RECOVERS, STAYS};
use crate::real::site::{Start, until};

/// The tools that restore a backup in turn, each with its line for the shell: `$1` is the backup, and `$2` the data directory.
const TOOLS: [(&str, &str); 4] = [
    ("cp", r#"cp -a "$1/." "$2/""#),
    ("rsync", r#"rsync -a --delete "$1/" "$2/""#),
    ("rsync", r#"rsync -a --inplace "$1/" "$2/""#),
    ("tar", r#"tar -C "$1" -cf - . | tar -C "$2" -xf -"#),
];
/// How long the clients get to see what nodes with old data answer.
const EXPOSED: Duration = Duration::from_secs(4);

pub(super) async fn slow(nemesis: &Nemesis<'_>) -> anyhow::Result<()> {
    let (node, ms) = (nemesis.one_of(nemesis.site.nodes()), nemesis.number(50..501));
    let (flag, lasts) = (nemesis.site.folder(node).join("slow"), nemesis.number(LASTS));
    let slow = async {
        std::fs::write(&flag, vec![0; ms as usize])?;
        tokio::time::sleep(Duration::from_millis(lasts)).await;
        Ok(std::fs::remove_file(&flag)?)
    };
    nemesis
        .during(
            Fault::SlowDisk,
            format!("each sync of node {node} takes {ms} ms"),
            slow,
        )
        .await
}

pub(super) async fn full(nemesis: &Nemesis<'_>) -> anyhow::Result<()> {
    let site = nemesis.site;
    // A node without a replica may write nothing for long.
    let node = nemesis.one_of(members::of_a_shard(nemesis).await?);
    let flag = site.folder(node).join("full");
    let full = async {
        std::fs::write(&flag, "")?;
        let has_ended = async || match site.is_running(node) {
            true => Err(format!(
                "node {node} goes on with a full disk, or its program is linked statically"
            )),
            false => Ok(()),
        };
        until(STAYS, has_ended).await?;
        nemesis.acknowledged().await?;
        std::fs::remove_file(&flag)?;
        site.run(node, Start::Join)
    };
    nemesis
        .during(Fault::FullDisk, format!("the disk of node {node} is full"), full)
        .await
}

pub(super) async fn lost(nemesis: &Nemesis<'_>) -> anyhow::Result<()> {
    let site = nemesis.site;
    let node = nemesis.one_of(members::of_a_shard(nemesis).await?);
    let lost = async {
        site.kill(&[node]).await?;
        std::fs::remove_dir_all(site.cluster.data_dir(node))?;
        site.run(node, Start::Join)?;
        site.command(&format!("replace-disk {node}")).await?;
        nemesis.disturbed(site.nodes(), 2000, async { Ok(()) }).await?;
        site.ready().await
    };
    nemesis
        .during(Fault::LostDisk, format!("node {node} loses its disk"), lost)
        .await
}

async fn shell(line: &str, from: &Path, to: &Path) -> anyhow::Result<()> {
    let output = Command::new("sh")
        .args(["-c", line, "sh"])
        .args([from, to])
        .output()
        .await?;
    ensure!(
        output.status.success(),
        "{line}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

/// Two nodes acknowledge writes that the third one misses. Then one of them is down, and the other one has forgotten the writes.
pub(super) async fn backup(nemesis: &Nemesis<'_>, turn: usize) -> anyhow::Result<()> {
    let site = nemesis.site;
    let voters = nemesis.shuffled(members::of_a_shard(nemesis).await?);
    let (restored, behind, witness) = (voters[0], voters[1], voters[2]);
    let (data, backup) = (
        site.cluster.data_dir(restored),
        site.folder(restored).join("backup"),
    );
    let (mut tool, mut line) = TOOLS[turn % TOOLS.len()];
    if Command::new(tool).arg("--version").output().await.is_err() {
        (tool, line) = TOOLS[0];
    }
    let restore = async {
        // The pause makes the backup one of a single moment, as a snapshot of the file system is.
        site.cluster.pause(restored)?;
        shell(r#"sleep 0.1; cp -a "$1" "$2""#, &data, &backup).await?;
        site.cluster.resume(restored)?;
        site.kill(&[behind]).await?;
        nemesis.clients.served().await?;
        nemesis.acknowledged().await?;
        site.kill(&[witness, restored]).await?;
        shell(line, &backup, &data).await?;
        site.run(restored, Start::Join)?;
        site.run(behind, Start::Join)?;
        let has_started = async || match site.is_running(restored) {
            true => site.get(restored, "/cluster").await.map(drop),
            false => Ok(()),
        };
        until(RECOVERS, has_started).await?;
        if !site.is_running(restored) && site.last_words(restored).contains("into an empty folder") {
            std::fs::remove_dir_all(&data)?;
            shell(TOOLS[0].1, &backup, &data).await?;
            site.run(restored, Start::Join)?;
        }
        tokio::time::sleep(EXPOSED).await;
        std::fs::remove_dir_all(&backup)?;
        site.run(witness, Start::Join)
    };
    let text = format!(
        "node {restored} is restored with {tool} while node {witness} is down; node {behind} lacks the last writes"
    );
    nemesis.during(Fault::Backup, text, restore).await
}

/// The disks of two nodes are not mounted. Either the others run, and the first node must create no cluster. Or the others start
/// later, and the two must give up the cluster that they have created; it waits for a third node, because it could not refuse calls.
pub(super) async fn empty(nemesis: &Nemesis<'_>, is_power_cut: bool) -> anyhow::Result<()> {
    let site = nemesis.site;
    let mut nodes = nemesis.shuffled(site.region(false));
    // The earlier release creates the cluster, because it cannot join one with the newest layout.
    nodes[..2].sort_by_key(|node| site.released_on(*node).is_none());
    let emptied = &nodes[..2];
    let (first, second) = (emptied[0], emptied[1]);
    let mut others = site.nodes();
    others.retain(|node| !emptied.contains(node));
    let unmounted = |node| site.folder(node).join("unmounted");
    let empty = async {
        site.kill(&if is_power_cut {
            site.nodes()
        } else {
            emptied.into()
        })
        .await?;
        for &node in emptied {
            std::fs::rename(site.cluster.data_dir(node), unmounted(node))?;
        }
        site.run(first, Start::Bootstrap(if is_power_cut { 3 } else { 1 }))?;
        site.run(second, Start::JoinAt(first))?;
        if is_power_cut {
            let has_joined = async || match site.get(second, "/cluster").await?.get("cluster") {
                Some(_) => Ok(()),
                None => Err(format!("node {second} has not joined node {first}")),
            };
            until(RECOVERS, has_joined).await?;
            others.iter().try_for_each(|node| site.run(*node, Start::Join))?;
        }
        let is_decided = async || {
            let has_ended = !site.is_running(first) || others.iter().any(|node| !site.is_running(*node));
            // The history shows what an empty cluster has acknowledged.
            if has_ended || site.get(first, "/ready").await.is_ok() {
                return Ok(());
            }
            Err(format!(
                "node {first} goes on with an empty cluster beside {}",
                named(&others)
            ))
        };
        until(DATA_WINS, is_decided).await?;
        tokio::time::sleep(EXPOSED).await;
        site.ensure_running(DATA_WINS, &others)?;
        site.kill(emptied).await?;
        for &node in emptied {
            std::fs::remove_dir_all(site.cluster.data_dir(node))?;
            std::fs::rename(unmounted(node), site.cluster.data_dir(node))?;
        }
        site.run_all()
    };
    let when = if is_power_cut {
        "before the others"
    } else {
        "while the others run"
    };
    nemesis
        .during(
            Fault::EmptyDisks,
            format!("{} start on empty disks, {when}", named(emptied)),
            empty,
        )
        .await
}
