//! `clinch backup` and `clinch restore` with a folder.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clinch::HttpClient;
use clinch_backup::protocol::{self, Fed, Plan, Problem, Read, Request};
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::Instant;

use crate::cli_dev::dev;
use crate::cli_released::{call, unpack};
use crate::cli_support::nodes::Nodes;
use crate::cli_support::{CALM, PATIENCE, Running, failure_of, free_base, run, stdout_of, text, wait_until};

/// One node, and the place for its backup.
struct Site {
    dir: TempDir,
    port: u16,
    node: Option<Running>,
    gateway: String,
    target: String,
}

impl Site {
    fn start() -> Self {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_base(1));
        Self {
            node: Some(dev(dir.path(), port, Some("node.log")).0),
            gateway: format!("http://127.0.0.1:{port}"),
            target: dir.path().join("my backup").to_str().unwrap().to_owned(),
            dir,
            port,
        }
    }

    /// Takes a backup, and returns what it says of its cut.
    fn back_up(&self, flags: &[&str]) -> Value {
        let args = [
            "backup",
            "--to",
            &self.target,
            "--json",
            "--gateway",
            &self.gateway,
        ];
        serde_json::from_str(&stdout_of(&[&args, flags].concat())).unwrap()
    }

    fn add(&self, key: &str, by: u32) {
        call(&self.gateway, &["counter", key, "increment", &format!("[{by}]")]);
    }

    /// Stores a value that cannot be compressed much.
    fn store(&self, key: &str) {
        let value: String = (0..3000)
            .map(|_| format!("{:016x}", rand::random::<u64>()))
            .collect::<Vec<_>>()
            .concat();
        call(
            &self.gateway,
            &[
                "kvStore",
                "k",
                "put",
                &serde_json::json!([key, value]).to_string(),
            ],
        );
    }

    fn files(&self, folder: &str) -> Vec<PathBuf> {
        files_in(&Path::new(&self.target).join(folder))
    }
}

fn files_in(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = paths
        .flat_map(|path| {
            if path.is_dir() {
                files_in(&path)
            } else {
                vec![path]
            }
        })
        .collect();
    files.sort();
    files
}

/// One node that waits for a restore.
pub(crate) fn waiting() -> (Nodes, Running) {
    let nodes = Nodes::new();
    let node = nodes.start(1, "cluster.await-restore = true");
    nodes.wait_for(1, "/ready", 503, "clinch restore");
    (nodes, node)
}

#[test]
fn backup_adds_what_is_new_and_each_cut_can_be_restored() {
    let site = Site::start();
    site.store("large");
    site.add("a", 1);
    let first = site.back_up(&[]);
    site.add("a", 10);
    site.add("b", 1);
    let second = site.back_up(&[]);
    assert!(
        first["newBytes"].as_u64() > Some(20_000) && second["newBytes"].as_u64() < Some(2_000),
        "{first} {second}"
    );
    site.add("a", 100);
    site.back_up(&[]);
    assert_eq!(stdout_of(&["backup", "ls", &site.target]).lines().count(), 4);

    let (nodes, _node) = waiting();
    let gateway = nodes.gateway(1);
    let (status, refusal) = nodes.increment(1, "a");
    assert!(status == 503 && refusal.contains("clinch restore"), "{refusal}");
    let (status, refusal) = nodes.get(1, "/actors?name=counter");
    assert!(status == 503 && refusal.contains("clinch restore"), "{refusal}");
    let status = stdout_of(&["status", "--gateway", &gateway]);
    assert!(
        status.contains("clinch restore") && !status.contains("more nodes"),
        "{status}"
    );
    let restore = |at: &'static str| ["restore", &site.target, "--gateway", &gateway, "--at", at];
    assert!(failure_of(&restore("2020-01-01"), 1).contains("its oldest cut is of"));
    assert!(failure_of(&restore("noon"), 2).contains("as in 2026-"));
    assert!(failure_of(&["resume", "--gateway", &gateway], 1).contains("clinch restore"));
    let at = second["time"].as_str().unwrap();
    let said = stdout_of(&["restore", &site.target, "--gateway", &gateway, "--at", at]);
    assert!(
        said.starts_with("restored cut 2 ") && said.contains("3 actors"),
        "{said}"
    );
    assert_eq!(call(&gateway, &["counter", "a", "getCount"]), "11");
    assert!(stdout_of(&["status", "--gateway", &gateway]).contains("clinch resume"));
    let again =
        |gateway: &str, at: &str| failure_of(&["restore", &site.target, "--gateway", gateway, "--at", at], 1);
    assert!(again(&gateway, at).contains("from this cut already"));
    assert!(again(&gateway, "2100-01-01").contains("from another cut already"));
    assert!(again(&site.gateway, at).contains("shards of its own"));
    assert!(failure_of(&["backup", "--to", "s3:/bucket/shop"], 2).contains("s3://bucket/prefix"));
    let foreign = failure_of(&["backup", "--to", &site.target, "--gateway", &gateway], 1);
    assert!(
        foreign.contains("cuts/3.json belongs to another cluster"),
        "{foreign}"
    );
}

