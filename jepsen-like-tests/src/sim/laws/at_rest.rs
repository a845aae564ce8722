//! The laws for the end of a run, when all faults are over: every actor answers, and the replicas agree.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clinch::simulate::Simulation;

use crate::doors::Door;
use crate::sim::Broken;
use crate::sim::clients::Crew;
use crate::sim::clients::callers::NEW;
use crate::sim::clients::roles::Role;
use crate::sim::nemesis::Nemesis;

/// Interval between two comparisons of the replicas.
pub(in crate::sim) const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Timeout for every replica to catch up after the last call, in simulated time.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);
/// Timeout for the owners to answer their last calls, in simulated time. It is longer than the longest action.
const ANSWERED_MAX: Duration = Duration::from_secs(70);
/// Timeout of one of the last calls.
const LAST_CALL_MAX: Duration = Duration::from_secs(20);

/// A12: replicas that have applied the same entry have the same state.
pub(in crate::sim) fn replicas_agree(sim: &Simulation, broken: &mut Vec<Broken>) {
    let mut states: BTreeMap<(u32, u64), (usize, u64, u64)> = BTreeMap::new();
    for node in 0..sim.len() {
        let Some(running) = sim.node(node) else { continue };
        for (group, term, index, digest) in running.digests() {
            match states.insert((group, index), (node, term, digest)) {
                Some((other, other_term, other_digest)) if (other_term, other_digest) != (term, digest) => {
                    let text = format!(
                        "group {group} at entry {index}: nodes {} and {} differ, at {:.3} s",
                        other + 1,
                        node + 1,
                        sim.now().as_secs_f64()
                    );
                    // One violation is enough, because the difference remains.
                    if broken.iter().all(|b| !b.law.starts_with("A12")) {
                        broken.push(Broken {
                            law: "A12 replicas agree".into(),
                            text,
                        });
                    }
                }
                _ => {}
            }
        }
    }
}

/// A13: every replica catches up with the others.
pub(in crate::sim) fn replicas_catch_up(
    sim: &mut Simulation,
    nemesis: &mut Nemesis,
    broken: &mut Vec<Broken>,
) {
    let applied = |sim: &Simulation| -> Vec<(u32, usize, u64)> {
        let nodes = (0..sim.len()).filter_map(|node| Some((node, sim.node(node)?)));
        nodes
            .flat_map(|(node, running)| {
                let groups = running.applied().into_iter();
                groups.map(move |(group, index)| (group, node, index))
            })
            .collect()
    };
    let mut wanted: BTreeMap<u32, u64> = BTreeMap::new();
    for (group, _, index) in applied(sim) {
        let most = wanted.entry(group).or_default();
        *most = index.max(*most);
    }
    let until = sim.now() + CATCH_UP_MAX;
    loop {
        let behind = applied(sim)
            .into_iter()
            .filter(|(group, _, index)| wanted.get(group).is_some_and(|wanted| index < wanted))
            .map(|(group, node, index)| format!("node {} has group {group} up to entry {index}", node + 1));
        let lost = (0..sim.len()).filter(|node| sim.has_lost_state(*node));
        let behind: Vec<String> = behind
            .chain(lost.map(|node| format!("node {} has not got a lost state back", node + 1)))
            .collect();
        if behind.is_empty() {
            return;
        }
        if sim.now() >= until {
            broken.push(Broken {
                law: "A13 every replica catches up (G1)".into(),
                text: format!("{CATCH_UP_MAX:?} after the last call {}", behind.join(", ")),
            });
            return;
        }
        let pause = sim.now() + LOOK_EVERY;
        while sim.now() < pause {
            nemesis.tend(sim);
            sim.step();
        }
    }
}

/// A17: after the last call, each owner answers every call that it has admitted.
pub(in crate::sim) fn no_call_is_forgotten(
    sim: &mut Simulation,
    broken: &mut Vec<Broken>,
) -> anyhow::Result<()> {
    for index in 0..sim.len() {
        let until = sim.now() + ANSWERED_MAX;
        let mut unfinished = None;
        // Schedules and background work go on. So it is enough that each shard has been seen without work.
        while let Some(node) = sim.node(index) {
            let now = sim.wait(sim.machine(index), async move { node.unfinished().await })?;
            let left = match unfinished {
                None => now,
                Some(before) => &before & &now,
            };
            if left.is_empty() {
                break;
            }
            if sim.now() > until {
                broken.push(Broken {
                    law: "A17 no call is forgotten (G10)".into(),
                    text: format!(
                        "{ANSWERED_MAX:?} after the last call, node {} has work in shards {left:?}",
                        index + 1
                    ),
                });
                break;
            }
            unfinished = Some(left);
            let pause = sim.now() + LOOK_EVERY;
            while sim.now() < pause {
                sim.step();
            }
        }
    }
    Ok(())
}

/// Makes the last calls of every actor. All must succeed.
pub(in crate::sim) fn last_calls(
    sim: &mut Simulation,
    crew: &Crew,
    broken: &mut Vec<Broken>,
) -> anyhow::Result<()> {
    let task = crew.clone();
    let unanswered = sim.run(|cluster| async move {
        let door = Door::Roaming(cluster);
        let mut unanswered = Vec::new();
        task.drain(&door).await;
        task.wait_for_sends(&door).await;
        task.wait_for_leaves(&door).await;
        let called = task.calls.recorder.operations().into_iter().map(|call| call.key);
        let new: BTreeSet<String> = called.filter(|key| key.starts_with(NEW)).collect();
        for key in task.keys.iter().chain(&new) {
            for op in Role::of(key).last_calls(task.calls.number()) {
                // Calls with the same time count as concurrent, but the last read must follow all others.
                tokio::time::sleep(Duration::from_millis(2)).await;
                let answer = task.calls.call(&door, "last", key, op, LAST_CALL_MAX).await;
                if !answer.is_ok() {
                    unanswered.push(format!("{op:?} of {key}: {}", answer.error.unwrap_or_default()));
                }
            }
        }
        unanswered
    });
    let text = match unanswered {
        Ok(unanswered) if unanswered.is_empty() => return Ok(()),
        Ok(unanswered) => unanswered.join("; "),
        Err(error) => format!("{error:#}"),
    };
    broken.push(Broken {
        law: "A13 every actor answers (G11)".into(),
        text,
    });
    Ok(())
}
