//! The commands of `docs/guide/backups.md` and `docs/repair/lost-cluster.md`, with the program of the Debian package on each host.

use std::collections::BTreeSet;
use std::process::Command;

use clinch::SystemClock;
use clinch_types::Clock as _;
use serde_json::{Value, json};

use super::{Reader, reader};
use crate::cli_support::nodes::MAKE;
use crate::cli_support::{PATIENCE, Running, program, run_command, text, wait_until};

const GUIDE: &str = concat!(
    include_str!("../../../../docs/guide/backups.md"),
    include_str!("../../../../docs/repair/lost-cluster.md"),
);

/// The actors of one writer. Its turns go to one after the other, and so to all shards.
const ACTORS: u64 = 8;

/// The beginning of a call of `kvStore`, for the shell.
const CALL: &str = r#"curl -fsS --noproxy '*' -H "authorization: Bearer $CLINCH_TOKEN""#;

/// The first command of the guide that has this part.
fn command(reader: &Reader, part: &str) -> String {
    let mut commands = GUIDE.lines().filter_map(|line| line.trim().strip_prefix("$ "));
    let found = commands.find(|command| command.contains(part));
    let found = found.unwrap_or_else(|| panic!("no command with {part:?}"));
    found.replace("/var/backups", reader.dir.join("backups").to_str().unwrap())
}

fn url(port: u16, action: &str, key: &str) -> String {
    format!("\"http://127.0.0.1:{port}/gateway/kvStore/action/{action}?{MAKE}={key}\"")
}

/// Installs the package into a root folder of each host.
fn install(reader: &Reader, hosts: usize) {
    let mut build = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/packages/build"));
    build.arg(program()).arg("1.0").arg(&reader.dir);
    build.env("DPKG_DEB_COMPRESSOR_TYPE", "none");
    let built = run_command(build, PATIENCE);
    assert!(built.status.success(), "{}", text(&built.stderr));
    for host in 1..=hosts {
        let root = format!("'{}/root'", reader.folder(host).display());
        let script = format!(
            "mkdir -p {root}/etc {root}/var/lib/dpkg && touch {root}/etc/passwd {root}/etc/group && PATH=$PATH:/usr/sbin:/sbin \
             fakeroot dpkg --root={root} --log=dpkg.log --force-script-chrootless --force-depends --install clinch_1.0_*.deb >&2 && \
             command -v clinch"
        );
        assert!(reader.run(host, &script).ends_with("/root/usr/bin/clinch\n"));
    }
}

/// Replaces the first line of the configuration of a host that begins like this.
fn configure(reader: &Reader, host: usize, start: &str, lines: &str) {
    let file = reader.folder(host).join("clinch.toml");
    let config = std::fs::read_to_string(&file).unwrap();
    let old = config.lines().find(|line| line.starts_with(start)).unwrap();
    std::fs::write(file, config.replacen(old, lines, 1)).unwrap();
}

/// A caller on a host. Its turn N writes the entries `aN` and `bN`. It prints the time at which each turn was acknowledged.
fn start_writer(reader: &Reader, host: usize) -> Running {
    let url = url(6420, "putBatch", &format!("{host}-$((n % {ACTORS}))"));
    let script = format!(
        r#"n=0; while :; do
            if {CALL} -o /dev/null {url} -d "{{\"args\":[[[\"a$n\",$n],[\"b$n\",$n]]]}}"; then date +%s%3N >>{host}/acknowledged; n=$((n + 1)); fi
            sleep 0.02
        done"#
    );
    Running::start_command(
        reader.command(host, &script),
        reader.folder(host).join("writer.log"),
    )
}

fn acknowledged(reader: &Reader, host: usize) -> Vec<u64> {
    let times = std::fs::read_to_string(reader.folder(host).join("acknowledged"));
    let times = times.unwrap_or_default();
    times.lines().map(|time| time.parse().unwrap()).collect()
}