#[test]
fn restore_of_an_earlier_cut_revives_no_token_and_never_opens_the_cluster() {
    let site = Site::start();
    let create = ["tokens", "create", "--kind", "admin", "--gateway", &site.gateway];
    let leaked = stdout_of(&create).trim().to_owned();
    let cut = site.back_up(&["--token", &leaked]);
    let rotated = stdout_of(&[&create[..], &["--token", &leaked]].concat());
    let admin = ["--token", rotated.trim(), "--gateway", &site.gateway];
    stdout_of(&[&["tokens", "revoke", &leaked][..], &admin].concat());
    stdout_of(&[&["cert", "revoke", "--client", "web"][..], &admin].concat());
    site.back_up(&admin[..2]);

    let (nodes, _node) = waiting();
    let (gateway, at) = (nodes.gateway(1), cut["time"].as_str().unwrap());
    let restore = ["restore", &site.target, "--gateway", &gateway, "--at", at];
    let refusal = failure_of(&[&restore[..], &["--without-tokens"]].concat(), 2);
    assert!(refusal.contains("clinch tokens create"), "{refusal}");
    let restored = run(&restore);
    let said = text(&restored.stderr);
    assert!(restored.status.success(), "{said}");
    let id = leaked.split('_').nth(1).unwrap();
    for part in [id, "client \"web\"", "no admin token of the cut", "SIGUSR1"] {
        assert!(said.contains(part), "{part}: {said}");
    }
    assert_eq!(nodes.get(1, "/cluster").0, 401);
    let said = failure_of(&["resume", "--gateway", &gateway, "--token", &leaked], 1);
    assert!(said.contains("token"), "{said}");
}

/// Sends a request of the command to a gateway.
async fn ask<T: bincode::Decode<()>>(client: &HttpClient, request: Request) -> T {
    let message = protocol::encode(&request, &[]).unwrap();
    let answer = client.post_bytes(request.path(), message).await.unwrap();
    protocol::decode::<Result<T, Problem>>(answer).unwrap().0.unwrap()
}

#[tokio::test]
async fn an_answer_ends_with_the_record_that_fills_it() {
    let site = Site::start();
    for key in ["a", "b", "c"] {
        site.store(key);
    }
    let client = HttpClient::new(&site.gateway, None, PATIENCE);
    let (without, is_first) = (Vec::new(), true);
    let Plan { cluster, shards, .. } = ask(&client, Request::Plan { without, is_first }).await;
    let mut sizes = Vec::new();
    for shard in shards {
        let mut read = Read {
            cluster,
            shard,
            after: None,
            walked: Some(Vec::new()),
            record_bytes: 16 << 10,
            upto: None,
        };
        while read.walked.is_some() {
            let fed: Option<Fed> = ask(&client, Request::Read(read.clone())).await;
            let fed = fed.unwrap();
            sizes.push(fed.record_bytes);
            (read.after, read.walked) = (Some(fed.position), fed.walked);
        }
    }
    let values: Vec<u32> = sizes
        .iter()
        .map(|bytes| bytes / 48_000)
        .filter(|values| *values > 0)
        .collect();
    assert_eq!(values, [1, 1, 1], "{sizes:?}");
}

