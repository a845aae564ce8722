//! A set of namespaces that a shard does not serve: the removed ones, or those that are being imported.
//!
//! The cluster state of an owner may be older than that of the owner before. So a shard has a mark for each namespace whose records it has
//! begun to delete or to import, with the version of the state.
//! Invariant: of the mark and the state, the newer one counts.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_types::{ActorId, ClusterId, WallMs, codec};

use crate::Context;
use crate::store::commit::Commit;
use crate::store::keys;
use crate::store::kinds::RecordKind;

/// The ends of the names in the keys of the marks of a removal and of an import.
pub(crate) const REMOVED: &str = " removed";
pub(crate) const IMPORTED: &str = " imported";

/// How long a mark is kept after its namespace has left the set.
const ENDED_KEPT: Duration = Duration::from_secs(30 * 24 * 3600);

/// What a shard has stored about a namespace. It counts only in the cluster that has written it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
struct Mark {
    cluster: ClusterId,
    version: u64,
    /// Since when the namespace is not in the set.
    ended: Option<WallMs>,
}

/// Whether the value of a [`RecordKind::DiscardMark`] says that its namespace is served again.
pub(crate) fn has_ended(value: &[u8]) -> bool {
    codec::decode::<Mark>(value).is_ok_and(|mark| mark.ended.is_some())
}

/// See the module.
#[derive(Default)]
pub(crate) struct Closed {
    /// The end of the name in the key of a mark. It has a blank, which no name of a namespace has.
    suffix: &'static str,
    /// The version of the cluster state, and the set in it.
    pub(super) version: u64,
    names: BTreeSet<String>,
    marks: BTreeMap<String, Mark>,
}

impl Closed {
    /// Loads the marks that earlier owners left, and deletes those that no longer count.
    pub(super) fn load(commit: &mut Commit, context: &Context, suffix: &'static str) -> io::Result<Self> {
        let (old, mut marks) = (context.clock.wall().before(ENDED_KEPT), BTreeMap::new());
        for (key, value) in commit.scan_all(RecordKind::DiscardMark)? {
            let Some(name) = str::from_utf8(&key[1..])
                .ok()
                .and_then(|name| name.strip_suffix(suffix))
            else {
                continue;
            };
            let mark: Mark = codec::decode(&value).map_err(io::Error::other)?;
            if mark.cluster == context.cluster && mark.ended.is_none_or(|ended| ended > old) {
                marks.insert(name.to_owned(), mark);
            } else if !commit.full() {
                commit.delete(key.to_vec());
                commit.end(ActorId::default());
            }
        }
        Ok(Self {
            suffix,
            marks,
            ..Self::default()
        })
    }

    pub(crate) fn has(&self, namespace: &str) -> bool {
        match self.marks.get(namespace) {
            Some(mark) if mark.version > self.version => mark.ended.is_none(),
            Some(_) | None => self.names.contains(namespace),
        }
    }

    pub(super) fn all(&self) -> BTreeSet<String> {
        let known = self.names.iter().chain(self.marks.keys());
        known.filter(|name| self.has(name)).cloned().collect()
    }

    /// Whether an earlier owner has known more about a namespace.
    pub(super) fn is_behind(&self, namespace: &str) -> bool {
        self.marks
            .get(namespace)
            .is_some_and(|mark| mark.version > self.version)
    }

    /// Whether no namespace can be in the set.
    pub(super) fn is_empty(&self) -> bool {
        self.marks.is_empty() && self.names.is_empty()
    }

    /// Takes the set of a newer cluster state.
    pub(super) fn learn(
        &mut self,
        commit: &mut Commit,
        context: &Context,
        version: u64,
        names: BTreeSet<String>,
    ) {
        (self.version, self.names) = (version, names);
        let ended = self
            .marks
            .iter()
            .filter(|(name, mark)| mark.ended.is_none() && !self.has(name));
        for name in Vec::from_iter(ended.map(|(name, _)| name.clone())) {
            // In the log before the next turn in the namespace.
            self.put(commit, context, name, Some(context.clock.wall()));
        }
    }

    /// Marks a namespace of the set. An earlier mark of the name is renewed.
    pub(super) fn mark(&mut self, commit: &mut Commit, context: &Context, namespace: &str) {
        if self
            .marks
            .get(namespace)
            .is_none_or(|mark| mark.version < self.version)
        {
            self.put(commit, context, namespace.to_owned(), None);
        }
    }

    fn put(&mut self, commit: &mut Commit, context: &Context, namespace: String, ended: Option<WallMs>) {
        let mark = Mark {
            cluster: context.cluster,
            version: self.version,
            ended,
        };
        let key = keys::discarded(&format!("{namespace}{}", self.suffix));
        commit.put_encoded(key, codec::encode(&mark), "the mark of a namespace");
        commit.end(ActorId::default());
        self.marks.insert(namespace, mark);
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
            Closed {
                suffix: "",
                version,
                names,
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
