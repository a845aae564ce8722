//! A few power cuts with the real log and the real store (see `jepsen_like_tests::power`).
//!
//! For more, run `cargo run -p jepsen-like-tests -- power-cuts --cuts 500`.

use std::path::Path;
use std::process::Command;

use jepsen_like_tests::power::can_record_sled;

/// On a disk, also where temporary files are in memory.
const DIR: &str = env!("CARGO_TARGET_TMPDIR");

/// Runs the test. Returns whether no cut lost data, and the output.
fn cut(args: &[&str]) -> (bool, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_jepsen-like-tests"))
        .args(["power-cuts", "--entries", "250", "--dir", DIR])
        .args(args)
        .output()
        .expect("the program of the tests runs");
    let said = [output.stdout, output.stderr].concat();
    (
        output.status.success(),
        String::from_utf8_lossy(&said).into_owned(),
    )
}

fn loses_nothing(args: &[&str]) {
    let (survived, said) = cut(&[args, &["--cuts", "12"]].concat());
    assert!(
        survived && said.contains("12 power cuts, 0 lost"),
        "{args:?}: {said}"
    );
}

/// Nodes do not use sled on other file systems.
fn assert_sled() {
    assert!(can_record_sled(Path::new(DIR)), "{DIR} is not on ext4 or XFS");
}

#[test]
fn g1_a_power_cut_at_any_moment_loses_nothing_acknowledged() {
    loses_nothing(&[]);
    loses_nothing(&["--large"]);
}

#[test]
fn g1_a_power_cut_loses_nothing_in_redb() {
    loses_nothing(&["--engine", "redb"]);
    loses_nothing(&["--engine", "redb", "--large"]);
}

#[test]
#[ignore = "needs the target folder on ext4 or XFS"]
fn g1_a_power_cut_in_a_migration_loses_nothing() {
    assert_sled();
    loses_nothing(&["--migrate", "--large"]);
}

#[test]
fn g1_a_first_start_that_was_killed_leaves_nothing_that_a_later_power_cut_loses() {
    // The first process ends between the write of the layout and its sync.
    let (survived, said) = cut(&["--cuts", "12", "--seed", "13959978225127786609"]);
    assert!(survived, "{said}");
}

#[test]
fn g1_power_cut_leaves_a_node_that_starts_with_all_answered_writes() {
    let (survived, said) = cut(&["--node", "--cuts", "3"]);
    assert!(survived, "{said}");
    assert!(said.contains("3 power cuts, 0 lost"), "{said}");
}

#[test]
#[cfg(feature = "planted")]
fn a_log_that_answers_without_a_sync_is_found_out_by_a_power_cut() {
    let (survived, said) = cut(&["--cuts", "12", "--bug", "no-sync"]);
    assert!(
        !survived && said.contains("was acknowledged, the log ends at"),
        "{said}"
    );
}

#[test]
#[cfg(feature = "planted")]
#[ignore = "needs the target folder on ext4 or XFS"]
fn sled_without_its_flag_is_found_out_by_a_power_cut() {
    assert_sled();
    let (survived, said) = cut(&["--cuts", "30", "--bug", "sled-without-flag"]);
    assert!(!survived && said.contains("after event"), "{said}");
}
