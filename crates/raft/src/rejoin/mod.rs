//! Replicas in doubt: their data may be older than what they have acknowledged, because the data directory was copied,
//! restored from a backup, or returned to an earlier state together with its disk.
//!
//! Such a replica may lack entries that it has acknowledged, and may have forgotten votes that it has given. It takes
//! no part in its group until other voters have reported what they know (`hearing`). Then it accepts the leader's
//! entries, and votes only for candidates that have the last reported entry. See decision 029.
//!
//! Invariant: a doubt is on disk before the replica is opened, and is removed only when the log of the replica is
//! complete again. Without doubts, the cost is one request to each node at the start, which delays nothing.
//! Not here: how the storage detects a copy (`storage/src/place.rs`).

mod ask;
mod hearing;
mod keep;
pub(crate) mod lacking;
mod lost;
mod moved;
mod proof;
#[cfg(test)]
mod reopen_tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use clinch_storage::raft::LogId;
use clinch_storage::{GroupId, Storage};
use clinch_transport::Transport;
use clinch_types::codec::{self, Decode, Encode};
use clinch_types::{Incarnation, NodeId};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::time::Instant;

use ask::ask_late;
pub use ask::{Asked, ask_all, has_twin};
pub(crate) use ask::{answer, cluster_of};
use hearing::{At, Hearing, at};
use keep::keep;
use lost::Lost;

use crate::RaftDispatcher;

/// The key of the doubts in the metadata of the node.
const KEY: &str = "doubt";
/// How long the explanation of another node is repeated. A node with replicas in doubt sends it again every second.
const SAID_MAX: Duration = Duration::from_secs(5);

/// What a replica may do now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Gate {
    /// Everything: the replica is not in doubt.
    Open,
    /// Nothing.
    Closed,
    /// Accept entries.
    Follows,
    /// Accept entries, and vote for candidates that have this entry.
    Votes(Option<At>),
}

impl Gate {
    /// Whether the replica may accept the entries of a leader.
    pub(crate) fn follows(self) -> bool {
        self != Self::Closed
    }

    /// Whether the replica may vote for a candidate with this last entry. Raft's own rules apply as well.
    pub(crate) fn votes_for(self, last: Option<LogId>) -> bool {
        match self {
            Self::Open => true,
            Self::Closed | Self::Follows => false,
            Self::Votes(needed) => last.map(at) >= needed,
        }
    }
}

/// The doubts, as stored on disk.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
struct Kept {
    /// Why the data may be old.
    reason: String,
    groups: BTreeMap<u32, Hearing>,
    /// Whether groups without data on this node may have had data here before.
    has_unseen: bool,
}

impl Kept {
    fn read(storage: &Storage) -> anyhow::Result<Self> {
        let bytes = storage.node_meta_get(KEY);
        Ok(bytes.map_or_else(|| Ok(Self::default()), |bytes| codec::decode(&bytes))?)
    }
}

/// The replicas of this node that are in doubt. Cheap to clone.
#[derive(Clone)]
pub struct Doubts {
    inner: Arc<Inner>,
}

/// [`Doubts`] that do not keep the store open.
pub struct WeakDoubts(Weak<Inner>);

impl WeakDoubts {
    /// The doubts, unless the node has stopped.
    pub fn upgrade(&self) -> Option<Doubts> {
        self.0.upgrade().map(|inner| Doubts { inner })
    }
}

struct Inner {
    node: NodeId,
    storage: Storage,
    kept: Mutex<Kept>,
    lost: watch::Sender<Lost>,
    /// Contains only the groups in doubt.
    gates: RwLock<BTreeMap<u32, Gate>>,
    /// The former last entry of each group whose damaged log has lost it.
    lacking: RwLock<BTreeMap<GroupId, LogId>>,
    /// See [`Doubts::note_placed`].
    placed: Mutex<Option<Vec<GroupId>>>,
    /// Whether the node has a new address, and has not reached enough voters yet.
    may_be_clone: AtomicBool,
    /// See [`Doubts::until_may_join`].
    joins_at: Mutex<Instant>,
    /// Changes whenever a replica stops being in doubt.
    opened: watch::Sender<()>,
    /// The explanation for operators. `None` when no replica is in doubt.
    said: watch::Sender<Option<String>>,
    /// The explanations of other nodes, with the time of their arrival.
    others: Mutex<BTreeMap<NodeId, (Instant, String)>>,
}

