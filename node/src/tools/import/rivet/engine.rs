//! The HTTP API of a Rivet engine: its namespaces, pools, runners and actors.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use anyhow::Context as _;
use clinch::cli::extension::{Failure, Outcome, ResultExt as _, base_in};
use clinch_client::{HttpClient, Trust, percent_encode};
use clinch_types::{ActorError, text};
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::PoolKind;
use super::paging::Paging;
use crate::tools::import::Options;
use crate::tools::import::problem::{Problem, Result, retry};
use crate::tools::input;

/// An actor as the engine lists it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Actor {
    pub(crate) actor_id: String,
    #[serde(default)]
    pub(crate) namespace: String,
    pub(crate) name: String,
    key: Option<String>,
    #[serde(alias = "runner_name_selector")]
    pub(crate) pool: String,
    /// Only in Rivet 2.
    pub(crate) datacenter: Option<String>,
    /// Set if Rivet 2 has wanted to start it, and found no runner.
    pub(super) reschedule_ts: Option<i64>,
}

impl Actor {
    /// Rivet 3 lists a missing key as an empty text. The key without parts is `/`.
    pub(crate) fn key(&self) -> Option<&str> {
        self.key.as_deref().filter(|key| !key.is_empty())
    }
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            name,
            namespace,
            actor_id,
            ..
        } = self;
        let key = self
            .key()
            .map_or("without a key".to_owned(), |key| format!("{key:?}"));
        write!(f, "{name} {key} in namespace {namespace:?} ({actor_id})")
    }
}

pub(crate) struct Engine {
    pub(super) client: HttpClient,
    pub(super) trust: Trust,
    pub(super) timeout: Duration,
    pub(super) is_version_2: bool,
    namespace_in_url: Option<String>,
}

impl Engine {
    pub(in crate::tools::import) async fn connect(options: &Options) -> Outcome<Self> {
        let (url, timeout) = (base_in("--from", &options.from)?, options.remote.timeout());
        let mut trust = Trust::default();
        if let Some(file) = &options.from_ca_cert {
            let read =
                || Trust::from_pem(&input::read(file, input::SETTINGS_MIB)?).map_err(anyhow::Error::msg);
            trust = read()
                .with_context(|| format!("--from-ca-cert {}", file.display()))
                .usage()?;
        }
        let parsed = HttpClient::trusting(&trust, &url, None, timeout);
        let (base, namespace, token) = parsed.parts();
        let token = token
            .or(options.from_token.as_deref().map(text::setting))
            .filter(|token| !token.is_empty());
        if token.is_some_and(|token| !token.bytes().all(|byte| byte.is_ascii_graphic())) {
            return Err(Failure::usage(
                "the token of Rivet has a blank or a character that no header can hold: give only the token",
            ));
        }
        let client = HttpClient::trusting(&trust, base, token.map(str::to_owned), timeout);
        let namespace_in_url = (base != url && !namespace.is_empty()).then(|| namespace.to_owned());
        let first = options.namespace.first().or(namespace_in_url.as_ref());
        let path = first.map_or("/metadata".to_owned(), |namespace| path("/metadata", namespace));
        let metadata = client.request(Method::GET, &path, None).await.map_err(|error| {
            Problem::of_request(
                "Rivet",
                "RIVET_TOKEN",
                &ActorError {
                    message: error
                        .message
                        .replace("--ca-cert or CLINCH_CA_CERT", "--from-ca-cert"),
                    ..error
                },
            )
        })?;
        if metadata["runtime"] != "engine" {
            return Err(Failure::usage(format!(
                "--from {base} is no Rivet engine, its runtime is {}: give the endpoint that your runners connect to",
                metadata["runtime"]
            )));
        }
        let is_version_2 = metadata["version"]
            .as_str()
            .is_some_and(|version| version.starts_with("2."));
        Ok(Self {
            client,
            trust,
            timeout,
            is_version_2,
            namespace_in_url,
        })
    }

    /// Whether it lists an actor name only while a runner with that name is connected.
    pub(crate) fn forgets_names(&self) -> bool {
        !self.is_version_2
    }

    /// Those that the user has chosen, or else all.
    pub(crate) async fn namespaces(&self, chosen: &[String]) -> Outcome<BTreeSet<String>> {
        match (chosen, &self.namespace_in_url) {
            ([], Some(name)) => Ok([name.clone()].into()),
            ([], None) => self.ids("/namespaces?", ("namespaces", "name")).await,
            _ => Ok(chosen.iter().cloned().collect()),
        }
    }

    pub(crate) async fn actor_names(&self, namespace: &str) -> Outcome<BTreeSet<String>> {
        self.ids(&path("/actors/names", namespace), ("names", "")).await
    }

    /// Describes the runners of a namespace, if it has any.
    pub(crate) async fn runners(&self, namespace: &str) -> Outcome<Option<String>> {
        let (what, mut names) = match self.forgets_names() {
            true => ("actor names", self.actor_names(namespace).await?),
            false => ("pools", BTreeSet::new()),
        };
        if self.is_version_2 {
            for (list, pool) in [("envoys", "pool_name"), ("runners", "name")] {
                let page = self
                    .request(Method::GET, &path(&format!("/{list}"), namespace), None)
                    .await?;
                let connected = page[list]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .filter(|runner| runner["stop_ts"].is_null());
                names.extend(connected.filter_map(|runner| runner[pool].as_str().map(str::to_owned)));
            }
        }
        Ok((!names.is_empty()).then(|| format!("{what}: {}", Vec::from_iter(names).join(","))))
    }

