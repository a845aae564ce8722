//! Backups in S3. Every command gets an endpoint on loopback, and no variable of this process that could lead elsewhere.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpListener;
use std::process::{Command, Output};

use bytes::Bytes;
use clinch_backup::target::{Bucket, Target as _};
use serde_json::Value;

use crate::cli_support::nodes::Nodes;
use crate::cli_support::seaweed::{KEY_ID, SECRET, Seaweed, variables};
use crate::cli_support::{PATIENCE, Running, clinch, free_base, run_command, text};

/// The program with a store at this port, and with these variables over the usual ones.
pub(crate) fn command(port: u16, args: &str, changed: &[(&str, &str)]) -> Command {
    let mut command = clinch(&args.split(' ').collect::<Vec<_>>());
    command
        .env_clear()
        .envs(variables(port))
        .envs(changed.iter().copied());
    command
}

pub(crate) fn stdout_of(port: u16, args: &str) -> String {
    let Output {
        status,
        stdout,
        stderr,
    } = run_command(command(port, args, &[]), PATIENCE);
    assert!(status.success(), "{args}: {}", text(&stderr));
    text(&stdout)
}

/// The command fails with this exit code and these words, and shows no secret.
#[track_caller]
pub(crate) fn assert_fails(command: Command, code: i32, words: &str) {
    let output = run_command(command, PATIENCE);
    let said = text(&output.stderr) + &text(&output.stdout);
    assert_eq!(output.status.code(), Some(code), "{said}");
    assert!(said.contains(words), "{words:?} is not in: {said}");
    assert!(!said.contains(SECRET) && !said.contains("hush"), "{said}");
}

#[tokio::test]
#[ignore = "needs SeaweedFS"]
async fn bucket_replaces_no_file_and_keeps_to_its_prefix() {
    let store = Seaweed::start();
    let open = |place: &str| Bucket::new(place, variables(store.port)).unwrap();
    let (bucket, neighbour) = (open("backups/my shöp+1/"), open("backups/my shöp+12"));
    assert_eq!(bucket.to_string(), "s3://backups/my shöp+1");
    assert_eq!(bucket.list("cuts").await.unwrap(), []);
    assert_eq!(
        bucket.get("cuts/1.json").await.unwrap_err().kind(),
        ErrorKind::NotFound
    );
    neighbour.create("cuts/2.json", Bytes::new()).await.unwrap();

    let creates = (0..8u8).map(|byte| bucket.create("cuts/1.json", vec![byte].into()));
    let created = futures_util::future::join_all(creates).await;
    let outcomes: Vec<_> = created
        .iter()
        .map(|result| result.as_ref().err().map(std::io::Error::kind))
        .collect();
    let refused = outcomes
        .iter()
        .filter(|kind| **kind == Some(ErrorKind::AlreadyExists));
    assert_eq!(refused.count(), 7, "{created:?}");
    let first = outcomes.iter().position(Option::is_none).unwrap();
    assert_eq!(bucket.get("cuts/1.json").await.unwrap(), [first as u8][..]);

    let large = Bytes::from(vec![7; 9 << 20]);
    bucket.create("shards/0/a.bin", large.clone()).await.unwrap();
    assert!(bucket.get("shards/0/a.bin").await.unwrap() == large);
    for (folder, file) in [
        ("cuts", ("cuts/1.json", 1)),
        ("shards", ("shards/0/a.bin", 9 << 20)),
    ] {
        let listed = bucket.list(folder).await.unwrap();
        assert_eq!(
            listed
                .iter()
                .map(|file| (&*file.name, file.bytes))
                .collect::<Vec<_>>(),
            [file]
        );
    }
    for _also_when_it_is_gone in 0..2 {
        bucket.delete("cuts/1.json").await.unwrap();
    }
    assert_eq!(bucket.list("cuts").await.unwrap(), []);
}

