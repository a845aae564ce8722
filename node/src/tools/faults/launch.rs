//! The arguments with which the user's program becomes a node. Pure.

use std::net::SocketAddr;

const CONFIG: &str = "{{config}}";
const ADDRESS: &str = "{{address}}";
const PORT: &str = "{{port}}";

/// The words of `--args`, with their placeholders.
#[derive(Debug, Clone)]
pub(super) struct Launch(Vec<String>);

impl Launch {
    pub(super) fn parse(line: &str) -> Result<Self, String> {
        if line.contains(['"', '\'']) {
            return Err(
                "the words are split at blanks, without a shell: for quotes, give a script as --program"
                    .into(),
            );
        }
        let rest = line.replace(CONFIG, "").replace(ADDRESS, "").replace(PORT, "");
        if rest.contains(['{', '}']) {
            return Err(format!("the placeholders are {CONFIG}, {ADDRESS} and {PORT}"));
        }
        Ok(Self(line.split_whitespace().map(str::to_owned).collect()))
    }

    /// Whether the program listens at an address of its own, beside the gateway of its node.
    pub(super) fn has_server(&self) -> bool {
        self.0
            .iter()
            .any(|word| word.contains(ADDRESS) || word.contains(PORT))
    }

    /// The arguments for a node with this file, whose program is to listen at `server`.
    pub(super) fn words(&self, config: &str, server: SocketAddr) -> Vec<String> {
        // The path comes last, because it may have any text.
        let fill = |word: &String| {
            word.replace(ADDRESS, &server.to_string())
                .replace(PORT, &server.port().to_string())
                .replace(CONFIG, config)
        };
        self.0.iter().map(fill).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_filled_and_a_path_stays_one_word() {
        let launch = Launch::parse("serve {{config}}  --at={{address}} {{port}}").unwrap();
        assert_eq!(
            launch.words("/a b/{{port}}", ([127, 0, 0, 1], 80).into()),
            ["serve", "/a b/{{port}}", "--at=127.0.0.1:80", "80"]
        );
        assert!(launch.has_server() && !Launch::parse("").unwrap().has_server());
        for wrong in ["{{adress}}", "{config}", "'a b'"] {
            assert!(Launch::parse(wrong).is_err(), "{wrong}");
        }
    }
}
