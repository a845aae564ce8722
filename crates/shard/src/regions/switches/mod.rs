//! What an owner serves while a namespace changes its regions.
//!
//! The cluster state of an owner may be older than that of the owner before. So a shard marks each step before it acts on it.
//! Invariant: an owner that does not know the marked step neither serves, promotes, copies nor deletes the namespace. What an ownership
//! refuses is fixed when it begins, so it has no awake actor, send or schedule of a closed namespace.
//! Not here: the requests of the node that drives a switch (`steps`), the promotion (`super::copies`).

mod steps;

use std::collections::BTreeMap;
use std::io;

use clinch_types::{ActorId, ClusterId, Homes, SwitchStage, codec, planted};

use crate::Context;
use crate::regions::copies::inherited_mark;
use crate::store::commit::Commit;
use crate::store::keys;
use crate::store::kinds::RecordKind;

pub(crate) use self::steps::Stepper;
pub use self::steps::{HomeKey, KeysPage, SwitchStep, SwitchTask};

/// The end of the name in the key of a mark. The value has the cluster and the step.
const SUFFIX: &str = " switched";

/// Why an ownership does not serve a namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Closure {
    /// An earlier owner has known a later step.
    Behind,
    /// The namespace is leaving this region.
    Leaving,
}

/// The switches that a shard knows, in one ownership.
#[derive(Default)]
pub(crate) struct Fences {
    marks: BTreeMap<String, u64>,
    pub(crate) closed: BTreeMap<String, Closure>,
    /// The actors whose connections were closed, because their namespace is about to be.
    pub(crate) disconnecting: Vec<ActorId>,
}

impl Fences {
    pub(crate) fn load(commit: &mut Commit, context: &Context, homes: &Homes) -> io::Result<Self> {
        let mut fences = Self::default();
        for (key, value) in commit.scan_all(RecordKind::DiscardMark)? {
            if let Some(name) = str::from_utf8(&key[1..])
                .ok()
                .and_then(|name| name.strip_suffix(SUFFIX))
            {
                fences.marks.insert(name.to_owned(), step_in(&value, context)?);
            }
        }
        fences.mark_news(commit, context, homes);
        fences.closed = fences.closed_by(context, homes);
        Ok(fences)
    }

    /// Marks the steps that this shard has not seen before.
    pub(crate) fn mark_news(&mut self, commit: &mut Commit, context: &Context, homes: &Homes) {
        for (name, switch) in &homes.copies.switches {
            if self.marks.get(name).is_none_or(|step| *step < switch.step) {
                self.marks.insert(name.clone(), switch.step);
                put_mark(commit, context, name, switch.step);
                commit.end(ActorId::default());
            }
        }
    }

    /// What an ownership would refuse that began now.
    pub(crate) fn closed_by(&self, context: &Context, homes: &Homes) -> BTreeMap<String, Closure> {
        let closure = |(name, marked): (&String, &u64)| {
            let switch = homes.copies.switches.get(name);
            if switch.map_or(0, |switch| switch.step) < *marked {
                return Some((name.clone(), Closure::Behind));
            }
            switch
                .filter(|switch| switch.stage == SwitchStage::Closing && switch.from == context.region)
                .filter(|_| !planted!("switch-serves-on"))
                .map(|_| (name.clone(), Closure::Leaving))
        };
        self.marks.iter().filter_map(closure).collect()
    }

    pub(crate) fn is_behind(&self) -> bool {
        self.closed.values().any(|why| *why == Closure::Behind)
    }
}

fn mark_key(namespace: &str) -> Vec<u8> {
    keys::discarded(&format!("{namespace}{SUFFIX}"))
}

fn put_mark(commit: &mut Commit, context: &Context, namespace: &str, step: u64) {
    commit.put_encoded(
        mark_key(namespace),
        codec::encode(&(context.cluster, step)),
        "the mark of a switch",
    );
}

/// A mark counts only in the cluster that has written it.
fn step_in(mark: &[u8], context: &Context) -> io::Result<u64> {
    let (cluster, step): (ClusterId, u64) = codec::decode(mark).map_err(io::Error::other)?;
    Ok(if cluster == context.cluster { step } else { 0 })
}

/// The stage of a namespace's last switch.
pub(crate) fn stage_of(homes: &Homes, namespace: &str) -> Option<SwitchStage> {
    Some(homes.copies.switches.get(namespace)?.stage)
}

/// Whether a stale read may use this region's own records of a namespace: they are neither left over nor half promoted.
pub(crate) fn may_read_stale(context: &Context, namespace: &str) -> io::Result<bool> {
    let homes = (context.regions)();
    if !homes.are_several() {
        return Ok(true);
    }
    if context.reader.get(&inherited_mark(namespace))?.is_some() {
        return Ok(false);
    }
    let marked = context
        .reader
        .get(&mark_key(namespace))?
        .map_or(Ok(0), |mark| step_in(&mark, context))?;
    Ok(marked
        <= homes
            .copies
            .switches
            .get(namespace)
            .map_or(0, |switch| switch.step)
        && homes
            .pinned
            .get(namespace)
            .is_none_or(|home| *home == context.region)
        && !matches!(
            stage_of(&homes, namespace),
            Some(SwitchStage::Closing | SwitchStage::Clearing)
        ))
}
