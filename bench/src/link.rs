//! Measures a long link with packet loss: whether a copy keeps up, and whether small calls wait behind large replies.
//!
//! Each region has one node, and one actor writes. So everything crosses one connection, between one pair of shards.

use std::time::Duration;

use anyhow::ensure;
use clinch::SystemClock;
use clinch::cli::local::{LocalCluster, LocalOptions, Regions};
use clinch_client::HttpClient;
use clinch_types::{Clock as _, NodeId};
use http::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until};

const COPY: &str = "/namespaces/default/copy";
/// Timeout for the cluster to form, and for the copy to catch up.
const WAIT_MAX: Duration = Duration::from_secs(300);
const AGAIN: Duration = Duration::from_millis(100);
/// What the action `fill` writes, in MB.
const PART_MB: f64 = 1.048_576;

/// The options of `clinch-bench link`.
#[derive(Debug, clap::Args)]
pub(crate) struct Link {
    /// Round trip between the regions
    #[arg(long, default_value_t = 150, value_parser = clap::value_parser!(u64).range(1..=500))]
    delay_ms: u64,
    /// Share of the packets that are lost in each direction, in percent
    #[arg(long, default_value_t = 0.1)]
    loss: f64,
    /// MB that are written each second
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rate: u32,
    /// Duration of each of the two measurements
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=3600))]
    seconds: u32,
}

/// Prints the results as one line of JSON.
pub(crate) async fn run(asked: Link) -> anyhow::Result<()> {
    ensure!(
        (0.0..=20.0).contains(&asked.loss),
        "--loss is {}: choose 0 to 20",
        asked.loss
    );
    let folder = tempfile::Builder::new().prefix("clinch-bench-").tempdir()?;
    let mut options = LocalOptions::new(folder.path().join("cluster"), std::env::current_exe()?);
    options
        .arguments
        .push(format!("--far-loss={}", asked.loss / 100.0));
    let regions: Regions = "eu:1,us:1".parse().map_err(anyhow::Error::msg)?;
    let regions = regions.with_round_trip(Duration::from_millis(asked.delay_ms));
    let cluster = LocalCluster::start_regions(options, &regions).await?;
    cluster.wait_ready(WAIT_MAX).await?;
    cluster.add_regions(&regions).await?;
    cluster.wait_ready(WAIT_MAX).await?;
    let [home, far] = [1, 2].map(|node| HttpClient::new(&cluster.gateways()[&NodeId(node)], None, WAIT_MAX));
    home.request(Method::PUT, COPY, Some(&json!({ "region": "us" })))
        .await?;
    copied(&home).await?;

    let (begun, time) = (Instant::now(), Duration::from_secs(asked.seconds.into()));
    let mut parts = 0;
    while begun.elapsed() < time {
        call(&home, "fill", parts % 8).await?;
        parts += 1;
        sleep_until(begun + Duration::from_secs_f64(f64::from(parts) * PART_MB / f64::from(asked.rate)))
            .await;
    }
    let (megabytes, written) = (f64::from(parts) * PART_MB, begun.elapsed().as_secs_f64());
    copied(&home).await?;
    let caught_up = begun.elapsed().as_secs_f64();

    let (small, large) = tokio::try_join!(replies(&far, 1, time), replies(&far, 1_000_000, time))?;
    let result = json!({
        "delay_ms": asked.delay_ms,
        "loss_percent": asked.loss,
        "written_mb_per_s": megabytes / written,
        "copied_mb_per_s": megabytes / caught_up,
        "catch_up_s": caught_up - written,
        "small_reply": small,
        "large_reply": large,
    });
    println!("{result}");
    Ok(())
}

async fn call(gateway: &HttpClient, action: &str, argument: u32) -> anyhow::Result<()> {
    let path = format!(
        "/gateway/store/action/{action}?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key=a"
    );
    gateway
        .request(Method::POST, &path, Some(&json!({ "args": [argument] })))
        .await?;
    Ok(())
}

/// Waits until the copy has everything that was written so far.
async fn copied(gateway: &HttpClient) -> anyhow::Result<()> {
    let (now, begun) = (SystemClock.wall().0, Instant::now());
    while gateway.request(Method::GET, COPY, None).await?["complete"].as_u64() < Some(now) {
        ensure!(
            begun.elapsed() < WAIT_MAX,
            "the copy has not caught up after {WAIT_MAX:?}"
        );
        sleep(AGAIN).await;
    }
    Ok(())
}

/// The latencies of one caller whose replies have so many bytes.
async fn replies(gateway: &HttpClient, bytes: u32, time: Duration) -> anyhow::Result<Value> {
    let (begun, mut all) = (Instant::now(), Vec::new());
    while all.is_empty() || begun.elapsed() < time {
        let sent = Instant::now();
        call(gateway, "text", bytes).await?;
        all.push(sent.elapsed().as_millis());
    }
    all.sort_unstable();
    Ok(json!({ "calls": all.len(), "p50_ms": all[all.len() / 2], "max_ms": all.last() }))
}
