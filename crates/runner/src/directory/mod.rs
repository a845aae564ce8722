//! The runners of all nodes, in memory. Each node sends its list to the others, and forgets a list that is not renewed.
//!
//! The lists are hints: only a storage actor decides where its actor runs.

mod choice;
mod gossip;

use std::collections::BTreeMap;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_types::{NodeId, RegionId, WallMs};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) use self::choice::Wanted;
pub(crate) use self::gossip::Gossip;
use crate::callers::HostedActor;
use crate::storage::{Place, SocketId};

/// How long the list of another node counts.
pub(crate) const LIST_LASTS: Duration = Duration::from_secs(3);

/// A runner that is connected.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RunnerInfo {
    pub(crate) socket: SocketId,
    /// The key that its process has drawn.
    pub key: String,
    /// Its namespace.
    pub namespace: String,
    /// Its pool.
    pub pool: String,
    /// The version of the user's program.
    pub version: u32,
    /// The names of its actors, in order.
    pub names: Vec<String>,
    /// Whether it holds what its actors send until their state is saved.
    pub is_durable: bool,
    /// Whether it gets actors only through requests to its URL.
    pub is_serverless: bool,
    /// The version of RivetKit, if it has said so.
    pub rivetkit: Option<String>,
    /// The node that has its socket.
    pub node: NodeId,
    /// The region of that node.
    pub region: RegionId,
    /// When it connected.
    pub connected: WallMs,
    /// The number of actors that it runs.
    pub actors: u32,
    /// Whether it gets more.
    pub status: RunnerStatus,
}

/// Whether a runner gets actors.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum RunnerStatus {
    /// It does.
    Ready,
    /// Its node is drained, or its event loop was blocked. It has actors only while no other runner can take them.
    Reserve,
    /// Its actors leave: it stops, its node stops, or an operator has drained it.
    Draining,
    /// It does not answer pings.
    Silent,
}

impl RunnerStatus {
    /// The status as one word.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Reserve => "reserve",
            Self::Draining => "draining",
            Self::Silent => "silent",
        }
    }
}

impl RunnerInfo {
    pub(crate) fn place(&self) -> Place {
        Place {
            node: self.node,
            socket: self.socket,
            runner: Some(self.key.clone()),
            is_durable: self.is_durable,
        }
    }

    pub(crate) fn runs(&self, name: &str) -> bool {
        self.names
            .binary_search_by(|known| known.as_str().cmp(name))
            .is_ok()
    }
}

/// The runners of one node, as nodes send them.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct List {
    /// Drawn at each start of the node.
    start: u64,
    /// Grows with each list of that start.
    number: u64,
    runners: Vec<RunnerInfo>,
}

/// See the module.
pub(crate) struct Directory {
    node: NodeId,
    lists: Mutex<BTreeMap<NodeId, (Instant, List)>>,
    /// When a list was last found to be too old. Locked after `lists`.
    last_gap: Mutex<Option<Instant>>,
    /// Fires when a runner comes, goes or changes its status.
    changed: watch::Sender<()>,
}

impl Directory {
    pub(crate) fn new(node: NodeId, start: u64) -> Self {
        let own = List {
            start,
            number: 0,
            runners: Vec::new(),
        };
        Self {
            node,
            lists: Mutex::new(BTreeMap::from([(node, (Instant::now(), own))])),
            last_gap: Mutex::new(None),
            changed: watch::Sender::new(()),
        }
    }

    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    fn own(&self) -> List {
        self.lists.lock()[&self.node].1.clone()
    }

    /// Replaces the list of this node. The caller orders these calls.
    pub(crate) fn publish(&self, runners: Vec<RunnerInfo>) {
        let List { start, number, .. } = self.own();
        let number = number + 1;
        self.learn(
            self.node,
            List {
                start,
                number,
                runners,
            },
        );
    }

