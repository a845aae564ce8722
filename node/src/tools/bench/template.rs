//! A part of a call, with placeholders, such as the arguments `["{{key}}", {{int 1 100}}]`.

use std::fmt::Write as _;

use anyhow::{Context as _, bail};
use rand::distr::{Alphanumeric, SampleString as _};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

const TEXT_MAX: usize = 1 << 20;

/// The actors of one type: `PREFIX-0`, `PREFIX-1` and so on.
pub(super) struct Keys {
    pub(super) prefix: String,
    pub(super) count: u64,
}

/// What the placeholders of one call are filled from.
pub(super) struct Draw<'a> {
    pub(super) keys: &'a Keys,
    /// The number of the called actor.
    pub(super) key: u64,
    /// The calls that all callers have begun before this one.
    pub(super) earlier: u64,
    pub(super) rng: &'a mut StdRng,
}

enum Part {
    Literal(String),
    Key,
    RandomKey,
    Int(i64, i64),
    /// The number of the first call.
    Seq(i64),
    Text(usize),
    Uuid,
}

pub(super) struct Template(Vec<Part>);

fn placeholder(text: &str) -> Option<Part> {
    match Vec::from_iter(text.split_whitespace())[..] {
        ["key"] => Some(Part::Key),
        ["random-key"] => Some(Part::RandomKey),
        ["uuid"] => Some(Part::Uuid),
        ["seq"] => Some(Part::Seq(1)),
        ["seq", first] => first.parse().ok().map(Part::Seq),
        ["int", least, most] => {
            let (least, most) = (least.parse().ok()?, most.parse().ok()?);
            (least <= most).then_some(Part::Int(least, most))
        }
        ["text", length] => length
            .parse()
            .ok()
            .filter(|length| *length <= TEXT_MAX)
            .map(Part::Text),
        _ => None,
    }
}

impl Template {
    pub(super) fn text(text: &str) -> anyhow::Result<Self> {
        Self::parse(text, false)
    }

    /// `what` names it in an error.
    pub(super) fn json(what: &str, text: &str) -> anyhow::Result<Self> {
        let template = Self::parse(text, true)?;
        serde_json::from_str::<serde_json::Value>(&template.sample()).with_context(|| {
            format!("{what} must be JSON, with quotes around texts as in '[1, \"{{{{key}}}}\"]', and not {text:.200}")
        })?;
        Ok(template)
    }

    fn parse(text: &str, is_json: bool) -> anyhow::Result<Self> {
        let (mut parts, mut rest) = (Vec::new(), text);
        while let Some((mut before, (name, after))) = rest
            .split_once("{{")
            .and_then(|(before, rest)| Some((before, rest.split_once("}}")?)))
        {
            let Some(part) = placeholder(name) else {
                bail!(
                    "{{{{{name}}}}} is no placeholder. They are: key, random-key, uuid, seq, seq FIRST, int LEAST MOST, and text LENGTH up to {TEXT_MAX}"
                );
            };
            rest = after;
            // In a TOML array, a number can only be written with quotes.
            if let (true, Part::Int(..) | Part::Seq(_), Some(start), Some(end)) =
                (is_json, &part, before.strip_suffix('"'), after.strip_prefix('"'))
            {
                (before, rest) = (start, end);
            }
            parts.extend([Part::Literal(before.to_owned()), part]);
        }
        parts.push(Part::Literal(rest.to_owned()));
        Ok(Self(parts))
    }

    /// Adds texts without placeholders at both ends.
    pub(super) fn between(mut self, before: &str, after: &str) -> Self {
        self.0.insert(0, Part::Literal(before.to_owned()));
        self.0.push(Part::Literal(after.to_owned()));
        self
    }

    /// The text of some call, to check its form.
    pub(super) fn sample(&self) -> String {
        self.filled(&mut Draw {
            keys: &Keys {
                prefix: "key".into(),
                count: 1,
            },
            key: 0,
            earlier: 0,
            rng: &mut StdRng::seed_from_u64(0),
        })
    }

    pub(super) fn filled(&self, draw: &mut Draw<'_>) -> String {
        let mut out = String::new();
        self.write(&mut out, draw);
        out
    }

    /// Replaces `out` by the text of a call.
    pub(super) fn write(&self, out: &mut String, draw: &mut Draw<'_>) {
        let (keys, key, earlier, rng) = (draw.keys, draw.key, draw.earlier, &mut *draw.rng);
        out.clear();
        for part in &self.0 {
            let _never_fails = match part {
                Part::Literal(text) => out.write_str(text),
                Part::Key => write!(out, "{}-{key}", keys.prefix),
                Part::RandomKey => write!(out, "{}-{}", keys.prefix, rng.random_range(0..keys.count)),
                Part::Int(least, most) => write!(out, "{}", rng.random_range(*least..=*most)),
                Part::Seq(first) => write!(out, "{}", i128::from(*first) + i128::from(earlier)),
                Part::Text(length) => out.write_str(&Alphanumeric.sample_string(rng, *length)),
                Part::Uuid => {
                    let hex = format!("{:032x}", rng.random::<u128>());
                    write!(
                        out,
                        "{}-{}-4{}-8{}-{}",
                        &hex[..8],
                        &hex[8..12],
                        &hex[13..16],
                        &hex[17..20],
                        &hex[20..]
                    )
                }
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_filled_and_all_else_stays() {
        let template = Template::json("it", r#"["{{key}}", {"n":{{int 7 7}}}, "{{ int -2 -2 }}", "to {{random-key}}", 123456789012345678901, "{{seq}}", "n{{seq 10}}"]"#).unwrap();
        let out = template.filled(&mut Draw {
            keys: &Keys {
                prefix: "k".into(),
                count: 1,
            },
            key: 5,
            earlier: 3,
            rng: &mut StdRng::seed_from_u64(1),
        });
        assert_eq!(
            out,
            r#"["k-5", {"n":7}, -2, "to k-0", 123456789012345678901, 4, "n13"]"#
        );
        for wrong in [
            "[{{seq one}}]",
            "[{{key}}]",
            "[{{int 2 1}}]",
            r#"["{{kye}}"]"#,
            r#"["{{text 9999999}}"]"#,
        ] {
            assert!(Template::json("it", wrong).is_err(), "{wrong}");
        }
    }
}