    /// Passes on each actor that is not destroyed.
    pub(crate) async fn each_actor(
        &self,
        namespace: &str,
        name: &str,
        mut take: impl FnMut(Actor) -> Outcome,
    ) -> Outcome {
        let path = format!("{}&name={}", path("/actors", namespace), percent_encode(name));
        self.each(&path, ("actors", "actor_id"), |_, item| {
            if !item["destroy_ts"].is_null() {
                return Ok(());
            }
            let actor = Actor::deserialize(item).context("Rivet lists an actor in an unknown form")?;
            take(Actor {
                namespace: namespace.to_owned(),
                ..actor
            })
        })
        .await
    }

    /// How to read the actors of these pools, each with their datacenter.
    pub(crate) async fn pool_kinds(
        &self,
        namespace: &str,
        pools: BTreeSet<(String, Option<String>)>,
    ) -> Outcome<BTreeMap<String, PoolKind>> {
        let datacenters = BTreeSet::from_iter(pools.iter().filter_map(|(_, datacenter)| datacenter.as_ref()));
        if datacenters.len() > 1 {
            return Err(Failure::failed(format!(
                "namespace {namespace:?} has actors in the datacenters {datacenters:?}, and the import supports only one"
            )));
        }
        let mut kinds = BTreeMap::new();
        for (pool, datacenter) in pools {
            let kind = match datacenter.filter(|_| self.is_version_2) {
                Some(datacenter) => self.pool_kind(namespace, &pool, datacenter).await?,
                None => PoolKind::Pages,
            };
            kinds.insert(pool, kind);
        }
        Ok(kinds)
    }

    async fn pool_kind(&self, namespace: &str, pool: &str, datacenter: String) -> Outcome<PoolKind> {
        let query = format!(
            "{}&runner_name={}",
            path("/runner-configs", namespace),
            percent_encode(pool)
        );
        let answer = self.request(Method::GET, &query, None).await?;
        let settings = &answer["runner_configs"][pool]["datacenters"][&datacenter];
        let (route, body) = normal_pool(namespace, pool, &datacenter);
        let remedy = format!("send Rivet `PUT {route}` with the body {body}");
        if !settings["serverless"].is_null() {
            return Err(Failure::failed(format!(
                "pool {pool:?} of namespace {namespace:?} is serverless, so Rivet would run your code: keep its settings for a way back, and {remedy}"
            )));
        }
        Ok(
            match (settings.is_null(), settings["protocol_version"].is_null()) {
                (true, _) => PoolKind::Missing(remedy),
                (false, true) => PoolKind::Entries { datacenter },
                (false, false) => PoolKind::Pages,
            },
        )
    }

    pub(super) async fn request(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value> {
        let problem = |error| Problem::of_request(&format!("Rivet, {method} {path}"), "RIVET_TOKEN", &error);
        retry(async || {
            self.client
                .request(method.clone(), path, body)
                .await
                .map_err(problem)
        })
        .await
    }

    async fn ids(&self, path: &str, fields: (&str, &str)) -> Outcome<BTreeSet<String>> {
        let mut ids = BTreeSet::new();
        let add = |id: &str, _: &Value| {
            ids.insert(id.to_owned());
            Ok(())
        };
        self.each(path, fields, add).await?;
        Ok(ids)
    }

    /// Passes on the items of all pages. The member `list` of a page is an array of items with the member `id`, or without `id` a map.
    async fn each(
        &self,
        path: &str,
        (list, id): (&str, &str),
        mut take: impl FnMut(&str, &Value) -> Outcome,
    ) -> Outcome {
        let mut paging = Paging::new(self.is_version_2 && !id.is_empty());
        loop {
            let cursor = paging
                .cursor
                .as_deref()
                .map(|cursor| format!("&cursor={}", percent_encode(cursor)));
            let query = format!("{path}&limit={}{}", paging.limit, cursor.unwrap_or_default());
            let page = self.request(Method::GET, &query, None).await?;
            let items: Option<Vec<(&str, &Value)>> = match &page[list] {
                Value::Array(items) => items
                    .iter()
                    .map(|item| Some((item[id].as_str()?, item)))
                    .collect(),
                Value::Object(items) => Some(items.iter().map(|(id, item)| (id.as_str(), item)).collect()),
                _ => None,
            };
            let items = items.with_context(|| format!("Rivet lists its {list} in an unknown form"))?;
            items
                .iter()
                .filter(|(id, _)| paging.is_new(id))
                .try_for_each(|(id, item)| take(id, item))?;
            let ids = items.iter().map(|(id, _)| (*id).to_owned()).collect();
            if !paging.advance(ids, page["pagination"]["cursor"].as_str()) {
                return Ok(());
            }
        }
    }
}

pub(super) fn path(route: &str, namespace: &str) -> String {
    format!("{route}?namespace={}", percent_encode(namespace))
}

/// The path and the body that make a pool of Rivet 2 one whose runners connect by themselves.
pub(super) fn normal_pool(namespace: &str, pool: &str, datacenter: &str) -> (String, Value) {
    let route = format!("/runner-configs/{}", percent_encode(pool));
    (
        path(&route, namespace),
        serde_json::json!({ "datacenters": { datacenter: { "normal": {} } } }),
    )
}
