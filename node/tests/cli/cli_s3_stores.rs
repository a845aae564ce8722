//! Backups in stores that lock, refuse, archive or delay. The store is a mock on loopback.

use std::process::Command;
use std::time::Duration;

use crate::cli_s3::{assert_fails, command, stdout_of};
use crate::cli_support::mock_s3::{Behaviour, MockS3};
use crate::cli_support::nodes::Nodes;
use crate::cli_support::{Running, wait_until};

const VERIFY: &str = "backup verify s3://backups";

struct Site {
    _node: Running,
    nodes: Nodes,
    store: MockS3,
}

impl Site {
    fn start() -> Self {
        let (nodes, store) = (Nodes::new(), MockS3::start());
        let node = nodes.start(1, "cluster.replicas = 1");
        nodes.wait_for(1, "/ready", 200, "ready");
        Self {
            _node: node,
            nodes,
            store,
        }
    }

    /// Changes an actor, and returns the command that backs it up.
    fn backup(&self, flags: &str) -> Command {
        assert_eq!(self.nodes.increment(1, "a").0, 200);
        let args = format!(
            "backup --to s3://backups --gateway {} {flags}",
            self.nodes.gateway(1)
        );
        command(self.store.port, args.trim_end(), &[])
    }

    fn spawn(&self, command: Command) -> Running {
        Running::start_command(command, self.nodes.dir.path().join("backup.log"))
    }

    /// Stores two cuts, each of which is too old for `--keep 1s` at the next one.
    fn store_old_cuts(&self) {
        for _ in 0..2 {
            succeeds(self.spawn(self.backup("")));
            std::thread::sleep(Duration::from_millis(1100));
        }
    }

    #[track_caller]
    fn assert_intact(&self, cuts: usize) {
        let said = stdout_of(self.store.port, VERIFY);
        assert!(said.contains(&format!("is intact: {cuts} cut")), "{said}");
    }
}

#[track_caller]
fn succeeds(mut command: Running) {
    assert_eq!(command.wait(), Some(0), "{}", command.stderr());
}

#[test]
fn stores_that_differ_take_a_backup_or_say_why_not() {
    let site = Site::start();
    for behaviour in [Behaviour::DemandsChecksums, Behaviour::RefusesChecksums] {
        site.store.set(behaviour);
        succeeds(site.spawn(site.backup("")));
    }
    site.store.set(Behaviour::IgnoresConditions);
    let warned = site.spawn(site.backup(""));
    wait_until("it warns", || warned.stderr().find("ignores If-None-Match"));
    succeeds(warned);
    let mut alone = site.backup("");
    alone.env("CLINCH_S3_SINGLE_WRITER", "true");
    succeeds(site.spawn(alone));
    site.assert_intact(4);
    site.store.set(Behaviour::Archived);
    assert_fails(
        command(site.store.port, VERIFY, &[]),
        1,
        "storage class (DEEP_ARCHIVE)",
    );
}

#[test]
fn store_without_conditions_keeps_the_cut_of_another_command() {
    let site = Site::start();
    site.store.set(Behaviour::IgnoresConditions);
    let mut first = site.spawn(site.backup("--follow --every 2s"));
    assert!(first.line().starts_with("stored cut 1"));
    first.signal(libc::SIGSTOP);
    succeeds(Running::start_command(
        site.backup(""),
        site.nodes.dir.path().join("second.log"),
    ));
    first.signal(libc::SIGCONT);
    assert_ne!(first.wait(), Some(0));
    assert!(
        first.stderr().contains("another command has written"),
        "{}",
        first.stderr()
    );
    site.assert_intact(site.store.count("cuts/"));
}

#[test]
fn refused_deletion_prevents_no_cut() {
    let site = Site::start();
    site.store_old_cuts();
    for (status, code) in [
        (400, "InvalidRequest"),
        (409, "FileImmutable"),
        (403, "AccessDenied"),
    ] {
        site.store.set(Behaviour::FailsDeletions(status, code));
        assert_fails(site.backup("--full --keep 1s"), 1, "retention rule");
    }
    site.assert_intact(5);
    let follow = site.spawn(site.backup("--follow --every 1s --keep 1s"));
    wait_until("it warns", || follow.stderr().find("old files remain"));
    let cuts = site.store.count("cuts/");
    wait_until("it goes on", || (site.store.count("cuts/") > cuts).then_some(()));
    site.store.set(Behaviour::Usual);
    wait_until("it deletes", || (site.store.count("cuts/5.") == 0).then_some(()));
}

#[test]
fn slow_deletion_delays_no_cut_and_is_repeated() {
    let site = Site::start();
    site.store_old_cuts();
    site.store.set(Behaviour::FailsDeletions(503, "SlowDown"));
    let backup = site.spawn(site.backup("--keep 1s"));
    assert!(backup.line().starts_with("stored cut 3"));
    wait_until("it tries again", || {
        (site.store.contents.lock().failed_deletions > 1).then_some(())
    });
    site.store.set(Behaviour::Usual);
    succeeds(backup);
    site.assert_intact(1);
}

#[test]
fn full_store_takes_the_cut_after_the_deletions() {
    let site = Site::start();
    site.store_old_cuts();
    site.store.set(Behaviour::Full);
    let backup = site.spawn(site.backup("--keep 1s"));
    wait_until("it waits", || backup.stderr().find("waiting until old cuts"));
    site.store.set(Behaviour::Usual);
    succeeds(backup);
    site.assert_intact(1);
}

#[test]
fn many_cuts_are_read_in_parallel_and_thinned_out() {
    let site = Site::start();
    for _ in 0..12 {
        succeeds(site.spawn(site.backup("")));
    }
    for (args, prefix) in [
        (VERIFY, "cuts/"),
        (VERIFY, "shards/"),
        ("backup ls s3://backups", "cuts/"),
    ] {
        site.store.set(Behaviour::CollectsReads(prefix, 12));
        stdout_of(site.store.port, args);
    }
    assert_fails(site.backup("--thin 1d"), 2, "1d:1h");
    std::thread::sleep(Duration::from_millis(1100));
    succeeds(site.spawn(site.backup("--full --thin 1s:10y")));
    site.assert_intact(2);
    assert_eq!(site.store.count("cuts/1."), 1);
}
