//! Keeps the file of one namespace in step with its definitions, and deletes it when it is damaged or no longer needed.
//!
//! Invariant: a table is deleted only after its follower has ended, and after [`Kept`] has told queries that the views are changing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clinch_actor::Any;
use clinch_actor::database::ViewFile;
use clinch_actor::views::unpack;
use clinch_client::Cluster;
use clinch_seams::Tasks;
use clinch_types::view::ViewStatus;
use clinch_types::{ActorError, NodeId, code, group, hosted};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

use super::actor::READ;
use super::follower::{Follower, Progress};
use super::{ANSWER_MAX, Ask, Definitions, NodeViews, unavailable};

/// How often the keeper compares the file with its definitions, reads the definitions again, and empties the WAL.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const READ_EVERY: Duration = Duration::from_secs(5);
const TRUNCATE_EVERY: Duration = Duration::from_secs(60);

/// What queries know of the file.
#[derive(Default)]
pub(super) struct Kept {
    /// The file, and the views that it has. `None` while they change.
    pub(super) file: Option<(Arc<ViewFile>, Definitions)>,
    /// How often the views have begun to change.
    pub(super) changes: u64,
    pub(super) views: BTreeMap<String, Progress>,
    /// Why the last change has failed.
    pub(super) problem: Option<ActorError>,
    bytes: u64,
}

impl Kept {
    /// The error that stops the whole file. Without one, the error that stops this view.
    pub(super) fn problem_of<'a>(&'a self, view: Option<&'a Progress>) -> Option<&'a ActorError> {
        self.problem.as_ref().or_else(|| view?.problem.as_ref())
    }
}

pub(super) struct Keeper {
    node: NodeId,
    pub(super) namespace: String,
    /// The latest definitions. Their ticket was drawn before they were read, so that a slow read replaces no later one.
    wanted: watch::Sender<Option<(u64, Definitions)>>,
    pub(super) kept: watch::Sender<Kept>,
    /// The nodes with a replica of the built-in actor. `None` until they are known.
    replicas: Mutex<Option<BTreeSet<NodeId>>>,
    /// The permit to keep the file's cache between writes. It is returned whenever the WAL is emptied.
    cache: Mutex<Option<OwnedSemaphorePermit>>,
}

/// The open file and its followers. Only the task of the keeper uses them.
#[derive(Default)]
struct Open {
    file: Option<Arc<ViewFile>>,
    /// For each view, the text of its definition and the task that fills it.
    followers: BTreeMap<String, (String, Tasks)>,
}

/// The files of a database, in the order of their deletion: a crash in between must leave no WAL without its database.
fn parts_of(path: &Path) -> [PathBuf; 3] {
    ["db-wal", "db-shm", "db"].map(|end| path.with_extension(end))
}

fn bytes_of(path: Option<&Path>) -> u64 {
    let parts = path.into_iter().flat_map(parts_of);
    parts.filter_map(|part| Some(part.metadata().ok()?.len())).sum()
}

fn delete(path: Option<&Path>) -> Result<(), ActorError> {
    for part in path.into_iter().flat_map(parts_of).filter(|part| part.exists()) {
        std::fs::remove_file(&part)
            .map_err(|error| unavailable(format!("{} cannot be deleted: {error}", part.display())))?;
    }
    Ok(())
}

fn open(path: Option<&Path>, bytes_max: u64) -> Result<ViewFile, ActorError> {
    if let Some(folder) = path.and_then(Path::parent) {
        std::fs::create_dir_all(folder)
            .map_err(|error| unavailable(format!("{} cannot be created: {error}", folder.display())))?;
    }
    ViewFile::open(path, bytes_max).or_else(|error| {
        if !path.is_some_and(Path::exists) {
            return Err(error);
        }
        crate::warn!(%error, "a file of views cannot be opened: it is built again");
        delete(path).and_then(|()| ViewFile::open(path, bytes_max))
    })
}

impl Keeper {
    pub(super) fn new(node: NodeId, namespace: &str) -> Self {
        Self {
            node,
            namespace: namespace.to_owned(),
            wanted: watch::channel(None).0,
            kept: watch::channel(Kept::default()).0,
            replicas: Mutex::default(),
            cache: Mutex::default(),
        }
    }

