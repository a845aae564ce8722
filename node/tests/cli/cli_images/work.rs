//! Pending work, pauses and undo files.

use super::*;
use crate::cli_support::wait_until;

impl Site {
    fn said(&self, line: &str) -> String {
        text(&self.output(line, 0).stderr)
    }

    /// Runs a command, and returns the one that undoes it.
    pub(super) fn undo_of(&self, line: &str) -> String {
        self.said(line)
            .lines()
            .find_map(|line| line.strip_prefix("  clinch "))
            .unwrap()
            .to_owned()
    }

    fn until_steps(&self, key: &str, steps: &[&str]) {
        wait_until("the steps", || {
            (self.json(&format!("call purchase {key} steps")) == json!(steps)).then_some(())
        });
    }
}

#[test]
fn pending_work_is_listed_and_is_dropped_or_repaired_in_a_pause() {
    let site = Site::new();
    site.json("call purchase a start [600000]");
    site.until_steps("a", &["reserve", "charge"]);
    site.json("export purchase a --to a.image");
    site.refuses("import a.image --replace", 1, "pending: workflow fulfil, running");
    site.json("import a.image --as dropped --drop-pending-work");
    site.json("import a.image --replace --paused");
    site.refuses("call purchase a steps", 1, "is paused");
    assert!(text(&site.output("status", 0).stdout).contains("1 actor paused (purchase a"));
    let count = |status: &str| {
        text(
            &site
                .output(&format!("workflows ls --count --status {status}"), 0)
                .stdout,
        )
    };
    for (command, status, runs) in [
        ("discard", "failed", "2"),
        ("retry", "running", "1"),
        ("cancel", "undoing", "1"),
    ] {
        site.output(&format!("workflows {command} purchase a"), 0);
        assert_eq!(count(status).trim(), runs, "{command}");
    }
    site.output("namespaces resume default", 0);
    site.until_steps("a", &["reserve", "charge", "refund", "release"]);
    site.until_steps("dropped", &["reserve", "charge"]);
    wait_until("the end", || (count("cancelled").trim() == "1").then_some(()));

    let repeats = "these steps run again:\n  reserve\n  charge\n";
    site.fails(
        "workflows retry purchase dropped --dry-run",
        0,
        "fulfil continues where",
    );
    site.fails("workflows retry purchase dropped --new-run --dry-run", 0, repeats);
    site.fails(
        "workflows retry purchase a --continue-only",
        1,
        "`on_failure` have run",
    );
    site.fails("workflows retry purchase a", 1, "--yes allows that");
    assert_eq!(count("running").trim(), "0");
    site.fails("workflows retry purchase a --yes", 0, repeats);
    site.until_steps("a", &["reserve", "charge"]);
}

#[test]
fn default_namespace_goes_back_with_one_command_which_can_be_undone() {
    let site = Site::new();
    site.output("namespaces create other", 0);
    let add = |by: u32| {
        ["a", "b --namespace other"].map(|key| site.json(&format!("call counter {key} increment [{by}]")))
    };
    add(1);
    site.output("backup --to backup", 0);
    add(1);
    site.json("call counter late increment [5]");
    site.fails(
        "namespaces restore default --from backup",
        1,
        "nothing was changed",
    );
    let undo = site.undo_of("namespaces restore default --from backup --yes --paused");
    site.refuses("call counter a getCount", 1, "is paused");
    site.output("namespaces resume default", 0);
    assert_eq!(add(0), [1, 2]);
    assert_eq!(site.json("call counter late getCount"), 0);
    site.output(&undo, 0);
    assert_eq!(add(0), [2, 2]);
    assert_eq!(site.json("call counter late getCount"), 5);
}

