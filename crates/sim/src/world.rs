//! The simulated world: machines that run in steps of one millisecond, and the faults injected into them.
//!
//! Invariant: only one machine runs at a time, for one step of its local time. Between steps nothing runs. The seed
//! determines the order within a step.

use std::future::Future;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use crate::net::Net;
use crate::{LinkRule, Lookups, MachineClock, MachineSockets, NetCounts, Trace};

/// The length of one step.
pub(crate) const STEP_NS: u64 = 1_000_000;

/// Identifies a machine of a world.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Machine(usize);

/// Machines, their network and their time.
pub struct World {
    net: Arc<Mutex<Net>>,
    machines: Vec<Host>,
    rng: SmallRng,
    now_ns: u64,
}

struct Host {
    ip: IpAddr,
    clock: MachineClock,
    /// `None` if the machine is off.
    runtime: Option<Runtime>,
    /// Speed of its clocks: 1 is exact.
    rate: f64,
    /// Its local time since the start of the world, in ns.
    local_ns: f64,
    /// The local time at which its current runtime was created, and how long that runtime has run, in ms.
    booted_ms: u64,
    ran_ms: u64,
    /// The world time until which it is paused, in ns.
    paused_until: u64,
}

impl World {
    /// An empty world. The seed determines everything random in it.
    pub fn new(seed: u64) -> Self {
        Self {
            net: Arc::new(Mutex::new(Net::new(seed ^ 0x6e65_7477_6f72_6b73))),
            machines: Vec::new(),
            rng: SmallRng::seed_from_u64(seed ^ 0x6f72_6465_725f_5f5f),
            now_ns: 0,
        }
    }

