//! The arguments of a call: JSON with placeholders, such as `["{{key}}", {{int 1 100}}]`.

use std::fmt::Write as _;

use anyhow::{Context as _, bail, ensure};
use rand::distr::{Alphanumeric, SampleString as _};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

const TEXT_MAX: usize = 1 << 20;

/// The actors of one type: `PREFIX-0`, `PREFIX-1` and so on.
pub(super) struct Keys {
    pub(super) prefix: String,
    pub(super) count: u64,
}

enum Part {
    Literal(String),
    Key,
    RandomKey,
    Int(i64, i64),
    Text(usize),
    Uuid,
}

pub(super) struct Template(Vec<Part>);

fn placeholder(text: &str) -> Option<Part> {
    match Vec::from_iter(text.split_whitespace())[..] {
        ["key"] => Some(Part::Key),
        ["random-key"] => Some(Part::RandomKey),
        ["uuid"] => Some(Part::Uuid),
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
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let (mut parts, mut rest) = (Vec::new(), text);
        while let Some((mut before, (name, after))) = rest
            .split_once("{{")
            .and_then(|(before, rest)| Some((before, rest.split_once("}}")?)))
        {
            let Some(part) = placeholder(name) else {
                bail!(
                    "{{{{{name}}}}} is no placeholder. They are: key, random-key, uuid, int LEAST MOST, and text LENGTH up to {TEXT_MAX}"
                );
            };
            rest = after;
            // In a TOML array, a number can only be written with quotes.
            if let (Part::Int(..), Some(start), Some(end)) =
                (&part, before.strip_suffix('"'), after.strip_prefix('"'))
            {
                (before, rest) = (start, end);
            }
            parts.extend([Part::Literal(before.to_owned()), part]);
        }
        parts.push(Part::Literal(rest.to_owned()));
        let (template, mut sample) = (Self(parts), String::new());
        template.write(
            &mut sample,
            &Keys {
                prefix: "key".into(),
                count: 1,
            },
            0,
            &mut StdRng::seed_from_u64(0),
        );
        let wrong = || {
            format!("the arguments {text:.200} are no JSON array: write them as in '[1, \"{{{{key}}}}\"]'")
        };
        ensure!(
            serde_json::from_str::<serde_json::Value>(&sample)
                .with_context(wrong)?
                .is_array(),
            wrong()
        );
        Ok(template)
    }

    /// Appends the arguments for a call of the actor with this number.
    pub(super) fn write(&self, out: &mut String, keys: &Keys, key: u64, rng: &mut StdRng) {
        for part in &self.0 {
            let _never_fails = match part {
                Part::Literal(text) => out.write_str(text),
                Part::Key => write!(out, "{}-{key}", keys.prefix),
                Part::RandomKey => write!(out, "{}-{}", keys.prefix, rng.random_range(0..keys.count)),
                Part::Int(least, most) => write!(out, "{}", rng.random_range(*least..=*most)),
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
        let template = Template::parse(r#"["{{key}}", {"n":{{int 7 7}}}, "{{ int -2 -2 }}", "to {{random-key}}", 123456789012345678901]"#).unwrap();
        let (mut out, keys) = (
            String::new(),
            Keys {
                prefix: "k".into(),
                count: 1,
            },
        );
        template.write(&mut out, &keys, 5, &mut StdRng::seed_from_u64(1));
        assert_eq!(out, r#"["k-5", {"n":7}, -2, "to k-0", 123456789012345678901]"#);
        for wrong in [
            "1",
            "[{{key}}]",
            "[{{int 2 1}}]",
            r#"["{{kye}}"]"#,
            r#"["{{text 9999999}}"]"#,
        ] {
            assert!(Template::parse(wrong).is_err(), "{wrong}");
        }
    }
}
