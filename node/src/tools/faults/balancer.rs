//! The one address that a load gets. It passes each connection to a gateway that runs, and can lose its answers.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::exchange::{Exchange, Received};
use super::regressions::Actions;

pub(super) struct Balancer {
    pub(super) url: String,
    gateways: Vec<String>,
    is_losing: AtomicBool,
    /// Loses half of the answers. A fixed pattern could hit only the reads of a load.
    rng: Mutex<StdRng>,
    answers: AtomicU64,
    lost: AtomicU64,
    actions: Mutex<Actions>,
}

impl Balancer {
    /// It runs until the process ends.
    pub(super) async fn start(gateways: Vec<String>) -> io::Result<Arc<Self>> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let balancer = Arc::new(Self {
            url: format!("http://{}", listener.local_addr()?),
            gateways,
            is_losing: false.into(),
            rng: StdRng::from_os_rng().into(),
            answers: 0.into(),
            lost: 0.into(),
            actions: Mutex::default(),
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

    /// The answers to successful calls that were lost so far.
    pub(super) fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }

    /// The calls of each action since the last time.
    pub(super) fn take_actions(&self) -> Actions {
        std::mem::take(&mut self.actions.lock())
    }

    /// The pieces of successful answers, and the events, that have passed.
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
        let exchange = Mutex::new(Exchange::default());
        let requests = async {
            let mut buffer = vec![0; 8 << 10];
            while let read @ 1.. = from_client.read(&mut buffer).await? {
                exchange.lock().sent(&buffer[..read], &mut self.actions.lock());
                to_gateway.write_all(&buffer[..read]).await?;
            }
            to_gateway.shutdown().await?;
            std::future::pending().await
        };
        let answers = async {
            let mut buffer = vec![0; 16 << 10];
            while let read @ 1.. = from_gateway.read(&mut buffer).await? {
                let received = exchange
                    .lock()
                    .received(&buffer[..read], &mut self.actions.lock());
                if received == Received::Answer
                    && self.is_losing.load(Ordering::Relaxed)
                    && self.rng.lock().random()
                {
                    self.lost.fetch_add(1, Ordering::Relaxed);
                    break;
                }
                self.answers
                    .fetch_add(u64::from(received != Received::Other), Ordering::Relaxed);
                to_client.write_all(&buffer[..read]).await?;
            }
            Ok(())
        };
        tokio::select! {
            ended = requests => ended,
            ended = answers => ended,
        }
    }
}
