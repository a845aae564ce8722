//! Paths in settings: relative to the folder of the configuration, without stray quotes and blanks around them, and
//! with `~` for the home folder.
//!
//! Invariant: a node finds its existing data. Earlier releases took a path literally, so a folder may have a stray
//! character in its name. Such a folder is used while the cleaned path does not exist. If both exist, the path is
//! refused.

use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use clap::builder::{PathBufValueParser, TypedValueParser};
use clinch_types::{pem, text};

/// A file that every data directory has from the node's first start on.
const DATA: &str = "node.meta";

/// Parses paths on the command line. It expands `~`, because a shell does not in `--dir=~/data`.
pub fn argument() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().map(|path| {
        if path.exists() {
            path
        } else {
            text::at_home(&path, std::env::home_dir())
        }
    })
}

/// The path that this setting or variable names.
///
/// # Errors
/// When the text is not a path, or when both the literal and the cleaned path exist.
pub(super) fn resolve(setting: &str, typed: &str, folder: &Path) -> anyhow::Result<String> {
    ensure!(
        !pem::is_pem(typed),
        "{setting} must be a path, but its value is a certificate or key: write that to a file and give the path of the file"
    );
    let bare = Path::new(text::setting(typed));
    let home = text::at_home(bare, std::env::home_dir());
    let (literal, meant) = (folder.join(typed), folder.join(home));
    let is_used = |path: &Path| {
        if setting
            .to_ascii_lowercase()
            .replace('_', "-")
            .ends_with("data-dir")
        {
            path.join(DATA).exists()
        } else {
            path.exists()
        }
    };
    let path = match literal != meant && is_used(&literal) {
        false => meant,
        true if is_used(&meant) => bail!(
            "{setting} is {typed:?}, and both {literal:?} and {meant:?} exist: remove or rename the wrong one, then write \
             the path of the right one without quotes or blanks around it"
        ),
        true => {
            crate::warn!(
                "{setting} is {typed:?}: the existing {literal:?} is used, because {meant:?} does not exist"
            );
            literal
        }
    };
    let path = path.into_os_string().into_string();
    path.map_err(|path| anyhow::anyhow!("the path {} is not UTF-8", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_that_was_meant_is_found_and_data_under_a_name_taken_to_the_letter_too() {
        let dir = tempfile::tempdir().unwrap();
        let (meant, literal) = (dir.path().join("data"), dir.path().join("data\r"));
        let found = || resolve("data-dir", "data\r", dir.path()).map(PathBuf::from);
        assert_eq!(found().unwrap(), meant);
        // An empty folder has no data to lose.
        std::fs::create_dir(&literal).unwrap();
        assert_eq!(found().unwrap(), meant);
        std::fs::write(literal.join(DATA), "").unwrap();
        assert_eq!(found().unwrap(), literal);
        std::fs::create_dir(&meant).unwrap();
        std::fs::write(meant.join(DATA), "").unwrap();
        let said = found().unwrap_err().to_string();
        assert!(
            said.contains("data-dir") && said.contains("data\\r") && said.contains("move"),
            "{said}"
        );
    }

    #[test]
    fn a_key_where_its_path_belongs_is_not_shown() {
        let error = resolve("http.key", "-----BEGIN PRIVATE KEY-----\nsesame", Path::new("/")).unwrap_err();
        let said = format!("{error:#} {error:?}");
        assert!(said.contains("http.key") && !said.contains("sesame"), "{said}");
    }
}
