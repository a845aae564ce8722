//! Requests whose answers are read into the types of `api::model`.
//!
//! Invariant: `--json` prints what the gateway has sent, also the members that this release does not know.

use std::ops::Deref;

use clinch_client::HttpClient;
use clinch_types::{ActorError, group};
use http::Method;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use clinch_server::internal::model::ClusterStatus;

/// A value with the JSON from which it was read. It is written as that JSON.
#[derive(Debug, Clone, Default)]
pub(crate) struct WithJson<T> {
    pub(crate) value: T,
    pub(crate) json: Value,
}

impl<T> Deref for WithJson<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for WithJson<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(deserializer)?;
        let value = T::deserialize(&json).map_err(D::Error::custom)?;
        Ok(Self { value, json })
    }
}

impl<T> Serialize for WithJson<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}

/// Reads the body of a successful response.
pub(crate) fn read<T: DeserializeOwned>(json: &Value) -> Result<T, ActorError> {
    T::deserialize(json).map_err(|error| {
        let message = format!(
            "the gateway has carried out the request, but its answer cannot be read ({error}): \
             use the program that its node runs"
        );
        ActorError::new(group::MESSAGE, "malformed", message)
    })
}

/// Typed requests of a client.
pub(crate) trait Ask {
    async fn ask<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<WithJson<T>, ActorError>;

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<WithJson<T>, ActorError> {
        self.ask(Method::GET, path, None).await
    }

    async fn cluster(&self) -> Result<WithJson<ClusterStatus>, ActorError> {
        self.get("/cluster").await
    }
}

impl Ask for HttpClient {
    async fn ask<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<WithJson<T>, ActorError> {
        let json = self.request(method, path, body).await?;
        Ok(WithJson {
            value: read(&json)?,
            json,
        })
    }
}
