//! `clinch actors export`, `import`, `fork`, `restore` and `sql --import`, the same for namespaces, and what they share.
//!
//! Not here: reading and sending the records (`clinch_server::internal::images`).

mod bundles;
pub(crate) mod edit;
pub(crate) mod export;
pub(crate) mod import;
mod left;
pub(crate) mod namespace;
pub(crate) mod namespace_import;
mod replace;
pub(crate) mod restore;
mod review;
pub(crate) mod selection;
#[cfg(feature = "sql")]
pub(crate) mod sql;
mod tenant;
pub(crate) mod undo;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use clinch_client::HttpClient;
use clinch_seams::NodeRng;
use clinch_shard::images::{Name, Reply, Step};
use clinch_types::text::visible;
use clinch_types::{ActorError, ActorId, codec, hosted};
use futures_util::future::BoxFuture;
use http::Method;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use self::bundles::Bundles;
use super::exit::{Failure, Outcome};
use super::remote::Remote;
use super::terminal::{is_confirmed, say};
use clinch_server::internal::images::export::LeftOut;
use clinch_server::internal::images::{Owners, Request, malformed};

/// Actors that an error names.
const NAMED_MAX: usize = 10;

/// The owners of a cluster, through a gateway.
struct Gateway {
    client: HttpClient,
    patience: Duration,
    rng: NodeRng,
    bundles: Arc<Bundles>,
    /// No further import of an actor begins then.
    is_interrupted: AtomicBool,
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
            bundles: Arc::default(),
            is_interrupted: AtomicBool::new(false),
        })
    }

    /// After Ctrl-C, lets the work finish its present actors. Ends it after a second one.
    async fn interruptible<T>(&self, work: impl Future<Output = Outcome<T>>) -> Outcome<Outcome<T>> {
        let twice = async {
            super::asked_to_end().await?;
            say("finishing the present actors; Ctrl-C again exits at once");
            self.is_interrupted.store(true, Ordering::Relaxed);
            super::asked_to_end().await?;
            Err(Failure::failed("interrupted"))
        };
        tokio::select! {
            done = Box::pin(work) => Ok(done),
            ended = twice => ended,
        }
    }
}

impl Owners for Gateway {
    fn send<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<Reply, ActorError>> {
        Box::pin(async move {
            if matches!(
                request,
                Request::Actor {
                    step: Step::Begin(_),
                    ..
                }
            ) && self.is_interrupted.load(Ordering::Relaxed)
            {
                return Err(ActorError::new(
                    "validation",
                    "invalid_input",
                    "the command was interrupted",
                ));
            }
            let message = codec::encode(request).map_err(malformed)?;
            if let Some(answer) = self.bundles.send(&self.client, request, message.len()).await {
                return answer;
            }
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

/// The first of many things, and their number.
#[derive(Default)]
struct Listed(Vec<String>, usize);

impl Listed {
    fn push(&mut self, one: impl ToString) {
        self.1 += 1;
        self.0.extend((self.1 <= NAMED_MAX).then(|| one.to_string()));
    }

    fn text(mut self) -> String {
        self.0
            .extend((self.1 > NAMED_MAX).then(|| format!("and {} more", self.1 - NAMED_MAX)));
        visible(&self.0.join(", ")).into_owned()
    }
}

fn listed(all: &[impl std::fmt::Display]) -> String {
    let mut listed = Listed::default();
    all.iter().for_each(|one| listed.push(one));
    listed.text()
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

/// Asks whether to go on. Without an answer, nothing is changed.
fn confirm(question: &str, may_read: bool) -> Outcome {
    match may_read && is_confirmed(&format!("{question} Later writes are lost."))? {
        true => Ok(()),
        false => Err(Failure::failed(
            "nothing was changed: --yes restores without a question",
        )),
    }
}

/// An actor as `clinch actors find --json` shows it.
pub(crate) fn actor_json(name: &Name, id: ActorId) -> Value {
    let (shown, key) = (hosted::shown_name(&name.actor_type), name.key.escaped());
    json!({ "actor_id": id, "namespace": name.namespace, "name": shown, "key": key })
}

/// A file that only its owner can read. It gets its name when it is whole and durable.
struct NewFile<'a> {
    path: &'a Path,
    folder: &'a Path,
    file: NamedTempFile,
    /// Whether it replaces a file with its name.
    replaces: bool,
}

impl<'a> NewFile<'a> {
    fn create(path: &'a Path) -> Outcome<Self> {
        if path == Path::new("-") {
            return Err(Failure::usage(
                "an image cannot go to standard output: give the name of a file",
            ));
        }
        if path.exists() {
            return Err(Failure::usage(format!(
                "{} exists: choose another name",
                path.display()
            )));
        }
        Ok(Self {
            replaces: false,
            ..Self::replace(path)?
        })
    }

    fn replace(path: &'a Path) -> Outcome<Self> {
        let folder = path
            .parent()
            .filter(|folder| *folder != Path::new(""))
            .unwrap_or(Path::new("."));
        let file = NamedTempFile::with_prefix_in("unfinished-image-", folder)
            .with_context(|| format!("{} cannot be written", path.display()))?;
        Ok(Self {
            path,
            folder,
            file,
            replaces: true,
        })
    }

    fn keep(self) -> Outcome {
        let keep = || {
            self.file.as_file().sync_all()?;
            match self.replaces {
                true => self.file.persist(self.path)?,
                false => self.file.persist_noclobber(self.path)?,
            };
            std::fs::File::open(self.folder)?.sync_all()
        };
        Ok(keep().with_context(|| format!("{} cannot be written", self.path.display()))?)
    }
}
