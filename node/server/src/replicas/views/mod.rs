//! The views of this node: a file for each namespace of whose built-in actor it has a replica.
//!
//! Invariant: a file is only a copy. No turn waits for it, and it may be deleted at any time.
//!
//! - `actor`: the definitions;
//! - `keeper`: the file of one namespace, from its creation to its deletion;
//! - `follower`: the feed of one view;
//! - `query`: when a file may answer.
//!
//! Not here: the tables (`clinch-sql`), the typed interface (`clinch-actor`), the routes (`api`).

mod actor;
mod follower;
mod keeper;
mod query;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use clinch_actor::Registry;
use clinch_actor::stored::{from_cbor, to_cbor};
use clinch_actor::views::Selection;
use clinch_client::Router;
use clinch_raft::{kinds, respond};
use clinch_seams::Tasks;
use clinch_storage::DiskCondition;
use clinch_transport::{Class, Inbound, InboundExchange, Transport};
use clinch_types::view::{Select, ViewStatus};
use clinch_types::{ActorError, NodeId, code, codec, group, hosted};
use data_encoding::HEXLOWER;
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use self::keeper::Keeper;
use self::query::Query;
use crate::control::Control;
use crate::rpc::Service;

/// Queries that run at once.
const READERS: usize = 4;
/// Files that keep their cache between two writes. Each has up to 32 MiB.
const CACHES: usize = 4;
/// Timeouts of a question to another node.
const ANSWER_MAX: Duration = Duration::from_millis(500);
const SELECT_MAX: Duration = Duration::from_secs(18);

/// The JSON of each definition, by the name of its view.
type Definitions = BTreeMap<String, String>;

pub(crate) struct Parts {
    pub(crate) node: NodeId,
    pub(crate) router: Router,
    pub(crate) transport: Transport,
    pub(crate) control: Control,
    pub(crate) tasks: Tasks,
    pub(crate) disk: Arc<DiskCondition>,
    /// `None` in a simulation, whose views are in memory.
    pub(crate) folder: Option<PathBuf>,
    pub(crate) bytes_max: u64,
}

/// A request of another node.
#[derive(Serialize, Deserialize)]
enum Ask {
    /// Keep the file of this namespace.
    Keep(String),
    /// Answer a query in this namespace, if the views are ready for it.
    Select(String, Definitions, Select),
    /// Say how far each view is.
    Status,
}

pub(crate) struct NodeViews {
    me: Weak<Self>,
    parts: Parts,
    keepers: Mutex<BTreeMap<String, Arc<Keeper>>>,
    tickets: AtomicU64,
    readers: Arc<Semaphore>,
    caches: Arc<Semaphore>,
}

fn unavailable(text: String) -> ActorError {
    ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, text)
}

impl NodeViews {
    /// Goes on with the files that are there. Also returns the registry with the built-in actor.
    pub(crate) fn start(parts: Parts, registry: Registry) -> (Arc<Self>, Registry) {
        let views = Arc::new_cyclic(|me| Self {
            me: me.clone(),
            parts,
            keepers: Mutex::default(),
            tickets: AtomicU64::new(1),
            readers: Arc::new(Semaphore::new(READERS)),
            caches: Arc::new(Semaphore::new(CACHES)),
        });
        let files = views
            .parts
            .folder
            .as_ref()
            .and_then(|folder| folder.read_dir().ok());
        for file in files.into_iter().flatten().flatten() {
            let hex = file.path().file_stem().unwrap_or_default().to_owned();
            if let Ok(Ok(namespace)) = HEXLOWER.decode(hex.as_encoded_bytes()).map(String::from_utf8) {
                views.keep(&namespace, None);
            }
        }
        let registry = registry.built_in::<actor::Catalogue>(hosted::VIEWS);
        let registry = registry.data(views.me.clone());
        (views, registry)
    }

    /// A number that is higher than all earlier ones. Unlike times, two are never equal.
    fn ticket(&self) -> u64 {
        self.tickets.fetch_add(1, Ordering::Relaxed)
    }

    fn path_of(&self, namespace: &str) -> Option<PathBuf> {
        let name = format!("{}.db", HEXLOWER.encode(namespace.as_bytes()));
        Some(self.parts.folder.as_ref()?.join(name))
    }

