//! Sockets with delays between regions, so that the processes of one machine can form a cluster over several regions.
//!
//! A socket holds each packet to another region until it is due: half of the round trip, since the other side does the
//! same. Packets can also be lost, and regions can be cut off. Packets to other addresses leave at once.
//! Invariant: packets between two sockets keep their order. At most [`HELD_MAX`] bytes wait in a socket; as at a full
//! router, further packets are lost.
//! Not here: a task. The endpoint polls its socket for packets all the time, and this also sends those that are due.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quinn::udp::{EcnCodepoint, RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, Sleep, sleep_until};

use crate::{Resolving, Sockets};

/// Timers of the runtime fire this much late, on average, so they are set earlier. A single packet can leave this much too early.
const TIMER_LATE: Duration = Duration::from_micros(1400);

/// Maximum bytes that wait in one socket: 800 MB/s at a round trip of 160 ms.
const HELD_MAX: usize = 64 << 20;

/// Sockets with delays between regions. Cheap to clone; clones share everything.
#[derive(Clone)]
pub struct DelayedSockets {
    under: Arc<dyn Sockets>,
    links: Arc<Links>,
}

/// The links to other regions.
struct Links {
    far: BTreeSet<SocketAddr>,
    state: Mutex<State>,
}

struct State {
    round_trip: Duration,
    /// Share of packets that are lost, from 0 to 1.
    loss: f64,
    /// The addresses that get nothing.
    cut: BTreeSet<SocketAddr>,
    rng: StdRng,
}

/// What happens to a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    SentNow,
    SentAt(Instant),
    Lost,
}

impl DelayedSockets {
    /// Sockets over `under`. `far` are the addresses in other regions. The seed determines which packets are lost.
    pub fn new(under: Arc<dyn Sockets>, far: BTreeSet<SocketAddr>, round_trip: Duration, seed: u64) -> Self {
        let state = State {
            round_trip,
            loss: 0.0,
            cut: BTreeSet::new(),
            rng: StdRng::seed_from_u64(seed),
        };
        let links = Links {
            far,
            state: Mutex::new(state),
        };
        Self {
            under,
            links: Arc::new(links),
        }
    }

    /// Loses this share of the packets to other regions, from 0 to 1.
    pub fn set_loss(&self, share: f64) {
        self.links.state.lock().loss = share.clamp(0.0, 1.0);
    }

    /// Loses all packets to these addresses in other regions, and to no other. An empty set ends a cut. For a cut in both
    /// directions, the other side must do the same.
    pub fn set_cut(&self, addresses: BTreeSet<SocketAddr>) {
        self.links.state.lock().cut = addresses;
    }
}

impl Links {
    fn fate(&self, to: SocketAddr) -> Fate {
        // A socket for both versions of IP has IPv4 addresses in the form of IPv6.
        let to = SocketAddr::new(to.ip().to_canonical(), to.port());
        if !self.far.contains(&to) {
            return Fate::SentNow;
        }
        let state = &mut *self.state.lock();
        if state.cut.contains(&to) || state.rng.random_bool(state.loss) {
            return Fate::Lost;
        }
        Fate::SentAt(Instant::now() + state.round_trip / 2)
    }
}

impl fmt::Debug for DelayedSockets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DelayedSockets")
            .field("far", &self.links.far)
            .finish_non_exhaustive()
    }
}

impl Sockets for DelayedSockets {
    fn bind(&self, address: SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        let under = self.under.bind(address)?;
        let held = Held {
            packets: VecDeque::new(),
            bytes: 0,
            timer: None,
            writable: under.clone().create_io_poller(),
            reader: None,
        };
        Ok(Arc::new(DelayedSocket {
            under,
            links: self.links.clone(),
            held: Mutex::new(held),
        }))
    }

    fn resolve(&self, address: &str) -> Resolving {
        self.under.resolve(address)
    }
}

