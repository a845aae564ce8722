//! What an operator changes about access while the cluster runs: tokens, certificates, settings and namespaces.
//!
//! Invariant: a change of the cluster is answered when every node that can be reached enforces it. The answer names the other nodes.
//! Not here: the rules (`clinch-membership`), checking a token (`auth`), the routes and the audit log (`clinch-gateway`).

pub(super) mod admission;
pub(crate) mod certificates;
pub(crate) mod follow;
pub(super) mod limits;
pub(crate) mod reload;
pub(super) mod removal;
mod tokens;

use std::sync::Arc;
use std::time::Duration;

use bincode::Decode;
use clinch_gateway::AccessRequest;
use clinch_membership::{AccessCommand, ClusterState, Command, NodeState};
use clinch_raft::kinds;
use clinch_transport::Class;
use clinch_types::{ActorError, NodeId, code, codec, group};
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::model::{CertificateStatus, ClientRevoked, Enforced, ReloadReport, TokenRevoked};
use super::{CHANGE_MAX, NodeBackend, invalid, refused};
use crate::rpc::access::{AccessQuestion, ENFORCE_MAX};

/// How long the status of the cluster waits for the certificates of other nodes.
const ENDS_MAX: Duration = Duration::from_millis(500);

impl NodeBackend {
    /// Carries out a request, and returns the body of its response.
    pub(super) async fn carry_out(&self, request: AccessRequest) -> Result<Value, ActorError> {
        match request {
            AccessRequest::ListTokens => self.list_tokens(),
            AccessRequest::CreateToken(token) => self.create_token(token).await,
            AccessRequest::RevokeToken(id) => self.revoke_token(id).await,
            AccessRequest::RevokeInspectors => {
                let old = self.recent_state()?.inspector_secret;
                let is_new = |state: &ClusterState| old.is_none() || state.inspector_secret != old;
                let unreached = self
                    .enforce(Command::Revoke(clinch_membership::Secret::Inspector), is_new)
                    .await?;
                let change = TokenRevoked {
                    revoked: "inspectors".to_owned(),
                    last_admin: None,
                };
                Ok(json!(Enforced { change, unreached }))
            }
            AccessRequest::RevokeClient(name) => self.set_revoked(name, true).await,
            AccessRequest::AdmitClient(name) => self.set_revoked(name, false).await,
            AccessRequest::ShowNamespace(name) => self.show_namespace(name).await,
            AccessRequest::RemoveNamespace(name) => self.remove_namespace(name).await,
            AccessRequest::Reload => {
                let done = self.reload.run().map_err(invalid)?;
                Ok(json!(ReloadReport {
                    node: self.node,
                    applied: done.applied,
                    need_restart: done.need_restart
                }))
            }
        }
    }

    async fn set_revoked(&self, name: String, is_revoked: bool) -> Result<Value, ActorError> {
        let command = match is_revoked {
            true => AccessCommand::RevokeClient(name.clone()),
            false => AccessCommand::AdmitClient(name.clone()),
        };
        let is_done = |state: &ClusterState| state.access.revoked_clients.contains(&name) == is_revoked;
        let unreached = self.enforce(Command::Access(command), is_done).await?;
        let change = ClientRevoked {
            client: name,
            revoked: is_revoked,
        };
        Ok(json!(Enforced { change, unreached }))
    }

    pub(super) fn recent_state(&self) -> Result<Arc<ClusterState>, ActorError> {
        let state = self.tokens.state();
        state.ok_or_else(|| ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, self.lacks_state()))
    }

    /// Changes the cluster state, and waits until the nodes enforce a state that `has_it`. Returns the nodes that have not confirmed that.
    pub(super) async fn enforce(
        &self,
        command: Command,
        has_it: impl Fn(&ClusterState) -> bool,
    ) -> Result<Vec<NodeId>, ActorError> {
        let state = self.recent_state()?;
        self.control.propose(command, CHANGE_MAX).await.map_err(refused)?;
        let mut states = self.control.watch();
        let known = states.wait_for(|state| state.as_deref().is_some_and(&has_it));
        if tokio::time::timeout(CHANGE_MAX, known).await.is_err() {
            // The change is made, and this node cannot say which version has it.
            return Ok(present(&state).collect());
        }
        Ok(self.spread().await)
    }

    /// Waits until all nodes enforce the cluster state that this one has. Returns those that have not confirmed it in time.
    pub(super) async fn spread(&self) -> Vec<NodeId> {
        let Some(state) = self.control.state() else {
            return Vec::new();
        };
        let state = &*state;
        let asked = present(state).map(|node| async move {
            let enforces = if node == self.node {
                self.access.enforces(state.version).await
            } else {
                let is_down = state.nodes[&node].state == NodeState::Down && !self.transport.is_up(node);
                !is_down
                    && self
                        .ask(node, AccessQuestion::Enforces(state.version), ENFORCE_MAX)
                        .await
                        == Some(true)
            };
            (!enforces).then_some(node)
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// `None` if the node does not answer.
    async fn ask<T: Decode<()>>(
        &self,
        node: NodeId,
        question: AccessQuestion,
        timeout: Duration,
    ) -> Option<T> {
        let body = codec::encode(&question).ok()?.into();
        let answer = self
            .transport
            .call(node, Class::Control, kinds::ACCESS, body, timeout);
        codec::decode(&answer.await.ok()?).ok()
    }

    /// Asks the other nodes when their certificates expire.
    pub(super) async fn learn_certificate_ends(&self) {
        // Simulated nodes have no files.
        let Some(state) = self
            .control
            .state()
            .filter(|_| self.access.ends.lock().node.is_some())
        else {
            return;
        };
        let may_answer = |node: &NodeId| {
            self.transport.is_up(*node)
                || state.nodes[node].state == NodeState::Up && !self.transport.is_far(*node)
        };
        let others = present(&state)
            .filter(|node| *node != self.node)
            .filter(may_answer);
        let asked = others.map(|node| async move {
            Some((
                node,
                self.ask(node, AccessQuestion::Certificates, ENDS_MAX).await?,
            ))
        });
        let ends = join_all(asked).await;
        *self.certificate_ends.lock() = ends.into_iter().flatten().collect();
    }

    /// The certificates of this node, and of those that have answered.
    pub(super) fn certificates_seen(&self) -> Vec<CertificateStatus> {
        let (mut ends, now) = (self.certificate_ends.lock().clone(), self.clock.wall());
        ends.insert(self.node, *self.access.ends.lock());
        let shown = ends.into_iter().flat_map(|(node, ends)| {
            ends.each().map(move |(name, expires)| CertificateStatus {
                node,
                certificate: name.to_owned(),
                expires,
                days_left: certificates::days_left(expires, now),
            })
        });
        shown.collect()
    }
}

/// The nodes that were not removed.
fn present(state: &ClusterState) -> impl Iterator<Item = NodeId> {
    let nodes = state.nodes.values().filter(|node| !node.state.is_gone());
    nodes.map(|node| node.id)
}
