//! Runs each example as a program and checks its output.

use std::process::Stdio;
use std::time::Duration;

use clinch_test_support::{HttpRequest, profile_folder};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(60);

/// The program of an example.
fn program(name: &str) -> Command {
    let mut command = Command::new(profile_folder().join("examples").join(name));
    command.kill_on_drop(true).stdin(Stdio::null());
    command
}

async fn says(name: &str, dir: &std::path::Path) -> String {
    let run = program(name).current_dir(dir).output();
    let output = timeout(PATIENCE, run)
        .await
        .expect("an end")
        .expect("the program starts");
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    assert!(output.status.success(), "{name}: {}", text(&output.stderr));
    text(&output.stdout)
}

async fn says_alone(name: &str) -> String {
    let dir = tempfile::tempdir().expect("a folder");
    says(name, dir.path()).await
}

#[tokio::test]
async fn the_counter_goes_on_where_it_was_and_takes_at_most_twenty_lines() {
    let dir = tempfile::tempdir().expect("a folder");
    assert_eq!(says("counter", dir.path()).await, "1\n");
    assert_eq!(says("counter", dir.path()).await, "2\n");
    let source = include_str!("../examples/counter.rs");
    let lines = source.lines().filter(|line| !line.trim().is_empty()).count();
    assert!(lines <= 20, "{lines} lines");
}

#[tokio::test]
async fn reminders_fire_and_are_cancelled() {
    assert_eq!(
        says_alone("reminder").await,
        "waiting: 3\nada: stretch\nstill waiting: 1\n"
    );
}

#[tokio::test]
async fn each_tenant_has_its_own_limit() {
    assert_eq!(
        says_alone("rate_limiter").await,
        "acme: 5 of 8 admitted\nglobex: 5 of 8 admitted\n"
    );
}

#[tokio::test]
async fn each_tenant_has_its_own_database() {
    let expected = "sql.constraint: UNIQUE constraint failed: invoices.number\n\
                    acme: [(\"Lima\", 80), (\"Oslo\", 750)]\nglobex: []\nin Oslo: 2\n";
    assert_eq!(says_alone("tenant").await, expected);
}

#[tokio::test]
async fn jobs_are_worked_off_and_answered() {
    let expected = "HELLO\nuser.gave_up: the job failed six times\ndone: 11\n";
    assert_eq!(says_alone("job_queue").await, expected);
}

#[tokio::test]
async fn orders_are_shipped_or_undone() {
    let expected = "reserve-7f3a\ncharge-7f3a\nship-7f3a\nreserve-c91e\ncharge-c91e\nrefund-c91e\nrelease-c91e\n\
                    user.not_approved: nobody approved the order\n";
    assert_eq!(says_alone("order").await, expected);
}

#[tokio::test]
async fn counts_are_gathered_from_all_parts() {
    assert_eq!(says_alone("fan_out").await, "11 words\nmost frequent: the (3)\n");
}

#[tokio::test]
async fn the_world_moves_one_step_a_tick() {
    let told = says_alone("game_room").await;
    let expected = "user.not_in_room: join first\nann is at Some((3, -3))\n";
    assert!(told.starts_with(expected), "{told}");
}

#[tokio::test]
async fn players_get_only_nearby_events() {
    let told = says_alone("game_room").await;
    let expected = "bob sees ann, then bob\ncy sees cy\ncy watches the middle and sees ann\n";
    assert!(told.ends_with(expected), "{told}");
}

#[tokio::test]
async fn the_agent_streams_its_answer_and_remembers() {
    assert_eq!(
        says_alone("agent").await,
        "... hello\n... world\nuser: world hello\nagent: hello world\n"
    );
}

