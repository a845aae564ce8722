//! A payment provider on loopback. It counts each request as a charge, and knows no idempotency keys.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// The time between a charge and its answer, so that most faults meet one.
const LATENCY: Duration = Duration::from_millis(200);

/// How often each payment was charged.
pub(super) type Charges = Arc<Mutex<BTreeMap<u64, usize>>>;

pub(super) async fn serve(listener: TcpListener, charges: Charges) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(charge(stream, charges.clone()));
    }
}

async fn charge(mut stream: TcpStream, charges: Charges) -> Option<()> {
    let mut lines = BufReader::new(&mut stream).lines();
    let id = lines
        .next_line()
        .await
        .ok()??
        .split([' ', '/'])
        .nth(2)?
        .parse()
        .ok()?;
    while !lines.next_line().await.ok()??.is_empty() {}
    *charges.lock().entry(id).or_default() += 1;
    tokio::time::sleep(LATENCY).await;
    stream
        .write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n")
        .await
        .ok()
}