/// The cluster at this port of a host has exactly what the writers had done at the time of a cut.
fn assert_has_cut(reader: &Reader, host: usize, port: u16, cut: &Value) {
    let at = cut["at"].as_u64().unwrap();
    // A test restore has a token of its own.
    let sign_in = if port == 7000 {
        command(reader, "trial/admin-token")
    } else {
        String::new()
    };
    for writer in 1..=3 {
        let turns_with = |entry: &str| -> BTreeSet<u64> {
            let of_actor = |actor| {
                let url = url(port, "list", &format!("{writer}-{actor}"));
                let call = format!(r#"{CALL} {url} -d '{{"args":["{entry}"]}}'"#);
                let listed = reader.run(host, &format!("{sign_in}\n{call}"));
                let mut listed: Value = serde_json::from_str(&listed).unwrap();
                serde_json::from_value::<Vec<(String, u64)>>(listed["output"].take()).unwrap()
            };
            (0..ACTORS).flat_map(of_actor).map(|(_, turn)| turn).collect()
        };
        let turns = turns_with("a");
        assert_eq!(turns, turns_with("b"), "a turn is there in part");
        let count = turns.len() as u64;
        assert_eq!(turns, (0..count).collect(), "the shards are of different moments");
        let times = acknowledged(reader, writer);
        let before = times.iter().filter(|time| **time < at).count() as u64;
        assert!(
            before >= ACTORS && count >= before,
            "{count} of {before} acknowledged turns are there"
        );
        // The next turn may have been under way.
        let begun = times.iter().filter(|time| **time <= at).count() as u64 + 1;
        assert!(count <= begun, "{count} turns are there, and {begun} had begun");
    }
}

/// Gives the shards so much data that a split takes seconds.
fn add_ballast(reader: &Reader) {
    let body = json!({ "args": ["a", "x".repeat(60_000)] });
    std::fs::write(reader.dir.join("ballast"), body.to_string()).unwrap();
    let urls = url(6420, "put", "ballast-[1-240]");
    reader.run(1, &format!("{CALL} --fail-early {urls} -d @ballast"));
}

/// Splits shards until a cut falls into a split. Returns that cut, and the first one after the split.
fn cuts_of_a_split(reader: &Reader, backup: &Running) -> [Value; 2] {
    let cut_after = |time: u64| loop {
        let cut: Value = serde_json::from_str(&backup.line()).unwrap();
        if cut["at"].as_u64().unwrap() > time {
            return cut;
        }
    };
    let is_splitting = || reader.status(1).unwrap()["split"].is_object();
    cut_after(0);
    for shard in [0, 1, 0, 1] {
        reader.run(1, &format!("clinch shards split {shard} --no-wait"));
        let has_begun = is_splitting();
        let during = cut_after(SystemClock.wall().0);
        let is_during = has_begun && is_splitting();
        wait_until("the split has ended", || (!is_splitting()).then_some(()));
        let after = cut_after(SystemClock.wall().0);
        if is_during && after["shards"] != during["shards"] {
            return [during, after];
        }
    }
    panic!("no cut has fallen into a split:\n{}", backup.stderr());
}

#[test]
#[ignore = "a soak: needs dpkg-dev, fakeroot, `ip` and permission to create network namespaces"]
fn backup_of_three_hosts_during_a_split_is_restored_into_five() {
    let dir = tempfile::tempdir().unwrap();
    let reader = reader(dir.path(), 5);
    install(&reader, 5);
    for host in 1..=3 {
        reader.prepare(host);
        configure(
            &reader,
            host,
            "[cluster]",
            "moves.bandwidth-mib = 1\n[cluster]\nshards = 2",
        );
    }
    let nodes = [1, 2, 3].map(|host| reader.start(host));
    reader.wait_for_copies(1, &[1, 2, 3]);
    add_ballast(&reader);
    let writers = [1, 2, 3].map(|host| start_writer(&reader, host));
    wait_until("each actor has a turn", || {
        (1..=3)
            .all(|host| acknowledged(&reader, host).len() as u64 > ACTORS)
            .then_some(())
    });
    assert!(
        reader
            .run(2, &command(&reader, "backup --to"))
            .starts_with("stored cut 1 ")
    );
    let follow = format!("exec {} --every 1s --json", command(&reader, "--follow"));
    let backup = Running::start_command(reader.command(2, &follow), dir.path().join("backup.log"));
    let [during, after] = cuts_of_a_split(&reader, &backup);

    drop((backup, nodes, writers));
    for host in 1..=3 {
        std::fs::remove_dir_all(reader.folder(host).join("data")).unwrap();
    }
    assert!(
        reader
            .run(4, &command(&reader, "backup ls"))
            .contains(during["time"].as_str().unwrap())
    );
    assert!(
        reader
            .run(4, &command(&reader, "backup verify"))
            .contains("is intact")
    );

    (1..=5).for_each(|host| reader.prepare(host));
    let waiting = GUIDE
        .split_once("[cluster]")
        .unwrap()
        .1
        .split_once("```")
        .unwrap()
        .0;
    for start in ["name", "bootstrap", "expect-nodes"] {
        configure(&reader, 1, start, "");
    }
    configure(&reader, 1, "[cluster]", &format!("[cluster]{waiting}"));
    let nodes = [1, 2, 3, 4, 5].map(|host| reader.start(host));
    (1..=5).for_each(|node| reader.wait_for_state(5, node, "up"));
    let at = |cut: &Value| format!("--at {}", cut["time"].as_str().unwrap());
    let restored = reader.run(
        5,
        &format!("{} {}", command(&reader, "clinch restore"), at(&during)),
    );
    assert!(
        restored.starts_with(&format!("restored cut {} ", during["cut"])),
        "{restored}"
    );
    assert_has_cut(&reader, 4, 6420, &during);
    reader.run(5, &command(&reader, "clinch resume"));
    reader.increment(5, 1);
    drop(nodes);

    let trial = format!(
        "exec {} {} --nodes 1",
        command(&reader, "up --restore"),
        at(&after)
    );
    let mut trial = reader.command(1, &trial);
    trial.env("CLINCH_HTTP_STOP_DELAY_MS", "0");
    let mut trial = Running::start_command(trial, dir.path().join("trial.log"));
    assert!(trial.line().starts_with("ready"));
    assert_has_cut(&reader, 1, 7000, &after);
    trial.signal(libc::SIGTERM);
    trial.wait();
}
