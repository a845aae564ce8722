//! The release of Clinch in this program. `build.rs` finds its commit.

use clinch_types::codec::{Decode, Encode};

/// What `--version` prints after the name of the program.
pub const VERSION: &str = concat!(
    env!("CARGO_PKG_VERSION"),
    " (commit ",
    env!("RELEASE_COMMIT"),
    ")"
);

/// The release that a node runs: the answer to the request `RELEASE`.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct Release {
    pub(crate) version: String,
    pub(crate) commit: Option<String>,
}

impl Release {
    pub(crate) fn own() -> Self {
        let commit = env!("RELEASE_COMMIT");
        Self {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: (commit != "unknown").then(|| commit.to_owned()),
        }
    }
}