    /// Whether the file may keep its cache after a write. The files of a node share these permits.
    pub(super) fn may_cache(&self, permits: &Arc<Semaphore>) -> bool {
        let mut cache = self.cache.lock();
        if cache.is_none() {
            *cache = permits.clone().try_acquire_owned().ok();
        }
        cache.is_some()
    }

    /// Takes these definitions, unless the present ones have a later ticket.
    pub(super) fn offer(&self, ticket: u64, definitions: &Definitions) {
        self.wanted.send_if_modified(|wanted| match wanted {
            Some((known, _)) if *known > ticket => false,
            Some((known, same)) if *same == *definitions => {
                *known = ticket;
                false
            }
            _ => {
                *wanted = Some((ticket, definitions.clone()));
                true
            }
        });
    }

    /// The other nodes that may have a file. Before the first read of the definitions, any node may.
    pub(super) fn peers(&self, node: &NodeViews) -> BTreeSet<NodeId> {
        let state = node.parts.control.state();
        let all = || state.map(|state| BTreeSet::from_iter(state.nodes.keys().copied()));
        let mut peers = self.replicas.lock().clone().or_else(all).unwrap_or_default();
        peers.retain(|peer| node.is_peer(*peer));
        peers
    }

    pub(super) fn status(&self, name: &str) -> ViewStatus {
        let (kept, mut status) = (self.kept.borrow(), ViewStatus::default());
        let view = kept.views.get(name);
        (status.namespace, status.name) = (self.namespace.clone(), name.to_owned());
        (status.node, status.bytes) = (self.node, kept.bytes);
        status.building = view.is_none_or(|view| view.current.is_none());
        status.problem = kept.problem_of(view).map(|problem| problem.message.clone());
        if let Some(view) = view {
            (status.read, status.unreadable) = (view.read, view.unreadable);
            status.lag_ms = view.since.elapsed().as_millis() as u64;
        }
        status
    }

    pub(super) fn statuses(&self) -> Vec<ViewStatus> {
        let names = Vec::from_iter(self.kept.borrow().views.keys().cloned());
        names.iter().map(|name| self.status(name)).collect()
    }

    pub(super) async fn run(self: Arc<Self>, node: Arc<NodeViews>) {
        let learning = async {
            loop {
                self.learn(&node).await;
                sleep(READ_EVERY).await;
            }
        };
        tokio::select! {
            biased;
            () = self.tend(&node) => {}
            () = learning => {}
        }
    }

    /// Reads the definitions, and tells the other replicas to keep their files. A node without a replica wants no views.
    async fn learn(&self, node: &NodeViews) {
        let ticket = node.ticket();
        let actor = Cluster::new(node.parts.router.clone(), &self.namespace).raw(hosted::VIEWS, ());
        let read = actor.existing().action::<Any>(READ, ());
        let (answer, shard) = match read.timeout(READ_EVERY).meta().await {
            Ok((answer, meta)) => (answer, meta.shard),
            Err(error) => {
                if error.is(group::ACTOR, code::NOT_FOUND) || error.is(group::NAMESPACE, code::NOT_FOUND) {
                    self.offer(ticket, &Definitions::new());
                }
                return;
            }
        };
        let state = node.parts.control.state();
        let placement = state.and_then(|state| state.shards.get(&shard).cloned());
        let (Ok(definitions), Some(at)) = (unpack::<Definitions>(answer), placement) else {
            return;
        };
        *self.replicas.lock() = Some(at.desired.iter().chain(&at.actual).copied().collect());
        if !definitions.is_empty() {
            let ask = Ask::Keep(self.namespace.clone());
            for peer in self.peers(node) {
                node.ask::<()>(peer, &ask, ANSWER_MAX).await;
            }
        }
        let wanted = at.holds(self.node).then_some(definitions);
        self.offer(ticket, &wanted.unwrap_or_default());
    }