    /// Adds a machine with a new address. It is off.
    pub fn add(&mut self) -> Machine {
        let number = u32::try_from(self.machines.len() + 1).unwrap_or(u32::MAX);
        let ip = IpAddr::V4(Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 0, 0).to_bits() | number));
        self.machines.push(Host {
            ip,
            clock: MachineClock::default(),
            runtime: None,
            rate: 1.0,
            local_ns: self.now_ns as f64,
            booted_ms: 0,
            ran_ms: 0,
            paused_until: 0,
        });
        Machine(self.machines.len() - 1)
    }

    /// Starts a machine with empty memory.
    ///
    /// # Errors
    /// When the runtime cannot be created.
    pub fn boot(&mut self, machine: Machine) -> std::io::Result<()> {
        self.power_off(machine);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()?;
        let host = &mut self.machines[machine.0];
        host.runtime = Some(runtime);
        host.booted_ms = (host.local_ns / 1e6) as u64;
        host.ran_ms = 0;
        host.paused_until = 0;
        self.net.lock().power_on(host.ip);
        Ok(())
    }

    /// Simulates a power loss. From now on the machine sends nothing, and its memory is lost. The caller owns its disk.
    pub fn power_off(&mut self, machine: Machine) {
        self.net.lock().power_off(self.machines[machine.0].ip);
        // Dropping the runtime runs destructors. They have no effect on other machines any more.
        if let Some(runtime) = self.machines[machine.0].runtime.take() {
            runtime.shutdown_background();
        }
    }

    /// Returns a function that isolates the machine at once, from inside one of its own steps. The code that still runs
    /// on it has no effect. The caller switches the machine off after the step.
    pub fn severer(&self, machine: Machine) -> impl Fn() + Send + Sync + 'static {
        let (net, ip) = (self.net.clone(), self.machines[machine.0].ip);
        move || net.lock().power_off(ip)
    }

    /// Whether the machine is on.
    pub fn is_on(&self, machine: Machine) -> bool {
        self.machines[machine.0].runtime.is_some()
    }

    /// Spawns a task on a machine. `None` if the machine is off.
    pub fn spawn<F>(&self, machine: Machine, task: F) -> Option<JoinHandle<F::Output>>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let runtime = self.machines[machine.0].runtime.as_ref()?;
        Some(runtime.spawn(task))
    }

    /// The machine's address.
    pub fn ip(&self, machine: Machine) -> IpAddr {
        self.machines[machine.0].ip
    }

    /// Switches a machine off, and gives it another address. Cuts, rules and distances stay with the old one.
    pub fn set_ip(&mut self, machine: Machine, ip: IpAddr) {
        self.power_off(machine);
        self.machines[machine.0].ip = ip;
    }

    /// Lets a host name stand for the present addresses of these machines.
    pub fn set_name(&mut self, name: &str, machines: &[Machine]) {
        let ips = machines.iter().map(|machine| self.ip(*machine)).collect();
        self.net.lock().names.set(name, self.now(), ips);
    }

    /// Sets how a machine looks host names up.
    pub fn set_lookups(&mut self, machine: Machine, lookups: Lookups) {
        self.net.lock().names.lookups.insert(machine, lookups);
    }

    /// The machine's clock.
    pub fn clock(&self, machine: Machine) -> MachineClock {
        self.machines[machine.0].clock.clone()
    }

    /// The machine's source of sockets.
    pub fn sockets(&self, machine: Machine) -> MachineSockets {
        MachineSockets {
            net: self.net.clone(),
            machine,
            ip: self.machines[machine.0].ip,
        }
    }

    /// World time since the start.
    pub fn now(&self) -> Duration {
        Duration::from_nanos(self.now_ns)
    }

    /// A function that reads the world time in ns from anywhere.
    pub fn watch(&self) -> impl Fn() -> u64 + Clone + Send + Sync + 'static {
        let net = self.net.clone();
        move || net.lock().now_ns()
    }

    /// Pauses a machine for a while, like `SIGSTOP`. Its packets wait, and its clocks jump when it continues.
    pub fn pause(&mut self, machine: Machine, length: Duration) {
        let until = self.now_ns + u64::try_from(length.as_nanos()).unwrap_or(u64::MAX / 2);
        let host = &mut self.machines[machine.0];
        host.paused_until = host.paused_until.max(until);
    }

    /// Continues a paused machine.
    pub fn resume(&mut self, machine: Machine) {
        self.machines[machine.0].paused_until = 0;
    }

    /// Sets the speed of a machine's clocks; 1 is exact.
    pub fn set_rate(&mut self, machine: Machine, rate: f64) {
        self.machines[machine.0].rate = rate.clamp(0.1, 10.0);
    }

    /// Sets the default rule of all links.
    pub fn set_links(&mut self, rule: LinkRule) {
        self.net.lock().set_default(rule);
    }

    /// Sets the rule of one direction between two machines. `None` restores the default.
    pub fn set_link(&mut self, from: Machine, to: Machine, rule: Option<LinkRule>) {
        let (from, to) = (self.ip(from), self.ip(to));
        self.net.lock().set_rule(from, to, rule);
    }

    /// Sets how long packets between two machines take in addition to the rule of their link. Unlike rules and cuts, the distance
    /// stays when the network heals.
    pub fn set_distance(&mut self, one: Machine, other: Machine, one_way: Duration) {
        let (one, other) = (self.ip(one), self.ip(other));
        let delay_us = u64::try_from(one_way.as_micros()).unwrap_or(u64::MAX / 2);
        self.net.lock().set_distance(one, other, delay_us);
    }

    /// Drops all packets from one machine to another.
    pub fn cut(&mut self, from: Machine, to: Machine) {
        let (from, to) = (self.ip(from), self.ip(to));
        self.net.lock().cut(from, to);
    }

    /// Undoes [`World::cut`].
    pub fn join(&mut self, from: Machine, to: Machine) {
        let (from, to) = (self.ip(from), self.ip(to));
        self.net.lock().join(from, to);
    }

    /// Removes all cuts and all rules of single links.
    pub fn heal(&mut self) {
        self.net.lock().heal();
    }

    /// The network's counters so far.
    pub fn net_counts(&self) -> NetCounts {
        self.net.lock().counts
    }

    /// The trace so far.
    pub fn trace(&self) -> Trace {
        self.net.lock().trace.clone()
    }

    /// Keeps a line for each event from now on.
    pub fn keep_events(&self) {
        self.net.lock().trace.keep();
    }

    /// Adds an event to the trace.
    pub fn note(&self, what: &str, bytes: &[u8]) {
        self.net.lock().trace.event(what, self.now_ns, bytes);
    }

    /// Advances the world by one step. Calls `before` for each machine before it runs.
    pub fn step(&mut self, mut before: impl FnMut(Machine)) {
        self.now_ns += STEP_NS;
        let wake = self.net.lock().advance(self.now_ns);
        for waker in wake {
            waker.wake();
        }
        let mut order: Vec<usize> = (0..self.machines.len()).collect();
        order.shuffle(&mut self.rng);
        let now_ns = self.now_ns;
        for index in order {
            let host = &mut self.machines[index];
            host.local_ns += STEP_NS as f64 * host.rate;
            host.clock.set_local_ns(host.local_ns as u64);
            if host.runtime.is_some() && host.paused_until <= now_ns {
                before(Machine(index));
                host.run();
            }
        }
    }
}

impl Host {
    /// Runs the machine until its local time.
    fn run(&mut self) {
        let Some(runtime) = &self.runtime else { return };
        let due_ms = ((self.local_ns / 1e6) as u64).saturating_sub(self.booted_ms);
        let behind = due_ms.saturating_sub(self.ran_ms);
        if behind == 0 {
            return;
        }
        self.ran_ms = due_ms;
        runtime.block_on(async {
            if behind > 2 {
                // The machine was paused: its clock jumps, and all overdue timers fire at once.
                tokio::time::advance(Duration::from_millis(behind - 1)).await;
                tokio::time::sleep(Duration::from_millis(1)).await;
            } else {
                tokio::time::sleep(Duration::from_millis(behind)).await;
            }
        });
    }
}
