//! Actors are set back to their images in simulated clusters, under each fault of a `FaultTest`.
//!
//! The laws: no read, also no stale one, sees a mixture. After an import the actor is that of the image. An abandoned import leaves an
//! actor that answers. Each send of an acknowledged turn arrives once, before and after an import.

use std::time::Duration;

use anyhow::ensure;
use clinch::Consistency;
use clinch::prelude::*;
use clinch::simulate::{FaultTest, TestClient};
use clinch_types::probe;
use serde::{Deserialize, Serialize};

const SHEETS: usize = 12;
/// Bytes of a step of an import, and of a page of an export. So few that both take several.
const STEP_BYTES: usize = 800;

#[derive(Default, Serialize, Deserialize)]
struct Book {
    stamp: u8,
}

#[clinch::actor(name = "book", sleep_after = "1s")]
impl Book {
    #[action]
    fn write(&mut self, c: &Ctx<Self>, stamp: u8) -> Result<()> {
        self.stamp = stamp;
        (0..SHEETS).try_for_each(|sheet| c.kv().put_bytes(format!("sheet {sheet}"), vec![stamp]))?;
        c.get::<Witness>(c.key().to_string()).note(stamp).send()
    }

    /// `None` for a mixture.
    #[action]
    fn stamp(&self, c: &Ctx<Self>) -> Result<Option<u8>> {
        let stamps = Vec::from_iter(c.kv().list("sheet")?.iter().map(|sheet| sheet.value[0]));
        Ok((stamps == [self.stamp; SHEETS]).then_some(self.stamp))
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Witness {
    stamps: Vec<u8>,
}

#[clinch::actor(name = "witness")]
impl Witness {
    #[action]
    fn note(&mut self, stamp: u8) {
        self.stamps.push(stamp);
    }

    #[action]
    fn count(&self, stamp: u8) -> usize {
        self.stamps.iter().filter(|noted| **noted == stamp).count()
    }
}

/// Its ledger has the key and the stamp of each acknowledged write.
type Client = TestClient<Vec<(String, u8)>>;

async fn write(client: &Client, key: &str, stamp: u8) -> Result<()> {
    client.get::<Book>(key).write(stamp).await?;
    client.ledger(|written| written.push((key.to_owned(), stamp)));
    Ok(())
}

/// Ends only with a mixture.
async fn read(book: &BookHandle, consistency: Consistency) -> anyhow::Result<()> {
    let mut pause = 2;
    loop {
        ensure!(
            !matches!(book.stamp().consistency(consistency).await, Ok(None)),
            "a read has seen a mixture"
        );
        tokio::time::sleep(Duration::from_millis(pause)).await;
        pause += 2;
    }
}

async fn set_back(client: &Client) -> anyhow::Result<()> {
    let key = client.unique();
    let book = client.get::<Book>(key.as_str());
    write(client, &key, 1).await?;
    let meanwhile = async {
        tokio::time::sleep(Duration::from_millis(client.random(0..20))).await;
        write(client, &key, 2).await
    };
    let (image, written) = tokio::join!(client.export("book", &key), meanwhile);
    let (image, ()) = (image?, written?);
    write(client, &key, 3).await?;
    write(client, &key, 4).await?;
    tokio::select! {
        biased;
        done = client.import(&image) => done?,
        failed = read(&book, Consistency::Linearizable) => failed?,
        failed = read(&book, Consistency::Stale { max_age_ms: 5000 }) => failed?,
    }
    let stamp = book.stamp().await?;
    ensure!(
        matches!(stamp, Some(1 | 2)),
        "a mixture or the old actor is left: {stamp:?}"
    );
    Ok(write(client, &key, 5).await?)
}

async fn check(client: Client) -> anyhow::Result<()> {
    for (key, stamp) in client.ledger(std::mem::take) {
        let count = client.get::<Witness>(key.as_str()).count(stamp).await?;
        ensure!(count == 1, "send {stamp} of {key} has arrived {count} times");
        ensure!(
            stamp > 1 || client.get::<Book>(key).stamp().await?.is_some(),
            "a mixture is left"
        );
    }
    Ok(())
}

/// `prepare` runs on the thread of each simulation.
fn run(seeds: u64, prepare: impl Fn() + Send + Sync + 'static) -> anyhow::Result<()> {
    let setup = move |client: Client| {
        probe::lower_limits(Some(Box::new(|name| {
            if name.starts_with("images.") {
                STEP_BYTES
            } else {
                usize::MAX
            }
        })));
        prepare();
        // Some rounds without faults, so that a plain bug is found at once.
        async move {
            for _ in 0..8 {
                set_back(&client).await?;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
            check(client).await
        }
    };
    let operation = |client: Client| async move {
        tokio::time::sleep(Duration::from_millis(client.random(0..3000))).await;
        set_back(&client).await
    };
    let test =
        FaultTest::new(Registry::new().actor::<Book>().actor::<Witness>()).rest(Duration::from_secs(8));
    for report in test
        .seeds(0..seeds)
        .setup(setup)
        .operation(operation)
        .check(check)?
    {
        ensure!(
            report.succeeded > 20,
            "only {} actors were set back",
            report.succeeded
        );
    }
    Ok(())
}

#[test]
fn import_sets_an_actor_back_as_a_whole_under_faults() -> anyhow::Result<()> {
    run(
        std::env::var("IMAGE_SEEDS").map_or(Ok(1), |seeds| seeds.parse())?,
        || {},
    )
}

#[cfg(feature = "planted")]
#[test]
fn planted_bugs_of_images_are_caught() {
    for (bug, law) in [
        ("export-misses-writes", "mixture"),
        ("import-state-visible", "mixture"),
        ("import-version-back", "arrived 0 times"),
    ] {
        let error = run(2, move || probe::plant(Some(bug))).expect_err(bug);
        assert!(error.to_string().contains(law), "{bug}: {error}");
    }
}