    /// Runs SQLite on a thread.
    async fn on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, ActorError> + Send + 'static,
    ) -> Result<T, ActorError> {
        if self.parts.folder.is_none() {
            return work();
        }
        let ended = self.parts.tasks.tracker().spawn_blocking(work).await;
        ended.unwrap_or_else(|error| Err(unavailable(format!("the thread of a view has ended: {error}"))))
    }

    /// Views stop while turns still have as much room as the reserve.
    fn check_disk(&self) -> Result<(), ActorError> {
        let Parts { node, disk, .. } = &self.parts;
        let (volume, least) = (disk.volume(), 2 * disk.reserve());
        if self.parts.folder.is_none() || volume.size == 0 || volume.free >= least {
            return Ok(());
        }
        let text = format!(
            "the disk of node {node} has less than {} MiB free, twice `storage.reserve-mib`, so its views have stopped: enlarge it, or \
             remove one with `clinch views rm`",
            least >> 20
        );
        Err(ActorError::new("storage", code::FULL, text))
    }

    /// The keeper of a namespace, which is started if there is none. A turn of the built-in actor passes its definitions.
    fn keep(&self, namespace: &str, definitions: Option<&Definitions>) -> Arc<Keeper> {
        let mut keepers = self.keepers.lock();
        let keeper = keepers.entry(namespace.to_owned()).or_insert_with(|| {
            let keeper = Arc::new(Keeper::new(self.parts.node, namespace));
            if let Some(node) = self.me.upgrade() {
                self.parts
                    .tasks
                    .spawn_until_stop(Box::pin(keeper.clone().run(node)));
            }
            keeper
        });
        if let Some(definitions) = definitions {
            keeper.offer(self.ticket(), definitions);
        }
        keeper.clone()
    }

    /// `None` if the node does not answer, or cannot do it.
    async fn ask<T: DeserializeOwned>(&self, node: NodeId, ask: &Ask, timeout: Duration) -> Option<T> {
        let (transport, body) = (&self.parts.transport, to_cbor(ask));
        let answer = transport.call(node, Class::Action, kinds::VIEW_FILES, body.into(), timeout);
        let bytes: Vec<u8> = codec::decode(&answer.await.ok()?).ok()?;
        from_cbor(&bytes).ok()
    }

    /// Answers as the owner. While its own file is behind, another replica may have one that is not.
    async fn select(
        &self,
        namespace: &str,
        definitions: &Definitions,
        select: Select,
    ) -> Result<Selection, ActorError> {
        let keeper = self.keep(namespace, Some(definitions));
        let query = Query::new(self, &keeper, definitions, select.clone())?;
        if !query.is_nearly_ready() {
            let ask = Ask::Select(namespace.to_owned(), definitions.clone(), select);
            for node in keeper.peers(self) {
                if let Some(selection) = self.ask::<Selection>(node, &ask, SELECT_MAX).await {
                    return Ok(selection);
                }
            }
        }
        query.run().await
    }

    async fn answer(&self, ask: Ask) -> Option<Vec<u8>> {
        match ask {
            Ask::Keep(namespace) => {
                self.keep(&namespace, None);
                None
            }
            Ask::Select(namespace, definitions, select) => {
                let keeper = self.keepers.lock().get(&namespace).cloned()?;
                let query = Query::new(self, &keeper, &definitions, select).ok();
                let selection = query.filter(Query::is_nearly_ready)?.run().await.ok()?;
                Some(to_cbor(&selection))
            }
            Ask::Status => Some(to_cbor(&self.statuses())),
        }
    }

    /// Those of the views on this node.
    pub(crate) fn statuses(&self) -> Vec<ViewStatus> {
        let keepers = self.keepers.lock();
        keepers.values().flat_map(|keeper| keeper.statuses()).collect()
    }

    /// Those on all nodes. A node that is late adds none.
    pub(crate) async fn all_statuses(&self) -> Vec<ViewStatus> {
        let state = self.parts.control.state();
        let Some(state) = state.filter(|state| state.layouts.is_newest()) else {
            return Vec::new();
        };
        let (ask, mut asked) = (Ask::Status, Vec::new());
        for node in state.real_nodes().filter(|node| self.is_peer(node.id)) {
            asked.push(self.ask::<Vec<ViewStatus>>(node.id, &ask, ANSWER_MAX));
        }
        let answers = join_all(asked).await.into_iter().flatten().flatten();
        answers.chain(self.statuses()).collect()
    }

    /// Whether it is another node that this one reaches.
    fn is_peer(&self, node: NodeId) -> bool {
        node != self.parts.node && self.parts.transport.is_up(node)
    }
}

impl Service for NodeViews {
    fn request(&self, inbound: Inbound) {
        // A request that is dropped is refused.
        let ask = from_cbor::<Ask>(&inbound.body);
        if let (Some(node), Ok(ask)) = (self.me.upgrade(), ask) {
            self.parts.tasks.spawn_until_stop(async move {
                let answer = Box::pin(node.answer(ask)).await.unwrap_or_default();
                respond(inbound, &answer);
            });
        }
    }

    fn exchange(&self, _: InboundExchange) {}
}
