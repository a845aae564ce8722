//! Exports and imports among the operations of a fault test. Only for the tests of Clinch itself.

use std::io::Cursor;
use std::time::Duration;

use clinch_shard::images::{Name, Reply};
use clinch_types::{ActorError, CallError, Key};
use futures_util::future::BoxFuture;

use super::TestClient;
use super::plan::CALL_MAX;
use crate::images::export::{self, Wanted};
use crate::images::import::{Image, Options};
use crate::images::{Owners, Request};

impl<L: Send> Owners for TestClient<L> {
    fn send<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<Reply, ActorError>> {
        Box::pin(async {
            request
                .route(self.router(), CALL_MAX)
                .await
                .map_err(CallError::into_actor_error)
        })
    }

    fn draw_ticket(&self) -> u128 {
        self.random(0..u64::MAX).into()
    }

    /// Shorter than some faults, so that some imports are abandoned.
    fn patience(&self) -> Duration {
        CALL_MAX
    }
}

/// An error of the cluster fails only the operation.
fn of_operation(error: anyhow::Error) -> anyhow::Error {
    match error.downcast::<ActorError>() {
        Ok(error) => clinch_actor::Error::from(error).into(),
        Err(other) => other,
    }
}

#[doc(hidden)]
impl<L: Send> TestClient<L> {
    /// The image of an actor in the namespace `default`.
    pub async fn export(&self, actor_type: &str, key: &str) -> anyhow::Result<Vec<u8>> {
        let name = Name {
            namespace: "default".to_owned(),
            actor_type: actor_type.to_owned(),
            key: Key::parse(key)?,
        };
        let mut image = Vec::new();
        export::live(self, &[Wanted::exactly(name)], usize::MAX, &mut image)
            .await
            .map_err(of_operation)?;
        Ok(image)
    }

    /// Replaces the actors of an image.
    pub async fn import(&self, image: &[u8]) -> anyhow::Result<()> {
        let options = Options {
            fork_as: None,
            replaces: true,
        };
        Image::open(Cursor::new(image))?
            .import(self, &options, &mut Vec::new())
            .await
            .map_err(of_operation)
    }
}
