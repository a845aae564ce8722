//! Which runner gets a new generation. Pure.

use std::cmp::Reverse;

use clinch_types::{NodeId, RegionId};

use super::{RunnerInfo, RunnerStatus};

/// A runner on the node of the storage actor saves two network calls for each change. So it wins while it has at most a quarter more
/// actors than another, and these.
const NEAR_BONUS: u32 = 4;

/// An actor that needs a runner.
pub(crate) struct Wanted<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) pool: &'a str,
    pub(crate) name: &'a str,
    /// The node and the region of its storage actor.
    pub(crate) owner: NodeId,
    pub(crate) region: RegionId,
    /// The only region in which it may run.
    pub(crate) only_in: Option<RegionId>,
}

impl RunnerInfo {
    /// The major and minor version of its RivetKit.
    fn release(&self) -> Option<(u32, u32)> {
        let mut numbers = self.rivetkit.as_ref()?.split('.').map(|part| part.parse().ok());
        Some((numbers.next()??, numbers.next()??))
    }

    /// Whether its RivetKit puts the token of its inspector again at a wake, if the entry is missing.
    pub(crate) fn restores_token(&self) -> bool {
        self.release() >= Some((3, 0))
    }

    /// Whether its RivetKit may be told that a caller has left. 2.3 would let the call run on, and never end its connection.
    pub(crate) fn can_abort_calls(&self) -> bool {
        self.release() != Some((2, 3))
    }

    /// Whether its RivetKit stops all actors at once when it shuts down. Earlier ones wait for the command of their node.
    pub(crate) fn stops_its_actors(&self) -> bool {
        self.release() >= Some((3, 0))
    }

    /// Whether its RivetKit has a hook for forks.
    pub(crate) fn knows_forks(&self) -> bool {
        self.release() >= Some((3, 1))
    }

    /// The version of its RivetKit, as far as the stored data differ. An actor cannot go back to an earlier one.
    fn data_format(&self) -> Option<(u32, u32)> {
        Some(self.release()?.min((2, 3)))
    }

    /// Its load, for an actor whose storage is on another node.
    fn load_from_afar(&self) -> u32 {
        self.actors.saturating_add(self.actors / 4 + NEAR_BONUS)
    }

    /// How many actors it should give to a runner of the same program that has connected later.
    pub(crate) fn surplus_over(&self, later: &Self) -> u32 {
        let kind = |runner: &Self| {
            (
                runner.region,
                runner.version,
                runner.data_format(),
                runner.is_durable,
                runner.status,
            )
        };
        let surplus = self.actors.saturating_sub(later.load_from_afar()) / 2;
        let fits = surplus > 0
            && later.connected > self.connected
            && kind(later) == kind(self)
            && self
                .names
                .iter()
                .all(|name| later.takes(&self.namespace, &self.pool, name));
        if fits { surplus } else { 0 }
    }

    /// Whether it is in this region, if one is required.
    pub(crate) fn is_in(&self, region: Option<RegionId>) -> bool {
        region.is_none_or(|region| region == self.region)
    }

    /// Whether a generation of such an actor may be started on it.
    pub(crate) fn takes(&self, namespace: &str, pool: &str, name: &str) -> bool {
        let is_open =
            matches!(self.status, RunnerStatus::Ready | RunnerStatus::Reserve) && !self.is_serverless;
        is_open && self.namespace == namespace && self.pool == pool && self.runs(name)
    }
}

impl Wanted<'_> {
    /// In the region of the actor if possible, then on a node that is not drained, then with the highest version, then with the latest
    /// format of data, then with the fewest actors.
    pub(super) fn best<'r>(
        &self,
        runners: impl Iterator<Item = &'r mut RunnerInfo>,
    ) -> Option<&'r mut RunnerInfo> {
        let fitting = runners.filter(|runner| {
            runner.takes(self.namespace, self.pool, self.name) && runner.is_in(self.only_in)
        });
        fitting.min_by_key(|runner| {
            let load = match runner.node == self.owner {
                true => runner.actors,
                false => runner.load_from_afar(),
            };
            (
                runner.region != self.region,
                runner.status == RunnerStatus::Reserve,
                Reverse(runner.version),
                Reverse(runner.data_format()),
                load,
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use clinch_types::WallMs;

    use super::*;
    use crate::directory::{Directory, List};
    use crate::storage::SocketId;

    const WANTED: Wanted<'_> = Wanted {
        namespace: "default",
        pool: "default",
        name: "counter",
        owner: NodeId(1),
        region: RegionId(0),
        only_in: None,
    };

    fn near() -> RunnerInfo {
        RunnerInfo {
            socket: SocketId(1),
            key: "a".into(),
            namespace: "default".into(),
            pool: "default".into(),
            version: 1,
            names: vec!["chat".into(), "counter".into()],
            is_durable: true,
            is_serverless: false,
            rivetkit: None,
            node: NodeId(1),
            region: RegionId(0),
            connected: WallMs(0),
            actors: 100,
            status: RunnerStatus::Ready,
        }
    }

    /// Whether a runner on node 2 wins against one on the owner's node with 100 actors, after this change.
    fn wins(change: impl Fn(&mut RunnerInfo)) -> bool {
        let near = near();
        let mut other = RunnerInfo {
            node: NodeId(2),
            ..near.clone()
        };
        change(&mut other);
        WANTED.best([other, near].iter_mut()).unwrap().node == NodeId(2)
    }

    #[test]
    fn region_counts_before_version_and_version_before_load() {
        assert!(!wins(|other| other.actors = 90));
        assert!(wins(|other| other.actors = 70));
        assert!(wins(|other| (other.version, other.actors) = (2, 1000)));
        assert!(!wins(
            |other| (other.version, other.status) = (2, RunnerStatus::Reserve)
        ));
        assert!(!wins(|other| (other.version, other.region) = (2, RegionId(1))));
    }

    #[test]
    fn new_actors_stay_near_until_a_list_shows_that_the_other_runner_has_far_fewer() {
        let directory = Directory::new(NodeId(1), 0);
        directory.publish(vec![near()]);
        let hear = |number| {
            let runners = vec![RunnerInfo {
                node: NodeId(2),
                ..near()
            }];
            directory.learn(
                NodeId(2),
                List {
                    start: 0,
                    number,
                    runners,
                },
            );
        };
        let chosen = || directory.choose_for_new(&WANTED, |runner| runner.node);
        hear(1);
        assert!((0..100).all(|_| chosen() == Some(NodeId(1))));
        hear(2);
        assert!((0..50).all(|_| chosen() == Some(NodeId(2))));
    }

    #[test]
    fn a_runner_that_does_not_fit_never_wins() {
        let changes: [fn(&mut RunnerInfo); 6] = [
            |other| other.namespace = "tenant".into(),
            |other| other.pool = "gpu".into(),
            |other| other.names = vec!["chat".into()],
            |other| other.status = RunnerStatus::Draining,
            |other| other.status = RunnerStatus::Silent,
            |other| other.is_serverless = true,
        ];
        for change in changes {
            assert!(!wins(|other| {
                other.version = 2;
                change(other);
            }));
        }
    }
}
