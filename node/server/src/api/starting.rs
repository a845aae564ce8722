//! What the gateway answers while its node starts: it checks tokens, and says what the node waits for.

use std::future::ready;

use clinch_actor::Registry;
use clinch_gateway::{Backend, BoxFuture, GatewayCall, ListQuery, Listing, StreamBody};
use clinch_types::{ActorError, ActorId, CallError, CallReply, CallResponse, code, group};
use serde_json::{Value, json};

use super::auth::Tokens;
use crate::telemetry::scrape::Metrics;
use crate::telemetry::start_stage::Stage;

/// The backend of a node that starts.
pub(crate) struct Starting {
    pub(crate) stage: Stage,
    pub(crate) tokens: Tokens,
    pub(crate) registry: Registry,
    pub(crate) metrics: Metrics,
}

impl Starting {
    fn reason(&self) -> String {
        match self.stage.text().as_str() {
            "" => "this node is starting".to_owned(),
            stage => format!("this node is starting: {stage}"),
        }
    }

    fn refuse<T: Send + 'static, E: From<ActorError> + Send + 'static>(&self) -> BoxFuture<'_, Result<T, E>> {
        let error = ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, self.reason());
        Box::pin(ready(Err(error.into())))
    }
}

impl Backend for Starting {
    fn waits_for(&self) -> Option<String> {
        Some(self.reason())
    }

    fn ready(&self) -> Result<(), String> {
        Err(self.reason())
    }

    super::auth::token_methods!();

    fn metrics(&self) -> String {
        self.metrics.render("")
    }

    fn actor_names(&self) -> Vec<String> {
        self.registry.types().map(|t| t.name().to_owned()).collect()
    }

    // The gateway refuses requests for the rest, because of `waits_for`.

    fn call(&self, _: GatewayCall) -> BoxFuture<'_, CallResponse> {
        Box::pin(async { self.refuse::<CallReply, CallError>().await.into() })
    }

    fn exchange(
        &self,
        _: GatewayCall,
        _: Option<StreamBody>,
    ) -> BoxFuture<'_, Result<(CallReply, Option<StreamBody>), CallError>> {
        self.refuse()
    }

    fn list(&self, _: ListQuery) -> BoxFuture<'_, Result<Listing, CallError>> {
        self.refuse()
    }

    fn create_namespace(&self, _: String) -> BoxFuture<'_, Result<bool, ActorError>> {
        self.refuse()
    }

    fn inspector_token<'a>(
        &'a self,
        _: ActorId,
        _: Option<&'a str>,
    ) -> BoxFuture<'a, Result<[u8; 32], ActorError>> {
        self.refuse()
    }

    fn opens_inspector(&self, _: ActorId, _: &[u8; 32]) -> bool {
        false
    }

    fn draw(&self) -> u128 {
        0
    }

    fn actions(&self, _: &str) -> Vec<String> {
        Vec::new()
    }

    fn namespaces(&self) -> Vec<String> {
        Vec::new()
    }

    fn namespace_exists(&self, _: &str) -> bool {
        false
    }

    fn status(&self) -> Value {
        // In all releases, the cluster gives its reason to a joining node as text only.
        let is_disk_unknown = self.stage.text().contains(" replace-disk ");
        json!({ "formed": false, "awaitsReplaceDisk": is_disk_unknown })
    }
}
