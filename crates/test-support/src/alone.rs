//! Gives a test a process of its own. `cargo test` runs all tests of a program in one, which spoils a measurement of its memory.

use std::process::Command;

const INSIDE: &str = "TEST_IS_ALONE";

/// Runs the calling test in a new process, and returns true. In that process it returns false, and the test goes on.
///
/// # Panics
/// If the test fails there.
#[must_use]
pub fn has_run_alone() -> bool {
    if std::env::var_os(INSIDE).is_some() {
        return false;
    }
    let thread = std::thread::current();
    let test = thread.name().expect("a test's thread has its name");
    let mut again = Command::new(std::env::current_exe().expect("the test knows its own path"));
    again.args(["--exact", test]).env(INSIDE, "1");
    let output = again.output().expect("the test can start itself");
    let said = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && said.contains(" 1 passed"),
        "{said}{errors}"
    );
    true
}
