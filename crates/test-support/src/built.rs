//! Where Cargo has put what it has built.

use std::path::{Path, PathBuf};

/// The folder of the running program's profile, such as `target/debug`. It has the programs, and the examples in `examples`.
///
/// # Panics
/// When the program is not in a target folder.
pub fn profile_folder() -> PathBuf {
    let program = std::env::current_exe().expect("the test knows its own path");
    let is_profile = |folder: &&Path| folder.join("build").is_dir();
    let folder = program.ancestors().find(is_profile);
    folder.expect("the test is in a target folder").to_owned()
}
