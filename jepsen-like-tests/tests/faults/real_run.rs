//! `jepsen-like-tests real` finds the bugs that are planted for it, and shows them on its page.

use std::process::Command;

use crate::ONE_AT_A_TIME;

/// Runs one fault. Returns the exit status and the page.
async fn run(bug: &str, fault: &str, seed: &str) -> anyhow::Result<(Option<i32>, String)> {
    let _alone = ONE_AT_A_TIME.lock().await;
    let dir = tempfile::tempdir()?;
    let output = Command::new(env!("CARGO_BIN_EXE_jepsen-like-tests"))
        .args([
            "real",
            "--minutes",
            "0.001",
            "--network",
            "relays",
            "--faults",
            fault,
            "--seed",
            seed,
            "--dir",
        ])
        .arg(dir.path())
        .env("PLANTED_BUG", bug)
        .output()?;
    println!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok((
        output.status.code(),
        std::fs::read_to_string(dir.path().join("report.html"))?,
    ))
}

#[tokio::test]
#[ignore = "a soak: little can run beside it"]
async fn a_cut_through_the_relays_breaks_no_law() -> anyhow::Result<()> {
    let (status, page) = run("", "one-way", "1").await?;
    assert!(status == Some(0) && page.contains("CLEAN"), "{status:?}");
    Ok(())
}

#[cfg(all(feature = "planted", debug_assertions))]
#[tokio::test]
#[ignore = "a soak: little can run beside it"]
async fn a_backup_that_is_not_recognised_is_found() -> anyhow::Result<()> {
    let (status, page) = run("backup-in-place", "backup", "1").await?;
    assert!(
        status == Some(1) && page.contains("The smallest history"),
        "{status:?}"
    );
    Ok(())
}

#[cfg(all(feature = "planted", debug_assertions))]
#[tokio::test]
#[ignore = "a soak: little can run beside it"]
async fn an_empty_cluster_that_wins_is_found() -> anyhow::Result<()> {
    let (status, page) = run("empty-cluster-wins", "empty-disks", "1").await?;
    assert!(
        status == Some(1) && page.contains("BROKEN: data win against empty disks"),
        "{status:?}"
    );
    Ok(())
}

#[tokio::test]
#[ignore = "a soak: little can run beside it"]
async fn actors_move_to_a_region_that_was_lost_and_is_back() -> anyhow::Result<()> {
    let (status, page) = run("", "promote", "1").await?;
    assert!(
        status == Some(0) && page.contains("move between the regions"),
        "{status:?}"
    );
    Ok(())
}

#[tokio::test]
#[ignore = "a soak: little can run beside it"]
async fn a_node_with_a_hung_disk_steps_aside() -> anyhow::Result<()> {
    let (status, page) = run("", "hung-disk", "1").await?;
    assert!(status == Some(0) && page.contains("CLEAN"), "{status:?}");
    Ok(())
}
