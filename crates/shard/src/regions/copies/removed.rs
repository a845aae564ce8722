//! Follows the cluster state, which says what namespaces are removed or being imported.
//!
//! Invariant: no owner serves a namespace after its deletion or import has begun. No owner deletes records of a namespace
//! that was created again, or imports records after the import has ended.
//! Not here: the marks (`closed`), deleting the actors (`discard`), refusing their calls (`serving`), asking all shards (`clinch`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use clinch_types::{ActorError, CallError, Target, Version, code, group};

use super::closed::{Closed, IMPORTED, REMOVED};
use super::state::{Copies, CopiesState};
use crate::regions::moves::{self, Moves};

/// The namespaces that one version of the cluster state does not serve.
#[derive(Debug, Clone, Default)]
pub struct RemovedNamespaces {
    /// The version.
    pub version: u64,
    /// The namespaces that are being removed, or were removed.
    pub names: BTreeSet<String>,
    /// Those that are being imported, each with the version of its import.
    pub imports: BTreeMap<String, Version>,
}

/// What an owner knows about the imports of namespaces.
#[derive(Default)]
pub(crate) struct Importing {
    closed: Closed,
    versions: BTreeMap<String, Version>,
    /// Those that were known when this ownership began.
    loaded: BTreeMap<String, Version>,
    /// Their imports have ended. Only the next ownership loads their sends and schedules.
    ended: BTreeSet<String>,
}

impl Importing {
    pub(crate) fn has(&self, namespace: &str) -> bool {
        self.closed.has(namespace) || self.ended.contains(namespace)
    }

    /// Whether a target may be in such a namespace. An id does not tell.
    pub(super) fn may_have(&self, target: &Target) -> bool {
        match target {
            Target::Key { namespace, .. } => self.has(namespace),
            Target::Id(_) => !self.closed.all().is_empty(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.closed.is_empty() && self.ended.is_empty()
    }
}

impl CopiesState {
    /// The error for a call, if its namespace is removed.
    pub(crate) fn removal_of(&self, namespace: &str) -> Option<CallError> {
        self.removed.has(namespace).then(|| {
            let text =
                format!("namespace {namespace:?} was removed: `clinch namespaces create` creates it again");
            ActorError::new(group::NAMESPACE, code::NOT_FOUND, text).into()
        })
    }
}

/// Whether this is an error of [`CopiesState::removal_of`].
pub(crate) fn is_removal(error: &CallError) -> bool {
    matches!(error, CallError::Failed(error) if error.is(group::NAMESPACE, code::NOT_FOUND))
}

impl Copies<'_> {
    pub(super) fn load_removed(&mut self) -> io::Result<()> {
        self.state.removed = Closed::load(self.commit, self.context, REMOVED)?;
        self.state.importing.closed = Closed::load(self.commit, self.context, IMPORTED)?;
        // No actor is awake yet, and no send is loaded.
        self.learn_removed();
        self.state.importing.ended.clear();
        self.state.importing.loaded = self.state.importing.versions.clone();
        Ok(())
    }

    /// Follows the cluster state. The ownership begins again after a removal, so that no actor of the namespace stays awake, and after an
    /// import.
    pub(crate) fn follow_removed(&mut self) {
        if self.learn_removed() {
            self.begin_again(false);
        }
    }

    /// Returns whether a removal has begun, or an import has ended.
    fn learn_removed(&mut self) -> bool {
        let CopiesState {
            removed, importing, ..
        } = self.state;
        let Some(RemovedNamespaces {
            version,
            names,
            imports,
        }) = (self.context.removed_namespaces)(removed.version)
        else {
            return false;
        };
        let (were_removed, were_importing) = (removed.all(), importing.closed.all());
        removed.learn(self.commit, self.context, version, names);
        importing.closed.learn(
            self.commit,
            self.context,
            version,
            imports.keys().cloned().collect(),
        );
        importing.versions = imports;
        importing.ended.extend(&were_importing - &importing.closed.all());
        !removed.all().is_subset(&were_removed) || !importing.ended.is_empty()
    }

    /// Whether the import with this version may write now. Then its namespace is marked.
    pub(crate) fn admit_import(&mut self, namespace: &str, version: Version) -> bool {
        self.follow_removed();
        // The import would not find the actors that are still in the copy.
        let is_inherited = self.state.inherits(namespace);
        let CopiesState {
            removed, importing, ..
        } = self.state;
        let is_admitted = importing.versions.get(namespace) == Some(&version)
            && !is_inherited
            && !removed.is_behind(namespace)
            && !importing.closed.is_behind(namespace);
        if is_admitted {
            importing.closed.mark(self.commit, self.context, namespace);
        }
        is_admitted
    }

    /// Whether this ownership has begun during the import, and so runs nothing of its namespace. Otherwise it begins again.
    pub(crate) fn stop_namespace(&mut self, namespace: &str, version: Version) -> bool {
        if self.state.importing.loaded.get(namespace) != Some(&version) {
            self.begin_again(false);
        }
        self.state.must_begin_again.is_none()
    }

    /// Deletes the records of those actors of a namespace that were on their way here. Returns whether none is left.
    pub(crate) fn delete_arrivals(&mut self, namespace: &str, moves: &mut Moves) -> io::Result<bool> {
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
