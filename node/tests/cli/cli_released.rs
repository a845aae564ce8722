//! Data that earlier releases have written opens whole.
//!
//! In `tests/released` are data directories of one node each, which was killed: twenty counters, a KV entry, a schedule that is long
//! due and one that never will be. `first.tar.gz` is of the first release (commit cba1c21). `split.tar.gz` has layout 3: two shards
//! were split, and some records of actors that have left are not deleted yet. `regions.tar.gz` has layout 4, two nodes in two regions, and
//! an actor that has moved: `node/tests/nodes/regions/basics.rs` opens it. `copies.tar.gz` has layout 5, and a namespace with a copy:
//! `node/tests/nodes/regions/copies.rs` opens it. `switches.rs` beside it opens `layout-9.tar.gz`, which has a switch under way.
//!
//! Three directories have a counter and 100 KV entries of 60,000 bytes. `blobs.tar.gz` is of the second release (commit 90ea771), with
//! all values in sled. `large-values.tar.gz` and `redb.tar.gz` have the formats of these names.
//!
//! `runners.tar.gz` has the TypeScript actors of `examples/orders`. `.ci/runners` reads their states with RivetKit. It also opens
//! `patches.tar.gz` (layout 7, with a large state whose pages are patches) and `typescript-patches.tar.gz` (layout 9, with pages that
//! are a base and a patch, in the store and in the log).
//!
//! `three-nodes.tar.gz` is `first.tar.gz` with two more nodes, 100 more in each counter, and a split under way. It has layout 2 and 3, and
//! `cli_layouts.rs` opens it. `layout-10.tar.gz` is a cluster that has risen from `layout-6.tar.gz`, beside a backup of it.
//! `forms-10.tar.gz` has the records that are new in layout 10: `.ci/fixture` writes it, and `cli_stored_forms.rs` opens it.
//!
//! `layout-8.tar.gz` has causes: of a paused purchase with a queued approval, and of a schedule.
//! `page-patches.tar.gz`: layout 8, with an SQL database whose pages have patches, in the store and in the log.
//!
//! `layout-6.tar.gz` has a state that is a base and patches, an SQL database, and a workflow that waits. `tokens.tar.gz` is the same
//! with a token, and so with format 5 of the cluster state. `backup.tar.gz` is a backup of that: `cli_backups.rs` restores it.
//!
//! `layout-7.tar.gz` has the answers for idempotency keys: of a counter, of a destroyed one, and of a message that waits in its queue.
//! `digests.tar.gz` has layout 7 with digests, a limit of a namespace, a paused counter and a failed send. Its clock was 50 years ahead.
//! `tails.tar.gz` has layout 7 in redb, with values that have tails, and automatic backups that fail.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use clinch_storage::{Engine, FileDisk, FileStore, StateStore as _};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cli_dev::dev;
use crate::cli_support::nodes::{MAKE, curl};
use crate::cli_support::{Running, failure_of, free_base, stdout_of, wait_until};

/// The admin token of the cluster in `tokens.tar.gz` and `backup.tar.gz`.
pub(crate) const TOKEN: &str =
    "clinch_ca193a4a7d0177d8_4eff2aa37590450834e5ea4453395a8e0d2fdcc85bcfaac044f6684eb99593bc";
/// The default engine, and redb.
const ENGINES: [Option<Engine>; 2] = [None, Some(Engine::Redb)];

#[test]
fn a_data_directory_of_the_first_release_opens_whole() {
    ENGINES
        .into_iter()
        .for_each(|engine| opens_whole("first.tar.gz", engine));
}

#[test]
fn a_data_directory_with_split_shards_opens_whole() {
    ENGINES
        .into_iter()
        .for_each(|engine| opens_whole("split.tar.gz", engine));
}

#[test]
fn data_directories_with_large_values_open_whole() {
    for packed in ["blobs.tar.gz", "large-values.tar.gz", "redb.tar.gz"] {
        for engine in ENGINES {
            let (_dir, _node, gateway) = start(packed, engine);
            assert_eq!(call(&gateway, &["counter", "c", "getCount"]), "7");
            for entry in 0..100 {
                let url = format!("{gateway}/gateway/kvStore/action/get?{MAKE}=k{}", entry % 10);
                let found = curl(&[&url, "-d", &json!({ "args": [entry.to_string()] }).to_string()]);
                let expected = json!({ "output": format!("{entry:03}").repeat(20_000) });
                assert!(
                    found == (200, expected.to_string()),
                    "{packed}, {engine:?}, entry {entry}"
                );
            }
        }
    }
}

