//! Keeps copies of namespaces that live in another region. The owner of a shard here asks the owners of the shards there for what is new.
//!
//! Invariant: the other region never waits for a copy. A position is stored with the records up to it, so the next owner of the shard
//! continues from there.
//! Not here: which records are copied, how they are stored, and what happens when a copy takes over (`clinch-shard`).

mod ages;
pub(crate) mod bulk;
pub(crate) mod lost_region;
mod source;
pub(crate) mod switch;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bincode::{Decode, Encode};
use clinch_membership::ClusterState;
use clinch_raft::{kinds, respond};
use clinch_shard::{CopyMark, CopyPart, Page, SlotSet, Wanted};
use clinch_transport::{Inbound, InboundExchange, Refusal, RefusalCode};
use clinch_types::{Homes, RegionId, RouteMap, ShardId, Slot, WallMs, codec, planted};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::ages::AgeGauges;
use self::source::{Answer, Ask, Source};
use super::LocalReplicas;
use crate::driver::{Pair, ShardMsg};
use crate::health::ShardRoom;
use crate::rpc::Service;

/// Interval at which a node looks for copies that it has to keep.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Pause after a failed request.
const AGAIN: Duration = Duration::from_millis(500);
/// Longest pause in the answer to a request.
const ASK_MAX: Duration = Duration::from_secs(15);
/// Time after which a position without new records is stored, too.
const MARK_EVERY: Duration = Duration::from_secs(5);

/// How old the copy of one shard is.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct CopyAge {
    pub(crate) shard: ShardId,
    pub(crate) source: ShardId,
    pub(crate) mark: CopyMark,
}

impl LocalReplicas {
    /// What other regions get of the shards of this node.
    fn source(&self) -> Source {
        Source {
            groups: self.groups.clone(),
            storage: self.parts.storage.clone(),
            pace: self.parts.dispatcher.pace().clone(),
        }
    }