    fn learn(&self, node: NodeId, list: List) {
        let states =
            |list: &List| Vec::from_iter(list.runners.iter().map(|runner| (runner.socket, runner.status)));
        let mut lists = self.lists.lock();
        self.note_gap(&lists);
        let old = lists.get(&node).map(|(_, old)| old);
        if old.is_some_and(|old| old.start == list.start && old.number > list.number) {
            return;
        }
        let has_changed = old.map(states).unwrap_or_default() != states(&list);
        lists.insert(node, (Instant::now(), list));
        if has_changed {
            self.changed.send_replace(());
        }
    }

    /// Forgets old lists. Returns whether any runner is left.
    fn expire(&self) -> bool {
        let mut lists = self.lists.lock();
        self.note_gap(&lists);
        let is_old = |node: &NodeId, (heard, _): &mut (Instant, List)| {
            *node != self.node && heard.elapsed() >= LIST_LASTS
        };
        let forgotten: usize = lists
            .extract_if(.., is_old)
            .map(|(_, (_, list))| list.runners.len())
            .sum();
        if forgotten > 0 {
            self.changed.send_replace(());
        }
        lists.values().any(|(_, list)| !list.runners.is_empty())
    }

    fn note_gap(&self, lists: &BTreeMap<NodeId, (Instant, List)>) {
        let now = Instant::now();
        if lists.values().any(|(heard, _)| now - *heard >= LIST_LASTS) {
            *self.last_gap.lock() = Some(now);
        }
    }

    /// Whether a node, perhaps this one, has since been paused or cut off for so long that actors may have left its runners.
    pub(crate) fn has_gap_since(&self, time: Instant) -> bool {
        self.note_gap(&self.lists.lock());
        self.last_gap.lock().is_some_and(|gap| gap > time)
    }

    pub(crate) fn has(&self, node: NodeId, socket: SocketId) -> bool {
        let lists = self.lists.lock();
        let list = lists.get(&node);
        list.is_some_and(|(_, list)| list.runners.iter().any(|runner| runner.socket == socket))
    }

    pub(crate) fn any(&self, is_wanted: impl Fn(&RunnerInfo) -> bool) -> bool {
        self.lists
            .lock()
            .values()
            .flat_map(|(_, list)| &list.runners)
            .any(is_wanted)
    }

    pub(crate) fn all(&self, is_wanted: impl Fn(&RunnerInfo) -> bool) -> Vec<RunnerInfo> {
        let lists = self.lists.lock();
        let runners = lists.values().flat_map(|(_, list)| &list.runners);
        runners.filter(|runner| is_wanted(runner)).cloned().collect()
    }

    /// The runner for a new generation. It counts as having one more actor until its next list.
    pub(crate) fn choose<T>(&self, wanted: &Wanted<'_>, read: impl FnOnce(&RunnerInfo) -> T) -> Option<T> {
        let mut lists = self.lists.lock();
        let runner = wanted.best(lists.values_mut().flat_map(|(_, list)| &mut list.runners))?;
        runner.actors = runner.actors.saturating_add(1);
        Some(read(runner))
    }

    /// As [`Directory::choose`], for an actor that this node creates. Keys are spread evenly, so each other node creates about as many
    /// for its own runners. Those count until its next list: otherwise this node's runners would seem to be the only ones that fill up.
    pub(crate) fn choose_for_new<T>(
        &self,
        wanted: &Wanted<'_>,
        read: impl FnOnce(&RunnerInfo) -> T,
    ) -> Option<T> {
        let (node, chosen) = self.choose(wanted, |runner| (runner.node, read(runner)))?;
        if node == self.node {
            let mut lists = self.lists.lock();
            let others = lists.iter_mut().filter(|(other, _)| **other != node);
            for runner in others.filter_map(|(_, (_, list))| wanted.best(list.runners.iter_mut())) {
                runner.actors = runner.actors.saturating_add(1);
            }
        }
        Some(chosen)
    }

    /// Waits for a runner that can start the actor.
    pub(crate) async fn until_ready(&self, actor: &HostedActor, pool: &str, region: Option<RegionId>) {
        let mut changes = self.changes();
        let fits =
            |runner: &RunnerInfo| runner.takes(actor.namespace(), pool, actor.name()) && runner.is_in(region);
        while !self.any(fits) && changes.changed().await.is_ok() {}
    }
}
