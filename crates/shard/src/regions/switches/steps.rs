//! What the node that drives a switch asks of a shard.
//!
//! Invariant: a request counts only at the step that it names, and its answer follows a commit with the mark of that step.
//! Not here: the order of the requests (`clinch`).

use std::io;

use bincode::{Decode, Encode};
use clinch_types::{ActorId, Grant, Switch, SwitchStage, codec, limit};

use super::put_mark;
use crate::regions::copies::Copies;
use crate::regions::homes::{put_grant, read_grant};
use crate::regions::moves::{self, Moves};
use crate::runtime::actors::Actors;
use crate::sends::admin::actor_record;
use crate::store::keyed::{Content, KeyedRecord};
use crate::store::keys::{self, ActorRecord, KeyHash};
use crate::store::kinds::RecordKind;

/// Records that one page looks at, and about how many bytes.
const PAGE_MAX: usize = 1024;
const PAGE_BYTES: usize = 1 << 20;

/// A request for one shard.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SwitchStep {
    /// The namespace.
    pub namespace: String,
    /// Its switch, as the sender knows it.
    pub switch: Switch,
    /// What to do.
    pub task: SwitchTask,
}

/// See [`SwitchStep`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum SwitchTask {
    /// Confirm that the shard has done its part of the stage.
    Confirm,
    /// List the keys without a grant, after this record. Empty at first.
    List(Vec<u8>),
    /// As [`Self::Grant`], for those keys that this region could create.
    Revoke(Vec<HomeKey>),
    /// Store that these keys and ids belong to the home.
    Grant(Vec<HomeKey>),
}

/// An actor in the home of a namespace, or a destroyed one whose answers are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct HomeKey {
    /// The actor.
    pub id: ActorId,
    hash: u128,
}

impl HomeKey {
    fn of_grant(self) -> Vec<u8> {
        keys::grant(self.id.slot(), KeyHash(self.hash))
    }
}

/// The answer to [`SwitchTask::List`]. Other tasks get an empty one.
#[derive(Debug, Default, Encode, Decode)]
pub struct KeysPage {
    /// The keys.
    pub keys: Vec<HomeKey>,
    /// Where the next page begins.
    pub next: Option<Vec<u8>>,
}

/// The parts of a shard that a step needs.
pub(crate) struct Stepper<'a> {
    pub(crate) copies: Copies<'a>,
    pub(crate) moves: &'a mut Moves,
    pub(crate) actors: &'a Actors,
    /// Whether the import of an actor is being put in place.
    pub(crate) is_importing: bool,
}

