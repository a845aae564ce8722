//! Names the route of a request, so that requests that differ only in their ids count together. Pure.
//!
//! Invariant: a request gets the same name throughout a run. The proxy does not know the patterns of a program's router.

use std::collections::{BTreeMap, BTreeSet};

/// The different words that may follow one prefix. Further ones are ids.
const WORDS_MAX: usize = 20;
/// The prefixes whose words are kept. After others, each segment is an id.
const PREFIXES_MAX: usize = 1000;
/// A longer segment is an id.
const WORD_BYTES_MAX: usize = 64;

/// The words that have followed each prefix of a name.
#[derive(Default)]
pub(super) struct Routes(BTreeMap<String, BTreeSet<String>>);

/// Whether a segment is short, and has no digit unless it is a version such as `v2`.
fn is_word(segment: &str) -> bool {
    let is_version = segment
        .strip_prefix('v')
        .is_some_and(|number| number.parse::<u8>().is_ok());
    segment.len() <= WORD_BYTES_MAX && (is_version || !segment.contains(|c: char| c.is_ascii_digit()))
}

impl Routes {
    /// As `PUT /accounts/*/bids/*`. The path has no query.
    pub(super) fn name(&mut self, method: &str, path: &str) -> String {
        let mut name = format!("{method} ");
        for segment in path.split('/').skip(1) {
            name.push('/');
            let is_kept = is_word(segment) && self.keeps(&name, segment);
            name.push_str(if is_kept { segment } else { "*" });
        }
        name
    }

    fn keeps(&mut self, prefix: &str, word: &str) -> bool {
        if self.0.len() >= PREFIXES_MAX && !self.0.contains_key(prefix) {
            return false;
        }
        let words = self.0.entry(prefix.to_owned()).or_default();
        if words.len() < WORDS_MAX {
            words.insert(word.to_owned());
        }
        words.contains(word)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_with_digits_and_words_beyond_the_first_twenty_are_ids() {
        let mut routes = Routes::default();
        assert_eq!(routes.name("GET", "/"), "GET /");
        assert_eq!(
            routes.name("PUT", "/v2/accounts/u7/bids/9f-c"),
            "PUT /v2/accounts/*/bids/*"
        );
        let mut name = |user: char| routes.name("GET", &format!("/users/{user}/cart"));
        assert_eq!(
            BTreeSet::from_iter(('a'..='z').map(&mut name)).len(),
            WORDS_MAX + 1
        );
        assert_eq!(['a', 'z'].map(name), ["GET /users/a/cart", "GET /users/*/cart"]);
    }
}