    /// Keeps the copies of all shards that this node owns.
    pub(crate) async fn keep_copies(self: Arc<Self>) {
        let running: Arc<Mutex<BTreeSet<Pair>>> = Arc::default();
        let mut gauges = AgeGauges::default();
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let pairs = match self.pairs() {
                Ok(pairs) => pairs,
                Err(error) => {
                    crate::debug!(%error, "the copies of other regions cannot be read yet");
                    continue;
                }
            };
            self.copy_times.keep_only(&pairs);
            gauges.show(&self.ages_of(&pairs));
            for pair in pairs {
                if !running.lock().insert(pair) {
                    continue;
                }
                let (shards, running) = (self.clone(), running.clone());
                self.tasks.spawn_until_stop(async move {
                    if let Err(error) = shards.follow(pair).await {
                        crate::debug!(shard = %pair.0, source = %pair.1, %error, "a copy cannot go on yet");
                        tokio::time::sleep(AGAIN).await;
                    }
                    running.lock().remove(&pair);
                });
            }
        }
    }

    /// The age of each copy that is wanted, in seconds. It is infinite while a copy is not complete.
    fn ages_of(&self, pairs: &BTreeSet<Pair>) -> BTreeMap<Pair, f64> {
        if pairs.is_empty() {
            return BTreeMap::new();
        }
        let ((routes, homes), now) = (self.router.maps(), self.clock.wall());
        let whole = self.ages().into_iter().filter(|age| age.mark.is_whole());
        let whole: BTreeMap<Pair, WallMs> = whole.map(|age| ((age.shard, age.source), age.mark.at)).collect();
        let is_wanted = |(to, from): &&Pair| {
            let names = wanted(&homes, homes.region_of_shard(*to), homes.region_of_shard(*from));
            !names.is_empty() && !common_slots(&routes, &homes, (*to, *from)).is_empty()
        };
        let seconds = |at: &WallMs| Duration::from_millis(now.0.saturating_sub(at.0)).as_secs_f64();
        let age = |pair: &Pair| (*pair, whole.get(pair).map_or(f64::INFINITY, seconds));
        pairs.iter().filter(is_wanted).map(age).collect()
    }

    /// The copies that this node has to keep, or to delete.
    fn pairs(&self) -> anyhow::Result<BTreeSet<Pair>> {
        let (routes, homes) = self.router.maps();
        let mut pairs = BTreeSet::new();
        if !homes.are_several() {
            return Ok(pairs);
        }
        for (to, group) in self.open_groups() {
            if self.owners.of(to) != Some(self.config.node) || !group.reader.ready() {
                continue;
            }
            let (here, slots) = (homes.region_of_shard(to), slots_of(&routes, &homes, to));
            let sources = routes.shards.keys().copied().filter(|from| {
                let is_wanted = !wanted(&homes, here, homes.region_of_shard(*from)).is_empty();
                is_wanted && !slots_of(&routes, &homes, *from).common(&slots).is_empty()
            });
            let marked = CopyMark::all(&group.reader)?.into_keys();
            pairs.extend(sources.chain(marked).map(|from| (to, from)));
        }
        Ok(pairs)
    }

    /// Copies one shard, as long as this node owns the copy.
    async fn follow(&self, (to, from): Pair) -> anyhow::Result<()> {
        let group = self.groups.lock().get(&to).cloned().context("no replica here")?;
        let mut mark = CopyMark::all(&group.reader)?.remove(&from);
        let mut stored_at = Instant::now();
        let room = ShardRoom::new(to, &self.dispatcher.health, self.control.watch());
        loop {
            ensure!(
                self.owners.of(to) == Some(self.config.node),
                "another node owns the copy"
            );
            let (routes, homes) = self.router.maps();
            let wanted = Wanted {
                namespaces: wanted(&homes, homes.region_of_shard(to), homes.region_of_shard(from)),
                slots: common_slots(&routes, &homes, (to, from)),
            };
            if wanted.namespaces.is_empty() && mark.is_none() {
                return Ok(());
            }
            if wanted.slots.is_empty() {
                let has_slots = !slots_of(&routes, &homes, to).is_empty();
                return self.forget((to, from), mark.filter(|_| has_slots)).await;
            }
            if !wanted.namespaces.is_empty() {
                room.check_disks(0)?;
            }
            let known = mark.take().filter(|mark| mark.namespaces == wanted.namespaces);
            let ask = Ask {
                shard: from,
                after: known.as_ref().map(|mark| mark.index),
                page: known.as_ref().and_then(|mark| mark.walked.clone()),
                wanted,
            };
            let (asked, at) = (Instant::now(), self.clock.wall());
            let answer = match ask.wanted.namespaces.is_empty() && !homes.copies.may_be_old {
                // The source may be lost, and a copy that is dropped needs nothing from it.
                true => nothing_for(&ask),
                false => self.ask_for_copy(&ask).await?,
            };
            let (routes, homes) = self.router.maps();
            if common_slots(&routes, &homes, (to, from)) != ask.wanted.slots {
                // A split has changed the slots of a shard, and the answer may lack some of them.
                mark = known;
                continue;
            }
            if answer.is_gone {
                crate::info!(shard = %to, source = %from, "a copy begins anew: the log of its source begins later, or has an import");
                continue;
            }
            let mut next = match known {
                Some(mark) => mark,
                None => CopyMark::new(ask.wanted.namespaces, answer.index, at),
            };
            let is_complete = answer.index >= answer.upto;
            next.index = answer.index;
            if answer.page.is_some() {
                next.whole_at = next.whole_at.max(answer.upto);
            }
            if is_complete {
                next.at = at;
            }
            // A switch waits for the stored position.
            let is_awaited = homes.copies.switches.values().any(|switch| switch.is_under_way());
            let is_due = is_awaited
                || !answer.rows.is_empty()
                || answer.page.is_some()
                || stored_at.elapsed() >= MARK_EVERY;
            if is_due && ask.after.is_some() {
                next = self.store((to, from), answer, next).await?;
                stored_at = Instant::now();
            }
            if is_complete && next.is_whole() {
                self.copy_times.note((to, from), asked);
            }
            mark = Some(next);
        }
    }

    /// Deletes the mark of a source that has no slot in common with its copy any more.
    async fn forget(&self, pair: Pair, mark: Option<CopyMark>) -> anyhow::Result<()> {
        let Some(mut mark) = mark else {
            bail!("the shards have no slots in common yet")
        };
        (mark.namespaces, mark.walked) = (BTreeSet::new(), None);
        let nothing = Answer {
            index: mark.index,
            upto: mark.index,
            rows: Vec::new(),
            page: None,
            is_gone: false,
        };
        self.store(pair, nothing, mark).await.map(drop)
    }

    /// Stores the next records. Returns the mark that was stored with them.
    async fn store(&self, (to, from): Pair, answer: Answer, mark: CopyMark) -> anyhow::Result<CopyMark> {
        let shard = self.dispatcher.shard(to).context("no replica here")?;
        let group = self.groups.lock().get(&to).cloned().context("no replica here")?;
        let is_last = mark.namespaces.is_empty();
        let part = CopyPart {
            source: from,
            rows: if planted!("copy-with-a-gap") && mark.index % 4 == 1 {
                Vec::new()
            } else {
                answer.rows
            },
            page: answer.page,
            mark: mark.clone(),
        };
        let (done, stored) = oneshot::channel();
        let part = Box::new(part);
        shard.send(ShardMsg::StoreCopy { part, done }).await?;
        match stored.await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => bail!("the records cannot be stored: {error}"),
            Err(_) => bail!("the shard is busy with something else"),
        }
        let stored = CopyMark::all(&group.reader)?.remove(&from);
        match stored {
            Some(stored) => Ok(stored),
            // The last records are deleted.
            None if is_last => bail!("nothing is copied any more"),
            None => bail!("the mark of the copy is gone"),
        }
    }

    /// Asks the owner of a shard in another region.
    async fn ask_for_copy(&self, ask: &Ask) -> anyhow::Result<Answer> {
        let body: bytes::Bytes = codec::encode(ask)?.into();
        let routes = self.router.routes();
        let replicas = routes
            .shards
            .get(&ask.shard)
            .map_or(&[][..], |route| &route.replicas);
        let known = self.router.owner(ask.shard);
        let mut problem: Option<anyhow::Error> = None;
        let others = replicas.iter().copied().filter(|node| Some(*node) != known);
        for node in known.into_iter().chain(others) {
            let asked = bulk::ask(&self.parts.transport, node, (kinds::COPY, body.clone()), ASK_MAX);
            match asked.await {
                Ok(answer) => return Ok(codec::decode(&answer)?),
                Err(error) => problem = Some(error),
            }
        }
        match problem {
            Some(error) => Err(error),
            None => bail!("no node has the shard"),
        }
    }

    /// The copies that this node keeps.
    fn ages(&self) -> Vec<CopyAge> {
        let mine = self.open_groups().into_iter();
        let mine = mine.filter(|(shard, _)| self.owners.of(*shard) == Some(self.config.node));
        mine.flat_map(|(shard, group)| {
            let marks = CopyMark::all(&group.reader).unwrap_or_default().into_iter();
            marks.map(move |(source, mut mark)| {
                // While nothing changes, the time in the store is renewed only now and then.
                if let Some(age) = self.copy_times.age(shard, source) {
                    mark.at = mark.at.max(self.clock.wall().before(age));
                }
                CopyAge { shard, source, mark }
            })
        })
        .collect()
    }
}

