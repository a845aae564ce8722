//! A node that starts at another address may be a clone whose original still runs. A copy of the block device leaves no other trace.
//!
//! Not here: how the other nodes keep the original out (`fence`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use clinch_storage::GroupId;
use clinch_transport::{Class, Transport};
use clinch_types::{Incarnation, NodeId, codec};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::ask::{ANSWER_MAX, Testimony, ask_at, knows_more};
use super::hearing::{Hearing, Stage, Voters};
use super::{Doubts, Kept};
use crate::{RaftDispatcher, Replica, kept_addresses, kinds};

/// The key of the address in the metadata of the node.
const KEY: &str = "own-address";
/// The key of the ranges of incarnations that this directory has left out after a move, and the most ranges.
const SKIPPED: &str = "skipped-incarnations";
const SKIPPED_MAX: usize = 64;
pub(super) const REASON: &str =
    "it has a new address, as a clone would (set `cluster.trust-new-address` if no other copy of it can run)";
/// Interval and timeout of the search for other nodes.
const ROUND: Duration = Duration::from_millis(500);
/// Longer than the start and than one round of [`too_few_answer`].
const JOIN_DELAY: Duration = Duration::from_secs(10);

impl Doubts {
    /// Puts all replicas in doubt if the last start had another address, unless the operator trusts the new one. Returns whether they
    /// are in doubt for a move, now or at an earlier start.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn note_address(&self, address: &str, is_trusted: bool) -> anyhow::Result<bool> {
        let storage = &self.inner.storage;
        let before = storage.node_meta_get(KEY);
        let is_new = before.as_deref() != Some(address.as_bytes());
        let has_moved = is_new && before.is_some() && !is_trusted && !kept_addresses(storage).is_empty();
        if has_moved {
            self.doubt_all(REASON)?;
        }
        if is_new {
            storage.node_meta_put(KEY, address.as_bytes())?;
        }
        let kept = self.inner.kept.lock().clone();
        if is_trusted && kept.reason == REASON {
            self.change(|kept| *kept = Kept::default())?;
            self.inner
                .gates
                .write()
                .retain(|group, _| !kept.groups.contains_key(group));
        }
        let may_be_clone = has_moved || !is_trusted && kept.reason == REASON;
        self.inner.may_be_clone.store(may_be_clone, Ordering::Relaxed);
        self.delay_join(may_be_clone);
        Ok(may_be_clone)
    }

    /// Notes that no start on this directory has had these incarnations. A node that knows one of them proves that the directory is old.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn note_skipped(&self, range: Range<Incarnation>) -> anyhow::Result<()> {
        let mut skipped = self.skipped();
        skipped.truncate(SKIPPED_MAX - 1);
        skipped.push((range.start.0, range.end.0));
        Ok(self
            .inner
            .storage
            .node_meta_put(SKIPPED, &codec::encode(&skipped)?)?)
    }

    fn skipped(&self) -> Vec<(u64, u64)> {
        let bytes = self.inner.storage.node_meta_get(SKIPPED);
        bytes
            .and_then(|bytes| codec::decode(&bytes).ok())
            .unwrap_or_default()
    }

    pub(super) fn has_skipped(&self, known: Incarnation) -> bool {
        self.skipped()
            .iter()
            .any(|(from, to)| (from..to).contains(&&known.0))
    }

    pub(super) fn forget_skipped(&self) -> anyhow::Result<()> {
        if !self.skipped().is_empty() {
            self.inner
                .storage
                .node_meta_put(SKIPPED, &codec::encode(&Vec::<(u64, u64)>::new())?)?;
        }
        Ok(())
    }

    fn delay_join(&self, is_delayed: bool) {
        *self.inner.joins_at.lock() = Instant::now() + JOIN_DELAY * u32::from(is_delayed);
    }

    /// Waits while this node has moved and cannot vote, and the others have a majority without it. They may owe that to its original,
    /// which would end at its admission.
    pub async fn until_may_join(&self) {
        while *self.inner.joins_at.lock() > Instant::now() {
            tokio::time::sleep(ROUND).await;
        }
    }
}