struct DelayedSocket {
    under: Arc<dyn AsyncUdpSocket>,
    links: Arc<Links>,
    held: Mutex<Held>,
}

/// The packets that wait in one socket.
struct Held {
    packets: VecDeque<Packet>,
    bytes: usize,
    /// Fires when the first packet is due.
    timer: Option<Pin<Box<Sleep>>>,
    /// Waits until the socket under this one can send.
    writable: Pin<Box<dyn UdpPoller>>,
    /// The task that polls for incoming packets, while nothing waits.
    reader: Option<Waker>,
}

/// One system call: a packet, or several of the same size to one address.
struct Packet {
    due: Instant,
    to: SocketAddr,
    ecn: Option<EcnCodepoint>,
    bytes: Bytes,
    segment_size: Option<usize>,
    from: Option<IpAddr>,
}

impl Held {
    fn push(&mut self, due: Instant, transmit: &Transmit<'_>) {
        if self.bytes + transmit.contents.len() > HELD_MAX {
            return;
        }
        self.bytes += transmit.contents.len();
        self.packets.push_back(Packet {
            due,
            to: transmit.destination,
            ecn: transmit.ecn,
            bytes: Bytes::copy_from_slice(transmit.contents),
            segment_size: transmit.segment_size,
            from: transmit.src_ip,
        });
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }

    /// Sends the packets that are due. `Pending` wakes the task when it has to be called again; `Ready` means that
    /// nothing waits.
    fn poll_send(&mut self, under: &dyn AsyncUdpSocket, cx: &mut Context<'_>) -> Poll<()> {
        while let Some(first) = self.packets.front() {
            let timer = self
                .timer
                .get_or_insert_with(|| Box::pin(sleep_until(first.due - TIMER_LATE)));
            ready!(timer.as_mut().poll(cx));
            let sent = under.try_send(&Transmit {
                destination: first.to,
                ecn: first.ecn,
                contents: &first.bytes,
                segment_size: first.segment_size,
                src_ip: first.from,
            });
            if sent.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
                // After an error of the socket, the next packet may still leave.
                let _error = ready!(self.writable.as_mut().poll_writable(cx));
                continue;
            }
            self.bytes -= first.bytes.len();
            self.packets.pop_front();
            self.timer = None;
        }
        Poll::Ready(())
    }
}

impl fmt::Debug for DelayedSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DelayedSocket")
            .field("under", &self.under)
            .finish_non_exhaustive()
    }
}

impl AsyncUdpSocket for DelayedSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.under.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        match self.links.fate(transmit.destination) {
            Fate::SentNow => return self.under.try_send(transmit),
            Fate::SentAt(due) => self.held.lock().push(due, transmit),
            Fate::Lost => {}
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        {
            let mut held = self.held.lock();
            if held.poll_send(&*self.under, cx).is_ready() {
                held.reader = Some(cx.waker().clone());
            }
        }
        self.under.poll_recv(cx, bufs, meta)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.under.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        // What is sent in one system call would be lost together.
        if self.links.state.lock().loss > 0.0 {
            return 1;
        }
        self.under.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.under.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.under.may_fragment()
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    const NEAR: u16 = 1;
    const FAR: u16 = 2;
    const ROUND_TRIP: Duration = Duration::from_millis(80);