impl Doubts {
    /// Reads the doubts from disk. With `is_copy`, all replicas are in doubt.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn open(storage: &Storage, node: NodeId, is_copy: bool) -> anyhow::Result<Self> {
        if storage.has_lost_log() {
            // The stricter rules for a lost disk replace them.
            storage.node_meta_put(KEY, &codec::encode(&Kept::default())?)?;
        }
        let kept = Kept::read(storage)?;
        let lost = Lost::read(storage)?;
        let groups = kept.groups.keys().copied().chain(lost.groups());
        let gates = groups.map(|group| (group, Gate::Closed)).collect();
        let doubts = Self {
            inner: Arc::new(Inner {
                node,
                storage: storage.clone(),
                kept: Mutex::new(kept),
                lost: watch::channel(lost).0,
                gates: RwLock::new(gates),
                lacking: RwLock::new(storage.lacking_entries()),
                placed: Mutex::default(),
                opened: watch::channel(()).0,
                said: watch::channel(None).0,
                others: Mutex::default(),
                may_be_clone: AtomicBool::new(false),
                joins_at: Mutex::new(Instant::now()),
            }),
        };
        if is_copy {
            doubts.doubt_all("its data directory is a copy, or was restored from one")?;
        }
        if storage.may_lack_more() {
            lacking::doubt_bounds(&doubts)?;
        }
        // Only after the doubts are on disk. Otherwise the next start would not detect the copy.
        storage.mark_place()?;
        Ok(doubts)
    }

    /// A handle for parts that may outlive the node.
    pub fn downgrade(&self) -> WeakDoubts {
        WeakDoubts(Arc::downgrade(&self.inner))
    }

    /// Puts all replicas of this node in doubt. Either they are not open yet, or the node ends after this call.
    fn doubt_all(&self, reason: &str) -> anyhow::Result<()> {
        let groups = self.inner.storage.groups().into_iter();
        // The rules for a lost disk are stricter.
        let groups = groups.filter(|group| !self.inner.lost.borrow().has(group.0));
        let groups: BTreeMap<u32, Hearing> = groups.map(|group| (group.0, Hearing::default())).collect();
        let closed = groups.keys().map(|group| (*group, Gate::Closed));
        self.inner.gates.write().extend(closed);
        self.change(|kept| {
            // The operator can waive the doubts of a move, so any other reason comes first.
            let is_first = kept.groups.is_empty() && (reason != moved::REASON || !kept.has_unseen);
            if is_first || kept.reason == moved::REASON {
                reason.clone_into(&mut kept.reason);
            }
            kept.groups = groups;
            kept.has_unseen = true;
        })
    }

    /// Changes the doubts on disk. The change is durable on return.
    fn change(&self, change: impl FnOnce(&mut Kept)) -> anyhow::Result<()> {
        let mut kept = self.inner.kept.lock();
        let mut next = kept.clone();
        change(&mut next);
        if next != *kept {
            self.inner.storage.node_meta_put(KEY, &codec::encode(&next)?)?;
            *kept = next;
        }
        Ok(())
    }

    /// Called before a group is opened. Returns whether its replica is in doubt.
    ///
    /// # Errors
    /// When the disk fails.
    pub(crate) fn enter(&self, group: GroupId) -> anyhow::Result<bool> {
        let is_unseen = self.inner.kept.lock().has_unseen
            && self.inner.storage.standing(group) == (None, None)
            && !self.inner.lost.borrow().has(group.0);
        if is_unseen {
            self.change(|kept| {
                kept.groups.entry(group.0).or_default();
            })?;
            self.inner.gates.write().entry(group.0).or_insert(Gate::Closed);
        }
        Ok(self.gate(group.0) != Gate::Open)
    }

    /// What the replica of a group may do.
    pub(crate) fn gate(&self, group: u32) -> Gate {
        match (self.gate_by_reports(group), self.lacking(group)) {
            (Gate::Open, Some(last)) => Gate::Votes(Some(last)),
            (Gate::Votes(heard), last) => Gate::Votes(heard.max(last)),
            (gate, _) => gate,
        }
    }

    fn lacking(&self, group: u32) -> Option<At> {
        self.inner.lacking.read().get(&GroupId(group)).copied().map(at)
    }

    fn gate_by_reports(&self, group: u32) -> Gate {
        self.inner.gates.read().get(&group).copied().unwrap_or(Gate::Open)
    }

    /// Whether the replica of a group is in doubt.
    pub fn has(&self, group: GroupId) -> bool {
        self.gate(group.0) != Gate::Open
    }

    /// Sets what the replica of a group may do. It may have been closed, or opened again, since the caller has looked at it.
    fn put_gate(&self, dispatcher: &RaftDispatcher, group: u32, gate: Gate) {
        if gate != Gate::Open {
            self.inner.gates.write().insert(group, gate);
            return;
        }
        self.inner.gates.write().remove(&group);
        dispatcher.allow_elections(group);
        self.inner.opened.send_replace(());
    }

    /// Ends the doubt of a replica that has become its whole group.
    pub(crate) fn end(&self, dispatcher: &RaftDispatcher, group: GroupId) -> anyhow::Result<()> {
        self.change(|kept| drop(kept.groups.remove(&group.0)))?;
        self.end_loss(group.0)?;
        self.put_gate(dispatcher, group.0, Gate::Open);
        Ok(())
    }

    /// Waits until the replica of a group is not in doubt.
    pub async fn over(&self, group: GroupId) {
        let mut opened = self.inner.opened.subscribe();
        while self.gate(group.0) != Gate::Open {
            if opened.changed().await.is_err() {
                return;
            }
        }
    }

    /// Notes the shards that the cluster state places on this node. `None` unless all are open, and the state has recorded this start.
    pub fn note_placed(&self, groups: Option<Vec<GroupId>>) {
        *self.inner.placed.lock() = groups;
    }

    /// Whether no replica is in doubt, and none can be from now on: this node is a new member of each group that it opens later. So the
    /// doubts of the groups that it has left end here.
    fn is_over(&self, dispatcher: &RaftDispatcher) -> anyhow::Result<bool> {
        let (left, has_unseen) = {
            let kept = self.inner.kept.lock();
            (
                Vec::from_iter(kept.groups.keys().copied().map(GroupId)),
                kept.has_unseen,
            )
        };
        if left.is_empty() && !has_unseen {
            return Ok(true);
        }
        let placed = self.inner.placed.lock().clone();
        let is_over = !self.has(GroupId::CONTROL)
            && placed.is_some_and(|placed| {
                !left
                    .iter()
                    .any(|group| placed.contains(group) || dispatcher.is_open(*group))
            });
        if is_over {
            self.forget_skipped()?;
            let mut ended = Kept::default();
            self.change(|kept| ended = std::mem::take(kept))?;
            ended
                .groups
                .keys()
                .for_each(|group| self.put_gate(dispatcher, *group, Gate::Open));
        }
        Ok(is_over)
    }

    /// Explains why replicas take no part in their groups, and what the operator can do. Covers this node, and other
    /// nodes that have sent their explanation recently.
    pub fn explanation(&self) -> Option<String> {
        let own = self.inner.said.borrow().clone();
        own.or_else(|| {
            let others = self.inner.others.lock();
            let recent = others.values().filter(|(at, _)| at.elapsed() < SAID_MAX);
            recent.map(|(_, text)| text.clone()).next()
        })
    }

    /// The nodes with replicas in doubt or without their data, as far as that was noted recently.
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        let own = self.inner.said.borrow().is_some().then_some(self.inner.node);
        let others = self.inner.others.lock();
        let recent = others.iter().filter(|(_, (at, _))| at.elapsed() < SAID_MAX);
        recent.map(|(node, _)| *node).chain(own).collect()
    }

    /// The groups of a stopped node whose replicas may lack what they have acknowledged.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn stored(storage: &Storage) -> anyhow::Result<BTreeSet<GroupId>> {
        if storage.is_copy()? || storage.has_lost_log() || storage.may_lack_more() {
            return Ok(storage.groups().into_iter().collect());
        }
        let (kept, lost) = (Kept::read(storage)?, Lost::read(storage)?);
        Ok(kept
            .groups
            .into_keys()
            .chain(lost.groups())
            .map(GroupId)
            .chain(storage.lacking_entries().into_keys())
            .collect())
    }

    /// Deletes the doubts of a stopped node that becomes the whole cluster: the nodes that it waits for never return.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn delete(storage: &Storage) -> anyhow::Result<()> {
        storage.node_meta_put(KEY, &codec::encode(&Kept::default())?)?;
        storage.forget_log_losses(|_| false)?;
        Lost::delete(storage)
    }

    /// Notes why another node takes no part in its groups, or that it does again. The note expires unless it is repeated.
    pub fn note_other(&self, node: NodeId, said: Option<String>) {
        let mut others = self.inner.others.lock();
        match said {
            Some(text) => drop(others.insert(node, (Instant::now(), text))),
            None => drop(others.remove(&node)),
        }
    }

    /// Updates the explanation, and logs it if it has changed. `missing` are the nodes that have not reported yet.
    fn say(&self, groups: usize, missing: &BTreeSet<u64>) {
        let text = (groups > 0).then(|| {
            let reason = self.inner.kept.lock().reason.clone();
            sentence(self.inner.node, groups, &reason, missing)
        });
        self.explain(text);
    }

    /// The same for a doubt that rests on reports. Its end does not delete the explanation of an open replica that lacks entries.
    fn explain(&self, text: Option<String>) {
        let is_other = self
            .inner
            .said
            .borrow()
            .as_ref()
            .is_some_and(|said| said.ends_with(lacking::REMEDY));
        if text.is_some() || !is_other {
            self.put_explanation(text);
        }
    }

    /// Updates the explanation, and logs it if it has changed.
    fn put_explanation(&self, text: Option<String>) {
        let is_news = self.inner.said.send_if_modified(|said| {
            let is_news = *said != text;
            said.clone_from(&text);
            is_news
        });
        match text {
            Some(text) if is_news => tracing::warn!("{text}"),
            None if is_news => tracing::info!("this node has recovered everything that it had acknowledged"),
            _ => {}
        }
    }
}