impl Service for LocalReplicas {
    fn request(&self, inbound: Inbound) {
        if inbound.from.node().is_none() {
            let text = format!("{} is not a node", inbound.from);
            return inbound.refuse(Refusal::new(RefusalCode::Forbidden, text));
        }
        match inbound.kind {
            kinds::DISCARD => {
                let (source, dispatcher) = (self.source(), self.dispatcher.clone());
                self.tasks.spawn_until_stop(source.discard(dispatcher, inbound));
            }
            kinds::SWITCH => {
                self.tasks
                    .spawn_until_stop(switch::answer(self.source(), self.dispatcher.clone(), inbound))
            }
            _ => respond(inbound, &self.ages()),
        }
    }

    fn exchange(&self, inbound: InboundExchange) {
        let source = self.source();
        self.tasks.spawn_until_stop(async move {
            let answer = match inbound.kind {
                kinds::COPY => source.answer(&inbound.header).await,
                _ => source.show(&inbound.header).await,
            };
            bulk::answer(inbound, answer).await;
        });
    }
}

/// What a source answers if no namespace is wanted: its pages are empty.
fn nothing_for(ask: &Ask) -> Answer {
    let index = ask.after.unwrap_or_default();
    let page = ask.page.clone().map(|after| Page {
        after,
        upto: None,
        slots: ask.wanted.slots.clone(),
        rows: Vec::new(),
    });
    Answer {
        index,
        upto: index,
        rows: Vec::new(),
        page,
        is_gone: false,
    }
}

/// The namespaces of a region that another one has copies of.
fn wanted(homes: &Homes, here: RegionId, there: RegionId) -> BTreeSet<String> {
    let names = homes.copies.to.keys();
    names
        .filter(|name| homes.has_copy(name, there, here))
        .cloned()
        .collect()
}

fn common_slots(routes: &RouteMap, homes: &Homes, (to, from): Pair) -> SlotSet {
    slots_of(routes, homes, to).common(&slots_of(routes, homes, from))
}

fn slots_of(routes: &RouteMap, homes: &Homes, shard: ShardId) -> SlotSet {
    homes.slots_of_shard(routes, shard).collect()
}

/// The time until which region `to` has everything that region `from` has acknowledged of a namespace. `None` if a part of the copy is not
/// complete, or has not begun.
pub(crate) fn complete_until(
    ages: &[CopyAge],
    state: &ClusterState,
    namespace: &str,
    (from, to): (RegionId, RegionId),
) -> Option<WallMs> {
    let (routes, homes) = (state.route_map(&BTreeMap::new()), state.homes());
    let pair = |slot| {
        homes
            .shard_in(&routes, to, slot)
            .zip(homes.shard_in(&routes, from, slot))
    };
    let pairs: BTreeSet<Pair> = (0..Slot::COUNT).map(Slot).filter_map(pair).collect();
    let time_of = |pair: Pair| {
        // A former owner may report an older mark.
        let marks = ages
            .iter()
            .filter(|age| (age.shard, age.source) == pair)
            .map(|age| &age.mark);
        let newest = marks.max_by_key(|mark| (mark.index, mark.at))?;
        (newest.is_whole() && newest.namespaces.contains(namespace)).then_some(newest.at)
    };
    pairs.into_iter().map(time_of).min()?
}
