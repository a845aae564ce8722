//! Commands that need no cluster: help, usage, configuration, certificates.

use crate::cli_support::{clinch, failure_of, free_base, run, stdout_of, text};

#[test]
fn every_command_has_help_with_an_example() {
    let commands: &[&[&str]] = &[
        &["new"],
        &["dev"],
        &["test"],
        &["up"],
        &["demo"],
        &["start"],
        &["config", "check"],
        &["status"],
        &["shards"],
        &["nodes", "drain"],
        &["nodes", "remove"],
        &["nodes", "replace-disk"],
        &["shards", "recover"],
        &["shards", "recover-quorum"],
        &["actors", "ls"],
        &["actors", "get"],
        &["actors", "find"],
        &["actors", "history"],
        &["workflows", "ls"],
        &["workflows", "cancel"],
        &["workflows", "retry"],
        &["workflows", "discard"],
        &["views", "create"],
        &["views", "ls"],
        &["views", "sql"],
        &["views", "rm"],
        &["namespaces", "restore"],
        &["namespaces", "resume"],
        &["actors", "call"],
        &["actors", "check"],
        &["actors", "state"],
        &["actors", "sql"],
        &["actors", "export"],
        &["actors", "import"],
        &["actors", "restore"],
        &["actors", "fork"],
        &["actors", "destroy"],
        &["backup"],
        &["backup", "ls"],
        &["backup", "verify"],
        &["restore"],
        &["resume"],
        &["cert", "init"],
        &["cert", "issue"],
        &["cert", "revoke"],
        &["tokens", "create"],
        &["tokens", "issue"],
        &["tokens", "ls"],
        &["tokens", "revoke"],
        &["namespaces", "rm"],
        &["namespaces", "export"],
        &["namespaces", "import"],
        &["actors", "pause"],
        &["sends", "drop"],
        &["reload"],
        &["verify"],
        &["namespaces", "limit"],
        &["import", "rivet"],
        &["doctor"],
        &["completions"],
    ];
    for command in commands {
        let help = stdout_of(&[*command, &["--help"]].concat());
        let example = format!("clinch {}", command.join(" "));
        assert!(
            help.contains("Example") && help.matches(&example).count() >= 2,
            "{command:?}:\n{help}"
        );
    }
    let help = stdout_of(&["--help"]);
    for command in commands {
        assert!(
            help.contains(&format!("\n  {} ", command[0])),
            "{command:?}:\n{help}"
        );
    }
    assert!(stdout_of(&["--version"]).contains(env!("CARGO_PKG_VERSION")));
}

#[test]
fn help_has_groups_and_hides_earlier_spellings_that_still_work() {
    let help = stdout_of(&["help"]);
    assert!(
        help.contains("\nBackups:\n  backup ") && !help.contains("\n  drain "),
        "{help}"
    );
    for (old, new) in [
        ("drain", "nodes drain"),
        ("shard split", "shards split"),
        ("pools remove", "pools rm"),
    ] {
        let [old, new] = [old, new].map(|words| stdout_of(&Vec::from_iter(words.split(' ').chain(["-h"]))));
        assert_eq!(old.lines().next(), new.lines().next());
    }
}

#[test]
fn a_huge_file_is_refused_before_it_is_read() {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(3 << 30).unwrap();
    for line in [
        "config check",
        "status --ca-cert",
        "actors state a --replace",
        "actors export --to unused --list",
    ] {
        let said = failure_of(&Vec::from_iter(line.split(' ').chain(file.path().to_str())), 2);
        assert!(said.contains("3221225472 bytes, and the limit is"), "{said}");
    }
}

#[test]
fn start_documents_the_variables_that_override_its_file() {
    let help = stdout_of(&["start", "--help"]);
    for variable in [
        "CLINCH_DATA_DIR",
        "CLINCH_CLUSTER_JOIN",
        "CLINCH_RAFT_HEARTBEAT_MS",
    ] {
        assert!(help.contains(variable), "{help}");
    }
}

#[test]
fn wrong_usage_exits_with_2_and_names_the_error() {
    assert!(failure_of(&["fly"], 2).contains("fly"));
    assert!(failure_of(&["up", "--nodes", "0"], 2).contains('0'));
    let said = failure_of(&["up", "--regions", "eu:3,us"], 2);
    assert!(said.contains("\"us\" is not NAME:NODES"), "{said}");
    let said = failure_of(&["up", "--regions", "eu:3,us:1", "--delay", "9s"], 2);
    assert!(said.contains("9s") && said.contains("0ms to 500ms"), "{said}");
    let said = failure_of(&["up", "--regions", "eu:3", "--delay", "80ms"], 2);
    assert!(said.contains("add a second one"), "{said}");
    assert!(failure_of(&["up", "--delay", "80ms"], 2).contains("--regions"));
    assert!(failure_of(&["up", "--nodes", "2", "--regions", "eu:3"], 2).contains("--nodes"));
    assert!(failure_of(&["status", "--gateway", "ftp://x"], 2).contains("ftp://x"));
    assert!(failure_of(&["actors", "call", "counter", "increment", "[3"], 2).contains("[3"));
    assert!(failure_of(&["cert", "issue", "--dir", "d"], 2).contains("--node"));
}