/// The voters of the control group that do not answer, if this node has a new address and needs them for a majority. It then does not
/// ask the others to reject its old address: they may need the process there for their own majority.
pub(super) async fn too_few_answer(
    dispatcher: &RaftDispatcher,
    transport: &Transport,
    open: &[(u32, Replica, Voters)],
) -> Option<BTreeSet<u64>> {
    let (doubts, control) = (dispatcher.doubts(), GroupId::CONTROL.0);
    let (me, may_be_clone) = (doubts.inner.node.0, &doubts.inner.may_be_clone);
    let (.., voters) = open
        .iter()
        .find(|(group, ..)| *group == control && may_be_clone.load(Ordering::Relaxed))?;
    let (question, mut hearing) = (doubts.question(dispatcher.cluster()).ok()?, Hearing::default());
    let mut asked = BTreeSet::new();
    while let next = &hearing.missing(me, voters) - &asked
        && !next.is_empty()
    {
        let ask = |node: &u64| {
            transport.call(
                NodeId(*node),
                Class::Control,
                kinds::STANDINGS,
                question.clone(),
                ANSWER_MAX,
            )
        };
        for (node, answer) in next.iter().zip(join_all(next.iter().map(ask)).await) {
            if let Ok(Ok(Testimony {
                mut groups,
                incarnation,
            })) = answer.map(|bytes| codec::decode(&bytes))
            {
                if doubts.has_skipped(incarnation) && doubts.inner.kept.lock().reason == REASON {
                    // No setting waives this reason. An error has poisoned the storage.
                    doubts
                        .change(|kept| kept.reason = knows_more(NodeId(*node)))
                        .ok()?;
                }
                hearing.note(*node, groups.remove(&control).unwrap_or_default());
            }
        }
        asked.extend(next);
    }
    let waits = hearing.stage(me, voters) == Stage::Silent;
    doubts.delay_join(waits && have_majority(transport, &asked, &hearing).await);
    may_be_clone.store(waits, Ordering::Relaxed);
    waits.then(|| hearing.missing(me, voters))
}

/// Whether one of these nodes hears a leader of the control group. A leader goes on sending heartbeats without a majority, so its own
/// answer comes first.
async fn have_majority(transport: &Transport, nodes: &BTreeSet<u64>, hearing: &Hearing) -> bool {
    let asks = nodes.iter().map(|&node| async move {
        let leader = hearing.of(node)?.vote?.node;
        let asked = transport.call(
            NodeId(node),
            Class::Control,
            kinds::SILENT,
            Bytes::new(),
            ANSWER_MAX,
        );
        let silent: Vec<u32> = codec::decode(&asked.await.ok()?).ok()?;
        Some((node, (!silent.contains(&GroupId::CONTROL.0)).then_some(leader)))
    });
    let heard: BTreeMap<u64, Option<u64>> = join_all(asks).await.into_iter().flatten().collect();
    heard
        .values()
        .flatten()
        .any(|leader| heard.get(leader).is_none_or(Option::is_some))
}

/// Asks the nodes that answer for the addresses of the others, while replicas are in doubt. If several nodes have moved, no leader can
/// record their addresses before they have found each other.
pub(super) async fn find_nodes(dispatcher: &RaftDispatcher, transport: &Transport) -> anyhow::Result<()> {
    let doubts = &dispatcher.doubts().inner;
    let mut said = doubts.said.subscribe();
    while said.wait_for(Option::is_some).await.is_ok() {
        tokio::time::sleep(ROUND).await;
        let ask = |node| transport.call(node, Class::Control, kinds::ADDRESSES, Bytes::new(), ROUND);
        let answers = join_all(transport.connected().into_keys().map(ask)).await;
        let known = answers
            .iter()
            .flatten()
            .flat_map(|bytes| codec::decode::<BTreeMap<NodeId, String>>(bytes));
        let missing: BTreeMap<NodeId, String> = known
            .flatten()
            .filter(|(node, _)| *node != doubts.node && !transport.is_up(*node))
            .collect();
        // An address that answers becomes the route to its node.
        join_all(
            missing
                .values()
                .map(|address| ask_at(dispatcher, transport, address, ROUND)),
        )
        .await;
    }
    Ok(())
}
