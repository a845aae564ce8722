//! The simulated network: which packets arrive where, and when.
//!
//! Invariant: an accepted packet is delivered by the rule that its link had when it was sent, unless the link is cut or
//! the receiver is off at the time of delivery. Packets due at the same time arrive in the order in which they were
//! sent.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::task::Waker;

use bytes::Bytes;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::Trace;
use crate::names::Names;

/// Maximum unread packets of a socket. Further packets are dropped, as in a kernel.
const BUFFER_PACKETS: usize = 4096;

/// The behaviour of one direction between two machines.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LinkRule {
    /// Minimum and maximum delay, in microseconds. A large range reorders packets.
    pub delay_us: (u64, u64),
    /// Share of packets lost, 0 to 1.
    pub loss: f64,
    /// Share of packets that arrive twice, 0 to 1.
    pub duplicate: f64,
    /// Share of packets delayed by up to ten times the maximum delay, 0 to 1.
    pub straggle: f64,
    /// Share of packets with a flipped bit, 0 to 1.
    pub corrupt: f64,
}

impl Default for LinkRule {
    /// A healthy local network.
    fn default() -> Self {
        Self {
            delay_us: (200, 1500),
            loss: 0.0,
            duplicate: 0.0,
            straggle: 0.0,
            corrupt: 0.0,
        }
    }
}

/// Counters of the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NetCounts {
    /// Accepted packets.
    pub sent: u64,
    /// Delivered packets, including duplicates.
    pub delivered: u64,
    /// Packets lost at random.
    pub lost: u64,
    /// Packets dropped by a cut.
    pub cut: u64,
    /// Packets delivered twice.
    pub duplicated: u64,
    /// Packets with an extra delay.
    pub straggled: u64,
    /// Packets delivered with a flipped bit.
    pub corrupted: u64,
}

/// The unread packets of one socket.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    pub(crate) packets: VecDeque<(SocketAddr, Bytes)>,
    pub(crate) waker: Option<Waker>,
}

/// A packet in transit.
#[derive(Debug)]
struct Packet {
    from: SocketAddr,
    to: SocketAddr,
    bytes: Bytes,
}

#[derive(Debug)]
pub(crate) struct Net {
    now_ns: u64,
    rng: SmallRng,
    /// Ordered by time of delivery, then by time of sending.
    under_way: BTreeMap<(u64, u64), Packet>,
    sequence: u64,
    sockets: BTreeMap<SocketAddr, Weak<Mutex<Inbox>>>,
    ports: u16,
    default: LinkRule,
    rules: BTreeMap<(IpAddr, IpAddr), LinkRule>,
    /// Time that each packet takes in addition to the delay of its rule, in microseconds.
    distances: BTreeMap<(IpAddr, IpAddr), u64>,
    cuts: BTreeMap<(IpAddr, IpAddr), ()>,
    /// Machines that are off.
    down: BTreeMap<IpAddr, ()>,
    pub(crate) names: Names,
    pub(crate) counts: NetCounts,
    pub(crate) trace: Trace,
}

