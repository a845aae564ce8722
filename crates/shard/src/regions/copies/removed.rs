//! The namespaces that were removed from the cluster, as one shard sees them.
//!
//! The cluster state of an owner may be older than that of the owner before. So a shard has a mark for each namespace whose records it has
//! begun to delete, with the version of the state. Of the mark and the state, the newer one counts.
//! Invariant: no owner serves a namespace after its deletion has begun, and none deletes records of one that was created again.
//! Not here: deleting the actors (`discard`), refusing their calls (`serving`), asking all shards (`clinch`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_types::{ActorError, ActorId, CallError, ClusterId, WallMs, code, codec, group};

use super::state::Copies;
use crate::regions::moves::{self, Moves};
use crate::store::keys;
use crate::store::kinds::RecordKind;

/// How long a mark is kept after the cluster has created its namespace again, or has forgotten the name.
const ENDED_KEPT: Duration = Duration::from_secs(30 * 24 * 3600);
/// The end of the name in the key of a mark. No name of a namespace has a blank.
const SUFFIX: &str = " removed";

/// The removed namespaces of one version of the cluster state.
#[derive(Debug, Clone, Default)]
pub struct RemovedNamespaces {
    /// The version.
    pub version: u64,
    /// The namespaces that are being removed, or were removed.
    pub names: BTreeSet<String>,
}

/// What a shard has stored about a removed namespace. It counts only in the cluster that has written it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
struct Mark {
    cluster: ClusterId,
    version: u64,
    /// Since when the name may be used again.
    ended: Option<WallMs>,
}

/// What an owner knows about removed namespaces.
#[derive(Default)]
pub(crate) struct Removed {
    known: RemovedNamespaces,
    marks: BTreeMap<String, Mark>,
}

impl Removed {
    /// Whether a namespace is removed.
    pub(crate) fn has(&self, namespace: &str) -> bool {
        match self.marks.get(namespace) {
            Some(mark) if mark.version > self.known.version => mark.ended.is_none(),
            Some(_) | None => self.known.names.contains(namespace),
        }
    }

    /// Whether no namespace can be removed.
    pub(super) fn is_empty(&self) -> bool {
        self.marks.is_empty() && self.known.names.is_empty()
    }

    /// The error for a call, if its namespace is removed.
    pub(crate) fn refusal(&self, namespace: &str) -> Option<CallError> {
        self.has(namespace).then(|| {
            let text =
                format!("namespace {namespace:?} was removed: `clinch namespaces create` creates it again");
            ActorError::new(group::NAMESPACE, code::NOT_FOUND, text).into()
        })
    }
}

/// Whether this is an error of [`Removed::refusal`].
pub(crate) fn is_removal(error: &CallError) -> bool {
    matches!(error, CallError::Failed(error) if error.is(group::NAMESPACE, code::NOT_FOUND))
}

impl Copies<'_> {
    /// Loads the marks that earlier owners left, and deletes those that no longer count.
    pub(super) fn load_removed(&mut self) -> io::Result<()> {
        let old = self.context.clock.wall().before(ENDED_KEPT);
        for (key, value) in self.commit.scan_all(RecordKind::DiscardMark)? {
            let Some(name) = str::from_utf8(&key[1..])
                .ok()
                .and_then(|name| name.strip_suffix(SUFFIX))
            else {
                continue;
            };
            let mark: Mark = codec::decode(&value).map_err(io::Error::other)?;
            if mark.cluster == self.context.cluster && mark.ended.is_none_or(|ended| ended > old) {
                self.state.removed.marks.insert(name.to_owned(), mark);
            } else if !self.commit.full() {
                self.commit.delete(key.to_vec());
                self.commit.end(ActorId::default());
            }
        }
        // No actor is awake yet.
        self.learn_removed();
        Ok(())
    }

    /// Follows the cluster state. After a removal the ownership begins again, so that no actor of the namespace stays awake.
    pub(crate) fn follow_removed(&mut self) {
        if self.learn_removed() {
            self.begin_again();
        }
    }

    /// Returns whether a namespace is removed that was served until now.
    fn learn_removed(&mut self) -> bool {
        let removed = &mut self.state.removed;
        let Some(known) = (self.context.removed_namespaces)(removed.known.version) else {
            return false;
        };
        let is_ended_later = |name: &String| {
            removed
                .marks
                .get(name)
                .is_some_and(|mark| mark.version > known.version)
        };
        let has_new = known
            .names
            .iter()
            .any(|name| !removed.has(name) && !is_ended_later(name));
        let has_ended = |(name, mark): &(&String, &Mark)| {
            mark.ended.is_none() && mark.version <= known.version && !known.names.contains(*name)
        };
        let ended: Vec<String> = removed
            .marks
            .iter()
            .filter(has_ended)
            .map(|(name, _)| name.clone())
            .collect();
        removed.known = known;
        for name in ended {
            // In the log before the first actor of the new namespace.
            self.put_mark(name, Some(self.context.clock.wall()));
        }
        has_new
    }

    fn put_mark(&mut self, namespace: String, ended: Option<WallMs>) {
        let mark = Mark {
            cluster: self.context.cluster,
            version: self.state.removed.known.version,
            ended,
        };
        let key = keys::discarded(&format!("{namespace}{SUFFIX}"));
        self.commit
            .put_encoded(key, codec::encode(&mark), "the mark of a removed namespace");
        self.commit.end(ActorId::default());
        self.state.removed.marks.insert(namespace, mark);
    }

    /// Marks a removed namespace, and deletes the records of its actors that were on their way here. Returns whether none is left.
    pub(super) fn close_namespace(&mut self, namespace: &str, moves: &mut Moves) -> io::Result<bool> {
        let removed = &self.state.removed;
        // A mark of an earlier removal of the name is renewed, too.
        if removed
            .marks
            .get(namespace)
            .is_none_or(|mark| mark.version < removed.known.version)
        {
            self.put_mark(namespace.to_owned(), None);
        }
        for id in moves.incoming.keys().copied().collect::<Vec<_>>() {
            if self.commit.full() {
                return Ok(false);
            }
            if let Some(moved) = moves::moved_records(self.commit, id)?
                && moved.namespace().as_deref() == Some(namespace)
            {
                moves.incoming.remove(&id);
                moves::delete_moved_records(self.commit, &moved);
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_namespace_follows_the_newer_of_mark_and_cluster_state() {
        let has = |version, names: &[&str], ended| {
            let names = names.iter().map(|name| (*name).to_owned()).collect();
            let mark = Mark {
                cluster: ClusterId(1),
                version: 5,
                ended,
            };
            let marks = [("shop".to_owned(), mark)].into();
            Removed {
                known: RemovedNamespaces { version, names },
                marks,
            }
            .has("shop")
        };
        assert!(has(4, &[], None), "the state is from before the removal");
        assert!(!has(6, &[], None), "the namespace was created again");
        assert!(
            !has(4, &["shop"], Some(WallMs(1))),
            "the state is from before the new namespace"
        );
        assert!(
            has(6, &["shop"], Some(WallMs(1))),
            "the namespace was removed again"
        );
    }

    #[test]
    fn mark_of_a_removed_namespace_keeps_its_bytes() {
        let mark = Mark {
            cluster: ClusterId(1),
            version: 5,
            ended: Some(WallMs(7)),
        };
        assert_eq!(codec::encode(&mark).unwrap(), [1, 1, 5, 1, 7]);
    }
}
