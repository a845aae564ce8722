//! Clients that stop in the middle, in virtual time: a client without progress loses its connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::routing::post;
use clinch_gateway::{GatewayConfig, router, serve_one};
use clinch_types::ConnItem;
use futures_util::{SinkExt, StreamExt};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::{WebSocketStream, client_async};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::support::memory::Memory;

/// Bytes that the connection buffers between client and gateway.
const BETWEEN: usize = 4 << 10;
/// A connection to an actor.
const SOCKET: &str = "ws://localhost/gateway/echo/connect?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key=k";
/// Longer than every timeout of the gateway.
const HOUR: Duration = Duration::from_secs(3600);

/// One connection to a gateway: the end of the client, the task of the gateway, and the tracker of its sockets.
fn connection() -> (DuplexStream, JoinHandle<()>, TaskTracker) {
    connection_with(GatewayConfig::default().max_unread_bytes)
}

fn connection_with(max_unread_bytes: usize) -> (DuplexStream, JoinHandle<()>, TaskTracker) {
    connection_to(Arc::default(), max_unread_bytes)
}

fn connection_to(
    memory: Arc<Memory>,
    max_unread_bytes: usize,
) -> (DuplexStream, JoinHandle<()>, TaskTracker) {
    let (ours, theirs) = tokio::io::duplex(BETWEEN);
    // An hour for headers, so that this timeout ends no test.
    let config = GatewayConfig {
        header_read_timeout_ms: 3_600_000,
        max_unread_bytes,
        ..GatewayConfig::default()
    };
    let router = router(memory, config.clone());
    let tracker = TaskTracker::new();
    let run = serve_one_owned(theirs, router, config, tracker.clone());
    (ours, tokio::spawn(run), tracker)
}

async fn serve_one_owned(
    stream: DuplexStream,
    router: axum::Router,
    config: GatewayConfig,
    tracker: TaskTracker,
) {
    serve_one(stream, router, &config, CancellationToken::new(), tracker).await;
}

/// A WebSocket over a connection to the gateway.
async fn opened(url: &str, client: DuplexStream) -> WebSocketStream<DuplexStream> {
    let (socket, _) = timeout(HOUR, client_async(url, client)).await.unwrap().unwrap();
    socket
}

#[tokio::test(start_paused = true)]
async fn client_that_reads_nothing_is_disconnected() {
    let (mut client, served, _) = connection();
    let (begun, ask) = (
        Instant::now(),
        b"GET /openapi.json HTTP/1.1\r\nhost: localhost\r\n\r\n",
    );
    client.write_all(ask).await.unwrap();
    timeout(HOUR / 2, served).await.expect("it is given up").unwrap();
    assert!(
        begun.elapsed() >= Duration::from_secs(15),
        "{:?}",
        begun.elapsed()
    );
    assert!(begun.elapsed() < Duration::from_secs(20), "{:?}", begun.elapsed());
}

/// The limit of unread bytes in these tests, and a time far below the write timeout.
const UNREAD: (usize, Duration) = (1 << 20, Duration::from_secs(5));

