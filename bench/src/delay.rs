//! Delays the packets from a node to the other nodes, as between zones. The delay between regions in `clinch-transport` is too coarse for
//! a millisecond.

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use clinch_transport::{Sockets, UdpSockets};
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use tokio::time::Instant;

use crate::later::Later;

#[derive(Debug, Clone)]
pub(crate) struct Delay {
    pub(crate) nodes: Vec<SocketAddr>,
    pub(crate) round_trip: Duration,
}

impl Sockets for Delay {
    fn bind(&self, address: SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        Ok(Arc::new(Socket {
            real: UdpSockets::default().bind(address)?,
            delay: self.clone(),
            later: Later::start()?,
        }))
    }
}

#[derive(Debug)]
struct Socket {
    real: Arc<dyn AsyncUdpSocket>,
    delay: Delay,
    later: Later,
}

impl AsyncUdpSocket for Socket {
    fn try_send(&self, packet: &Transmit<'_>) -> io::Result<()> {
        if !self.delay.nodes.contains(&packet.destination) {
            return self.real.try_send(packet);
        }
        let Transmit {
            destination,
            ecn,
            segment_size,
            src_ip,
            ..
        } = *packet;
        let (real, contents) = (self.real.clone(), packet.contents.to_vec());
        self.later
            .at(Instant::now() + self.delay.round_trip / 2, move || {
                let _lost_if_full = real.try_send(&Transmit {
                    destination,
                    ecn,
                    contents: &contents,
                    segment_size,
                    src_ip,
                });
            });
        Ok(())
    }

    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.real.clone().create_io_poller()
    }

    fn poll_recv(
        &self,
        task: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.real.poll_recv(task, buffers, meta)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.real.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.real.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.real.max_receive_segments()
    }
}
