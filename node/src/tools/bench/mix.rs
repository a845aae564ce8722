//! What a benchmark calls and listens to: from its arguments, or from a file.

use std::collections::BTreeMap;
use std::num::{NonZeroU16, NonZeroU32};
use std::path::Path;

use anyhow::{Context as _, ensure};
use clinch_client::percent_encode;
use clinch_types::text;
use serde::Deserialize;

use super::Args;
use super::request::{Request, Server};
use super::template::Keys;
use crate::tools::input;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    call: Vec<CallEntry>,
    listen: Vec<ListenEntry>,
}

/// An action, or a URL. The arguments, the input and the body are values, or their JSON as a text.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct CallEntry {
    r#type: Option<String>,
    action: Option<String>,
    args: Option<toml::Value>,
    input: Option<toml::Value>,
    url: Option<String>,
    method: Option<String>,
    headers: Vec<String>,
    body: Option<toml::Value>,
    weight: Option<f64>,
    keys: Option<NonZeroU32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ListenEntry {
    r#type: String,
    event: String,
    input: Option<toml::Value>,
    connections: NonZeroU16,
    keys: Option<NonZeroU32>,
}

pub(super) struct Call {
    /// Type and action, or method and URL.
    pub(super) name: String,
    pub(super) request: Request,
    /// The place of its server in [`Mix::servers`].
    pub(super) server: usize,
    pub(super) keys: Keys,
    pub(super) weight: f64,
}

pub(super) struct Listen {
    pub(super) name: String,
    pub(super) request: Request,
    pub(super) keys: Keys,
    pub(super) event: String,
    pub(super) connections: u16,
}

pub(super) struct Mix {
    pub(super) calls: Vec<Call>,
    pub(super) listens: Vec<Listen>,
    /// Those of the calls. Each caller has a connection to each one.
    pub(super) servers: Vec<Server>,
}

fn read(path: &Path) -> anyhow::Result<File> {
    let file: File =
        toml::from_str(&text::decode(&input::read(path, input::SETTINGS_MIB)?)?).map_err(|error| {
            anyhow::anyhow!("{error}The sections are [[call]] and [[listen]], and placeholders need quotes")
        })?;
    ensure!(
        !file.call.is_empty(),
        "it needs a section [[call]] with `type` and `action`, or with `url`"
    );
    Ok(file)
}

/// A date or a time becomes its text, as in the JSON of JavaScript.
fn json_of(value: toml::Value) -> anyhow::Result<serde_json::Value> {
    match value {
        toml::Value::Datetime(time) => Ok(time.to_string().into()),
        toml::Value::Array(items) => items.into_iter().map(json_of).collect(),
        toml::Value::Table(table) => table
            .into_iter()
            .map(|(name, value)| Ok((name, json_of(value)?)))
            .collect(),
        toml::Value::Float(number) if !number.is_finite() => {
            anyhow::bail!("the value {number} has no form in JSON: give a finite number")
        }
        other => Ok(serde_json::to_value(other)?),
    }
}

/// The JSON of a value. A text is JSON already.
fn text_of(value: Option<&toml::Value>) -> anyhow::Result<Option<String>> {
    Ok(match value {
        None => None,
        Some(toml::Value::String(json)) => Some(json.clone()),
        Some(other) => Some(json_of(other.clone())?.to_string()),
    })
}

/// What the requests to actors share.
struct Actors<'a> {
    /// The path at which the gateway is mounted.
    base: &'a str,
    namespace: &'a str,
    pool: &'a str,
    /// By type, because any request to an actor may be the one that creates it.
    inputs: BTreeMap<&'a str, String>,
}

impl Actors<'_> {
    fn request(&self, actor: &str, below: &str, args: Option<&str>) -> anyhow::Result<Request> {
        let [name, namespace, pool] = [actor, self.namespace, self.pool].map(percent_encode);
        let path = format!(
            "{}/gateway/{name}/{below}?rvt-namespace={namespace}&rvt-method=getOrCreate&rvt-runner={pool}&rvt-key=",
            self.base
        );
        Request::to_actor(
            &path,
            args.unwrap_or("[]"),
            self.inputs.get(actor).map(String::as_str),
        )
    }
}

impl File {
    fn of(args: &Args) -> anyhow::Result<Self> {
        if let Some(path) = &args.mix {
            return read(path).with_context(|| path.display().to_string());
        }
        let call = CallEntry {
            r#type: args.actor.clone(),
            action: args.action.clone(),
            args: args.args.clone().map(Into::into),
            input: args.input.clone().map(Into::into),
            url: args.url.clone(),
            method: args.method.clone(),
            headers: args.headers.clone(),
            body: args.body.clone().map(Into::into),
            ..CallEntry::default()
        };
        Ok(Self {
            call: vec![call],
            listen: Vec::new(),
        })
    }