#[test]
fn a_data_directory_with_typescript_actors_opens_with_their_names_and_keys() {
    for engine in ENGINES {
        let (_dir, _node, gateway) = start("runners.tar.gz", engine);
        let (status, pool) = curl(&[&format!("{gateway}/pools/default")]);
        assert!(
            status == 200 && pool.contains(r#""names":["order","shop"]"#),
            "{pool}"
        );
        let listed = stdout_of(&["actors", "ls", "shop", "--gateway", &gateway]);
        assert!(listed.contains("main"), "{listed}");
    }
}

#[test]
fn a_data_directory_with_layout_6_opens_whole() {
    for engine in ENGINES {
        let (_dir, _node, gateway) = start("layout-6.tar.gz", engine);
        has_the_actors_of_layout_6(&gateway);
    }
}

#[test]
fn a_data_directory_and_a_backup_with_layout_10_open_whole() {
    let (dir, _node, gateway) = start("layout-10.tar.gz", None);
    has_the_actors_of_layout_6(&gateway);
    let (nodes, _restored) = crate::cli_backups::waiting();
    let (backup, gateway) = (dir.path().join("d/backup"), nodes.gateway(1));
    stdout_of(&["restore", backup.to_str().unwrap(), "--gateway", &gateway]);
    stdout_of(&["resume", "--gateway", &gateway]);
    has_the_actors_of_layout_6(&gateway);
    key_counts_once(&gateway, None);
}

pub(crate) fn has_the_actors_of_layout_6(gateway: &str) {
    let call = |args: &[&str]| call(gateway, args);
    let said = |number| json!({ "from": "anonymous", "text": format!("message {number} ").repeat(20) });
    let history: Value = serde_json::from_str(&call(&["chatRoom", "long", "history"])).unwrap();
    assert_eq!(history, Value::from_iter((0..40).map(said)));
    if cfg!(feature = "sql") {
        assert_eq!(call(&["tenant", "acme", "count"]), "2001");
        assert!(call(&["tenant", "acme", "find", r#"["Oslo"]"#]).contains("2001"));
    }
    call(&["purchase", "p", "approve"]);
    wait_until("the purchase is shipped", || {
        (call(&["purchase", "p", "steps"]) == r#"["reserve","charge","ship"]"#).then_some(())
    });
}

#[test]
fn a_data_directory_with_layout_8_opens_with_its_pending_work() {
    let (_dir, _node, gateway) = start("layout-8.tar.gz", None);
    for (name, work) in [
        ("purchase", "queue approval: true"),
        ("reminder", "schedule fire"),
    ] {
        let refusal = failure_of(
            &["actors", "fork", name, "a", "--as", "b", "--gateway", &gateway],
            1,
        );
        assert!(refusal.contains(work), "{refusal}");
    }
    stdout_of(&["namespaces", "resume", "default", "--gateway", &gateway]);
    wait_until("the purchase is shipped", || {
        call(&gateway, &["purchase", "a", "steps"])
            .contains("ship")
            .then_some(())
    });
}

#[cfg(feature = "sql")]
#[test]
fn a_data_directory_with_patches_of_sql_pages_opens_whole() {
    for engine in ENGINES {
        let (_dir, _node, gateway) = start("page-patches.tar.gz", engine);
        for key in ["stored", "logged"] {
            assert_eq!(call(&gateway, &["tenant", key, "add", r#"["city 60"]"#]), "61");
            assert_eq!(
                call(&gateway, &["tenant", key, "find", r#"["city 60"]"#])
                    .matches("open")
                    .count(),
                2
            );
        }
    }
}

#[test]
fn a_data_directory_with_layout_7_opens_with_its_idempotency_keys() {
    for engine in ENGINES {
        let (_dir, _node, gateway) = start("layout-7.tar.gz", engine);
        assert_eq!(
            call(
                &gateway,
                &["counter", "a", "increment", "[5]", "--idempotency-key", "k"]
            ),
            "5"
        );
        assert_eq!(call(&gateway, &["counter", "a", "getCount"]), "6");
        let repeat = |path: &str, body| {
            curl(&[
                &format!("{gateway}/gateway/{path}"),
                "-H",
                "Idempotency-Key: k",
                "-d",
                body,
            ])
        };
        let destroyed = repeat(
            "0000018f505936f60b46a336ff758eff/action/increment",
            r#"{"args":[7]}"#,
        );
        assert_eq!(destroyed, (200, r#"{"output":7}"#.to_owned()));
        let queue = format!("queueWorker/queue/nobodys?{MAKE}=w");
        assert_eq!(repeat(&queue, r#"{"body":2,"wait":true,"timeout":1}"#).0, 422);
        assert_eq!(repeat(&queue, r#"{"body":1,"wait":true,"timeout":1}"#).0, 200);
    }
}

#[test]
fn a_data_directory_with_digests_opens_with_its_limit_pause_and_failed_send() {
    for engine in ENGINES {
        let (dir, _node, gateway) = start("digests.tar.gz", engine);
        let args = |line: &'static str| Vec::from_iter(line.split(' ').chain(["--gateway", &gateway]));
        assert_eq!(stdout_of(&args("verify")).matches("equal").count(), 3);
        assert!(stdout_of(&args("namespaces limit default")).contains("of 500.0 MiB"));
        assert!(stdout_of(&args("sends ls")).contains("default/account/rich  deposit"));
        let read = args("actors call counter paused getCount");
        assert!(failure_of(&read, 1).contains("actor.paused"));
        stdout_of(&args("actors resume 00000387e144990ff0c14b740a88ee83"));
        assert_eq!(stdout_of(&read).trim(), "4");

        // Erasing an actor drops its failed send, and that of no other.
        for (name, key, is_left) in [("counter", "paused", true), ("account", "payer", false)] {
            let list = dir.path().join("list");
            std::fs::write(&list, json!({ "name": name, "key": key }).to_string()).unwrap();
            stdout_of(
                &[
                    args("actors destroy --yes"),
                    vec!["--list", list.to_str().unwrap()],
                ]
                .concat(),
            );
            assert_eq!(stdout_of(&args("sends ls")).contains("deposit"), is_left);
        }
    }
}

#[test]
fn a_data_directory_with_tails_opens_with_its_values_and_its_backup_setting() {
    let (_dir, _node, gateway) = start("tails.tar.gz", None);
    for length in [4100, 8200, 33_000] {
        assert_eq!(
            call(&gateway, &["kvStore", "a", "get", &format!("[\"{length}\"]")]),
            format!("\"{}\"", "x".repeat(length))
        );
    }
    let setting = curl(&[&format!("{gateway}/cluster/settings/backup")]).1;
    assert!(
        ["/proc/none", "\"keepS\":7200", "cannot be written"]
            .iter()
            .all(|part| setting.contains(part)),
        "{setting}"
    );
}

#[test]
fn a_data_directory_with_tokens_opens_closed_and_whole() {
    let (_dir, _node, gateway) = start("tokens.tar.gz", None);
    let count = [
        "actors",
        "call",
        "counter",
        "later",
        "getCount",
        "--gateway",
        &gateway,
    ];
    assert!(failure_of(&count, 1).contains("token"));
    assert_eq!(stdout_of(&[&count[..], &["--token", TOKEN]].concat()).trim(), "7");
}

pub(crate) fn call(gateway: &str, args: &[&str]) -> String {
    let args = [&["actors", "call"], args, &["--gateway", gateway]].concat();
    stdout_of(&args).trim().to_owned()
}

pub(crate) fn unpack(packed: &str, folder: &Path) {
    let packed = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/released")
        .join(packed);
    let unpacked = Command::new("tar")
        .arg("-xzf")
        .arg(packed)
        .arg("-C")
        .arg(folder)
        .status();
    assert!(unpacked.unwrap().success());
}

/// Starts a node on a packed directory, and returns its gateway.
fn start(packed: &str, engine: Option<Engine>) -> (TempDir, Running, String) {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join("d");
    std::fs::create_dir(&folder).unwrap();
    unpack(packed, &folder);
    if engine.is_some() {
        // `dev` has no settings, and keeps the engine that it finds. It also finds the directory raised, as after a kill at that step.
        let disk = FileDisk::open(folder.join("data")).unwrap();
        let store = FileStore::open_with(&disk, engine, 1 << 20).unwrap();
        assert_eq!((store.engine(), store.set_aside()), (engine, None));
    }
    let base = free_base(1);
    let (node, _) = dev(dir.path(), base, Some("node.log"));
    assert!(!folder.join("data/state.damaged-1").exists());
    let gateway = format!("http://127.0.0.1:{base}");
    key_counts_once(&gateway, (packed == "tokens.tar.gz").then_some(TOKEN));
    (dir, node, gateway)
}

pub(crate) fn key_counts_once(gateway: &str, token: Option<&str>) {
    let url = format!("{gateway}/gateway/counter/action/increment?{MAKE}=keyed");
    let token = token.map_or("Authorization:".to_owned(), |token| {
        format!("Authorization: Bearer {token}")
    });
    for _again in 0..2 {
        let answer = curl(&[
            &url,
            "-H",
            "Idempotency-Key: once",
            "-H",
            &token,
            "-d",
            r#"{"args":[1]}"#,
        ]);
        assert_eq!(answer, (200, r#"{"output":1}"#.to_owned()));
    }
}

fn opens_whole(packed: &str, engine: Option<Engine>) {
    let (_dir, _node, gateway) = start(packed, engine);
    let call = |args: &[&str]| call(&gateway, args);
    for counter in 0..20_u32 {
        let count = call(&["counter", &format!("c{counter}"), "getCount"]);
        assert_eq!(count, (2 * (counter + 1)).to_string(), "counter {counter}");
    }
    assert_eq!(call(&["kvStore", "k", "get", "[\"a\"]"]), "\"1\"");
    // Once for each time it was asked for: the first firing was before the kill.
    while !call(&["sleepyReminder", "s", "report"])
        .matches("soon")
        .count()
        .eq(&2)
    {
        std::thread::sleep(Duration::from_millis(50));
    }
    assert_eq!(call(&["counter", "c0", "increment", "[1]"]), "3");
}