    /// Keeps the file in step with the definitions. Returns when there are none, and the file is deleted.
    async fn tend(self: &Arc<Self>, node: &Arc<NodeViews>) {
        let (mut offers, mut own, mut truncated) = (self.wanted.subscribe(), Open::default(), Instant::now());
        loop {
            let wanted = offers.borrow_and_update().clone();
            if let Some((_, wanted)) = wanted {
                let is_kept = matches!(&self.kept.borrow().file, Some((file, has)) if *has == wanted && !file.is_damaged());
                let problem = match is_kept {
                    true => None,
                    false => self.change(node, &mut own, &wanted).await.err(),
                };
                if wanted.is_empty() && problem.is_none() && self.leave(node) {
                    return;
                }
                let path = node.path_of(&self.namespace);
                let bytes = node
                    .on_thread(move || Ok(bytes_of(path.as_deref())))
                    .await
                    .unwrap_or(0);
                self.kept
                    .send_modify(|kept| (kept.problem, kept.bytes) = (problem, bytes));
            }
            if let Some(file) = own.file.clone().filter(|_| truncated.elapsed() >= TRUNCATE_EVERY)
                && node.on_thread(move || Ok(file.truncate())).await == Ok(true)
            {
                truncated = Instant::now();
                *self.cache.lock() = None;
            }
            let _changed = timeout(LOOK_EVERY, offers.changed()).await;
        }
    }

    /// Removes this keeper from its node, unless new definitions have arrived meanwhile. Returns whether it is removed.
    fn leave(&self, node: &NodeViews) -> bool {
        let mut keepers = node.keepers.lock();
        let wants_none = matches!(&*self.wanted.borrow(), Some((_, wanted)) if wanted.is_empty());
        wants_none && keepers.remove(&self.namespace).is_some()
    }

    async fn change(
        self: &Arc<Self>,
        node: &Arc<NodeViews>,
        own: &mut Open,
        wanted: &Definitions,
    ) -> Result<(), ActorError> {
        self.kept
            .send_modify(|kept| (kept.file, kept.changes) = (None, kept.changes + 1));
        let is_damaged = own.file.as_ref().is_some_and(|file| file.is_damaged());
        for (name, (text, tasks)) in std::mem::take(&mut own.followers) {
            if !is_damaged && wanted.get(&name) == Some(&text) {
                own.followers.insert(name, (text, tasks));
            } else {
                tasks.end().await;
                self.kept.send_modify(|kept| drop(kept.views.remove(&name)));
            }
        }
        if is_damaged {
            crate::warn!(namespace = %self.namespace, "a file of views is damaged: it is built again");
        }
        let (path, bytes_max) = (node.path_of(&self.namespace), node.parts.bytes_max);
        if is_damaged || wanted.is_empty() {
            let (path, file) = (path.clone(), own.file.take());
            // It is deleted before it is closed, because closing it would first copy the WAL into it.
            node.on_thread(move || delete(path.as_deref()).map(|()| drop(file)))
                .await?;
        }
        if wanted.is_empty() {
            return Ok(());
        }
        for name in wanted.keys() {
            self.kept.send_modify(|kept| {
                kept.views.entry(name.clone()).or_insert_with(Progress::new);
            });
        }
        let file = match own.file.clone() {
            Some(file) => file,
            None => Arc::new(node.on_thread(move || open(path.as_deref(), bytes_max)).await?),
        };
        own.file = Some(file.clone());
        let (same, stay) = (file.clone(), wanted.clone());
        let retain = move || same.retain(|name, text| stay.get(name).is_some_and(|own| own == text));
        node.on_thread(retain).await?;
        for (name, text) in wanted {
            own.followers.entry(name.clone()).or_insert_with(|| {
                let follower = Follower {
                    node: node.clone(),
                    keeper: self.clone(),
                    file: file.clone(),
                    name: name.clone(),
                };
                let tasks = Tasks::default();
                let run = Box::pin(follower.run(text.clone(), tasks.stop().clone()));
                node.parts
                    .tasks
                    .spawn_until_stop(tasks.tracker().track_future(run));
                (text.clone(), tasks)
            });
        }
        self.kept
            .send_modify(|kept| (kept.file, kept.problem) = (Some((file, wanted.clone())), None));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_beyond_the_permits_keep_no_cache_until_one_is_free() {
        let permits = Arc::new(Semaphore::new(1));
        let [first, second] = ["a", "b"].map(|namespace| Keeper::new(NodeId(1), namespace));
        assert!(first.may_cache(&permits));
        assert!(!second.may_cache(&permits));
        assert!(first.may_cache(&permits));
        drop(first);
        assert!(second.may_cache(&permits));
    }
}
