//! `clinch actors export`, `import`, `restore` and `fork` with a real node.
//!
//! The images in `tests/released` have format 1: never change them.

mod destroy;
mod namespaces;
mod sql;
mod work;

use std::process::Output;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cli_dev::dev;
use crate::cli_support::nodes::curl;
use crate::cli_support::{PATIENCE, Running, clinch, free_base, run_command, text};

const RELEASED: &[u8] = include_bytes!("../../released/actors.image");

/// A node, and the folder in which commands run.
struct Site {
    _node: Running,
    dir: TempDir,
    gateway: String,
}

impl Site {
    fn new() -> Self {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_base(1));
        let (_node, _) = dev(dir.path(), port, Some("node.log"));
        Self {
            _node,
            dir,
            gateway: format!("http://127.0.0.1:{port}"),
        }
    }

    /// If words have blanks, bars separate them.
    fn output(&self, line: &str, code: i32) -> Output {
        let mut command = clinch(&Vec::from_iter(line.split(if line.contains('|') {
            '|'
        } else {
            ' '
        })));
        command
            .current_dir(&self.dir)
            .env("CLINCH_ENDPOINT", &self.gateway);
        let output = run_command(command, PATIENCE);
        assert_eq!(
            output.status.code(),
            Some(code),
            "{line}: {}",
            text(&output.stderr)
        );
        output
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_slice(&self.output(&format!("actors {line} --json"), 0).stdout).unwrap()
    }

    fn refuses(&self, line: &str, code: i32, why: &str) {
        self.fails(&format!("actors {line}"), code, why);
    }

    fn fails(&self, line: &str, code: i32, why: &str) {
        let said = text(&self.output(line, code).stderr);
        assert!(said.contains(why), "{line}: {said}");
    }

    fn id(&self, actor: &str) -> String {
        self.json(&format!("get {actor}"))["actors"][0]["actor_id"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    fn write(&self, file: &str, bytes: impl AsRef<[u8]>) {
        std::fs::write(self.dir.path().join(file), bytes).unwrap();
    }
}

#[test]
fn commands_of_the_runbook_set_only_the_damaged_actors_back() {
    let site = Site::new();
    let add = |(key, by): (&str, i32)| site.json(&format!("call counter {key} increment [{by}]"));
    assert_eq!([("a", 1), ("b/c", 2), ("other", 3)].map(add), [1, 2, 3]);
    site.output("backup --to backup", 0);
    assert_eq!([("a", -5), ("b/c", -5), ("other", 5)].map(add), [-4, -3, 8]);
    let steps = include_str!("../../../../docs/repair/bad-deploy.md").lines();
    let mut printed = Vec::new();
    for line in steps.filter_map(|line| line.trim_start().strip_prefix("$ clinch ")) {
        let line = line
            .replace('\'', "")
            .replace("/var/backups/shop", "backup")
            .replace("2026-03-01T12:00Z", "2200-01-01T00:00Z --yes");
        let (command, file) = line.split_once(" > ").unwrap_or((&line, "printed"));
        printed = site.output(command, 0).stdout;
        site.write(file, &printed);
    }
    assert_eq!(text(&printed).trim(), "0");
    assert_eq!([("a", 0), ("b/c", 0), ("other", 0)].map(add), [1, 2, 8]);
}

#[test]
fn restore_of_a_list_keeps_ids_and_other_actors_and_can_be_undone() {
    let site = Site::new();
    let add = |key: &str, by: u32| site.json(&format!("call counter {key} increment [{by}]"));
    let keys = ["a", "b", "c", "other"];
    assert_eq!(keys.map(|key| add(key, 1)), [1; 4]);
    let ids = || keys.map(|key| site.id(&format!("counter {key}")));
    let first_ids = ids();
    site.output("backup --to backup", 0);
    site.json(&format!("destroy {}", first_ids[1]));
    site.json(&format!("destroy {}", first_ids[2]));
    assert_eq!(
        ["a", "b", "other", "new"].map(|key| add(key, 10)),
        [11, 10, 11, 10]
    );
    site.write(
        "list",
        ["a", "b", "c", "a", "new"]
            .map(|key| format!("{}\n", json!({ "name": "counter", "key": key })))
            .concat(),
    );

    site.refuses(
        "restore counter a --from backup --dry-run",
        0,
        "name the job, and never by a counter",
    );
    site.refuses(
        "restore --list list --from backup --yes",
        1,
        "no actor default/counter/new",
    );
    site.refuses(
        "restore counter a --from backup --at 2020-01-01T00:00Z",
        1,
        "no cut",
    );
    for shown in ["state", "has the key now", "created again", "nothing was changed"] {
        site.refuses("restore --list list --from backup --skip-missing", 1, shown);
    }
    assert_eq!(add("a", 0), 11);
    let restored = site.json("restore --list list --from backup --skip-missing --yes");
    assert_eq!(keys.map(|key| add(key, 0)), [1, 1, 1, 11]);
    assert_eq!(ids(), first_ids);
    for undo in restored["undo"].as_array().unwrap() {
        site.output(undo.as_str().unwrap().strip_prefix("clinch ").unwrap(), 0);
    }
    assert_eq!(keys.map(|key| add(key, 0)), [11, 10, 0, 11]);

    site.json("export counter a --from backup --to a.image");
    site.refuses("export counter a --to a.image", 2, "exists");
    site.refuses("import a.image", 1, "--replace");
    site.json("import a.image --as old a");
    assert_eq!(add("old a", 0), 1);
}

#[test]
fn image_of_a_release_is_imported_only_if_it_is_whole_and_its_actors_can_be_forked() {
    let site = Site::new();
    let flipped = |at: usize| [&RELEASED[..at], &[RELEASED[at] ^ 2], &RELEASED[at + 1..]].concat();
    for (bytes, why) in [
        (flipped(0), "it is no image"),
        (flipped(8), "it has format 3"),
        (flipped(100), "it is damaged"),
        ([RELEASED, RELEASED].concat(), "it is damaged"),
        (RELEASED[..RELEASED.len() - 45].to_vec(), "it is cut off"),
        (Vec::new(), "it is cut off"),
    ] {
        site.write("bad", bytes);
        site.refuses(
            "import bad --run-pending-work",
            1,
            &format!("bad cannot be imported: {why}"),
        );
    }
    site.write("good", RELEASED);
    site.refuses("import good", 1, "default/reminder/a (schedules: 1)");
    site.json("import good --run-pending-work");
    assert_eq!(site.json("call counter a increment [7] --idempotency-key old"), 7);
    assert_eq!(site.json(r#"call kvStore a get ["city"]"#), "Oslo");
    site.json("fork tenant a --as b");
    assert_eq!(site.json(r#"call tenant b add ["Rome"]"#), 2);
    assert_eq!(site.json("call tenant a count"), 1);

    let fork = |actor: &str, body: Value| {
        curl(&[
            &format!("{}/actors/{}/fork", site.gateway, site.id(actor)),
            "-d",
            &body.to_string(),
        ])
    };
    let (status, body) = fork("counter a", json!({ "key": "b/c" }));
    assert!(status == 200 && body.contains(&site.id("counter b c")), "{body}");
    assert_eq!(site.json("call counter b c getCount"), 7);
    assert!(
        fork("counter a", json!({ "key": "b/c" }))
            .1
            .contains("duplicate_key")
    );
    assert_eq!(fork("reminder a", json!({ "key": "b" })).0, 400);
    assert_eq!(
        fork("reminder a", json!({ "key": "b", "run_pending_work": true })).0,
        200
    );
}