impl Stepper<'_> {
    /// Takes a step. `None` if that is not possible yet.
    pub(crate) fn take(&mut self, step: &SwitchStep) -> io::Result<Option<KeysPage>> {
        let SwitchStep {
            namespace,
            switch,
            task,
        } = step;
        if self.copies.commit.full() || !self.copies.state.is_at(namespace, switch) {
            return Ok(None);
        }
        let mut page = KeysPage::default();
        match task {
            SwitchTask::Confirm if !self.has_done_its_part(namespace, switch)? => return Ok(None),
            SwitchTask::Confirm => {}
            SwitchTask::List(after) => page = self.list(namespace, switch, after)?,
            SwitchTask::Revoke(keys) => self.grant(keys, switch, true)?,
            SwitchTask::Grant(keys) => self.grant(keys, switch, false)?,
        }
        put_mark(self.copies.commit, self.copies.context, namespace, switch.step);
        Ok(Some(page))
    }

    fn has_done_its_part(&mut self, namespace: &str, switch: &Switch) -> io::Result<bool> {
        let is_source = switch.from == self.copies.context.region;
        let has_copies = self.copies.state.has_copies_of(namespace);
        Ok(match switch.stage {
            SwitchStage::Preparing => !self.has_moves(namespace)?,
            // The new home has promoted its copy, and the old one has dropped its own.
            SwitchStage::Clearing => !has_copies,
            // An old grant must not bring back an actor that was on its way when its region was lost.
            SwitchStage::Granting => {
                !(is_source && has_copies) && self.copies.delete_arrivals(namespace, self.moves)?
            }
            SwitchStage::Sealing => !(is_source && self.is_creating(namespace)?),
            SwitchStage::Closing | SwitchStage::Done | SwitchStage::Cancelled => true,
        })
    }

    /// Whether an actor of the namespace is between two regions, where no copy may have it.
    fn has_moves(&self, namespace: &str) -> io::Result<bool> {
        let commit = &*self.copies.commit;
        for id in self.moves.outgoing.keys() {
            if actor_record(commit, *id)?.is_some_and(|actor| actor.namespace == namespace) {
                return Ok(true);
            }
        }
        for (id, _) in self
            .moves
            .incoming
            .iter()
            .filter(|(_, incoming)| !incoming.is_missing)
        {
            if moves::moved_records(commit, *id)?
                .and_then(|moved| moved.namespace())
                .as_deref()
                == Some(namespace)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether an actor of the namespace may get its record later.
    fn is_creating(&self, namespace: &str) -> io::Result<bool> {
        for (id, actor) in self.actors.iter() {
            if !actor.idle()
                && *actor.meta.namespace == *namespace
                && self.copies.commit.get(&keys::record(*id))?.is_none()
            {
                return Ok(true);
            }
        }
        Ok(self.is_importing)
    }

    /// Walks over the actors, and then over the answers for idempotency keys: a retry must find those of a destroyed actor.
    fn list(&self, namespace: &str, switch: &Switch, after: &[u8]) -> io::Result<KeysPage> {
        let Copies { commit, context, .. } = &self.copies;
        let (kind, next_kind) = match RecordKind::KeyedAnswer.has(after) {
            true => (RecordKind::KeyedAnswer, None),
            false => (RecordKind::Actor, Some(RecordKind::KeyedAnswer)),
        };
        let mut rows = context.reader.page(
            after.max(kind.prefix()),
            limit!("switch.page", PAGE_MAX),
            PAGE_BYTES,
        )?;
        rows.retain(|(key, _)| kind.has(key));
        let mut keys = Vec::new();
        for (key, value) in &rows {
            if let Some(key) = key_in(namespace, key, value)?
                && read_grant(commit, context, &key.of_grant())? != Some(grant_of(switch))
            {
                keys.push(key);
            }
        }
        let next = rows.last().map(|(key, _)| key.to_vec());
        Ok(KeysPage {
            keys,
            next: next.or(next_kind.map(|kind| kind.prefix().to_vec())),
        })
    }

    fn grant(&mut self, keys: &[HomeKey], switch: &Switch, only_held: bool) -> io::Result<()> {
        let Copies { commit, context, .. } = &mut self.copies;
        let (me, first, grant) = (context.region, (context.regions)().first, grant_of(switch));
        for key in keys {
            let stored = read_grant(commit, context, &key.of_grant())?;
            if only_held && stored.map_or(first, |stored| stored.region) != me {
                continue;
            }
            if stored.is_some() || me == first || me == switch.from {
                put_grant(commit, context, key.of_grant(), grant);
            }
            let moved = keys::moved_to(key.id);
            if me != switch.from && (me == key.id.region() || commit.get(&moved)?.is_some()) {
                put_grant(commit, context, moved, grant);
            }
            // The next promotion tells the region's own actors by the lack of this record.
            if commit.get(&keys::promoted(key.id))?.is_some() {
                commit.delete(keys::promoted(key.id));
            }
        }
        Ok(())
    }
}

fn grant_of(switch: &Switch) -> Grant {
    Grant {
        region: switch.from,
        generation: switch.generation(),
    }
}

/// The key that the record of an actor, or of a destroyed one, has in this namespace.
fn key_in(namespace: &str, key: &[u8], value: &[u8]) -> io::Result<Option<HomeKey>> {
    let (id, its_namespace, name, key) = if RecordKind::Actor.has(key) {
        let actor: ActorRecord = codec::decode(value).map_err(io::Error::other)?;
        (keys::parse_actor(key)?, actor.namespace, actor.name, actor.key)
    } else {
        let record = KeyedRecord::read(value)?;
        let Content::Destroyed { name, key } = record.content else {
            return Ok(None);
        };
        (record.meta.actor, record.namespace, name, key)
    };
    Ok((its_namespace == namespace).then(|| HomeKey {
        id,
        hash: KeyHash::of(namespace, &name, &key).0,
    }))
}
