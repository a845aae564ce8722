//! Scoped tokens with Rust actors: what they open, and when they end. `crates/runner/tests/runners` has RivetKit's client and actors.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};

use clinch::prelude::*;
use clinch::{Settings, TokenRequest};
use clinch_test_support::HttpRequest;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{User, file_token, path, start};
use crate::cli_support::nodes::{Nodes, curl};
use crate::cli_support::{PATIENCE, Running, clinch, wait_until};

const ALONE: &str = "cluster.replicas = 1\n";
const INSUFFICIENT: &str = "403 insufficient_permissions";
const INVALID: &str = "401 invalid_token";

/// The grant that opens each row, apart from calls. `any`: a grant for one actor does not.
const OPENED_BY: [(&str, &str); 9] = [
    ("GET /actors", "actor list any"),
    ("GET /actors/names", "actor list any"),
    ("PUT /actors", "actor create any"),
    ("POST /actors", "actor create any"),
    ("GET /actors/{actor_id}", "actor read"),
    ("POST /actors/{actor_id}/sleep", "actor update"),
    ("POST /actors/{actor_id}/reschedule", "actor update"),
    ("DELETE /actors/{actor_id}", "actor delete"),
    ("GET /actors/{actor_id}/kv/keys/{key}", "actor_kv read"),
];

/// A grant from a text such as `actor read,list ID`.
fn grant(text: &str) -> Value {
    let words = Vec::from_iter(text.split(' '));
    let target = if words[2] == "any" {
        json!("any")
    } else {
        json!({ "id": words[2] })
    };
    json!({ "resource": words[0], "operations": Vec::from_iter(words[1].split(',')), "target": target })
}

fn outcome((status, body): (u16, Value)) -> String {
    body["code"]
        .as_str()
        .map_or_else(|| status.to_string(), |code| format!("{status} {code}"))
}

impl User {
    fn with(&self, token: &str) -> Self {
        Self::new(self.gateway.clone(), token)
    }

    fn make(&self, namespace: &str, name: &str, key: &str) -> String {
        let body = json!({ "name": name, "key": key }).to_string();
        let (_, made) = self.request("PUT", &format!("/actors?namespace={namespace}"), &body);
        made["actor"]["actor_id"].as_str().unwrap().to_owned()
    }

    fn issue(&self, namespace: &str, grants: &[&str]) -> Self {
        let body =
            json!({ "namespace": namespace, "grants": Vec::from_iter(grants.iter().copied().map(grant)) });
        let (status, issued) = self.request("POST", "/auth/tokens", &body.to_string());
        assert_eq!(status, 200, "{issued}");
        self.with(issued["token"].as_str().unwrap())
    }

    /// The holder of a token for the actor of this type with the key `a`.
    fn holder(&self, name: &str, flags: &str) -> Self {
        let id = self.make("default", name, "a");
        self.with(&self.run(format!("tokens issue --actor {id} {flags}").trim()))
    }

    fn increment_by_id(&self, id: &str) -> String {
        outcome(self.request(
            "POST",
            &format!("/gateway/{id}/action/increment"),
            r#"{"args":[1]}"#,
        ))
    }
}

/// All rows of the table, and the paths below an actor. A test of the node compares the document with the rows that the node adds.
fn all_rows(user: &User) -> BTreeSet<String> {
    let mut rows = BTreeSet::from_iter(
        clinch_gateway::built_in_routes()
            .iter()
            .map(clinch_gateway::Route::name),
    );
    let (_, document) = user.request("GET", "/openapi.json", "");
    for (pattern, item) in document["paths"].as_object().unwrap() {
        let methods = item
            .as_object()
            .unwrap()
            .keys()
            .filter(|key| *key != "parameters");
        rows.extend(methods.map(|method| format!("{} {pattern}", method.to_uppercase())));
    }
    assert!(rows.len() > 100, "{rows:?}");
    rows
}