#[tokio::test]
async fn two_pages_chat_and_the_room_takes_at_most_sixty_lines() {
    use futures_util::{SinkExt, StreamExt};
    use tokio_tungstenite::tungstenite::Message;
    let source = include_str!("../examples/chat.rs");
    let lines = source.lines().filter(|line| !line.trim().is_empty()).count();
    assert!(lines <= 60, "{lines} lines");

    let dir = tempfile::tempdir().expect("a folder");
    let mut chat = program("chat");
    let mut chat = chat
        .arg("0")
        .current_dir(dir.path())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the program starts");
    let mut out = BufReader::new(chat.stdout.take().expect("a pipe")).lines();
    let line = timeout(PATIENCE, out.next_line()).await.expect("in time");
    let url = line.expect("readable").expect("a line");
    let (address, path) = url
        .strip_prefix("http://")
        .and_then(|url| url.split_once('/'))
        .expect("an address");
    let page = http(address, &format!("GET /{path}")).await;
    assert!(page.contains("<title>Chat</title>"), "{page}");
    let socket = || async {
        let stream = TcpStream::connect(address).await.expect("the gateway listens");
        let url = format!("ws://{address}/{}", path.replacen("/request/", "/websocket/", 1));
        let (socket, _) = tokio_tungstenite::client_async(url, stream)
            .await
            .expect("a socket");
        socket
    };
    let (mut ada, mut bob) = (socket().await, socket().await);
    ada.send(Message::text("/name ada")).await.expect("sent");
    ada.send(Message::text("hello")).await.expect("sent");
    for socket in [&mut ada, &mut bob] {
        let heard = timeout(PATIENCE, socket.next()).await.expect("in time");
        assert_eq!(
            heard.expect("a message").expect("sound"),
            Message::text("ada: hello")
        );
    }
    bob.send(Message::text("hi")).await.expect("sent");
    let heard = timeout(PATIENCE, ada.next()).await.expect("in time");
    assert_eq!(
        heard.expect("a message").expect("sound"),
        Message::text("somebody: hi")
    );
    let mut late = socket().await;
    let heard = timeout(PATIENCE, late.next()).await.expect("in time");
    assert_eq!(
        heard.expect("a message").expect("sound"),
        Message::text("ada: hello")
    );
    chat.kill().await.expect("it ends");
}

async fn http(to: &str, request: &str) -> String {
    http_with(to, request, "").await
}

async fn http_with(to: &str, request: &str, body: &str) -> String {
    let exchange = HttpRequest::line(request).body(body).send_to(to);
    let answer = timeout(PATIENCE, exchange).await.expect("in time");
    answer.expect("an answer").to_string()
}

#[tokio::test]
async fn the_web_application_answers() {
    let mut app = program("axum_app")
        .stdout(Stdio::piped())
        .spawn()
        .expect("the program starts");
    let mut lines = BufReader::new(app.stdout.take().expect("a pipe")).lines();
    let line = timeout(PATIENCE, lines.next_line())
        .await
        .expect("in time")
        .expect("readable")
        .expect("a line");
    let address = line.strip_prefix("listening on ").expect("an address").to_owned();
    let body = |answer: String| answer.split_once('\n').expect("a body").1.to_owned();
    assert_eq!(body(http(&address, "POST /carts/ada/items/apple").await), "1\n");
    assert_eq!(body(http(&address, "POST /carts/ada/items/apple").await), "2\n");
    assert_eq!(body(http(&address, "GET /carts/ada").await), "2 apple\n");
    assert_eq!(body(http(&address, "GET /carts/nobody").await), "");
    let query = "rvt-namespace=default&rvt-method=get&rvt-key=ada";
    let action = format!("POST /api/actors/gateway/cart/action/items?{query}");
    let answer = http_with(&address, &action, "{\"args\":[]}").await;
    assert_eq!(body(answer), "{\"output\":{\"apple\":2}}");
    let health = body(http(&address, "GET /api/actors/health").await);
    assert!(health.contains("\"ok\""), "{health}");
    app.kill().await.expect("it ends");
}

#[tokio::test]
async fn a_program_of_ones_own_has_the_commands_of_clinch_and_its_demo_counts_with_its_own_counter() {
    let dir = tempfile::tempdir().expect("a folder");
    let mut demo = program("react_chat");
    demo.args([
        "demo",
        "--increments",
        "300",
        "--actors",
        "10",
        "--kills",
        "0",
        "--dir",
    ])
    .arg(dir.path().join("demo"));
    let output = timeout(PATIENCE, demo.output())
        .await
        .expect("an end")
        .expect("the program starts");
    let told = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert!(told.contains("\"lost\":0"), "{told}");
}

