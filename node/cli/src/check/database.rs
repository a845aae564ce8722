//! Tries the migrations of this program on the stored database of an actor. They run in this process, and their changes are dropped.
//!
//! Invariant: all pages of a trial are of one moment. They are fetched as SQLite reads them. An actor that writes meanwhile is awake, and
//! its database is exported instead.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context as _;
use clinch_actor::ActorType;
use clinch_actor::database::{PAGE, Schema, TrialError, TrialPages, unpack};
use clinch_client::HttpClient;
use clinch_shard::stored::{DATABASE_PAGES, StoredActor, StoredDatabase};
use clinch_types::{ActorId, Clock as _};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::pages::Pages;
use super::report::Problem;
use crate::commands::actors_sql::copy_pages;
use crate::exit::Failure;
use clinch_server::SystemClock;

const NOT_SENT: &str = "its owner has not sent it";

/// The problem that this program has with the database of an actor.
pub(super) async fn problem(
    client: &HttpClient,
    kind: &dyn ActorType,
    actor: &StoredActor,
) -> Option<Problem> {
    let schema = kind.schema().filter(|_| actor.state.is_some())?;
    let tried = match &actor.database {
        None => Err(anyhow::anyhow!(NOT_SENT)),
        // The registry has tried an empty one.
        Some(stored) if stored.count == 0 || stored.schema == schema.hash() => return None,
        Some(_) => try_migrations(client, kind, &**schema, actor).await,
    };
    tried.unwrap_or_else(|error| Some(Problem::UncheckedDatabase(format!("{error:#}"))))
}

async fn try_migrations(
    client: &HttpClient,
    kind: &dyn ActorType,
    schema: &dyn Schema,
    actor: &StoredActor,
) -> anyhow::Result<Option<Problem>> {
    let source = Source {
        client: client.clone(),
        namespace: actor.namespace.clone(),
        id: actor.id,
    };
    let Some(start) = source.fetch(1).await? else {
        return Ok(None);
    };
    let options = kind.options();
    let new_file = || tempfile::tempfile().context("creating a temporary file in TMPDIR");
    let copy_in = |file, count, fetched| {
        Arc::new(LocalCopy {
            source: source.clone(),
            version: start.version,
            count,
            file,
            fetched: Mutex::new(fetched),
            is_outdated: AtomicBool::new(false),
            deadline: Mutex::new(Instant::now() + options.migrate_timeout),
        })
    };
    let run = |copy: Arc<LocalCopy>| {
        tokio::task::block_in_place(|| schema.try_on(copy, options.sql_max, SystemClock.wall()))
    };
    let copy = copy_in(new_file()?, start.count, BTreeSet::new());
    copy.store(1, &start)?;
    let mut tried = run(copy.clone());
    if copy.is_outdated.load(Ordering::Relaxed) {
        let (file, path) = (
            new_file()?,
            format!("/gateway/{}/inspector/database/export", actor.id),
        );
        let count = copy_pages(client, &path, &file, Failure::from)
            .await
            .map_err(|failure| failure.error)?;
        tried = run(copy_in(
            file,
            count,
            (1..=count).step_by(DATABASE_PAGES as usize).collect(),
        ));
    }
    match tried {
        Ok(()) => Ok(None),
        Err(TrialError::Refused(why)) => Ok(Some(Problem::Migration(why))),
        Err(TrialError::Unread(why)) => Err(anyhow::Error::msg(why)),
    }
}

#[derive(Clone)]
struct Source {
    client: HttpClient,
    namespace: String,
    id: ActorId,
}

impl Source {
    /// The part of the database that begins with the page `first`. `None` if the actor is gone.
    async fn fetch(&self, first: u32) -> anyhow::Result<Option<StoredDatabase>> {
        let actors = Pages::of_database(&self.client, &self.namespace, self.id, first)
            .next()
            .await?;
        let actor = actors.into_iter().flatten().next();
        actor.map(|actor| actor.database.context(NOT_SENT)).transpose()
    }
}

/// The pages of one version of an actor, in a temporary file.
struct LocalCopy {
    source: Source,
    version: u64,
    count: u32,
    file: File,
    /// The first page of each part that the file has.
    fetched: Mutex<BTreeSet<u32>>,
    /// Whether a part was needed after the actor had changed.
    is_outdated: AtomicBool,
    /// The end of `migrate_timeout`. The time for fetching does not count.
    deadline: Mutex<Instant>,
}

impl LocalCopy {
    fn store(&self, first: u32, part: &StoredDatabase) -> anyhow::Result<()> {
        for (number, packed) in (first..).zip(&part.pages) {
            let page = Some(&packed.0)
                .filter(|packed| !packed.is_empty())
                .and_then(|packed| unpack(packed));
            let page = page.with_context(|| format!("page {number} is missing or damaged"))?;
            self.file
                .write_all_at(&page, offset_of(number))
                .context("writing a temporary file in TMPDIR")?;
        }
        self.fetched.lock().insert(first);
        Ok(())
    }

    fn read(&self, number: u32) -> anyhow::Result<Vec<u8>> {
        let first = number - (number - 1) % DATABASE_PAGES;
        if !self.fetched.lock().contains(&first) {
            let began = Instant::now();
            let part = Handle::current().block_on(self.source.fetch(first))?;
            let Some(part) = part.filter(|part| part.version == self.version) else {
                self.is_outdated.store(true, Ordering::Relaxed);
                anyhow::bail!("the actor has changed");
            };
            self.store(first, &part)?;
            *self.deadline.lock() += began.elapsed();
        }
        let mut page = vec![0; PAGE];
        self.file.read_exact_at(&mut page, offset_of(number))?;
        Ok(page)
    }
}

impl TrialPages for LocalCopy {
    fn count(&self) -> u32 {
        self.count
    }

    fn page(&self, number: u32) -> Result<Vec<u8>, String> {
        self.read(number).map_err(|error| format!("{error:#}"))
    }

    fn goes_on(&self) -> bool {
        Instant::now() < *self.deadline.lock()
    }
}

fn offset_of(number: u32) -> u64 {
    u64::from(number - 1) * PAGE as u64
}