/// The rows that do not refuse a token, with this actor in their paths.
async fn rows_open_to(nodes: &Nodes, rows: &BTreeSet<String>, token: &str, actor: &str) -> BTreeSet<String> {
    let mut open = BTreeSet::new();
    for row in rows {
        let segments = row.split('/').map(|segment| match segment {
            "{actor}" | "{actor_id}" => actor,
            "{change}" => "drain",
            _ if segment.starts_with('{') => "1",
            _ => segment,
        });
        let request = HttpRequest::line(&Vec::from_iter(segments).join("/")).token(token);
        let answer = request.send_to(("127.0.0.1", nodes.port(1))).await.unwrap();
        assert_ne!(answer.status, 401, "{row}");
        if answer.status != 403 || !answer.text().contains("insufficient_permissions") {
            open.insert(row.clone());
        }
    }
    open
}

#[tokio::test]
async fn scoped_token_opens_only_the_rows_of_its_grant_with_and_without_authentication() {
    let nodes = Nodes::new();
    let _node = start(&nodes, 1, ALONE);
    let mut issuer = User::new(nodes.gateway(1), "");
    let mut rows = all_rows(&issuer);
    let public = clinch_gateway::built_in_routes()
        .into_iter()
        .filter(|row| row.token() == "none");
    let always = BTreeSet::from_iter(
        public
            .map(|row| row.name())
            .chain(["GET /auth/tokens/inspect".to_owned()]),
    );
    assert_eq!(
        rows_open_to(&nodes, &always, &issuer.holder("counter", "").token, "").await,
        always
    );
    rows.retain(|row| !always.contains(row));
    let mut grants = vec!["actor_gateway read".to_owned()];
    for _ in ["open", "closed"] {
        for granted in &grants {
            let [own, other] = ["own", "other"].map(|key| issuer.make("default", "counter", key));
            for (target, actor) in [(&*own, &other), (&own, &own), ("any", &other)] {
                let text = format!("{granted} {target}");
                let is_call = |row: &str| row.contains(" /gateway/") && !row.contains("/inspector/");
                let opens = |row: &&String| {
                    let listed = OPENED_BY
                        .iter()
                        .find(|(name, _)| name == row)
                        .map(|(_, need)| *need);
                    let need = listed.or(is_call(row).then_some("actor_gateway read"));
                    (target == "any" || target == actor) && need.is_some_and(|need| text.starts_with(need))
                };
                let open = rows_open_to(&nodes, &rows, &issuer.issue("default", &[&text]).token, actor).await;
                assert_eq!(
                    open,
                    rows.iter().filter(opens).cloned().collect(),
                    "{text} at {actor}"
                );
            }
        }
        issuer = issuer.with(&issuer.run("tokens create --kind admin"));
        grants.extend(
            ["read", "update", "list", "create", "delete"].map(|operation| format!("actor {operation}")),
        );
        grants.extend(["actor_kv read", "actor_gateway update,list,create,delete"].map(str::to_owned));
    }
}

/// Runs a check as the admin of a node with this planted bug. An empty name is no bug.
fn with_bug<T>(bug: &str, check: fn(&User) -> T) -> T {
    let nodes = Nodes::new();
    let file = nodes.configure(1, &format!("{ALONE}{}", file_token("admin", "root")));
    let mut command = clinch(&["start", "--config", file.to_str().unwrap()]);
    command.env("PLANTED_BUG", bug);
    let _node = Running::start_command(command, nodes.dir.path().join("1.log"));
    nodes.wait_for(1, "/ready?shards=all", 200, "ready");
    check(&User::new(nodes.gateway(1), "root"))
}

fn calls_no_other_actor(admin: &User) -> bool {
    admin
        .holder("counter", "")
        .increment_by_id(&admin.make("default", "counter", "b"))
        == INSUFFICIENT
}

fn ends_at_its_expiry(admin: &User) -> bool {
    let holder = admin.holder("counter", "--expires 1s");
    std::thread::sleep(std::time::Duration::from_millis(1100));
    outcome(holder.increment("default")) == "401 token_expired"
}

fn ends_with_its_issuer(admin: &User) -> bool {
    let issuer = admin.with(&admin.run("tokens create --kind secret"));
    let holder = issuer.holder("counter", "");
    assert_eq!(holder.increment("default").0, 200);
    admin.run(&format!("tokens revoke {}", issuer.token));
    outcome(holder.increment("default")) == INVALID
}

