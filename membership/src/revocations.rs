//! What a restore leaves out of a cut, because it was revoked later.
//!
//! Invariant: the result admits nobody whom either cut refuses. No token comes from the later cut: a leaked admin token may have made it.
//! Not here: the secrets of scoped and inspector tokens, which no backup has (`backup`).

use crate::{Access, AccessToken};

/// What was revoked after a cut.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Revocations {
    /// The tokens, with their ids.
    pub tokens: Vec<(String, AccessToken)>,
    /// The names of client certificates.
    pub clients: Vec<String>,
}

impl Access {
    /// Revokes what a later state of the same cluster no longer admits. That includes requests without a token.
    pub fn revoke_as(&mut self, later: &Self) -> Revocations {
        let is_removed = |name: &String| later.removed.contains_key(name);
        let is_revoked = |(id, token): &(String, AccessToken)| {
            later.tokens.get(id).is_none_or(|known| known.hash != token.hash)
                || token.namespace.as_ref().is_some_and(is_removed)
        };
        let all = std::mem::take(&mut self.tokens).into_iter();
        let (tokens, valid): (Vec<_>, Vec<_>) = all.partition(is_revoked);
        self.tokens.extend(valid);
        let clients = Vec::from_iter(later.revoked_clients.difference(&self.revoked_clients).cloned());
        self.revoked_clients.extend(clients.iter().cloned());
        self.is_closed |= later.is_closed;
        Revocations { tokens, clients }
    }
}
