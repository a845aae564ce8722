//! `clinch actors find --from`, `history` and `restore --tenant`, with the backups of a real node.

use std::path::Path;

use serde_json::{Value, json};

use crate::cli_dev::dev;
use crate::cli_support::{PATIENCE, clinch, free_base, run_command, text};

/// Runs commands in a folder. A `~` stands for a space within a word.
struct Shell<'a>(&'a Path, u16);

impl Shell<'_> {
    /// What it has printed to stdout and stderr.
    fn run(&self, line: &str, code: i32) -> (String, String) {
        let words = Vec::from_iter(line.split(' ').map(|word| word.replace('~', " ")));
        let mut command = clinch(&Vec::from_iter(words.iter().map(String::as_str)));
        command
            .env("CLINCH_ENDPOINT", format!("127.0.0.1:{}", self.1))
            .current_dir(self.0);
        let output = run_command(command, PATIENCE);
        let (out, said) = (text(&output.stdout), text(&output.stderr));
        assert_eq!(output.status.code(), Some(code), "{line}: {out}{said}");
        (out, said)
    }

    fn out(&self, line: &str) -> String {
        self.run(line, 0).0
    }

    fn lines(&self, line: &str) -> Vec<Value> {
        let out = self.out(&format!("{line} --json"));
        out.lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }

    fn refuses(&self, line: &str, code: i32, part: &str) {
        let said = self.run(line, code).1;
        assert!(said.contains(part), "{line}: {said}");
    }

    /// Takes a cut, and returns its time.
    fn cut(&self, flags: &str) -> String {
        let out = self.out(&format!("backup --to backup --timeout 2m{flags}"));
        let time = out.split([' ', '\n']).find(|word| word.ends_with("Z:"));
        time.unwrap().trim_end_matches(':').to_owned()
    }
}

const CITIES: &str = "--sql SELECT~city~FROM~invoices";