#[test]
fn a_cluster_that_is_not_there_exits_with_3() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let gateway = format!("http://{}", listener.local_addr().unwrap());
    drop(listener);
    for command in [&["status"][..], &["shards"], &["actors", "ls", "counter"]] {
        let said = failure_of(&[command, &["--gateway", &gateway]].concat(), 3);
        assert!(said.starts_with("clinch: ") && said.contains(&gateway), "{said}");
        assert_eq!(said.lines().count(), 1, "{said}");
    }
}

/// Creates an authority and the certificate of a node in the folder `certs` of `dir`.
fn certify(dir: &std::path::Path, node: &str) {
    let certs = dir.join("certs");
    let certs = certs.to_str().unwrap();
    stdout_of(&["cert", "init", "--dir", certs, "--cluster", "shop"]);
    stdout_of(&["cert", "issue", "--dir", certs, "--node", node]);
}

const SOUND: &str = "node = 2\ndata-dir = \"data\"\ncert-dir = \"certs\"\nlisten = \"127.0.0.1:7420\"\n\
                     [cluster]\njoin = [\"127.0.0.1:7421\"]\n";

#[test]
fn config_check_passes_a_valid_file_and_shows_the_effective_settings() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("clinch.toml");
    let listen = format!("127.0.0.1:{}", free_base(1) + 1000);
    let sound = SOUND.replace("127.0.0.1:7420", &listen);
    std::fs::write(&file, format!("code-version = 7\n{sound}")).unwrap();
    certify(dir.path(), "2");
    let file = file.to_str().unwrap();
    assert!(stdout_of(&["config", "check", file]).contains("sound (node 2)"));
    let json: serde_json::Value =
        serde_json::from_str(&stdout_of(&["config", "check", file, "--json"])).unwrap();
    assert_eq!(
        (&json["cluster"]["shards"], &json["code-version"]),
        (&0.into(), &7.into())
    );
    assert_eq!(json["data-dir"], dir.path().join("data").to_str().unwrap());
    let output = clinch(&["config", "check", file, "--json"])
        .env("CLINCH_RAFT_HEARTBEAT_MS", "50")
        .output()
        .unwrap();
    let json: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(json["raft"]["heartbeat-ms"], 50);
    std::fs::write(file, format!("http.allowed-origins = ['a.example']\n{sound}")).unwrap();
    assert!(failure_of(&["config", "check", file], 2).contains("a.example"));
    assert!(stdout_of(&["config", "check", "--allow-warnings", file]).contains("sound"));
}

#[test]
fn config_check_names_each_error_and_its_place() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("clinch.toml");
    let path = file.to_str().unwrap().to_owned();
    for (text, expected) in [
        (format!("{SOUND}speed = 9\n"), "speed"),
        (SOUND.replace("join = [\"127.0.0.1:7421\"]", ""), "cluster.join"),
        (format!("gateway = [\"0.0.0.0:6420\"]\n{SOUND}"), "0.0.0.0:6420"),
        (
            format!("{SOUND}[raft]\nheartbeat-ms = 200\n"),
            "raft.heartbeat-ms (200)",
        ),
        ("node = ".into(), "line 1"),
    ] {
        std::fs::write(&file, text).unwrap();
        let said = failure_of(&["config", "check", &path], 2);
        assert!(
            said.contains(expected) && said.contains(&path),
            "{expected}: {said}"
        );
    }
    let said = failure_of(&["config", "check", "/nowhere/clinch.toml"], 2);
    assert!(said.contains("/nowhere/clinch.toml"), "{said}");
    let said = failure_of(&["start", "--config", "/nowhere/clinch.toml"], 2);
    assert!(said.contains("/nowhere/clinch.toml"), "{said}");
}

