//! The faults of a simulated cluster: nodes that end, lose their disks or pause, and partitions.
//!
//! Not here: faults of packets ([`clinch_sim::World`]) and of disks ([`SimDisk::set_faults`]).

use std::time::Duration;

use clinch_storage::SimDisk;

use super::Simulation;

impl Simulation {
    /// Kills the process like `kill -9`: data that it has written are safe in the operating system.
    pub fn kill(&mut self, node: usize) {
        self.nodes[node].end(&mut self.world, SimDisk::kill);
    }

    /// As [`Self::kill`], but the next start is like one after an orderly stop: with a large store, the node votes before it has
    /// verified it. That must be safe whatever has happened to the store.
    #[doc(hidden)]
    pub fn kill_after_note(&mut self, node: usize) {
        self.nodes[node].note_orderly_stop();
        self.kill(node);
    }

    /// Cuts the power of the machine: data that are not synced are lost, or partly written.
    pub fn power_loss(&mut self, node: usize) {
        self.nodes[node].end(&mut self.world, SimDisk::crash);
    }

    /// Kills the process and replaces the content of its disk, for example by an older image.
    pub fn put_back(&mut self, node: usize, disk: &SimDisk) {
        self.nodes[node].end(&mut self.world, |own| own.put_back(disk));
    }

    /// Kills the process and empties its disk. From now on, the node joins the others when it starts: the first node must not
    /// found a second cluster.
    pub fn wipe(&mut self, node: usize) {
        let empty = SimDisk::new(self.seed ^ ((0x3717e + self.nodes[node].boots) << 32) ^ node as u64);
        self.put_back(node, &empty);
        let others = self
            .addresses
            .iter()
            .enumerate()
            .filter(|(other, _)| *other != node);
        let join = others.map(|(_, address)| address.to_string()).collect();
        let cluster = &mut self.nodes[node].config.cluster;
        (cluster.bootstrap, cluster.join) = (false, join);
    }

    /// Returns a function that cuts a node off from its network and its disk, to call inside the node's own step: the
    /// rest of the step then has no effect. Call [`Simulation::power_loss`] after the step.
    pub fn severer(&self, node: usize) -> impl Fn() + Send + Sync + 'static {
        let (network, disk) = (
            self.world.severer(self.nodes[node].machine),
            self.disk(node).clone(),
        );
        move || {
            disk.crash();
            network();
        }
    }

    /// Pauses a node for some time, like `SIGSTOP`.
    pub fn pause(&mut self, node: usize, time: Duration) {
        self.world.pause(self.nodes[node].machine, time);
    }

    /// Drops all packets between two groups of nodes, in both directions.
    pub fn partition(&mut self, one: &[usize], other: &[usize]) {
        for a in one {
            for b in other {
                self.cut(*a, *b);
                self.cut(*b, *a);
            }
        }
    }

    /// Drops all packets from one node to another.
    pub fn cut(&mut self, from: usize, to: usize) {
        let (from, to) = (self.nodes[from].machine, self.nodes[to].machine);
        self.world.cut(from, to);
    }

    /// Removes all partitions and other rules of the network.
    pub fn heal(&mut self) {
        self.world.heal();
    }

    /// Moves the wall clock of a node. Negative values move it backwards.
    pub fn jump_clock(&mut self, node: usize, by_ms: i64) {
        self.world.clock(self.nodes[node].machine).jump_ms(by_ms);
    }
}
