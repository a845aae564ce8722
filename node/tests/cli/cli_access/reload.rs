//! `clinch reload` applies some settings, names the others, and changes nothing after a mistake.

use serde_json::json;

use super::{User, file_token, start};
use crate::cli_support::nodes::{Nodes, curl};

#[test]
fn reload_applies_all_or_nothing_and_never_opens_the_gateway() {
    let nodes = Nodes::new();
    let node = start(&nodes, 1, &file_token("admin", "old")).remove(0);
    let [old, new, nobody] = ["old", "new", ""].map(|token| User::new(nodes.gateway(1), token));
    assert_eq!(
        old.json("reload"),
        json!({ "node": 1, "applied": [], "needRestart": [] })
    );
    let mut socket = old.socket("default", "rawSocket/websocket/");

    let token = file_token("admin", "new");
    for (mistake, named) in [
        ("moves.bandwidth-mib = 0", "moves.bandwidth-mib"),
        ("log = \"clinch=loud\"", "loud"),
        ("log = \"wran\"", "is not a level"),
        ("http.allowed-origins = [\"app.example\"]", "not an origin"),
        ("cert-dir = \"nowhere\"", "nowhere"),
        ("capacity = \"a-secret\"", "config check"),
    ] {
        nodes.configure(1, &format!("{token}\n{mistake}"));
        let said = old.fails("reload", 1);
        assert!(
            said.contains("nothing was changed") && said.contains(named) && !said.contains("a-secret"),
            "{said}"
        );
        assert_eq!(new.increment("default").0, 401);
    }
    socket.ping();

    nodes.configure(1, &token);
    let [key, other] = ["node-1.key", "ca.key"].map(|name| nodes.dir.path().join("certs").join(name));
    let sound = std::fs::read(&key).unwrap();
    std::fs::copy(other, &key).unwrap();
    assert!(
        old.fails("reload", 1)
            .contains("the key is not that of the certificate")
    );
    std::fs::write(key, sound).unwrap();

    let changed = "log = \"error\"\nzone = \"b\"\nmoves.bandwidth-mib = 8\nhttp.allowed-origins = [\"https://App.example/\"]";
    nodes.configure(1, &format!("{token}\n{changed}"));
    let done = old.json("reload");
    assert_eq!(
        done["applied"],
        json!(["http.allowed-origins", "log", "moves.bandwidth-mib", "tokens"])
    );
    assert_eq!(done["needRestart"], json!(["zone"]));
    assert_eq!(
        (old.increment("default").0, new.increment("default").0),
        (401, 200)
    );
    assert!(socket.next().is_err());
    let from = |origin: &str| {
        curl(&[
            "-H",
            &format!("origin: {origin}"),
            &format!("{}/health", nodes.gateway(1)),
        ])
        .0
    };
    assert_eq!(
        (from("https://app.example"), from("https://other.example")),
        (200, 403)
    );
    let logged = node.stderr().len();
    assert!(new.run("reload").contains("need a restart: zone"));
    let lines = node.stderr().split_off(logged);
    assert!(
        lines.lines().count() == 1 && lines.contains("POST /cluster/reload"),
        "{lines}"
    );

    nodes.configure(1, "");
    assert_eq!(new.json("reload")["needRestart"], json!(["auth"]));
    assert_eq!(
        (nobody.increment("default").0, new.increment("default").0),
        (401, 401)
    );
}
