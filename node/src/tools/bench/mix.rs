//! What a benchmark calls and listens to: from its arguments, or from a file.

use std::num::{NonZeroU16, NonZeroU32};
use std::path::Path;

use anyhow::{Context as _, ensure};
use clinch_client::percent_encode;
use clinch_types::text;
use serde::Deserialize;

use super::Args;
use super::template::{Keys, Template};
use crate::tools::input;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    call: Vec<CallEntry>,
    listen: Vec<ListenEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CallEntry {
    r#type: String,
    action: String,
    /// An array, or its JSON as a text.
    args: Option<toml::Value>,
    weight: Option<f64>,
    keys: Option<NonZeroU32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ListenEntry {
    r#type: String,
    event: String,
    connections: NonZeroU16,
    keys: Option<NonZeroU32>,
}

pub(super) struct Call {
    /// Type and action.
    pub(super) name: String,
    /// The path and the query, up to the number of the key.
    pub(super) path: String,
    pub(super) keys: Keys,
    pub(super) args: Template,
    pub(super) weight: f64,
}

pub(super) struct Listen {
    pub(super) name: String,
    pub(super) path: String,
    pub(super) keys: Keys,
    pub(super) event: String,
    pub(super) connections: u16,
}

pub(super) struct Mix {
    pub(super) calls: Vec<Call>,
    pub(super) listens: Vec<Listen>,
}

fn read(path: &Path) -> anyhow::Result<File> {
    let file: File =
        toml::from_str(&text::decode(&input::read(path, input::SETTINGS_MIB)?)?).map_err(|error| {
            anyhow::anyhow!("{error}The sections are [[call]] and [[listen]], and placeholders need quotes")
        })?;
    ensure!(
        !file.call.is_empty(),
        "it needs a section [[call]] with `type` and `action`"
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
            anyhow::bail!("the argument {number} has no form in JSON: give a finite number")
        }
        other => Ok(serde_json::to_value(other)?),
    }
}

impl Mix {
    /// `base` is the path at which the gateway is mounted.
    pub(super) fn of(args: &Args, base: &str, namespace: &str) -> anyhow::Result<Self> {
        let mut file = args
            .mix
            .as_ref()
            .map(|path| read(path).with_context(|| path.display().to_string()))
            .transpose()?
            .unwrap_or_default();
        if let Some((r#type, action)) = args.actor.clone().zip(args.action.clone()) {
            file.call.push(CallEntry {
                r#type,
                action,
                args: args.args.clone().map(Into::into),
                weight: None,
                keys: None,
            });
        }
        let [namespace, pool] = [namespace, &args.pool].map(percent_encode);
        let path = |actor: &str, below: &str| {
            format!(
                "{base}/gateway/{}/{below}?rvt-namespace={namespace}&rvt-method=getOrCreate&rvt-runner={pool}&rvt-key={}-",
                percent_encode(actor),
                args.prefix
            )
        };
        let keys = |own: Option<NonZeroU32>| Keys {
            prefix: args.prefix.clone(),
            count: own.map_or(args.keys, NonZeroU32::get).into(),
        };
        let call = |entry: CallEntry| {
            let (name, weight) = (
                text::visible(&format!("{}.{}", entry.r#type, entry.action)).into_owned(),
                entry.weight.unwrap_or(1.0),
            );
            ensure!(
                weight > 0.0 && weight <= 1e9,
                "the weight of {name} is {weight}: it must be above 0, and at most 1e9"
            );
            let json = match entry.args {
                None => "[]".to_owned(),
                Some(toml::Value::String(json)) => json,
                Some(array) => json_of(array).context(name.clone())?.to_string(),
            };
            Ok(Call {
                path: path(
                    &entry.r#type,
                    &format!("action/{}", percent_encode(&entry.action)),
                ),
                keys: keys(entry.keys),
                args: Template::parse(&json).context(name.clone())?,
                name,
                weight,
            })
        };
        let listen = |entry: ListenEntry| Listen {
            name: text::visible(&format!("{}.{}", entry.r#type, entry.event)).into_owned(),
            path: path(&entry.r#type, "connect"),
            keys: keys(entry.keys),
            event: entry.event,
            connections: entry.connections.get(),
        };
        Ok(Self {
            calls: file.call.into_iter().map(call).collect::<anyhow::Result<_>>()?,
            listens: file.listen.into_iter().map(listen).collect(),
        })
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
}
