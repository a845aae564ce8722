//! Replicas whose damaged log has lost entries, but which know their vote and their former last entry. See decision 106.
//!
//! Invariant: such a replica votes as if it still had that entry, and does not stand for election until its log reaches it again. So any
//! number of them is safe. It gets the entries from its leader, or from any node while it is not open.
//! Not here: the repair of the files (`clinch-storage`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clinch_storage::messages::Message;
use clinch_storage::raft::{Entry, LogId};
use clinch_storage::{GroupId, Storage};
use clinch_transport::{Class, Transport};
use clinch_types::{NodeId, codec, fp};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::ask::ask;
use super::hearing::Hearing;
use super::{Doubts, Gate};
use crate::message::frame;
use crate::{RaftDispatcher, kinds, known_addresses};

/// Pause between two looks at the log.
const ROUND: Duration = Duration::from_millis(200);
/// Timeout of a request for entries.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// After this time without a leader, a replica looks for its entries on the other nodes again.
const LEADER_MAX: Duration = Duration::from_secs(10);

pub(super) const REMEDY: &str = "start all other nodes. If this stays, no node has these entries, and `clinch shards recover-quorum` continues without them";

/// Lets the replicas ask the other voters first, in case that the log had more than is known.
pub(super) fn doubt_bounds(doubts: &Doubts) -> anyhow::Result<()> {
    let inner = &doubts.inner;
    let mut groups = inner.storage.groups();
    groups.retain(|group| {
        (inner.storage.has_state(*group) || doubts.has(*group)) && !inner.lost.borrow().has(group.0)
    });
    inner
        .gates
        .write()
        .extend(groups.iter().map(|group| (group.0, Gate::Closed)));
    doubts.change(|kept| {
        "its log has lost its end".clone_into(&mut kept.reason);
        kept.groups
            .extend(groups.iter().map(|group| (group.0, Hearing::default())));
    })?;
    Ok(inner.storage.forget_log_losses(|_| true)?)
}

/// Answers a request for the entries after one, and up to another.
pub(crate) fn answer(storage: &Storage, group: GroupId, body: &[u8]) -> anyhow::Result<Vec<u8>> {
    let (after, upto) = codec::decode_serde(body)?;
    let entries = storage.entries_between(group, Message::from_wire(after)?, Message::from_wire(upto)?)?;
    Ok(codec::encode_serde(
        &entries.iter().map(Message::to_wire).collect::<Vec<_>>(),
    )?)
}

/// The next entries of a group, from the damaged files here or from another node. Removes the addresses that do not answer.
async fn next(
    dispatcher: &RaftDispatcher,
    transport: &Transport,
    addresses: &mut BTreeSet<String>,
    (group, upto): (GroupId, LogId),
) -> anyhow::Result<Vec<Entry>> {
    let storage = &dispatcher.doubts().inner.storage;
    let after = storage.last_entry(group);
    if after >= Some(upto) {
        return Ok(Vec::new());
    }
    let mut found = storage.entries_between(group, after, upto)?;
    if !found.is_empty() {
        return Ok(found);
    }
    let body = frame(
        group,
        dispatcher.cluster(),
        &codec::encode_serde(&(after.to_wire(), upto.to_wire()))?,
    );
    let asks = addresses.clone().into_iter().map(|address| async {
        let answer = transport
            .call_addr(&address, Class::Control, kinds::ENTRIES, body.clone(), ANSWER_MAX)
            .await;
        (address, answer.ok().and_then(|(_, bytes)| decode(&bytes)))
    });
    let last = |entries: &[Entry]| entries.last().map(|entry| entry.log_id);
    for (address, entries) in join_all(asks).await {
        match entries {
            Some(entries) if last(&entries) > last(&found) => found = entries,
            Some(_) => {}
            None => drop(addresses.remove(&address)),
        }
    }
    Ok(found)
}

