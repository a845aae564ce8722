//! Who may use a restored cluster: those of its cut whom the newest cut of the target still admits.
//!
//! Not here: the rule itself (`clinch_membership::Access::revoke_as`).

use clinch_backup::{Archive, Error, Manifest, Report};
use clinch_membership::{ClusterState, Revocations};
use clinch_types::WallMs;

use super::restore::Source;

/// The cluster state that a restore brings.
pub(super) struct RestoredAccess {
    state: ClusterState,
    revoked: Revocations,
    /// Whether the state differs from that of the cut.
    is_changed: bool,
}

fn state_of(cut: &Manifest) -> Result<ClusterState, Error> {
    ClusterState::decode(cut.state()).map_err(|error| {
        Error::Refused(format!(
            "the cluster state of cut {} cannot be read ({error}): use the release that has taken it, or a later one",
            cut.number
        ))
    })
}

impl RestoredAccess {
    pub(super) async fn of(source: &Source, report: Report<'_>) -> Result<Self, Error> {
        let archive = Archive::new(&*source.target);
        let newest = archive.newest_after(source.cut.number, report).await?;
        let mut state = state_of(&source.cut)?;
        let before = state.access.clone();
        let revoked = match newest {
            Some(newest) => state.access.revoke_as(&state_of(&newest)?.access),
            None => Revocations::default(),
        };
        let is_changed = state.access != before;
        Ok(Self {
            state,
            revoked,
            is_changed,
        })
    }

    /// The encoded state, unless it is that of the cut.
    pub(super) fn changed_state(&self) -> Result<Option<Vec<u8>>, Error> {
        let encoded = self.is_changed.then(|| self.state.encode()).transpose();
        encoded.map_err(|error| Error::Refused(format!("the cluster state cannot be encoded: {error}")))
    }

    /// Whether the cluster of the backup has ever had a token.
    pub(super) fn is_closed(&self) -> bool {
        self.state.access.is_closed
    }

    pub(super) fn has_admin_token(&self, now: WallMs) -> bool {
        let mut tokens = self.state.access.tokens.values();
        tokens.any(|token| token.administers() && !token.has_expired(now))
    }

    /// A line for each token and each client that was revoked after the cut.
    pub(super) fn left_out(&self, with_tokens: bool) -> Vec<String> {
        let tokens = self.revoked.tokens.iter().filter(|_| with_tokens);
        let tokens = tokens.map(|(id, token)| {
            let (kind, note) = (token.kind.name(), &token.note);
            format!("token {id} ({kind}, note {note:?}) is left out: it was revoked or deleted after the cut")
        });
        let clients = self.revoked.clients.iter();
        let clients = clients.map(|name| format!("client {name:?} is refused: it was revoked after the cut"));
        tokens.chain(clients).collect()
    }
}