#[test]
fn a_damaged_cut_off_or_foreign_file_is_named_before_the_cluster_changes() {
    let (site, other) = (Site::start(), Site::start());
    for site in [&site, &other] {
        site.add("a", 1);
        site.back_up(&[]);
    }
    let foreign = fs::read(&other.files("shards")[0]).unwrap();
    let (nodes, _node) = waiting();
    let (verify, restore) = (
        ["backup", "verify", &site.target],
        ["restore", &site.target, "--gateway", &nodes.gateway(1)],
    );
    for file in site.files("") {
        let sound = fs::read(&file).unwrap();
        let mut flipped = sound.clone();
        flipped[sound.len() / 2] ^= 4;
        for damaged in [
            Some(&flipped[..]),
            Some(&sound[..sound.len() - 1]),
            Some(&[]),
            Some(&foreign),
            None,
        ] {
            damaged
                .map_or_else(|| fs::remove_file(&file), |bytes| fs::write(&file, bytes))
                .unwrap();
            for command in [&verify[..], &restore] {
                let said = failure_of(command, 1);
                assert!(said.contains(file.to_str().unwrap()), "{file:?}: {said}");
                let is_manifest = file.extension().is_some_and(|end| end == "json");
                if command == restore && is_manifest && damaged.is_some() {
                    assert!(said.contains("give --at"), "{said}");
                }
            }
        }
        fs::write(&file, sound).unwrap();
    }
    nodes.wait_for(1, "/cluster", 200, r#""stage":"waiting""#);
    assert!(stdout_of(&verify).contains("is intact"));
    stdout_of(&restore);
}

#[test]
fn keep_deletes_old_cuts_with_their_files_and_a_missing_file_is_read_again() {
    let site = Site::start();
    site.store("large");
    site.back_up(&[]);
    let first = site.files("shards");
    fs::remove_file(&first[0]).unwrap();
    assert!(site.back_up(&[])["newBytes"].as_u64() > Some(0));
    let said = failure_of(&["backup", "verify", &site.target], 1);
    assert!(said.contains("1 of 2 cuts cannot be restored"), "{said}");

    let (young, old) = (
        first[0].with_file_name("0a-000001.bin"),
        first[0].with_file_name("0b-000001.bin"),
    );
    fs::write(&young, "of another command").unwrap();
    fs::File::create(&old)
        .unwrap()
        .set_modified(std::time::UNIX_EPOCH)
        .unwrap();
    let before = site.files("shards");
    wait_until("only one cut is left", || {
        std::thread::sleep(Duration::from_secs(1));
        site.back_up(&["--full", "--keep", "1s"]);
        (site.files("cuts").len() == 1).then_some(())
    });
    let left: Vec<_> = before.into_iter().filter(|file| file.exists()).collect();
    assert_eq!(left, [young]);
    assert!(stdout_of(&["backup", "verify", &site.target]).contains("is intact: 1 cut,"));
}

#[test]
fn keep_spares_the_last_intact_cut_until_another_one_is_stored() {
    let (site, begun) = (Site::start(), Instant::now());
    site.add("a", 1);
    site.back_up(&[]);
    let (first, stored) = (site.files(""), Instant::now());
    site.store("large");
    // A younger full copy, which the third cut continues.
    std::thread::sleep(Duration::from_secs(1));
    site.back_up(&["--full"]);
    let added = site
        .files("shards")
        .into_iter()
        .find(|file| !first.contains(file))
        .unwrap();
    let mut flipped = fs::read(&added).unwrap();
    *flipped.last_mut().unwrap() ^= 4;
    fs::write(&added, flipped).unwrap();
    let (args, added) = (
        [
            "backup",
            "--to",
            &site.target,
            "--gateway",
            &site.gateway,
            "--keep",
        ],
        added.to_str().unwrap(),
    );

    // The first cut becomes too old with the third one.
    let keep = begun.elapsed().as_secs() + 1;
    std::thread::sleep(Duration::from_secs(keep).saturating_sub(stored.elapsed()));
    let said = failure_of(&[&args[..], &[&format!("{keep}s")]].concat(), 1);
    assert!(said.contains(added) && said.contains("Cut 3 needs it"), "{said}");
    assert!(first.iter().all(|file| file.exists()));

    std::thread::sleep(Duration::from_millis(1100));
    let said = text(&run(&[&args[..], &["1s"]].concat()).stderr);
    assert!(
        said.contains(&format!("all shards are read again: {added}")),
        "{said}"
    );
    assert!(stdout_of(&["backup", "verify", &site.target]).contains("is intact: 1 cut,"));
}

#[test]
fn the_audit_line_of_a_refused_backup_has_its_error() {
    let ((nodes, node), dir) = (waiting(), tempfile::tempdir().unwrap());
    let (target, gateway) = (dir.path().to_str().unwrap(), nodes.gateway(1));
    let said = failure_of(&["backup", "--to", target, "--gateway", &gateway], 1);
    assert!(
        said.contains("clinch restore") && !said.contains("invalid_input"),
        "{said}"
    );
    let line = r#"what="POST /cluster/backup" details="" outcome="validation.invalid_input""#;
    assert!(node.stderr().contains(line), "{}", node.stderr());
}

#[test]
fn only_the_status_413_of_a_proxy_is_a_refusal_of_the_size() {
    let dir = tempfile::tempdir().unwrap();
    for (status, code) in [("413 Payload Too Large", 1), ("502 Bad Gateway", 3)] {
        let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
        // A port or a host name may have these digits, too.
        let gateway = format!("http://{}/413", proxy.local_addr().unwrap());
        let answer = move || {
            let (mut stream, _) = proxy.accept().unwrap();
            stream.read_exact(&mut [0]).unwrap();
            write!(stream, "HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n").unwrap();
            std::io::copy(&mut stream, &mut std::io::sink()).unwrap();
        };
        let target = dir.path().to_str().unwrap();
        let said = std::thread::scope(|threads| {
            threads.spawn(answer);
            failure_of(&["backup", "--to", target, "--gateway", &gateway], code)
        });
        assert!(said.contains(status), "{said}");
        assert_eq!(said.contains("requests of 16 MiB"), code == 1, "{said}");
    }
}

#[test]
fn follow_outlasts_its_node_and_notices_that_the_disk_was_set_back() {
    let mut site = Site::start();
    site.add("a", 1);
    let copy = |from: &str, to: &str| {
        let (from, to) = (site.dir.path().join(from), site.dir.path().join(to));
        drop(fs::remove_dir_all(&to));
        assert!(
            std::process::Command::new("cp")
                .arg("-a")
                .args([from, to])
                .status()
                .unwrap()
                .success()
        );
    };
    drop(site.node.take());
    copy("d", "earlier");
    let node = dev(site.dir.path(), site.port, Some("node.log"));
    let args = [
        "backup",
        "--to",
        &site.target,
        "--follow",
        "--every",
        "1s",
        "--gateway",
        &site.gateway,
    ];
    let mut follow = Running::start(&args, site.dir.path().join("follow.log"));
    (0..3).for_each(|_| site.add("a", 10));
    // The second cut begins after the last write.
    let cuts = || site.files("cuts").len();
    assert!(follow.line().starts_with("stored cut 1 "));
    let wait_for_cuts = || {
        let known = cuts();
        wait_until("two more cuts", || (cuts() >= known + 2).then_some(()));
    };
    wait_for_cuts();
    follow.signal(libc::SIGSTOP);
    drop(node);
    copy("earlier", "d");
    let _node = dev(site.dir.path(), site.port, Some("node.log"));
    // The log gets longer than it was, with other writes.
    (0..8).for_each(|_| site.add("a", 100));
    follow.signal(libc::SIGCONT);
    wait_for_cuts();
    follow.signal(libc::SIGTERM);
    assert_eq!(follow.wait(), Some(0));
    assert!(follow.stderr().contains("is read again"), "{}", follow.stderr());
}

/// The backup was taken of `layout-6.tar.gz`. Its second cut adds a counter, a schedule that is long due, and an admin token.
/// The waiting workflow has a schedule too, which became due one day after the fixture was made.
#[test]
fn a_backup_of_an_earlier_release_is_restored_whole_and_stays_quiet() {
    let dir = tempfile::tempdir().unwrap();
    unpack("backup.tar.gz", dir.path());
    let target = dir.path().join("backup").to_str().unwrap().to_owned();
    assert!(stdout_of(&["backup", "verify", &target]).contains("is intact: 2 cuts"));

    let (nodes, _node) = waiting();
    let restored = run(&["restore", &target, "--gateway", &nodes.gateway(1)]);
    let said = text(&restored.stderr);
    assert!(
        restored.status.success() && said.contains("commands need one of its admin tokens"),
        "{said}"
    );
    let again = tempfile::tempdir().unwrap();
    for command in [
        &["resume"][..],
        &["backup", "--to", again.path().to_str().unwrap()],
    ] {
        let said = failure_of(&[command, &["--gateway", &nodes.gateway(1)]].concat(), 1);
        assert!(said.contains("--token or CLINCH_TOKEN"), "{said}");
    }
    stdout_of(&[
        "resume",
        "--gateway",
        &nodes.gateway(1),
        "--token",
        crate::cli_released::TOKEN,
    ]);

    let (base, trial) = (free_base(2), dir.path().join("trial"));
    let args = [
        "up",
        "--restore",
        &target,
        "--nodes",
        "2",
        "--base-port",
        &base.to_string(),
        "--dir",
        trial.to_str().unwrap(),
    ];
    let up = Running::start(&args, dir.path().join("up.log"));
    assert!(up.line().starts_with("ready "));
    assert!(
        up.stderr().contains("schedules that are due     2"),
        "{}",
        up.stderr()
    );
    let (bare, file) = (format!("http://127.0.0.1:{base}"), trial.join("admin-token"));
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(
        crate::cli_support::nodes::curl(&[&format!("{bare}/actors?all=true")]).0,
        401
    );
    let token = fs::read_to_string(file).unwrap().trim().to_owned();
    let gateway = format!("http://default:{token}@127.0.0.1:{base}");
    assert_eq!(call(&gateway, &["counter", "later", "getCount"]), "7");
    assert_eq!(call(&gateway, &["reminder", "r", "fired"]), "[]");
    stdout_of(&["resume", "--gateway", &gateway]);
    wait_until("the schedule fires", || {
        call(&gateway, &["reminder", "r", "fired"])
            .contains("mail")
            .then_some(())
    });
    crate::cli_released::has_the_actors_of_layout_6(&gateway);
    crate::cli_released::key_counts_once(&bare, Some(&token));
    assert!(
        crate::cli_support::nodes::curl(&["--oauth2-bearer", &token, &format!("{bare}/cluster")])
            .1
            .contains(r#""layout":10"#)
    );
}

#[test]
fn keep_spares_the_last_cut_of_a_region() {
    let (dir, base) = (tempfile::tempdir().unwrap(), free_base(2));
    let [cluster, target] = ["cluster", "backup"].map(|name| dir.path().join(name).display().to_string());
    let port = base.to_string();
    let mut args = vec![
        "up",
        "--regions",
        "eu:1,us:1",
        "--dir",
        &cluster,
        "--base-port",
        &port,
    ];
    args.extend(CALM.iter().flat_map(|setting| ["--set", setting]));
    let mut up = Running::start(&args, dir.path().join("up.log"));
    while !up.line().starts_with("ready") {}
    let gateway = format!("http://127.0.0.1:{base}");
    let back_up = |flags: &[&str]| {
        std::thread::sleep(Duration::from_millis(1100));
        let args = ["backup", "--to", &target, "--gateway", &gateway];
        let done = run(&[&args, flags].concat());
        assert!(done.status.success(), "{}", text(&done.stderr));
        text(&done.stderr)
    };
    let cuts = || files_in(&Path::new(&target).join("cuts")).len();
    back_up(&[]);
    back_up(&[]);
    stdout_of(&[
        "namespaces",
        "set",
        "default",
        "--copy",
        "us",
        "--gateway",
        &gateway,
    ]);
    let said = back_up(&["--without-region", "us", "--keep", "1s"]);
    assert!(said.contains("lacks the actors of region us"), "{said}");
    assert!(
        said.lines().any(|line| line == "deleted 1 old cut") && said.contains("the last with region us"),
        "{said}"
    );
    assert_eq!(cuts(), 2);
    back_up(&["--keep", "1s"]);
    assert_eq!(cuts(), 1);
    up.signal(libc::SIGINT);
    assert_eq!(up.wait(), Some(0));
}
