//! A real node exports the spans of its turns to a collector.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::routing::post;
use clinch::HttpClient;
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message as _;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring;

use crate::cli_support::misbehaving::Misbehaving;
use crate::cli_support::{PATIENCE, Running, clinch, free_base, run_command, text, wait_until};

/// Starts a node that sends its spans to the collector at this URL, and trusts `ca.pem` in `dir`.
fn dev(dir: &Path, collector: &str) -> (Running, String) {
    let base = free_base(1);
    let folder = dir.join("d");
    let (port, listen) = (base.to_string(), (base + 1000).to_string());
    let mut command = clinch(&[
        "dev",
        "--json",
        "--dir",
        folder.to_str().unwrap(),
        "--port",
        &port,
        "--listen-port",
        &listen,
    ]);
    command.env("OTEL_EXPORTER_OTLP_ENDPOINT", collector);
    command.env("SSL_CERT_FILE", dir.join("ca.pem"));
    command.env_remove("OTEL_SERVICE_NAME");
    let node = Running::start_command(command, dir.join("log"));
    node.line();
    (node, format!("http://127.0.0.1:{base}"))
}

fn attribute(span: &Span, name: &str) -> Option<String> {
    let found = span.attributes.iter().find(|attribute| attribute.key == name)?;
    match found.value.as_ref()?.value.as_ref()? {
        Value::StringValue(text) => Some(text.clone()),
        Value::IntValue(number) => Some(number.to_string()),
        other => panic!("{name} is {other:?}"),
    }
}

/// Starts a collector. Returns its port and the received requests.
async fn collector() -> (u16, mpsc::UnboundedReceiver<ExportTraceServiceRequest>) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let take = move |body: Bytes| {
        let request = ExportTraceServiceRequest::decode(body).expect("protobuf of OTLP");
        let _ = sender.send(request);
        async {}
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let router = Router::new().route("/v1/traces", post(take));
    tokio::spawn(async move { axum::serve(listener, router).await });
    (port, receiver)
}

/// Puts TLS in front of a port, with a certificate that it writes to `ca.pem` in `dir`. Returns the URL.
#[expect(deprecated, reason = "see `rustls` in Cargo.toml")]
async fn with_tls(dir: &Path, port: u16) -> String {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(dir.join("ca.pem"), made.cert.pem()).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], made.signing_key.into());
    let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let mut outer = acceptor.accept(socket).await.unwrap();
            let mut inner = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut outer, &mut inner).await });
        }
    });
    url
}