#[tokio::test(start_paused = true)]
async fn a_connection_whose_client_does_not_read_is_closed_after_too_many_answers() {
    let (client, _served, tracker) = connection_with(UNREAD.0);
    let mut socket = opened(SOCKET, client).await;
    timeout(HOUR, socket.next()).await.unwrap().unwrap().unwrap();
    let begun = Instant::now();
    let each = "x".repeat(32 << 10);
    // All requests are pending before the first is answered.
    for id in 0..=UNREAD.0 / each.len() {
        let call = json!({"id": id, "name": "slow", "args": [1_000, each]});
        let frame = json!({"body": {"tag": "ActionRequest", "val": call}});
        socket.send(Message::text(frame.to_string())).await.unwrap();
    }
    tracker.close();
    timeout(HOUR, tracker.wait()).await.expect("it is closed");
    assert!(begun.elapsed() < UNREAD.1, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn incomplete_message_counts_as_unread_bytes() {
    let (client, _served, tracker) = connection_with(100_000);
    let mut socket = opened(SOCKET, client).await;
    let begun = Instant::now();
    // A binary frame of 200,000 bytes, with a mask of zeros.
    let mut part = vec![0x82, 0xff, 0, 0, 0, 0, 0, 3, 0x0d, 0x40, 0, 0, 0, 0];
    part.resize(190_000, 7);
    let _closed_meanwhile = timeout(HOUR, socket.get_mut().write_all(&part)).await.unwrap();
    tracker.close();
    timeout(HOUR, tracker.wait()).await.expect("it is closed");
    assert!(begun.elapsed() < UNREAD.1, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn long_message_is_not_read_before_it_can_be_taken() {
    let (client, _served, _tracker) = connection();
    let mut socket = opened(SOCKET, client).await;
    let call = json!({"id": 0, "name": "slow", "args": [1, "x".repeat(32 << 10)]});
    let frame = json!({"body": {"tag": "ActionRequest", "val": call}});
    socket.send(Message::text(frame.to_string())).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let sent = timeout(UNREAD.1, socket.send(Message::binary(vec![7; 200_000]))).await;
    assert!(sent.is_err(), "read although the answer waits: {sent:?}");
    while socket.next().await.unwrap().unwrap().len() < 32 << 10 {}
    timeout(UNREAD.1, socket.flush()).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn pings_are_answered_while_no_further_call_is_read() {
    let (client, _served, _tracker) = connection();
    let mut socket = opened(SOCKET, client).await;
    timeout(HOUR, socket.next()).await.unwrap().unwrap().unwrap();
    // As many concurrent actions as one connection may have.
    for id in 0..128 {
        let call = json!({"id": id, "name": "slow", "args": [60_000, 1]});
        let frame = json!({"body": {"tag": "ActionRequest", "val": call}});
        socket.send(Message::text(frame.to_string())).await.unwrap();
    }
    let begun = Instant::now();
    socket.send(Message::Ping("a".into())).await.unwrap();
    loop {
        match timeout(HOUR, socket.next()).await.unwrap().unwrap().unwrap() {
            Message::Pong(said) if said == "a" => break,
            Message::Ping(_) => {}
            other => panic!("{other:?}"),
        }
    }
    assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_the_client_does_not_read_counts_until_it_is_written() {
    let (mut client, served, _) = connection_with(BETWEEN);
    let begun = Instant::now();
    client
        .write_all(b"GET /openapi.json HTTP/1.1\r\nhost: localhost\r\n\r\n")
        .await
        .unwrap();
    timeout(HOUR, served).await.expect("it is closed").unwrap();
    assert!(begun.elapsed() < UNREAD.1, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn slow_reader_gets_the_whole_response() {
    let (mut client, served, _) = connection();
    client
        .write_all(b"GET /openapi.json HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
        .await
        .unwrap();
    let mut answer = Vec::new();
    let mut piece = [0; 1024];
    loop {
        tokio::time::sleep(Duration::from_secs(10)).await;
        match client.read(&mut piece).await.unwrap() {
            0 => break,
            len => answer.extend_from_slice(&piece[..len]),
        }
    }
    served.await.unwrap();
    let text = String::from_utf8(answer).unwrap();
    assert!(
        text.len() > 4 * BETWEEN && text.trim_end().ends_with('}'),
        "{}",
        text.len()
    );
}

#[tokio::test(start_paused = true)]
async fn a_frame_on_a_slow_line_arrives_whole_however_long_it_takes() {
    let (client, _served, _tracker) = connection();
    let mut socket = opened(SOCKET, client).await;
    timeout(HOUR, socket.next()).await.unwrap().unwrap().unwrap();
    let len = 16 * BETWEEN;
    let call = json!({"id": 1, "name": "makeString", "args": [len]});
    let frame = json!({"body": {"tag": "ActionRequest", "val": call}});
    socket.send(Message::text(frame.to_string())).await.unwrap();
    let (mut client, mut heard, mut piece) = (socket.into_inner(), Vec::new(), [0; BETWEEN / 2]);
    while heard.iter().filter(|byte| **byte == b'x').count() < len {
        tokio::time::sleep(Duration::from_secs(10)).await;
        let read = client.read(&mut piece).await.unwrap();
        assert_ne!(read, 0, "cut after {} bytes", heard.len());
        heard.extend_from_slice(&piece[..read]);
    }
}

/// A socket whose client has read the first frame, and does nothing more.
async fn silent(path: &str) -> (DuplexStream, TaskTracker) {
    let (client, _served, tracker) = connection();
    let url = format!("ws://localhost{path}");
    let mut socket = opened(&url, client).await;
    if path.contains("/connect") {
        timeout(HOUR, socket.next()).await.unwrap().unwrap().unwrap();
    }
    (socket.into_inner(), tracker)
}

#[tokio::test(start_paused = true)]
async fn a_web_socket_whose_client_answers_no_ping_is_ended() {
    for inner in ["connect", "websocket/x"] {
        let query = "rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key=k";
        let (mut client, tracker) = silent(&format!("/gateway/counter/{inner}?{query}")).await;
        let begun = Instant::now();
        // The client reads, so that no write waits, and sends nothing.
        let mut heard = Vec::new();
        let _reset_is_an_end = timeout(HOUR / 2, client.read_to_end(&mut heard))
            .await
            .expect("it is ended");
        let took = begun.elapsed();
        assert!((15..=25).contains(&took.as_secs()), "{inner}: {took:?}");
        assert!(
            heard.windows(2).any(|pair| pair == [0x89, 0]),
            "{inner}: it was pinged: {heard:?}"
        );
        tracker.close();
        timeout(HOUR, tracker.wait())
            .await
            .expect("nothing of it is left");
    }
}

/// A proxy that takes up to a MiB at once, and then nothing until its client has read that, at 1.2 KB a second.
fn behind_proxy(gateway: DuplexStream) -> DuplexStream {
    let (client, ours) = tokio::io::duplex(BETWEEN);
    let ((mut from_client, mut to_client), (mut from_gateway, mut to_gateway)) =
        (tokio::io::split(ours), tokio::io::split(gateway));
    let down = async move {
        loop {
            let mut buffer = Vec::new();
            let _full = timeout(
                Duration::from_millis(10),
                (&mut from_gateway).take(1 << 20).read_to_end(&mut buffer),
            )
            .await;
            tokio::time::sleep(Duration::from_millis(100)).await;
            for piece in buffer.chunks(1200) {
                to_client.write_all(piece).await.unwrap();
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    };
    tokio::spawn(async move {
        tokio::select! {
            () = down => {}
            _reset = tokio::io::copy(&mut from_client, &mut to_gateway) => {}
        }
    });
    client
}

#[tokio::test(start_paused = true)]
async fn slow_reader_behind_a_proxy_gets_all_messages_and_the_close() {
    let message = ConnItem::Message {
        text: false,
        data: vec![7; 600_000],
    };
    for closes in [false, true] {
        let memory = Arc::new(Memory::default());
        let close = closes.then(|| ConnItem::Close {
            code: 1000,
            reason: String::new(),
        });
        memory.script.lock().unwrap().items = (1..)
            .zip(vec![message.clone(); 3].into_iter().chain(close))
            .collect();
        let (client, _served, _tracker) = connection_to(memory, usize::MAX);
        let mut socket = opened(&SOCKET.replace("connect", "websocket"), behind_proxy(client)).await;
        let mut lengths = Vec::new();
        while lengths.len() < 3 {
            if let Message::Binary(data) = timeout(HOUR, socket.next()).await.unwrap().unwrap().unwrap() {
                lengths.push(data.len());
                socket.send("the pongs come behind this".into()).await.unwrap();
            }
        }
        assert_eq!(lengths, [600_000; 3]);
        let last = timeout(HOUR, socket.next()).await.unwrap().unwrap().unwrap();
        assert_eq!((last.is_close(), last.is_ping()), (closes, !closes));
    }
}

#[tokio::test(start_paused = true)]
async fn proxy_may_take_nothing_of_a_response_for_five_minutes() {
    let (mut client, served, _) = connection();
    let (begun, ask) = (
        Instant::now(),
        b"GET /openapi.json HTTP/1.1\r\nhost: localhost\r\nx-forwarded-for: 127.0.0.1\r\n\r\n",
    );
    client.write_all(ask).await.unwrap();
    served.await.unwrap();
    assert_eq!(begun.elapsed().as_secs(), 300);
}

#[tokio::test(start_paused = true)]
async fn socket_beyond_the_memory_budget_is_refused_with_the_setting() {
    let shortage = clinch_types::MemoryShortage {
        used_mib: 99,
        budget_mib: 100,
    };
    let check = Arc::new(move |open| (open > 0).then_some(shortage));
    let routes = clinch_gateway::Routes::within(
        check,
        Arc::new(Memory::default()),
        GatewayConfig::default(),
        clinch_gateway::OpenTo::ThisMachine,
    );
    let mut sockets = Vec::new();
    for expected in ["Init", "guard.service_unavailable#memory-mib=100"] {
        let ((ours, theirs), routes) = (tokio::io::duplex(BETWEEN), routes.clone());
        tokio::spawn(async move {
            serve_one(
                theirs,
                routes,
                &GatewayConfig::default(),
                CancellationToken::new(),
                TaskTracker::new(),
            )
            .await
        });
        let mut socket = opened(SOCKET, ours).await;
        let first = socket.next().await.unwrap().unwrap().to_string();
        assert!(first.contains(expected), "{first}");
        sockets.push(socket);
    }
}

#[tokio::test(start_paused = true)]
async fn uploads_that_are_not_read_take_bounded_memory_and_delay_no_other_stream() {
    static PART: [u8; 16 << 10] = [0; 16 << 10];
    const UPLOADS: usize = 255;
    let router = axum::Router::new()
        .route(
            "/waits",
            post(async |_unread: Body| std::future::pending::<()>().await),
        )
        .route("/reads", post(async |_: Bytes| ()));
    let (ours, theirs) = tokio::io::duplex(1 << 20);
    tokio::spawn(serve_one_owned(
        theirs,
        router,
        GatewayConfig::default(),
        TaskTracker::new(),
    ));
    let mut client = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
    let (mut sender, connection) = client
        .max_send_buf_size(PART.len())
        .handshake(TokioIo::new(ours))
        .await
        .unwrap();
    tokio::spawn(connection);
    let mut send = |path, body| {
        sender.send_request(
            hyper::Request::post(format!("http://localhost/{path}"))
                .body(body)
                .unwrap(),
        )
    };
    let sent = Arc::new(AtomicUsize::new(0));
    let endless = |sent: Arc<AtomicUsize>| {
        Body::from_stream(futures_util::stream::repeat_with(move || {
            sent.fetch_add(PART.len(), Ordering::Relaxed);
            std::io::Result::Ok(&PART[..])
        }))
    };
    let _uploads: Vec<_> = (0..UPLOADS)
        .map(|_| send("waits", endless(sent.clone())))
        .collect();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let answer = timeout(
        Duration::from_secs(1),
        send("reads", Body::from(vec![0; 2_000_000])),
    )
    .await;
    assert_eq!(answer.expect("the uploads delay it").unwrap().status(), 200);
    let kib = (sent.load(Ordering::Relaxed) / UPLOADS) >> 10;
    assert!((512..600).contains(&kib), "{kib} KiB of each upload");
}