fn decode(bytes: &[u8]) -> Option<Vec<Entry>> {
    let entries: Vec<_> = codec::decode_serde(bytes).ok()?;
    entries
        .into_iter()
        .map(|entry| Entry::from_wire(entry).ok())
        .collect()
}

/// Restores the entries that can be found. No group may be open. Two logs with damage at different places complete each other.
pub(super) async fn fetch(
    dispatcher: &RaftDispatcher,
    transport: &Transport,
    seeds: &[String],
) -> anyhow::Result<()> {
    let inner = &dispatcher.doubts().inner;
    let mut addresses = known_addresses(&inner.storage, inner.node, seeds);
    for (group, upto) in inner.storage.lacking_entries() {
        loop {
            let entries = next(dispatcher, transport, &mut addresses, (group, upto)).await?;
            if entries.is_empty() {
                break;
            }
            inner.storage.restore_entries(group, entries).await?;
            fp!("log.entries_fetched");
        }
    }
    settle(dispatcher).await.map(drop)
}

/// Ends the doubts of the replicas that have their entries again. Returns the others.
async fn settle(dispatcher: &RaftDispatcher) -> anyhow::Result<BTreeMap<GroupId, LogId>> {
    let inner = &dispatcher.doubts().inner;
    let all = inner.lacking.read().clone().into_iter();
    let (whole, left): (BTreeMap<_, _>, _) =
        all.partition(|(group, upto)| inner.storage.standing(*group).1 >= Some(*upto));
    if !whole.is_empty() {
        inner.storage.sync_log().await?;
        inner
            .storage
            .forget_log_losses(|group| left.contains_key(&group))?;
        inner.lacking.write().clone_from(&left);
        whole.keys().for_each(|group| dispatcher.allow_elections(group.0));
        inner.opened.send_replace(());
    }
    Ok(left)
}

/// Follows the replicas until none lacks entries. Returns a reason if the node has to start again: Raft takes entries only from a leader.
pub(super) async fn keep(
    dispatcher: &RaftDispatcher,
    transport: &Transport,
) -> anyhow::Result<Option<String>> {
    let doubts = dispatcher.doubts();
    let (me, mut said, mut looked) = (doubts.inner.node, None, Instant::now());
    while !doubts.inner.lacking.read().is_empty() {
        tokio::time::sleep(ROUND).await;
        let mut open = settle(dispatcher).await?;
        open.retain(|group, _| dispatcher.is_open(*group));
        if open.is_empty() && said.is_none() {
            looked = Instant::now();
            continue;
        }
        // The explanations of other doubts go first.
        let shown = doubts.inner.said.borrow().clone();
        let before = std::mem::replace(&mut said, (!open.is_empty()).then(|| sentence(me, &open)));
        if shown.is_none() || shown == before {
            doubts.put_explanation(said.clone());
        }
        // The request carries the explanation.
        join_all(
            doubts
                .witnesses()
                .into_iter()
                .map(|node| ask(dispatcher, transport, NodeId(node))),
        )
        .await;
        if looked.elapsed() < LEADER_MAX {
            continue;
        }
        let mut addresses = known_addresses(&doubts.inner.storage, me, &[]);
        for (group, upto) in open {
            let is_stuck =
                || doubts.gate(group.0).follows() && dispatcher.silent(me, ROUND).contains(&group.0);
            if is_stuck()
                && !next(dispatcher, transport, &mut addresses, (group, upto))
                    .await?
                    .is_empty()
                && is_stuck()
            {
                return Ok(Some(format!(
                    "group {group} has no leader, and another node has entries that the damaged log has lost here: start node {me} again, it then fetches them"
                )));
            }
        }
        looked = Instant::now();
    }
    Ok(None)
}

fn sentence(node: NodeId, groups: &BTreeMap<GroupId, LogId>) -> String {
    format!(
        "node {node} lacks entries of {} of its replicas, because its log was damaged: {REMEDY}",
        groups.len()
    )
}
