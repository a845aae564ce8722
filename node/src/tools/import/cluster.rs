//! The cluster that the actors are imported into.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clinch::cli::extension::{Outcome, Remote};
use clinch_client::{HttpClient, percent_encode};
use clinch_runner::import::{Reservation, Reserve, Step};
use clinch_types::{ActorError, Key, code, codec, group};
use http::Method;
use serde_json::json;

use super::problem::{Problem, Result, retry};
use super::rivet::Actor;

pub(super) struct Cluster {
    client: HttpClient,
    /// The number of this run of the command.
    pub(super) run: u64,
}

impl Cluster {
    pub(super) async fn connect(remote: &Remote) -> Outcome<Self> {
        let aim = remote.aim()?;
        let client = HttpClient::trusting(&aim.trust, &aim.gateways[0], aim.token, remote.timeout());
        client.request(Method::GET, "/cluster", None).await?;
        Ok(Self {
            client,
            run: super::draw(),
        })
    }

    pub(super) async fn step<A: codec::Decode<()>>(&self, namespace: &str, step: &Step) -> Result<A> {
        self.send(namespace, step).await.map_err(problem)
    }

    /// The names of the TypeScript actors of a namespace. `None` if there is no such namespace.
    pub(super) async fn names(&self, namespace: &str) -> Result<Option<Vec<String>>> {
        retry(async || match self.send(namespace, &Step::Names).await {
            Err(error) if error.is(group::NAMESPACE, code::NOT_FOUND) => Ok(None),
            names => names.map(Some).map_err(problem),
        })
        .await
    }

    pub(super) async fn create_if_missing(&self, namespace: &str) -> Result {
        let body = json!({ "name": namespace });
        retry(async || {
            if self.names(namespace).await?.is_none() {
                self.client
                    .request(Method::PUT, "/namespaces", Some(&body))
                    .await
                    .map_err(problem)?;
            }
            let unknown = || {
                Problem::Unavailable(format!(
                    "Clinch does not know the new namespace {namespace:?} yet"
                ))
            };
            self.names(namespace).await?.map(drop).ok_or_else(unknown)
        })
        .await
    }

    pub(super) async fn reserve(&self, actor: &Actor, even_if_destroyed: bool) -> Result<Reservation> {
        let key = actor
            .key()
            .map_or_else(|| Key::new([&actor.actor_id]), Key::parse);
        let key = key.map_err(|error| {
            Problem::Refused(format!("{error}: move its data to an actor with a shorter key"))
        })?;
        let step = Step::Reserve(Reserve {
            origin: actor.actor_id.clone(),
            name: actor.name.clone(),
            key: key.escaped(),
            pool: actor.pool.clone(),
            run: self.run,
            even_if_destroyed,
        });
        self.step(&actor.namespace, &step).await
    }

    async fn send<A: codec::Decode<()>>(&self, namespace: &str, step: &Step) -> Result<A, ActorError> {
        let malformed =
            |error: codec::CodecError| ActorError::new(group::MESSAGE, "malformed", error.to_string());
        let body = json!(STANDARD.encode(codec::encode(step).map_err(malformed)?));
        let path = format!("/cluster/import/{}", percent_encode(namespace));
        let answer = self.client.request(Method::POST, &path, Some(&body)).await?;
        let bytes = answer.as_str().and_then(|text| STANDARD.decode(text).ok());
        codec::decode(&bytes.unwrap_or_default()).map_err(malformed)
    }
}

fn problem(error: ActorError) -> Problem {
    Problem::of_request("Clinch", "CLINCH_TOKEN", &error)
}