#[tokio::test]
async fn a_program_of_ones_own_tells_typescript_of_its_actors() {
    let output = timeout(PATIENCE, program("react_chat").arg("typescript").output())
        .await
        .expect("an end")
        .expect("the program starts");
    let told = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    for part in [
        "export type Line = {",
        "say: (context$: unknown, id: string, text: string) => number;",
        "line: EventOf<[Said]>;",
    ] {
        assert!(told.contains(part), "{told}");
    }
}

#[tokio::test]
async fn a_program_of_ones_own_serves_its_own_actors() {
    let dir = tempfile::tempdir().expect("a folder");
    let free = || std::net::TcpListener::bind("127.0.0.1:0")?.local_addr();
    let ports = [free().expect("a port"), free().expect("a port")].map(|address| address.port().to_string());
    let mut node = program("react_chat")
        .args([
            "dev",
            "--json",
            "--port",
            &ports[0],
            "--listen-port",
            &ports[1],
            "--dir",
        ])
        .arg(dir.path().join("data"))
        .stdout(Stdio::piped())
        .spawn()
        .expect("the program starts");
    let mut lines = BufReader::new(node.stdout.take().expect("its output")).lines();
    let line = timeout(PATIENCE, lines.next_line()).await.expect("a line");
    let about = line.expect("text").expect("a line");
    assert!(
        about.contains("\"room\"") && !about.contains("\"chatRoom\""),
        "{about}"
    );
    node.kill().await.expect("it runs");
}

#[tokio::test]
async fn an_app_has_its_set_up_and_routes_and_keeps_commands_settings_and_reloads() {
    let dir = tempfile::tempdir().expect("a folder");
    let config = clinch::NodeConfig::embedded(dir.path()).expect("certificates");
    let free = std::net::TcpListener::bind("127.0.0.1:0").and_then(|socket| socket.local_addr());
    let (address, listen) = (free.expect("a port").to_string(), config.listen);
    let file = format!(
        "node = 1\ndata-dir = 'data'\ncert-dir = 'certs'\nlisten = '{listen}'\ngateway = ['{address}']\n\
         cluster = {{ bootstrap = true, replicas = 1, shards = 1 }}\n"
    );
    let write = |name, text: &str| std::fs::write(dir.path().join(name), text).expect("writable");
    let command = |args: &str| {
        let mut command = program("own_routes");
        command.args(args.split(' ')).current_dir(dir.path());
        command
    };
    let run = async |args: &str| {
        timeout(PATIENCE, command(args).output())
            .await
            .expect("an end")
            .expect("it starts")
    };
    write("node.toml", &file);
    assert!(
        run("config check node.toml").await.status.success(),
        "it needs no set-up"
    );
    for args in ["start --config node.toml", "dev"] {
        let failed = run(args).await;
        assert_eq!(failed.status.code(), Some(1));
        assert!(String::from_utf8_lossy(&failed.stderr).contains("has failed: price.txt"));
    }

    write("price.txt", "5");
    let mut app = command("start --config node.toml")
        .stderr(Stdio::null())
        .spawn()
        .expect("it starts");
    let ready = async {
        while TcpStream::connect(&address).await.is_err()
            || !http(&address, "GET /ready").await.contains("200 OK")
        {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(PATIENCE, ready).await.expect("ready in time");
    assert!(http(&address, "GET /").await.ends_with("each item costs 5"));
    assert!(http(&address, "POST /bills/ada").await.ends_with("\n5"));
    write("node.toml", &format!("{file}auth = 'tokens'"));
    assert!(run(&format!("reload --gateway {address}")).await.status.success());
    assert!(http(&address, "GET /cluster").await.contains("401 Unauthorized"));
    assert!(http(&address, "POST /bills/ada").await.ends_with("\n10"));
    app.kill().await.expect("it ends");
}
