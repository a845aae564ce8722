//! The tokens in the settings of a node: their kinds and hashes.
//!
//! Not here: checking the token of a request (`api::auth`).

use clinch_types::text;
use data_encoding::HEXLOWER_PERMISSIVE;
use serde::{Deserialize, Serialize};

/// One token that the gateway accepts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct TokenConfig {
    /// The scope of the token.
    pub kind: TokenKind,
    /// The only namespace that the token gives access to. Default: all.
    #[serde(default)]
    pub namespace: Option<String>,
    /// SHA-256 of the token, as 64 hexadecimal digits. The node does not know the token itself.
    pub sha256: Sha256,
}

/// The scope of a token. Up to `Admin`, each kind includes the permissions of the kinds before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TokenKind {
    /// Calls on actors; may be given to browsers.
    Publishable,
    /// Also listing and destroying actors.
    Secret,
    /// Also the administration of the cluster.
    Admin,
    /// Reading `/metrics`, and nothing else.
    Metrics,
    /// What `Secret` allows, and connecting as a runner of TypeScript actors. A runner sees all calls and states of its namespace.
    Runner,
}

/// A SHA-256 hash, written as 64 hexadecimal digits. Its `Debug` form does not show it: short tokens can be found by their hash.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Sha256(pub [u8; 32]);

impl std::fmt::Debug for Sha256 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Sha256(..)")
    }
}

impl Serialize for Sha256 {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&HEXLOWER_PERMISSIVE.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Sha256 {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let text = text::setting(&text);
        let digits = text.bytes().filter(u8::is_ascii_hexdigit).count();
        // The error does not show the text: it may be the token itself.
        let bad = || {
            serde::de::Error::custom(format!(
                "a sha256 must be exactly 64 hexadecimal digits, got {} characters with {digits} such digits",
                text.chars().count()
            ))
        };
        let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).map_err(|_| bad())?;
        bytes.try_into().map(Self).map_err(|_| bad())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_of_a_token_is_made_of_digits() {
        let read = |text: &str| serde_json::from_value::<Sha256>(text.into());
        let sound = "0f".repeat(32);
        assert_eq!(serde_json::to_value(read(&sound).unwrap()).unwrap(), sound);
        for (text, got) in [
            ("+f".repeat(32), "64 characters with 32"),
            ("0f".repeat(31), "62 characters with 62"),
            ("é".repeat(32), "32 characters with 0"),
        ] {
            let error = read(&text).unwrap_err().to_string();
            assert!(error.contains(got) && !error.contains(&text), "{error}");
        }
    }
}