#[test]
fn actors_of_an_import_share_commits_and_the_undo_of_a_killed_one_touches_only_the_replaced() {
    const ACTORS: u64 = 200;
    let site = Site::new();
    let add = |by: u32| {
        let query = "rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default";
        let url = format!(
            "{}/gateway/counter/action/increment?{query}&rvt-key=[1-{ACTORS}]",
            site.gateway
        );
        let (_, bodies) = curl(&[&url, "-d", &json!({ "args": [by] }).to_string()]);
        let output = |body: &str| {
            serde_json::from_str::<Value>(body).unwrap()["output"]
                .as_u64()
                .unwrap()
        };
        Vec::from_iter(bodies.split("\n200").map(output))
    };
    let commits = || {
        let (_, metrics) = curl(&[&format!("{}/metrics", site.gateway)]);
        let counts = metrics
            .lines()
            .filter(|line| line.starts_with("clinch_shard_batch_turns_count"));
        counts
            .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
            .sum::<u64>()
    };
    add(1);
    site.write("list", site.output("actors find counter --json", 0).stdout);
    site.json("export --list list --to image");
    add(10);
    let [image, undo] = ["image", "undo"].map(|file| site.dir.path().join(file).display().to_string());
    let mut command = clinch(&[
        "actors",
        "import",
        &image,
        "--replace",
        "--undo-to",
        &undo,
        "--gateway",
        &site.gateway,
    ]);
    let mut command = command.stderr(std::process::Stdio::null()).spawn().unwrap();
    // An actor begins only when all but 31 of those before it are replaced.
    let saved = |journal: Vec<u8>| journal.windows(8).filter(|bytes| *bytes == b"CLINCHIM").count();
    while std::fs::read(&undo).map_or(0, saved) <= 32 {
        assert!(command.try_wait().unwrap().is_none());
        std::thread::yield_now();
    }
    command.kill().and_then(|()| command.wait()).unwrap();
    let before = add(100);
    assert!(before.contains(&101) && before.contains(&111), "{before:?}");
    site.json("import undo --replace");
    assert_eq!(
        add(0),
        Vec::from_iter(before.iter().map(|count| if *count == 101 { 11 } else { 111 }))
    );

    let before = commits();
    site.json("import image --replace");
    let commits = commits() - before;
    assert!(
        (1..2 * ACTORS).contains(&commits),
        "an actor alone takes three: {commits}"
    );
    assert_eq!(add(0), [1; ACTORS as usize]);
}

#[test]
fn mistyped_input_gets_a_warning_and_replacements_have_an_undo() {
    let site = Site::new();
    site.json("call counter a increment [1]");
    site.json("call counter b increment [2]");
    for (search, warning) in [
        (
            "actors find counter --where cuont<0",
            "no searched actor has the path",
        ),
        ("actors find counter --where count<1,000", "different types"),
        ("workflows ls --workflow fulfill", "check its spelling"),
    ] {
        site.fails(&format!("{search} --count"), 0, warning);
    }
    assert_eq!(site.said("actors find counter --where count<0 --count"), "");
    site.refuses("export counter a --to -", 2, "name of a file");
    site.write("state", r#"{"count":1}"#);
    for replace in [
        "actors fork counter a --as b --replace",
        "actors state counter b --replace state",
    ] {
        let undo = site.undo_of(replace);
        assert_eq!(site.json("call counter b getCount"), 1);
        site.output(&undo, 0);
        assert_eq!(site.json("call counter b getCount"), 2);
    }
}

#[test]
#[cfg(target_os = "linux")]
fn replacements_need_no_writable_folder() {
    let site = Site::new();
    site.json("call counter a increment [1]");
    site.json("export counter a --to a.image");
    site.write("state", r#"{"count":1}"#);
    let dir = site.dir.path().display();
    for replace in [
        "fork|counter|a|--as|b|--replace".to_owned(),
        format!("import|{dir}/a.image|--as|b|--replace"),
        format!("state|counter|b|--replace|{dir}/state"),
    ] {
        site.json("call counter b increment [2]");
        let mut command = clinch(&["actors"]);
        command
            .args(replace.split('|'))
            .env("CLINCH_ENDPOINT", &site.gateway);
        command.current_dir("/proc").env("TMPDIR", "/proc");
        let said = text(&run_command(command, PATIENCE).stderr);
        assert!(said.contains("no undo is kept"), "{replace}: {said}");
        assert_eq!(site.json("call counter b getCount"), 1, "{said}");
    }
}
