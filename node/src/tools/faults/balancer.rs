//! The proxy that a load gets. It passes each connection to a server that runs, and can lose its answers.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::exchange::{Exchange, Received};
use super::requests::Requests;

pub(super) struct Balancer {
    is_losing: AtomicBool,
    /// Loses half of the answers. A fixed pattern could hit only the reads of a load.
    rng: Mutex<StdRng>,
    answers: AtomicU64,
    lost: AtomicU64,
    pub(super) requests: Mutex<Requests>,
}

impl Balancer {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            is_losing: false.into(),
            rng: rand::make_rng::<StdRng>().into(),
            answers: 0.into(),
            lost: 0.into(),
            requests: Mutex::default(),
        })
    }

    /// Returns a URL that leads to these servers until the process ends.
    pub(super) async fn listen(self: &Arc<Self>, servers: Arc<[String]>) -> io::Result<String> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (url, shared) = (format!("http://{}", listener.local_addr()?), self.clone());
        tokio::spawn(async move {
            for turn in (0..servers.len()).cycle() {
                match listener.accept().await {
                    Ok((client, _)) => {
                        drop(tokio::spawn(shared.clone().serve(client, servers.clone(), turn)))
                    }
                    // Too many files are open.
                    Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                }
            }
        });
        Ok(url)
    }

    /// The answers to successful calls that were lost so far.
    pub(super) fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }

    /// The pieces of successful answers, and the events, that have passed.
    pub(super) fn answers(&self) -> u64 {
        self.answers.load(Ordering::Relaxed)
    }

    pub(super) fn lose_answers(&self, is_losing: bool) {
        self.is_losing.store(is_losing, Ordering::Relaxed);
    }

    async fn serve(
        self: Arc<Self>,
        client: TcpStream,
        servers: Arc<[String]>,
        turn: usize,
    ) -> io::Result<()> {
        for url in servers.iter().cycle().skip(turn).take(servers.len()) {
            if let Ok(server) = TcpStream::connect(url.trim_start_matches("http://")).await {
                return self.forward(client, server).await;
            }
        }
        Ok(())
    }

    async fn forward(&self, mut client: TcpStream, mut server: TcpStream) -> io::Result<()> {
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
            (client.split(), server.split());
        let exchange = Mutex::new(Exchange::default());
        let requests = async {
            let mut buffer = vec![0; 8 << 10];
            while let read @ 1.. = from_client.read(&mut buffer).await? {
                exchange.lock().sent(&buffer[..read], &mut self.requests.lock());
                to_server.write_all(&buffer[..read]).await?;
            }
            to_server.shutdown().await?;
            std::future::pending().await
        };
        let answers = async {
            let mut buffer = vec![0; 16 << 10];
            while let read @ 1.. = from_server.read(&mut buffer).await? {
                let received = exchange
                    .lock()
                    .received(&buffer[..read], &mut self.requests.lock());
                if received == Received::Answer
                    && self.is_losing.load(Ordering::Relaxed)
                    && self.rng.lock().random()
                {
                    self.lost.fetch_add(1, Ordering::Relaxed);
                    return Ok(());
                }
                self.answers
                    .fetch_add(u64::from(received != Received::Other), Ordering::Relaxed);
                to_client.write_all(&buffer[..read]).await?;
            }
            exchange.lock().closed(&mut self.requests.lock());
            Ok(())
        };
        tokio::select! {
            ended = requests => ended,
            ended = answers => ended,
        }
    }
}