#[test]
fn find_and_history_read_the_cuts_of_a_backup_without_a_node() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_base(1));
    let ((node, _), shell) = (dev(dir.path(), port, Some("node.log")), Shell(dir.path(), port));
    shell.out("actors call counter acme a increment [3]");
    shell.out("actors call counter acme b increment [200]");
    shell.out(r#"actors call tenant acme add ["Oslo"]"#);
    let searches = [
        "counter --fields count".to_owned(),
        "counter --where count>100 --key-prefix acme/ --json".to_owned(),
        "counter --count".to_owned(),
        "purchase --count".to_owned(),
        format!("tenant --fields . {CITIES} --json"),
    ];
    let find = |flags: &str| {
        searches
            .clone()
            .map(|search| shell.out(&format!("actors find {search}{flags}")))
    };
    let (early, time) = (find(""), shell.cut(""));
    shell.out("actors call counter acme a increment [4]");
    shell.out(r#"actors call tenant acme add ["Rome"]"#);
    shell.cut("");
    shell.out("shards split 0");
    shell.out("actors call tenant acme pay [1]");
    let third = shell.cut(" --full");
    shell.out("actors destroy counter acme a");
    shell.cut("");
    shell.out("actors call counter acme a increment [1]");
    let (late, _) = (find(""), shell.cut(""));
    drop(node);

    assert_eq!(find(&format!(" --from backup --at {time}")), early);
    assert_eq!(find(" --from backup"), late);
    assert!(
        shell
            .run("actors find counter --from backup --sends", 0)
            .1
            .contains("no send")
    );
    shell.refuses(
        "actors find countre --from backup",
        1,
        "its types are: counter, tenant",
    );
    shell.refuses(
        "actors find counter --from backup --namespace nowhere",
        1,
        "no namespace",
    );
    shell.refuses(
        "actors find counter --from backup --at 2001-01-01",
        1,
        "no cut at or before",
    );
    shell.refuses("actors find counter --from backup --sql VACUUM", 2, "only reads");
    shell.refuses("actors find counter --sends", 2, "--from");
    check_history(&shell, &third);
}

/// `third` is the time of the third cut.
fn check_history(shell: &Shell<'_>, third: &str) {
    let history = |words: &str| {
        let lines = shell.lines(&format!("actors history {words} --from backup"));
        json!(Vec::from_iter(lines.iter().map(|line| json!([
            line["cut"],
            line["event"],
            line["changes"]
        ]))))
    };
    let expected = json!([
        [1, "first", [{ "path": "count", "after": 3 }]],
        [2, "changed", [{ "path": "count", "before": 3, "after": 7 }]],
        [4, "destroyed", []],
        [5, "created", [{ "path": "count", "after": 1 }]],
    ]);
    assert_eq!(history("counter acme a --fields count --since 2d"), expected);
    assert_eq!(history("counter acme/a --fields count"), expected);
    let since = history(&format!("counter acme a --fields count --since {third}"));
    assert_eq!(since[0], json!([3, "first", [{ "path": "count", "after": 7 }]]));
    assert_eq!(history("tenant acme")[2], json!([3, "written", []]));
    assert!(
        shell
            .out("actors history counter acme a --from backup")
            .contains("destroyed")
    );
    shell.refuses(
        "actors history counter nobody --from backup",
        1,
        "default/counter/nobody",
    );
}

#[test]
fn restore_of_a_tenant_takes_whole_parts_of_keys_and_can_be_undone() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_base(1));
    let ((_node, _), shell) = (dev(dir.path(), port, Some("node.log")), Shell(dir.path(), port));
    let increment = |keys: &[&str]| {
        for key in keys {
            shell.out(&format!("actors call counter {key} increment [1]"));
        }
    };
    let all = || {
        let lines = ["counter --fields count", "tenant --fields added", "destroyable"];
        lines.map(|search| shell.out(&format!("actors find {search}")))
    };
    let counts = || {
        let lines = shell.lines("actors find counter --fields count");
        let pair = |line: &Value| {
            (
                line["key"].as_str().unwrap().to_owned(),
                line["fields"]["count"].clone(),
            )
        };
        Value::Object(lines.iter().map(pair).collect())
    };
    increment(&["acme", "acme a", "acme gone", "acme2 a", "acme/x"]);
    shell.out(r#"actors call tenant acme add ["Oslo"]"#);
    shell.cut("");
    increment(&["acme", "acme a", "acme2 a", "acme/x", "acme new", "acme2 new"]);
    shell.out(r#"actors call tenant acme add ["Rome"]"#);
    shell.out("actors call destroyable acme new set [5]");
    shell.out("actors destroy counter acme gone");
    let before = all();

    let restore = "actors restore --from backup --tenant";
    shell.refuses(
        &format!("{restore} acm --yes"),
        1,
        "no key begins with the whole parts acm",
    );
    shell.refuses(&format!("{restore} / --yes"), 2, "first parts");
    shell.refuses(&format!("{restore} acme --dry-run"), 0, "is newer than the cut");
    assert_eq!(all(), before);

    let done = shell.lines(&format!("{restore} acme --yes")).remove(0);
    let lengths = ["restored", "destroyed"].map(|list| done[list].as_array().unwrap().len());
    assert_eq!(lengths, [4, 2]);
    let restored =
        json!({ "acme": 1, "acme/a": 1, "acme/gone": 1, "acme2/a": 2, "acme2/new": 1, r"acme\/x": 2 });
    assert_eq!(counts(), restored);
    assert_eq!(shell.out("actors call tenant acme count"), "1\n");
    // Its `on_destroy` would have created the observer.
    assert_eq!(shell.out("actors find observer --count"), "0\n");

    for command in done["undo"].as_array().unwrap() {
        shell.out(command.as_str().unwrap().strip_prefix("clinch ").unwrap());
    }
    assert_eq!(all(), before);
}