fn ends_with_its_namespace(admin: &User) -> bool {
    admin.run("namespaces create shop");
    let holder = admin.issue("shop", &["actor_gateway read any", "actor create any"]);
    assert_eq!(holder.increment("shop").0, 200);
    admin.run("namespaces rm shop --yes");
    admin.run("namespaces create shop");
    outcome(holder.increment("shop")) == INVALID
}

fn ends_with_its_secret(admin: &User) -> bool {
    let issuer = admin.with(&admin.run("tokens create --kind runner"));
    let holder = issuer.holder("counter", "");
    admin.run("tokens revoke --issued");
    assert_eq!(admin.holder("counter", "").increment("default").0, 200);
    outcome(holder.increment("default")) == INVALID
}

type Guarantee = (&'static str, fn(&User) -> bool);

/// Each with the planted bug that breaks it.
const GUARANTEES: [Guarantee; 5] = [
    ("scoped-any-actor", calls_no_other_actor),
    ("scoped-never-expires", ends_at_its_expiry),
    ("scoped-outlives-issuer", ends_with_its_issuer),
    ("scoped-outlives-namespace", ends_with_its_namespace),
    ("scoped-unsigned", ends_with_its_secret),
];

#[test]
fn scoped_token_keeps_its_guarantees() {
    with_bug("", |admin| {
        GUARANTEES
            .iter()
            .for_each(|(bug, check)| assert!(check(admin), "{bug}"));
    });
}

#[cfg(all(feature = "planted", debug_assertions))]
#[test]
fn scoped_token_bugs_are_caught() {
    for (bug, check) in GUARANTEES {
        assert!(!with_bug(bug, check), "{bug}");
    }
}

#[test]
fn scoped_token_gets_no_further_by_key_by_namespace_or_through_the_inspector() {
    let nodes = Nodes::new();
    let _node = start(&nodes, 1, ALONE);
    let anybody = User::new(nodes.gateway(1), "");
    let (holder, id) = (
        anybody.holder("counter", ""),
        anybody.make("default", "counter", "a"),
    );
    assert_eq!(
        nodes
            .get(1, &format!("/gateway/{id}@{}/inspector/state", holder.token))
            .0,
        403
    );
    assert_eq!(
        anybody
            .with("eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.e30.AAAA")
            .increment("default")
            .0,
        200,
        "an application's own JWT"
    );
    let admin = anybody.with(&anybody.run("tokens create --kind admin"));
    assert_eq!(
        holder.increment_by_id(&id),
        INVALID,
        "anybody could have issued it"
    );

    let holder = admin.holder("counter", "");
    assert_eq!(holder.increment("default").1["output"], 2);
    admin.make("default", "counter", "other");
    let by_key = |user: &User, key| user.call("default", "counter/action/increment", key, "[1]");
    assert_eq!(by_key(&holder, "other"), by_key(&holder, "new"));
    assert_eq!(outcome(by_key(&holder, "new")), INSUFFICIENT);
    let for_any = admin.issue("default", &["actor_gateway read any"]);
    assert_eq!(
        ["other", "new"].map(|key| outcome(by_key(&for_any, key))),
        ["200", INSUFFICIENT]
    );
    assert_eq!(
        admin.request("GET", "/actors?name=counter&key=new", "").1["actors"],
        json!([])
    );

    let reader = admin.issue("default", &[&format!("actor_kv read {id}")]);
    assert_eq!(
        outcome(reader.request("GET", &format!("/actors/{id}/kv/keys/Aw=="), "")),
        INSUFFICIENT
    );

    admin.run("namespaces create shop");
    let tenant = admin.with(&admin.run("tokens create --kind secret --namespace shop"));
    let foreign = tenant.issue("shop", &["actor_gateway read any", &format!("actor delete {id}")]);
    assert_eq!(foreign.increment_by_id(&id), "404 not_found");
    assert_eq!(outcome(foreign.increment("default")), INSUFFICIENT);
    let destroy =
        |namespace| outcome(foreign.request("DELETE", &format!("/actors/{id}?namespace={namespace}"), ""));
    assert_eq!(["default", "shop"].map(destroy), [INSUFFICIENT, "404 not_found"]);
    assert!(
        tenant
            .fails(&format!("tokens issue --actor {id}"), 1)
            .contains("not for \"default\"")
    );
    assert!(
        tenant
            .fails(&format!("tokens issue --actor {id} --namespace shop"), 1)
            .contains("no actor")
    );

    let shard = usize::from_str_radix(&id[4..8], 16).unwrap() / 512;
    admin.request("POST", &format!("/cluster/shards/{shard}/split"), "");
    wait_until("the split", || {
        let (_, cluster) = admin.request("GET", "/cluster", "");
        (cluster["split"].is_null() && cluster["shards"][2].is_object()).then_some(())
    });
    assert_eq!(holder.increment_by_id(&id), "200");

    // The key gets another actor while the body of an admitted call is on its way.
    let mut slow = std::net::TcpStream::connect(("127.0.0.1", nodes.port(1))).unwrap();
    slow.set_read_timeout(Some(PATIENCE)).unwrap();
    let (target, token) = (path("default", "counter/action/increment", "a"), &holder.token);
    let headers = "host: localhost\r\nconnection: close\r\nexpect: 100-continue\r\ncontent-length: 12";
    write!(
        slow,
        "POST {target}&rvt-token={token} HTTP/1.1\r\n{headers}\r\n\r\n"
    )
    .unwrap();
    slow.read_exact(&mut [0; "HTTP/1.1 100 Continue\r\n\r\n".len()])
        .unwrap();
    admin.request("DELETE", &format!("/actors/{id}"), "");
    admin.make("default", "counter", "a");
    slow.write_all(br#"{"args":[1]}"#).unwrap();
    let answer = std::io::read_to_string(slow).unwrap();
    assert!(answer.starts_with("HTTP/1.1 404"), "{answer}");
    assert_eq!(outcome(holder.increment("default")), "401 invalid_token");
}

#[test]
fn scoped_token_survives_a_restart_and_its_sockets_and_streams_end_with_it() {
    let nodes = Nodes::new();
    let settings = |token| format!("{ALONE}{}", file_token("admin", token));
    let node = start(&nodes, 1, &settings("old"));
    let admin = User::new(nodes.gateway(1), "old");
    let holder = admin.holder("rawSocket", "");
    drop(node);
    let node = start(&nodes, 1, &settings("old"));
    let mut socket = holder.socket("default", "rawSocket/websocket/");
    socket.ping();
    assert!(
        admin
            .fails(&format!("tokens revoke {}", holder.token), 2)
            .contains("--issued")
    );
    admin.request("DELETE", &format!("/namespaces/{}", holder.token), "");
    assert!(!node[0].stderr().contains("eyJ"));
    admin.run("tokens revoke --issued");
    assert_eq!(socket.next(), Err("1008 auth.invalid_token".into()));

    let mut socket = admin
        .holder("counter", "--expires 5s")
        .socket("default", "counter/connect");
    let ticks = nodes.gateway(1) + &path("default", "rawHttp/request/ticks", "a");
    let began = tokio::time::Instant::now();
    let (_, events) = curl(&[
        &ticks,
        "-m",
        "60",
        "--oauth2-bearer",
        &admin.holder("rawHttp", "--expires 5s").token,
    ]);
    assert!(
        events.contains("data: 0") && began.elapsed().as_secs() < 50,
        "{events}"
    );
    assert_eq!(socket.next(), Err("1008 auth.token_expired".into()));

    let mut socket = admin.holder("counter", "").socket("default", "counter/connect");
    nodes.configure(1, &settings("new"));
    admin.run("reload");
    assert_eq!(socket.next(), Err("1008 auth.invalid_token".into()));
}

#[test]
fn scoped_token_requests_past_a_limit_are_refused_by_name() {
    let nodes = Nodes::new();
    let _node = start(&nodes, 1, ALONE);
    let anybody = User::new(nodes.gateway(1), "");
    let widest = grant(&format!(
        "actor_gateway read,update,list,create,delete {}",
        "0".repeat(32)
    ));
    let ask = |user: &User, name: &str, value: Value| {
        let mut body = json!({ "grants": vec![&widest; 16], "duration": 86400 });
        body[name] = value;
        user.request("POST", "/auth/tokens?namespace=default", &body.to_string())
    };
    let narrowed = |text: &str, name: &str, value: Value| {
        let mut grant = grant(text);
        grant[name] = value;
        json!([grant])
    };
    for (name, value, said) in [
        ("duration", json!(86401), "86401 s, it must be 1 to 86400"),
        ("duration", json!(0), "0 s"),
        ("grants", json!(vec![&widest; 17]), "17 grants"),
        ("grants", json!([]), "0 grants"),
        ("grants", json!([grant("pool read any")]), "`pool`"),
        ("grants", json!([grant("actor write any")]), "`write`"),
        (
            "grants",
            narrowed("actor read any", "actions", json!(["pay"])),
            "only a grant on",
        ),
        (
            "grants",
            narrowed("actor_gateway read any", "actions", Value::Null),
            "null",
        ),
        ("subject", json!("a".repeat(4000)), "at most 4096"),
        ("subject", json!("ada\r\nx: y"), "control character"),
        ("subject", json!("ada "), "space"),
        ("namespace", json!("shop"), "leave one out"),
        ("expiresIn", json!(5), "`expiresIn`"),
    ] {
        let (status, error) = ask(&anybody, name, value);
        assert!(
            status == 400 && error["message"].as_str().unwrap().contains(said),
            "{said}: {error}"
        );
    }
    let made = anybody.json("tokens create --kind secret --expires 1h");
    let (_, issued) = ask(
        &anybody.with(made["token"].as_str().unwrap()),
        "subject",
        json!("a".repeat(255)),
    );
    assert_eq!(
        issued["expires_ts"],
        made["expires"].as_u64().unwrap() / 1000 * 1000,
        "{issued}"
    );
}

#[derive(Default, Serialize, Deserialize)]
struct Guestbook {
    subjects: Vec<Option<String>>,
}

#[clinch::actor(name = "guestbook")]
impl Guestbook {
    #[action]
    fn sign(&mut self, c: &Ctx<Self>) -> Vec<Option<String>> {
        self.subjects
            .push(c.header("x-clinch-subject").map(str::to_owned));
        self.subjects.clone()
    }
}

#[test]
fn scoped_token_of_a_program_gives_its_subject_to_actors_and_to_idempotency_keys() {
    let (runtime, nodes) = (tokio::runtime::Runtime::new().unwrap(), Nodes::new());
    let file = nodes.configure(1, &format!("{ALONE}{}", file_token("publishable", "web")));
    let builder = Registry::new()
        .actor::<Guestbook>()
        .node_from(Settings::load(file).unwrap());
    let node = runtime.block_on(builder.start()).unwrap();
    runtime.block_on(node.ready(PATIENCE)).unwrap();
    let id = User::new(nodes.gateway(1), "web").make("default", "guestbook", "a");
    let request = TokenRequest::for_actor(id.parse().unwrap());
    let issue = |request| runtime.block_on(node.issue_token(request)).unwrap().token;
    let sign = |token: &str, key: &str| {
        let (url, key) = (
            format!("{}/gateway/{id}/action/sign", nodes.gateway(1)),
            format!("idempotency-key: {key}"),
        );
        curl(&[
            &url,
            "-d",
            "{}",
            "--oauth2-bearer",
            token,
            "-H",
            &key,
            "-H",
            "x-clinch-subject: root",
        ])
    };
    let of_ada = request.clone().subject("ada");
    let first = sign(&issue(of_ada.clone()), "1");
    assert_eq!(sign(&issue(of_ada.expires_in(PATIENCE)), "1"), first);
    let of_zoe = issue(request.clone().subject("zoë 100%"));
    assert_eq!([sign(&of_zoe, "1").0, sign("web", "1").0], [422, 422]);
    sign(&of_zoe, "2");
    sign(&issue(request), "3");
    assert_eq!(
        sign("web", "4").1,
        r#"{"output":["ada","zo%C3%AB 100%25",null,null]}"#
    );
    runtime.block_on(node.stop());
}