impl Net {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            now_ns: 0,
            rng: SmallRng::seed_from_u64(seed),
            under_way: BTreeMap::new(),
            sequence: 0,
            sockets: BTreeMap::new(),
            ports: 40_000,
            default: LinkRule::default(),
            rules: BTreeMap::new(),
            distances: BTreeMap::new(),
            cuts: BTreeMap::new(),
            down: BTreeMap::new(),
            names: Names::default(),
            counts: NetCounts::default(),
            trace: Trace::default(),
        }
    }

    pub(crate) fn now_ns(&self) -> u64 {
        self.now_ns
    }

    pub(crate) fn set_default(&mut self, rule: LinkRule) {
        self.default = rule;
    }

    pub(crate) fn set_rule(&mut self, from: IpAddr, to: IpAddr, rule: Option<LinkRule>) {
        match rule {
            Some(rule) => self.rules.insert((from, to), rule),
            None => self.rules.remove(&(from, to)),
        };
    }

    /// Sets the distance of two machines. It stays when the network heals.
    pub(crate) fn set_distance(&mut self, one: IpAddr, other: IpAddr, delay_us: u64) {
        self.distances.insert((one, other), delay_us);
        self.distances.insert((other, one), delay_us);
    }

    pub(crate) fn cut(&mut self, from: IpAddr, to: IpAddr) {
        self.cuts.insert((from, to), ());
    }

    pub(crate) fn heal(&mut self) {
        self.cuts.clear();
        self.rules.clear();
    }

    pub(crate) fn join(&mut self, from: IpAddr, to: IpAddr) {
        self.cuts.remove(&(from, to));
    }

    /// Isolates a machine: it sends and receives nothing, and its sockets are removed.
    pub(crate) fn power_off(&mut self, ip: IpAddr) {
        self.down.insert(ip, ());
        self.sockets.retain(|address, _| address.ip() != ip);
        self.under_way.retain(|_, packet| packet.to.ip() != ip);
    }

    pub(crate) fn power_on(&mut self, ip: IpAddr) {
        self.down.remove(&ip);
    }

    /// Binds a socket. Port 0 selects a free port.
    pub(crate) fn bind(&mut self, ip: IpAddr, port: u16) -> std::io::Result<(SocketAddr, Arc<Mutex<Inbox>>)> {
        if self.down.contains_key(&ip) {
            return Err(std::io::ErrorKind::NetworkDown.into());
        }
        let address = match port {
            0 => loop {
                self.ports = self.ports.checked_add(1).unwrap_or(40_000);
                let address = SocketAddr::new(ip, self.ports);
                if !self.sockets.contains_key(&address) {
                    break address;
                }
            },
            port => SocketAddr::new(ip, port),
        };
        if self
            .sockets
            .get(&address)
            .is_some_and(|inbox| inbox.strong_count() > 0)
        {
            return Err(std::io::ErrorKind::AddrInUse.into());
        }
        let inbox = Arc::new(Mutex::new(Inbox::default()));
        self.sockets.insert(address, Arc::downgrade(&inbox));
        Ok((address, inbox))
    }

    /// Accepts a packet, or drops it.
    pub(crate) fn send(&mut self, from: SocketAddr, to: SocketAddr, bytes: Bytes) {
        if self.down.contains_key(&from.ip()) {
            return;
        }
        self.counts.sent += 1;
        self.trace
            .event(&format!("send {from} {to}"), self.now_ns, &bytes);
        let link = (from.ip(), to.ip());
        if self.cuts.contains_key(&link) {
            self.counts.cut += 1;
            return;
        }
        let rule = self.rules.get(&link).copied().unwrap_or(self.default);
        let copies = if self.rng.random_bool(rule.duplicate) {
            2
        } else {
            1
        };
        self.counts.duplicated += copies - 1;
        for _ in 0..copies {
            if self.rng.random_bool(rule.loss) {
                self.counts.lost += 1;
                continue;
            }
            let (least, most) = rule.delay_us;
            let mut delay_us = self.rng.random_range(least..=most.max(least));
            if self.rng.random_bool(rule.straggle) {
                self.counts.straggled += 1;
                delay_us += self.rng.random_range(0..=most.saturating_mul(10));
            }
            let mut bytes = bytes.clone();
            if !bytes.is_empty() && self.rng.random_bool(rule.corrupt) {
                self.counts.corrupted += 1;
                let mut changed = bytes.to_vec();
                let at = self.rng.random_range(0..changed.len());
                changed[at] ^= 1 << self.rng.random_range(0..8u8);
                bytes = changed.into();
            }
            delay_us += self.distances.get(&link).copied().unwrap_or(0);
            self.sequence += 1;
            let due = self.now_ns + delay_us * 1000;
            self.under_way
                .insert((due, self.sequence), Packet { from, to, bytes });
        }
    }

    /// Advances the time and delivers the packets that are due. Returns the wakers to call after the lock is released.
    pub(crate) fn advance(&mut self, to_ns: u64) -> Vec<Waker> {
        self.now_ns = to_ns;
        let later = self.under_way.split_off(&(to_ns + 1, 0));
        let due = std::mem::replace(&mut self.under_way, later);
        let mut wake = Vec::new();
        for packet in due.into_values() {
            // A cut also drops packets in transit. Otherwise a partition would let old packets through.
            if self.cuts.contains_key(&(packet.from.ip(), packet.to.ip())) {
                self.counts.cut += 1;
                continue;
            }
            let Some(inbox) = self.sockets.get(&packet.to).and_then(Weak::upgrade) else {
                continue;
            };
            let mut inbox = inbox.lock();
            if inbox.packets.len() >= BUFFER_PACKETS {
                self.counts.lost += 1;
                continue;
            }
            self.counts.delivered += 1;
            inbox.packets.push_back((packet.from, packet.bytes));
            wake.extend(inbox.waker.take());
        }
        wake
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn healing_keeps_the_distance_of_machines() {
        let mut net = Net::new(1);
        let machine = |number| IpAddr::from([10, 0, 0, number]);
        let distance = Duration::from_millis(80);
        net.set_distance(machine(1), machine(2), distance.as_micros() as u64);
        let (far, far_inbox) = net.bind(machine(2), 1).unwrap();
        let (near, near_inbox) = net.bind(machine(3), 1).unwrap();
        let sender = SocketAddr::new(machine(1), 1);
        for _ in 0..2 {
            net.heal();
            let begun = net.now_ns();
            net.send(sender, far, Bytes::from_static(b"far"));
            net.send(sender, near, Bytes::from_static(b"near"));
            net.advance(begun + distance.as_nanos() as u64);
            assert_eq!(
                near_inbox.lock().packets.pop_front().map(|(from, _)| from),
                Some(sender)
            );
            assert!(far_inbox.lock().packets.is_empty());
            net.advance(begun + 2 * distance.as_nanos() as u64);
            assert!(far_inbox.lock().packets.pop_front().is_some());
        }
    }
}