#[tokio::test(flavor = "multi_thread")]
async fn the_span_of_a_call_reaches_a_collector_over_https_as_part_of_its_callers_trace() {
    let dir = tempfile::tempdir().unwrap();
    let (port, mut requests) = collector().await;
    let (_node, gateway) = dev(dir.path(), &with_tls(dir.path(), port).await);
    let mut curl = std::process::Command::new("curl");
    curl.args([
        "-s",
        "-H",
        "traceparent: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
    ]);
    curl.args(["-d", "{\"args\":[\"three\"]}"]);
    let query = "rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key=ada";
    curl.arg(format!("{gateway}/gateway/counter/action/increment?{query}"));
    let answer = text(&run_command(curl, PATIENCE).stdout);
    assert!(answer.contains("invalid_request"), "{answer}");
    let client = HttpClient::new(&gateway, None, PATIENCE);
    let key = ["ada".to_owned()];
    let count = client
        .call("counter", &key, "increment", json!([3]))
        .await
        .unwrap();
    assert_eq!(count, 3);

    let (mut failed, mut done) = (None, None);
    while failed.is_none() || done.is_none() {
        let request = timeout(PATIENCE, requests.recv())
            .await
            .expect("spans in time")
            .unwrap();
        for resource in request.resource_spans {
            let service = &resource.resource.as_ref().unwrap().attributes;
            assert!(format!("{service:?}").contains("\"clinch\""), "{service:?}");
            for span in resource.scope_spans.into_iter().flat_map(|scope| scope.spans) {
                if span.name != "counter.increment" {
                    continue;
                }
                match attribute(&span, "error.type") {
                    Some(_) => failed = Some(span),
                    None => done = Some(span),
                }
            }
        }
    }
    let (failed, done) = (failed.unwrap(), done.unwrap());
    let hex = |bytes: &[u8]| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
    assert_eq!(hex(&failed.trace_id), "0af7651916cd43dd8448eb211c80319c");
    assert_eq!(hex(&failed.parent_span_id), "b7ad6b7169203331");
    assert_eq!(failed.status.as_ref().unwrap().code, 2, "an error");
    assert_eq!(
        attribute(&failed, "error.type").as_deref(),
        Some("actor.invalid_request")
    );
    assert_ne!(
        done.trace_id, failed.trace_id,
        "without `traceparent` a trace of its own"
    );
    assert!(done.parent_span_id.is_empty(), "{done:?}");
    assert!(done.end_time_unix_nano >= done.start_time_unix_nano);
    for (name, value) in [("actor.name", "counter"), ("code", "increment"), ("node", "1")] {
        assert_eq!(attribute(&done, name).as_deref(), Some(value), "{done:?}");
    }
    assert_eq!(attribute(&done, "actor.key"), None, "{done:?}");
    for name in ["actor.id", "request", "shard", "epoch"] {
        assert!(
            attribute(&done, name).is_some_and(|value| !value.is_empty()),
            "{name}: {done:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collector_that_is_down_is_logged_once_and_slows_no_call() {
    let dir = tempfile::tempdir().unwrap();
    // Port 1 has no listener.
    let (mut node, gateway) = dev(dir.path(), "http://127.0.0.1:1");
    let client = HttpClient::new(&gateway, None, Duration::from_secs(10));
    let key = ["ada".to_owned()];
    let dropped = || {
        let mut curl = std::process::Command::new("curl");
        curl.args(["-s", &format!("{gateway}/metrics")]);
        let metrics = text(&run_command(curl, PATIENCE).stdout);
        let line = metrics
            .lines()
            .find(|line| line.starts_with("clinch_spans_dropped_total"));
        line.and_then(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
    };
    // Two requests to the collector fail, one after the other.
    for round in 1..=2 {
        let before = dropped().unwrap_or_default();
        let count = client
            .call("counter", &key, "increment", json!([1]))
            .await
            .unwrap();
        assert_eq!(count, round);
        wait_until("the lost spans are counted", || {
            (dropped()? > before).then_some(())
        });
    }
    node.signal(libc::SIGTERM);
    assert_eq!(node.wait(), Some(0), "{}", node.stderr());
    assert_eq!(
        node.stderr().matches("the collector takes no spans").count(),
        1,
        "{}",
        node.stderr()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_keep_the_name_of_their_service_and_rejected_ones_are_counted() {
    let (sender, mut requests) = mpsc::unbounded_channel();
    let reject = move |body: Bytes| {
        let _ = sender.send(ExportTraceServiceRequest::decode(body).expect("protobuf of OTLP"));
        let partial_success = Some(ExportTracePartialSuccess {
            rejected_spans: 1,
            error_message: "too old".to_owned(),
        });
        std::future::ready(ExportTraceServiceResponse { partial_success }.encode_to_vec())
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let router = Router::new().route("/v1/traces", post(reject));
    tokio::spawn(async move { axum::serve(listener, router).await });
    let dir = tempfile::tempdir().unwrap();
    let variables = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()),
        ("OTEL_SERVICE_NAME", ""),
        ("OTEL_RESOURCE_ATTRIBUTES", "service.name=shop"),
    ];
    let node = Misbehaving::start(dir.path(), dir.path().join("log"), &variables);
    assert_eq!(
        node.send(Misbehaving::call("a", "forward", json!([["b"]])))
            .await
            .0,
        200
    );
    let request = timeout(PATIENCE, requests.recv()).await.unwrap().unwrap();
    let resource = format!("{:?}", request.resource_spans[0].resource);
    assert!(
        resource.contains("\"shop\"") && !resource.contains("\"clinch\""),
        "{resource}"
    );
    wait_until("the rejection is logged", || {
        node.node.stderr().contains("too old").then_some(())
    });
    let mut curl = std::process::Command::new("curl");
    curl.args(["-s", &format!("http://{}/metrics", node.address)]);
    let metrics = text(&run_command(curl, PATIENCE).stdout);
    let dropped = metrics
        .lines()
        .find_map(|line| line.strip_prefix("clinch_spans_dropped_total "));
    assert!(dropped.is_some_and(|count| count != "0"), "{metrics}");
}

/// The spans that a collector has received so far.
struct Received {
    requests: mpsc::UnboundedReceiver<ExportTraceServiceRequest>,
    spans: Vec<Span>,
}

impl Received {
    async fn find(&mut self, name: &str, fits: impl Fn(&Span) -> bool) -> Span {
        loop {
            if let Some(found) = self.spans.iter().find(|span| span.name == name && fits(span)) {
                return found.clone();
            }
            let request = timeout(PATIENCE, self.requests.recv()).await;
            let request = request.unwrap_or_else(|_| panic!("no such {name} in {:#?}", self.spans));
            let scopes = request
                .unwrap()
                .resource_spans
                .into_iter()
                .flat_map(|of| of.scope_spans);
            self.spans.extend(scopes.flat_map(|scope| scope.spans));
        }
    }

    async fn of_actor(&mut self, name: &str, key: &str) -> Span {
        self.find(name, |span| attribute(span, "actor.key").as_deref() == Some(key))
            .await
    }

    async fn child(&mut self, name: &str, parent: &Span) -> Span {
        self.find(name, |span| ids(parent) == (&span.trace_id, &span.parent_span_id))
            .await
    }

    async fn linked(&mut self, name: &str, to: &Span) -> Span {
        let is_linked = |span: &Span| {
            span.links
                .iter()
                .any(|link| ids(to) == (&link.trace_id, &link.span_id))
        };
        self.find(name, is_linked).await
    }
}

fn ids(span: &Span) -> (&[u8], &[u8]) {
    (&span.trace_id, &span.span_id)
}

#[tokio::test(flavor = "multi_thread")]
async fn trace_follows_calls_with_their_waits_and_links_sends_and_steps() {
    let dir = tempfile::tempdir().unwrap();
    let (port, requests) = collector().await;
    let endpoint = format!("http://127.0.0.1:{port}");
    let variables = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()),
        ("CLINCH_TRACE_KEYS", "true"),
    ];
    let node = Misbehaving::start(dir.path(), dir.path().join("log"), &variables);
    let unsampled = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00";
    for (request, status) in [
        (
            Misbehaving::call("x", "forward", json!([["y"]])).header("traceparent", unsampled),
            200,
        ),
        (Misbehaving::call("a", "forward", json!([["b", "c"]])), 200),
        (
            Misbehaving::call("s", "forward", json!([["t"]]))
                .header(
                    "traceparent",
                    "00-1af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
                )
                .header("tracestate", "shop=1"),
            200,
        ),
        (Misbehaving::call("d", "notify", json!(["e"])), 200),
        (Misbehaving::call("f", "begin", json!(["g"])), 200),
    ] {
        assert_eq!(node.send(request).await.0, status);
    }
    assert_ne!(node.send(Misbehaving::call("h", "hang", json!([]))).await.0, 200);
    let spans = Vec::new();
    let mut received = Received { requests, spans };

    let first = received.of_actor("hop.forward", "a").await;
    let second = received.child("hop.forward", &first).await;
    let third = received.child("hop.forward", &second).await;
    assert_eq!(attribute(&third, "actor.key").as_deref(), Some("c"));
    received.child("hop.on_create", &second).await;
    let (queue, commit) = (
        received.child("queue", &third).await,
        received.child("commit", &third).await,
    );
    assert!(queue.start_time_unix_nano <= queue.end_time_unix_nano);
    assert!(queue.start_time_unix_nano < commit.start_time_unix_nano);
    assert!(commit.start_time_unix_nano < commit.end_time_unix_nano);

    let stated = received.of_actor("hop.forward", "s").await;
    assert_eq!(received.child("queue", &stated).await.trace_state, "shop=1");

    let sender = received.of_actor("hop.notify", "d").await;
    let target = received.linked("hop.forward", &sender).await;
    assert!(target.parent_span_id.is_empty() && target.trace_id != sender.trace_id);

    let starter = received.of_actor("hop.begin", "f").await;
    let step = received.linked("hop.deliver", &starter).await;
    assert_eq!(attribute(&step, "step").as_deref(), Some("hand over"));
    received.child("hop.forward", &step).await;

    let hung = received.of_actor("hop.hang", "h").await;
    assert_eq!(
        attribute(&hung, "error.type").as_deref(),
        Some("turn.interrupted")
    );
    let is_unsampled = |span: &Span| matches!(attribute(span, "actor.key").as_deref(), Some("x" | "y"));
    assert!(!received.spans.iter().any(is_unsampled));
}

#[tokio::test(flavor = "multi_thread")]
async fn endpoint_that_a_node_cannot_use_gets_a_warning_and_stops_no_command() {
    let dir = tempfile::tempdir().unwrap();
    let variables = [("OTEL_EXPORTER_OTLP_ENDPOINT", "grpc://127.0.0.1:1")];
    let node = Misbehaving::start(dir.path(), dir.path().join("log"), &variables);
    let log = node.node.stderr();
    assert!(
        log.contains("exports no traces") && log.contains("http://"),
        "{log}"
    );
    let mut status = clinch(&["status", "--gateway", &format!("http://{}", node.address)]);
    status.envs(variables);
    let output = run_command(status, PATIENCE);
    assert!(output.status.success() && !text(&output.stderr).contains("traces"));
}

#[test]
fn node_says_that_it_exports_traces_only_if_the_exporters_include_otlp() {
    for (exporter, exports) in [("console, otlp", true), ("console", false), ("none", false)] {
        let dir = tempfile::tempdir().unwrap();
        let variables = [
            ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:1"),
            ("OTEL_TRACES_EXPORTER", exporter),
        ];
        let node = Misbehaving::start(dir.path(), dir.path().join("log"), &variables);
        let log = node.node.stderr();
        assert_eq!(log.contains("this node exports traces"), exports, "{log}");
    }
}