/// Brings the replicas in doubt back into their groups. Also keeps asking the nodes that did not answer at the start:
/// `refused` gets the reason if the node must not go on.
pub async fn recover(
    dispatcher: RaftDispatcher,
    transport: Transport,
    silent: BTreeSet<String>,
    incarnation: Incarnation,
    refused: watch::Sender<Option<String>>,
) {
    let late = async {
        let reason = ask_late(&dispatcher, &transport, silent, incarnation).await?;
        refused.send_replace(Some(reason));
        anyhow::Ok(())
    };
    let lacking = async {
        if let Some(reason) = lacking::keep(&dispatcher, &transport).await? {
            refused.send_replace(Some(reason));
        }
        anyhow::Ok(())
    };
    let lost = lost::keep(&dispatcher, &transport);
    let search = moved::find_nodes(&dispatcher, &transport);
    if let Err(error) = tokio::try_join!(keep(&dispatcher, &transport), lost, late, search, lacking) {
        // The store has failed, which ends the node.
        tracing::error!(%error, "the store has failed: replicas in doubt cannot rejoin their groups");
    }
}

fn sentence(node: NodeId, groups: usize, reason: &str, missing: &BTreeSet<u64>) -> String {
    let names = |nodes: &BTreeSet<u64>| {
        let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        format!(
            "node{} {}",
            if ids.len() == 1 { "" } else { "s" },
            ids.join(" and ")
        )
    };
    let what = format!("node {node} does not vote with {groups} of its replicas, because {reason}");
    if missing.is_empty() {
        return format!("{what}: it is catching up");
    }
    format!("{what}: start {}, to learn what is missing here", names(missing))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubt_message_names_node_reason_and_remedy() {
        let text =
            |missing: &[u64]| sentence(NodeId(3), 17, "it is a copy", &missing.iter().copied().collect());
        let what = "node 3 does not vote with 17 of its replicas, because it is a copy";
        assert_eq!(
            text(&[2]),
            format!("{what}: start node 2, to learn what is missing here")
        );
        assert!(text(&[1, 2]).ends_with("start nodes 1 and 2, to learn what is missing here"));
        assert!(text(&[]).ends_with("it is catching up"));
    }

    #[test]
    fn replica_in_doubt_votes_only_for_candidates_with_the_last_known_entry() {
        let last = |term, index| Some(clinch_storage::raft::log_id(term, index));
        let gate = Gate::Votes(Some((4, 100)));
        assert!(gate.follows() && gate.votes_for(last(4, 100)) && gate.votes_for(last(5, 7)));
        assert!(!gate.votes_for(last(4, 99)) && !gate.votes_for(None));
        assert!(Gate::Follows.follows() && !Gate::Follows.votes_for(last(9, 9)));
        assert!(!Gate::Closed.follows() && Gate::Open.votes_for(None));
    }
}
