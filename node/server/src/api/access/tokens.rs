//! Creates, lists and revokes the tokens of the cluster.
//!
//! Invariant: the secret of a token is in the answer to its creation, and nowhere else.
//! Not here: checking a token (`crate::api::auth`), inspector tokens (`crate::api::inspector_tokens`).

use clinch_gateway::NewToken;
use clinch_membership::{AccessCommand, AccessKind, AccessToken, ClusterState, Command};
use clinch_types::{ActorError, WallMs, code};
use data_encoding::HEXLOWER;
use serde_json::{Value, json};

use crate::api::auth::{PREFIX, hash_of};
use crate::api::model::{Enforced, TokenCreated, TokenList, TokenRevoked, TokenView};
use crate::api::{NodeBackend, invalid};

/// Random bytes in the id of a token.
const ID_BYTES: usize = 8;

fn shown(id: &str, token: &AccessToken, now: WallMs) -> TokenView {
    TokenView {
        id: id.to_owned(),
        kind: token.kind.name().to_owned(),
        namespace: token.namespace.clone(),
        note: token.note.clone(),
        created: token.created.0,
        expires: token.expires.map(|end| end.0),
        expired: token.has_expired(now),
    }
}

impl NodeBackend {
    pub(super) fn list_tokens(&self) -> Result<Value, ActorError> {
        let (state, now) = (self.recent_state()?, self.clock.wall());
        let mut tokens: Vec<_> = state.access.tokens.iter().collect();
        tokens.sort_by_key(|(_, token)| token.created);
        let tokens = tokens
            .into_iter()
            .map(|(id, token)| shown(id, token, now))
            .collect();
        Ok(json!(TokenList {
            tokens,
            closed: state.access.is_closed
        }))
    }

    pub(super) async fn create_token(&self, new: NewToken) -> Result<Value, ActorError> {
        let (state, now) = (self.recent_state()?, self.clock.wall());
        if new.kind == AccessKind::Metrics && new.namespace.is_some() {
            let text =
                "a token of kind `metrics` reads the metrics of all namespaces: leave out the namespace";
            return Err(invalid(text.to_owned()));
        }
        let id = HEXLOWER.encode(&self.rng.seed()[..ID_BYTES]);
        let text = format!("{PREFIX}{id}_{}", HEXLOWER.encode(&self.rng.seed()));
        let token = AccessToken {
            kind: new.kind,
            namespace: new.namespace,
            hash: hash_of(&text),
            created: now,
            expires: new.lifetime.map(|lifetime| now.after(lifetime)),
            note: new.note,
        };
        let is_first = !state.access.is_closed;
        let change = TokenCreated {
            view: shown(&id, &token, now),
            token: text,
            first: is_first,
            lacks_admin: is_first && !token.administers() && !self.tokens.file_has_admin(),
        };
        let command = Command::Access(AccessCommand::CreateToken(
            id.clone(),
            token,
            state.access.administrators(),
        ));
        let unreached = self
            .enforce(command, |state| state.access.tokens.contains_key(&id))
            .await?;
        Ok(json!(Enforced { change, unreached }))
    }

    pub(super) async fn revoke_token(&self, id: String) -> Result<Value, ActorError> {
        let (state, now) = (self.recent_state()?, self.clock.wall());
        let is_admin = |token: &AccessToken| token.administers() && !token.has_expired(now);
        let Some(token) = state.access.tokens.get(&id) else {
            let text =
                format!("this node knows no token with the id {id}: `clinch tokens ls` lists the tokens");
            return Err(ActorError::new("api", code::NOT_FOUND, text));
        };
        let was_last = is_admin(token)
            && state
                .access
                .tokens
                .values()
                .filter(|token| is_admin(token))
                .count()
                == 1;
        let is_gone = |state: &ClusterState| !state.access.tokens.contains_key(&id);
        let unreached = self
            .enforce(Command::Access(AccessCommand::RevokeToken(id.clone())), is_gone)
            .await?;
        let change = TokenRevoked {
            revoked: id,
            last_admin: Some(was_last),
        };
        Ok(json!(Enforced { change, unreached }))
    }
}