#[test]
#[ignore = "needs SeaweedFS"]
fn s3_takes_a_backup_and_gives_it_back() {
    let (store, old, new) = (Seaweed::start(), Nodes::new(), Nodes::new());
    let (port, target) = (store.port, "s3://backups/shop");
    let node = old.start(1, "cluster.replicas = 1");
    old.wait_for(1, "/ready", 200, "ready");
    let backup = format!("backup --json --to {target} --gateway {}", old.gateway(1));
    let number = |line: &str| {
        serde_json::from_str::<Value>(line).unwrap()["cut"]
            .as_u64()
            .unwrap()
    };
    assert_eq!(old.increment(1, "a").0, 200);
    assert_eq!(number(&stdout_of(port, &backup)), 1);

    let follow = command(port, &format!("{backup} --follow --every 1s"), &[]);
    let mut follow = Running::start_command(follow, old.dir.path().join("follow.log"));
    assert_eq!([follow.line(), follow.line()].map(|line| number(&line)), [2, 3]);
    follow.signal(libc::SIGTERM);
    assert_eq!(follow.wait(), Some(0), "{}", follow.stderr());

    assert_eq!(old.increment(1, "a").0, 200);
    std::thread::sleep(std::time::Duration::from_millis(1100));
    let newest = number(&stdout_of(port, &format!("{backup} --full --keep 1s")));
    let cuts: Vec<Value> =
        serde_json::from_str(&stdout_of(port, &format!("backup ls {target} --json"))).unwrap();
    assert_eq!(cuts.iter().map(|cut| &cut["cut"]).collect::<Vec<_>>(), [newest]);
    let verify = format!("backup verify {target}");
    assert!(stdout_of(port, &verify).contains("is intact"));
    drop(node);

    let _node = new.start(1, "cluster = { replicas = 1, await-restore = true }");
    new.wait_for(1, "/cluster", 200, "waiting");
    stdout_of(port, &format!("restore {target} --gateway {}", new.gateway(1)));
    assert_eq!(new.increment(1, "a"), (200, r#"{"output":3}"#.to_owned()));

    assert_fails(
        command(port, "backup ls s3://misspelt/shop", &[]),
        1,
        "Create the bucket",
    );
    assert_fails(
        command(port, "backup ls s3://backups/misspelt", &[]),
        1,
        "has no backup",
    );
    for wrong in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
        assert_fails(
            command(port, &verify, &[(wrong, "hush")]),
            1,
            "Check AWS_ACCESS_KEY_ID",
        );
    }
    let pasted = format!("\u{feff}\"{KEY_ID}\"\r\n");
    let pasted = run_command(
        command(port, &verify, &[("AWS_ACCESS_KEY_ID", &pasted)]),
        PATIENCE,
    );
    assert!(pasted.status.success(), "{}", text(&pasted.stderr));
    let manifest = format!("cuts/{newest}.json");
    assert_eq!(store.ask("PUT", &format!("backups/shop/{manifest}"), "{"), 200);
    assert_fails(command(port, &verify, &[]), 1, &format!("{target}/{manifest}"));
}

#[test]
fn s3_with_wrong_settings_sends_nothing() {
    let store = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = store.local_addr().unwrap().port();
    let endpoint = format!("http://127.0.0.1:{port}");
    let ls = "backup ls s3://backups/shop";
    // If the program asked for keys after all, it would ask this test.
    let no_keys = [
        ("AWS_ACCESS_KEY_ID", ""),
        ("AWS_SECRET_ACCESS_KEY", ""),
        ("AWS_METADATA_ENDPOINT", &endpoint),
    ];
    assert_fails(command(port, ls, &no_keys), 2, "S3 needs keys");
    let with_password = format!("http://key:hush@127.0.0.1:{port}");
    for (name, value, words) in [
        ("AWS_SECRET_ACCESS_KEY", "", "set both"),
        ("AWS_SESSION_TOKEN", "hush\nhush", "line break"),
        ("AWS_ALLOW_HTTP", "", "AWS_ALLOW_HTTP=true"),
        ("AWS_ALLOW_HTTP", "perhaps", "true or false"),
        ("AWS_ENDPOINT_URL", "127.0.0.1:9", "write an address"),
        ("AWS_ENDPOINT_URL", "http://127.0.0.1:99999", "write an address"),
        ("AWS_ENDPOINT_URL", &with_password, "no password"),
        ("AWS_REGION", "eu west", "no region"),
    ] {
        assert_fails(command(port, ls, &[(name, value)]), 2, words);
    }
    for (place, words) in [
        ("", "not the name of a bucket"),
        ("127.0.0.1:9/backups", "AWS_ENDPOINT_URL"),
        ("backups/../other", "the prefix"),
        ("key:hush/hush@backups", "no keys"),
    ] {
        assert_fails(command(port, &format!("backup ls s3://{place}"), &[]), 2, words);
    }
    store.set_nonblocking(true).unwrap();
    assert_eq!(store.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    assert_fails(command(free_base(1), ls, &[]), 1, "cannot be reached");
}

/// Runs `client` against a store that gives these answers, one for each connection. An empty status closes the connection.
fn with_answers(answers: &[(&str, &str)], client: impl FnOnce(u16) + Send) {
    let store = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = store.local_addr().unwrap().port();
    store.set_nonblocking(true).unwrap();
    std::thread::scope(|threads| {
        let client = threads.spawn(move || client(port));
        for (status, body) in answers {
            let (mut socket, _) = crate::cli_support::wait_until("the next request", || {
                assert!(!client.is_finished(), "the client has not waited for {status:?}");
                store.accept().ok()
            });
            let (mut head, mut byte) = (Vec::new(), [0]);
            while !head.ends_with(b"\r\n\r\n") {
                socket.read_exact(&mut byte).unwrap();
                head.push(byte[0]);
            }
            if !status.is_empty() {
                let length = body.len();
                write!(
                    socket,
                    "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
                )
                .unwrap();
            }
        }
    });
}

#[test]
fn s3_errors_do_not_repeat_the_secrets_in_an_answer() {
    let body =
        "<Error><Code>InvalidToken</Code><Message>hush-token is bad</Message><Request>hush</Request></Error>";
    with_answers(&[("400 Bad Request", body)], |port| {
        let ls = command(
            port,
            "backup ls s3://backups",
            &[("AWS_SESSION_TOKEN", "hush-token")],
        );
        assert_fails(ls, 1, "InvalidToken: … is bad. Renew");
    });
}

#[test]
fn s3_commands_without_keys_read_the_file_of_keys() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=hush # of May\n",
    )
    .unwrap();
    let keys = [
        ("AWS_ACCESS_KEY_ID", ""),
        ("CLINCH_BACKUP_KEYS", file.path().to_str().unwrap()),
    ];
    with_answers(
        &[(
            "404 Not Found",
            "<Code>NoSuchBucket</Code><Message>for hush</Message>",
        )],
        |port| {
            assert_fails(
                command(port, "backup ls s3://backups", &keys),
                1,
                "NoSuchBucket: for …",
            );
        },
    );
}