    fn at(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    /// A socket that receives nothing, and records what it sends: port, bytes, and time since its creation.
    #[derive(Debug, Clone)]
    struct Recorder {
        begun: Instant,
        sent: Arc<Mutex<Vec<(u16, usize, Duration)>>>,
    }

    impl Sockets for Recorder {
        fn bind(&self, _address: SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>> {
            Ok(Arc::new(self.clone()))
        }
    }

    #[derive(Debug)]
    struct Always;

    impl UdpPoller for Always {
        fn poll_writable(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    impl AsyncUdpSocket for Recorder {
        fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
            Box::pin(Always)
        }

        fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
            let entry = (
                transmit.destination.port(),
                transmit.contents.len(),
                self.begun.elapsed(),
            );
            self.sent.lock().push(entry);
            Ok(())
        }

        fn poll_recv(
            &self,
            _cx: &mut Context<'_>,
            _bufs: &mut [IoSliceMut<'_>],
            _meta: &mut [RecvMeta],
        ) -> Poll<io::Result<usize>> {
            Poll::Pending
        }

        fn local_addr(&self) -> io::Result<SocketAddr> {
            Ok(at(9))
        }
    }

    struct Setup {
        sockets: DelayedSockets,
        socket: Arc<dyn AsyncUdpSocket>,
        recorder: Recorder,
    }

    fn setup() -> Setup {
        let recorder = Recorder {
            begun: Instant::now(),
            sent: Arc::default(),
        };
        let far = BTreeSet::from([at(FAR)]);
        let sockets = DelayedSockets::new(Arc::new(recorder.clone()), far, ROUND_TRIP, 7);
        let socket = sockets.bind(at(9)).unwrap();
        Setup {
            sockets,
            socket,
            recorder,
        }
    }

    impl Setup {
        fn send(&self, port: u16, len: usize, segment_size: Option<usize>) {
            let contents = vec![0; len];
            let transmit = Transmit {
                destination: at(port),
                ecn: None,
                contents: &contents,
                segment_size,
                src_ip: None,
            };
            self.socket.try_send(&transmit).unwrap();
        }

        /// Polls the socket for this time, as an endpoint does.
        async fn run(&self, time: Duration) {
            let polled = poll_fn(|cx| self.socket.poll_recv(cx, &mut [], &mut []));
            drop(tokio::time::timeout(time, polled).await);
        }

        fn sent(&self) -> Vec<(u16, usize, u128)> {
            let sent = self.recorder.sent.lock();
            sent.iter()
                .map(|(port, len, at)| (*port, *len, at.as_millis()))
                .collect()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn packets_to_other_regions_leave_after_half_of_the_round_trip_in_their_order() {
        let setup = setup();
        tokio::join!(setup.run(ROUND_TRIP * 2), async {
            setup.send(FAR, 1200, None);
            setup.send(NEAR, 100, None);
            tokio::time::sleep(Duration::from_millis(10)).await;
            // A segmented send stays whole.
            setup.send(FAR, 5000, Some(1200));
        });
        // Timers are never late in virtual time.
        assert_eq!(setup.sent(), [(NEAR, 100, 0), (FAR, 1200, 39), (FAR, 5000, 49)]);
    }

    #[tokio::test(start_paused = true)]
    async fn packets_that_find_no_room_are_lost() {
        let setup = setup();
        let (len, fit) = (1 << 20, HELD_MAX >> 20);
        for _ in 0..fit + 3 {
            setup.send(FAR, len, None);
        }
        setup.run(ROUND_TRIP).await;
        assert_eq!(setup.sent().len(), fit);
        setup.send(FAR, len, None);
        setup.run(ROUND_TRIP).await;
        assert_eq!(setup.sent().len(), fit + 1, "there is room again");
    }

    #[tokio::test(start_paused = true)]
    async fn a_share_of_the_packets_is_lost_and_all_of_them_during_a_cut() {
        let setup = setup();
        let arrived = async |count: usize| {
            let before = setup.sent().len();
            for _ in 0..count {
                setup.send(FAR, 1, None);
            }
            setup.run(ROUND_TRIP).await;
            setup.sent().len() - before
        };
        setup.sockets.set_loss(0.25);
        let share = arrived(1000).await;
        assert!((700..800).contains(&share), "{share} of 1000 have arrived");
        setup.sockets.set_loss(0.0);
        setup.sockets.set_cut(BTreeSet::from([at(FAR)]));
        assert_eq!(arrived(10).await, 0);
        setup.sockets.set_cut(BTreeSet::new());
        assert_eq!(arrived(10).await, 10);
    }
}
