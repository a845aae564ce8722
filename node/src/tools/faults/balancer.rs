//! The one address that a load gets. It passes each connection to a gateway that runs, and can lose its answers.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// While answers are lost, one of so many is.
const LOSES_EVERY: u64 = 4;

pub(super) struct Balancer {
    pub(super) url: String,
    gateways: Vec<String>,
    is_losing: AtomicBool,
    answers: AtomicU64,
}

impl Balancer {
    /// It runs until the process ends.
    pub(super) async fn start(gateways: Vec<String>) -> io::Result<Arc<Self>> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let balancer = Arc::new(Self {
            url: format!("http://{}", listener.local_addr()?),
            gateways,
            is_losing: false.into(),
            answers: 0.into(),
        });
        let shared = balancer.clone();
        tokio::spawn(async move {
            for turn in (0..shared.gateways.len()).cycle() {
                match listener.accept().await {
                    Ok((client, _)) => drop(tokio::spawn(shared.clone().serve(client, turn))),
                    // Too many files are open.
                    Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                }
            }
        });
        Ok(balancer)
    }

    /// The pieces of answers that have passed so far.
    pub(super) fn answers(&self) -> u64 {
        self.answers.load(Ordering::Relaxed)
    }

    pub(super) fn lose_answers(&self, is_losing: bool) {
        self.is_losing.store(is_losing, Ordering::Relaxed);
    }

    async fn serve(self: Arc<Self>, client: TcpStream, turn: usize) -> io::Result<()> {
        for url in self.gateways.iter().cycle().skip(turn).take(self.gateways.len()) {
            if let Ok(gateway) = TcpStream::connect(url.trim_start_matches("http://")).await {
                return self.forward(client, gateway).await;
            }
        }
        Ok(())
    }

    async fn forward(&self, mut client: TcpStream, mut gateway: TcpStream) -> io::Result<()> {
        client.set_nodelay(true)?;
        gateway.set_nodelay(true)?;
        let ((mut from_client, mut to_client), (mut from_gateway, mut to_gateway)) =
            (client.split(), gateway.split());
        let requests = async {
            tokio::io::copy(&mut from_client, &mut to_gateway).await?;
            to_gateway.shutdown().await?;
            std::future::pending().await
        };
        let answers = async {
            let mut buffer = vec![0; 16 << 10];
            loop {
                let read = from_gateway.read(&mut buffer).await?;
                let is_due = self
                    .answers
                    .fetch_add(1, Ordering::Relaxed)
                    .is_multiple_of(LOSES_EVERY);
                if read == 0 || is_due && self.is_losing.load(Ordering::Relaxed) {
                    return Ok(());
                }
                to_client.write_all(&buffer[..read]).await?;
            }
        };
        tokio::select! {
            ended = requests => ended,
            ended = answers => ended,
        }
    }
}