#[test]
fn bucket_that_has_answered_outlasts_an_outage() {
    let (empty, busy) = (
        ("200 OK", "<ListBucketResult></ListBucketResult>"),
        ("503 Slow Down", ""),
    );
    // The pauses between these take three seconds.
    with_answers(
        &[empty, busy, ("", ""), busy, ("429 Too Many", ""), busy, empty],
        |port| {
            let bucket = Bucket::new("backups", variables(port)).unwrap();
            tokio::runtime::Runtime::new().unwrap().block_on(async {
                for _ in 0..2 {
                    assert_eq!(bucket.list("cuts").await.unwrap(), []);
                }
            });
        },
    );
}

#[test]
#[ignore = "needs SeaweedFS"]
fn node_takes_backups_to_a_bucket_with_the_keys_of_init() {
    let (store, nodes) = (Seaweed::start(), Nodes::new());
    stdout_of(
        store.port,
        &format!(
            "init {}/shop 192.0.2.1 --backup s3://backups/shop",
            nodes.dir.path().display()
        ),
    );
    let config = nodes.configure(
        1,
        "cluster.replicas = 1\nbackup = { target = 's3://backups/shop', keys = 'shop/backup.env' }",
    );
    let mut start = clinch(&["start", "--config", config.to_str().unwrap()]);
    start.env_clear();
    let node = Running::start_command(start, nodes.dir.path().join("1.log"));
    nodes.wait_for(1, "/cluster/settings/backup", 200, "\"lastCut\":1");
    assert!(stdout_of(store.port, "backup verify s3://backups/shop").contains("is intact"));
    assert!(!node.stderr().contains(SECRET));
}