#[test]
fn config_check_refuses_a_node_that_could_not_start_or_be_reached() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("clinch.toml");
    let path = file.to_str().unwrap();
    let free = free_base(1);
    let (listen, gateway) = (format!("127.0.0.1:{}", free + 1000), format!("127.0.0.1:{free}"));
    let sound = SOUND.replace("127.0.0.1:7420", &listen);
    let refused = |toml: String| {
        std::fs::write(&file, toml).unwrap();
        failure_of(&["config", "check", path], 2)
    };
    let said = refused(sound.clone());
    assert!(said.contains("certs/ca.pem"), "{said}");
    certify(dir.path(), "2");
    std::fs::write(dir.path().join("file"), "").unwrap();
    for (from, to, named) in [
        ("127.0.0.1:7421", "10.0.0.1", "the port is missing"),
        ("127.0.0.1:7421", "http://10.0.0.1:7421", "http://10.0.0.1:7421"),
        (&listen, "127.0.0.1:0", "port 0"),
        // A reserved address for documentation, which no machine has.
        (&listen, "192.0.2.1:7420", "192.0.2.1:7420"),
        (
            "[cluster]",
            &format!("gateway = [\"{gateway}\", \"{gateway}\"]\n[cluster]"),
            "in use",
        ),
        ("\"data\"", "\"file/data\"", "file is not a folder"),
        ("node = 2", "node = 3", "node-3.pem"),
        (
            "[cluster]",
            "gateway = [\"127.0.0.1:6420\"]\nhttp = { cert = \"certs/node-2.pem\", key = \"certs/ca.key\" }\n[cluster]",
            "not that of the first certificate",
        ),
    ] {
        let said = refused(sound.replace(from, to));
        assert!(said.contains(named) && !said.contains("sound"), "{named}: {said}");
    }
    // A file as saved by an editor on Windows, variables of an env file from there, and a mistyped variable.
    std::fs::write(&file, format!("\u{feff}{}", sound.replace('\n', "\r\n"))).unwrap();
    let checked = clinch(&["config", "check", path, "--json"])
        .env(
            "CLINCH_DATA_DIR",
            format!("{}\r", dir.path().join("other").display()),
        )
        .env("CLINCH_INSECURE", "\"TRUE\"\r")
        .env("CLINCH_DATADIR", "sesame")
        .output()
        .unwrap();
    let (out, said) = (text(&checked.stdout), text(&checked.stderr));
    let json: serde_json::Value = serde_json::from_str(&out).unwrap_or_else(|_| panic!("{said}"));
    assert_eq!(json["data-dir"], dir.path().join("other").to_str().unwrap());
    assert_eq!(
        (&json["insecure"], checked.status.code()),
        (&true.into(), Some(0)),
        "{said}"
    );
    assert!(
        said.contains("CLINCH_DATADIR") && said.contains("is CLINCH_DATA_DIR meant?"),
        "{said}"
    );
    assert!(!said.contains("sesame"), "{said}");
}

#[test]
fn certificates_are_made_for_nodes_and_clients_and_an_authority_only_once() {
    let dir = tempfile::tempdir().unwrap();
    let certs = dir.path().join("certs");
    let path = certs.to_str().unwrap();
    stdout_of(&["cert", "init", "--dir", path, "--cluster", "shop"]);
    let key = std::fs::read(certs.join("ca.key")).unwrap();
    assert!(failure_of(&["cert", "init", "--dir", path, "--cluster", "shop"], 1).contains("authority"));
    assert_eq!(std::fs::read(certs.join("ca.key")).unwrap(), key);

    stdout_of(&[
        "cert", "issue", "--dir", path, "--node", "7", "--host", "10.0.0.1",
    ]);
    let out = dir.path().join("web");
    let made = stdout_of(&[
        "cert",
        "issue",
        "--dir",
        path,
        "--client",
        "web",
        "--out",
        out.to_str().unwrap(),
        "--json",
    ]);
    let made: serde_json::Value = serde_json::from_str(&made).unwrap();
    assert_eq!(made["files"].as_array().unwrap().len(), 2);
    let node = clinch_transport::PeerId::Node(clinch_types::NodeId(7));
    assert_eq!(
        clinch_transport::CertBundle::load(&certs, &node)
            .unwrap()
            .cluster(),
        "shop"
    );
    let client = clinch_transport::PeerId::Client("web".into());
    assert_eq!(
        clinch_transport::CertBundle::load(&out, &client)
            .unwrap()
            .cluster(),
        "shop"
    );
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt as _;
        let mode = std::fs::metadata(certs.join("node-7.key"))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
    }
    assert!(failure_of(&["cert", "issue", "--dir", path, "--client", "../x"], 1).contains("../x"));
}

#[test]
fn a_folder_with_something_else_in_it_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("holiday.jpg"), "sea").unwrap();
    let path = dir.path().to_str().unwrap();
    assert!(failure_of(&["dev", "--dir", path], 2).contains("not empty"));
    assert!(text(&run(&["up", "--dir", path]).stderr).contains("not empty"));
    assert!(text(&run(&["demo", "--dir", path]).stderr).contains("not empty"));
    assert_eq!(
        std::fs::read_dir(dir.path()).unwrap().count(),
        1,
        "nothing was added"
    );
}
