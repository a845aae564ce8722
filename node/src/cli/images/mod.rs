//! `clinch actors export`, `import`, `fork` and `restore`, and what they share.
//!
//! Not here: reading and sending the records (`crate::images`).

pub(crate) mod export;
pub(crate) mod import;
pub(crate) mod restore;
mod selection;

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use clinch_client::HttpClient;
use clinch_seams::NodeRng;
use clinch_shard::images::{Name, Reply, Summary};
use clinch_types::text::visible;
use clinch_types::{ActorError, ActorId, codec, hosted};
use futures_util::future::BoxFuture;
use http::Method;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::exit::{Failure, Outcome};
use super::remote::Remote;
use super::terminal::say;
use crate::images::export::LeftOut;
use crate::images::{Owners, Request, malformed};

/// Actors that an error names.
const NAMED_MAX: usize = 10;

/// The owners of a cluster, through a gateway.
struct Gateway {
    client: HttpClient,
    patience: Duration,
    rng: NodeRng,
}

impl Gateway {
    /// Later requests wait for a cluster that does not answer. A wrong address is reported at once.
    async fn reach(remote: &Remote) -> Outcome<Self> {
        let client = remote.client()?;
        client.request(Method::GET, "/health", None).await?;
        Ok(Self {
            client,
            patience: remote.timeout(),
            rng: NodeRng::new(None),
        })
    }
}

impl Owners for Gateway {
    fn send<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<Reply, ActorError>> {
        Box::pin(async move {
            let message = codec::encode(request).map_err(malformed)?;
            codec::decode(&self.client.post_bytes(request.path(), message.into()).await?).map_err(malformed)
        })
    }

    fn draw_ticket(&self) -> u128 {
        self.rng.u128()
    }

    fn patience(&self) -> Duration {
        self.patience
    }
}

/// Keeps the exit code of an error of the cluster.
fn failure(error: anyhow::Error) -> Failure {
    match error.downcast::<ActorError>() {
        Ok(error) => error.into(),
        Err(other) => Failure::failed(visible(&format!("{other:#}"))),
    }
}

fn listed<T: ToString>(all: &[T]) -> String {
    let mut named = Vec::from_iter(all.iter().take(NAMED_MAX).map(T::to_string));
    named.extend((all.len() > NAMED_MAX).then(|| format!("and {} more", all.len() - NAMED_MAX)));
    visible(&named.join(", ")).into_owned()
}

/// Fails unless an export from `source` has found all actors.
fn expect_all(left_out: &LeftOut, source: &str) -> Outcome {
    Err(Failure::failed(
        match (&left_out.missing[..], &left_out.incomplete[..]) {
            ([], []) => return Ok(()),
            (missing, []) => format!("{source} has no actor {}", listed(missing)),
            (_, incomplete) => format!(
                "in {source}, the state of {} is damaged, or an import was replacing it",
                listed(incomplete)
            ),
        },
    ))
}

/// The consent to the work in an image.
#[derive(Debug, clap::Args)]
struct PendingWork {
    /// Let the schedules, queue messages and workflows of the image run, although they may have run before
    #[arg(long)]
    run_pending_work: bool,
}

impl PendingWork {
    /// Also says which sends are dropped.
    fn check(&self, actors: &[Summary]) -> Outcome {
        let mut busy = Vec::new();
        for actor in actors {
            let (name, work) = (&actor.identity.name, actor.pending_work());
            busy.extend((!work.is_empty()).then(|| format!("{name} ({})", work.join(", "))));
            if actor.sends > 0 {
                say(&visible(&format!(
                    "{name} had sends under way, which are not sent again: {}",
                    actor.sends
                )));
            }
        }
        if busy.is_empty() || self.run_pending_work {
            return Ok(());
        }
        Err(Failure::failed(format!(
            "nothing was changed: work that may have run before would run again in {}. --run-pending-work allows that",
            listed(&busy)
        )))
    }
}

/// An actor as `clinch actors find --json` shows it.
fn actor_json(name: &Name, id: ActorId) -> Value {
    let (shown, key) = (hosted::shown_name(&name.actor_type), name.key.to_string());
    json!({ "actor_id": id, "namespace": name.namespace, "name": shown, "key": key })
}

/// A file that only its owner can read. It gets its name when it is whole and durable, and replaces no other file.
struct NewFile<'a> {
    path: &'a Path,
    folder: &'a Path,
    file: NamedTempFile,
}

impl<'a> NewFile<'a> {
    fn create(path: &'a Path) -> Outcome<Self> {
        if path.exists() {
            return Err(Failure::usage(format!(
                "{} exists: remove it, or choose another name",
                path.display()
            )));
        }
        let folder = path
            .parent()
            .filter(|folder| *folder != Path::new(""))
            .unwrap_or(Path::new("."));
        let file =
            NamedTempFile::new_in(folder).with_context(|| format!("{} cannot be written", path.display()))?;
        Ok(Self { path, folder, file })
    }

    fn keep(self) -> Outcome {
        let keep = || {
            self.file.as_file().sync_all()?;
            self.file.persist_noclobber(self.path)?;
            std::fs::File::open(self.folder)?.sync_all()
        };
        Ok(keep().with_context(|| format!("{} cannot be written", self.path.display()))?)
    }
}