    fn inputs(&self) -> anyhow::Result<BTreeMap<&str, String>> {
        let calls = self
            .call
            .iter()
            .filter_map(|call| Some((call.r#type.as_deref()?, &call.input)));
        let listens = self
            .listen
            .iter()
            .map(|listen| (listen.r#type.as_str(), &listen.input));
        let mut inputs = BTreeMap::new();
        for (actor, input) in calls.chain(listens) {
            if let Some(json) = text_of(input.as_ref())? {
                let first = inputs.entry(actor).or_insert_with(|| json.clone());
                ensure!(
                    *first == json,
                    "the type {actor:?} has two inputs: give one, which holds for all its sections"
                );
            }
        }
        Ok(inputs)
    }
}

impl CallEntry {
    /// Its name and its request.
    fn request(&self, actors: &Actors<'_>) -> anyhow::Result<(String, Request)> {
        let (args, body) = (text_of(self.args.as_ref())?, text_of(self.body.as_ref())?);
        let is_for_actor = args.is_some() || self.input.is_some();
        let is_for_url = body.is_some() || self.method.is_some() || !self.headers.is_empty();
        match (&self.r#type, &self.action, &self.url) {
            (Some(actor), Some(action), None) if !is_for_url => {
                let name = text::visible(&format!("{actor}.{action}")).into_owned();
                let below = format!("action/{}", percent_encode(action));
                let request = actors
                    .request(actor, &below, args.as_deref())
                    .context(name.clone())?;
                Ok((name, request))
            }
            (None, None, Some(url)) if !is_for_actor => {
                let request = Request::to_url(url, self.method.as_deref(), &self.headers, body.as_deref())?;
                // A query may have a secret.
                let shown = text::visible(url.split('?').next().unwrap_or_default());
                Ok((format!("{} {shown}", request.method), request))
            }
            _ => anyhow::bail!(
                "a call has either `type` and `action`, perhaps with `args` and `input`, or `url`, perhaps with `method`, `headers` and `body`"
            ),
        }
    }
}

impl Mix {
    /// `base` is the path at which the gateway is mounted.
    pub(super) fn of(args: &Args, base: &str, namespace: &str) -> anyhow::Result<Self> {
        let file = File::of(args)?;
        let actors = Actors {
            base,
            namespace,
            pool: &args.pool,
            inputs: file.inputs()?,
        };
        let keys = |own: Option<NonZeroU32>| Keys {
            prefix: args.prefix.clone(),
            count: own.map_or(args.keys, NonZeroU32::get).into(),
        };
        let (mut calls, mut listens, mut servers) = (Vec::new(), Vec::new(), Vec::<Server>::new());
        for entry in &file.call {
            let ((name, request), weight) = (entry.request(&actors)?, entry.weight.unwrap_or(1.0));
            ensure!(
                weight > 0.0 && weight <= 1e9,
                "the weight of {name} is {weight}: it must be above 0, and at most 1e9"
            );
            let server = servers
                .iter()
                .position(|known| *known == request.server)
                .unwrap_or(servers.len());
            if server == servers.len() {
                servers.push(request.server.clone());
            }
            calls.push(Call {
                name,
                request,
                server,
                keys: keys(entry.keys),
                weight,
            });
        }
        for entry in &file.listen {
            let name = text::visible(&format!("{}.{}", entry.r#type, entry.event)).into_owned();
            listens.push(Listen {
                request: actors
                    .request(&entry.r#type, "connect", None)
                    .context(name.clone())?,
                name,
                keys: keys(entry.keys),
                event: entry.event.clone(),
                connections: entry.connections.get(),
            });
        }
        Ok(Self {
            calls,
            listens,
            servers,
        })
    }

    /// The first origin, if all requests have whole URLs.
    pub(super) fn origin_without_gateway(&self) -> Option<&str> {
        let has_only_origins = self
            .servers
            .iter()
            .all(|server| matches!(server, Server::Origin(_)));
        match self.servers.first() {
            Some(Server::Origin(origin)) if has_only_origins && self.listens.is_empty() => {
                Some(origin.as_str())
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_of_a_mix_become_texts() {
        let json = |text| {
            json_of(toml::from_str(text).unwrap())
                .map(|json| json.to_string())
                .ok()
        };
        assert_eq!(
            json("a = [1, 2026-05-01, { b = 07:30:00 }]").unwrap(),
            r#"{"a":[1,"2026-05-01",{"b":"07:30:00"}]}"#
        );
        assert_eq!(json("a = nan"), None);
    }

    #[test]
    fn type_has_one_input() {
        let inputs = |second: &str| {
            let text = format!("[[call]]\ntype = 'a'\ninput = {{ n = 1 }}\n[[call]]\ntype = 'a'\n{second}");
            let file: File = toml::from_str(&text).unwrap();
            file.inputs().ok().map(|inputs| inputs["a"].clone())
        };
        assert_eq!(inputs("").as_deref(), Some(r#"{"n":1}"#));
        assert_eq!(inputs("input = 2"), None);
    }
}
