//! Moves actors away from a runner: because it stops or is drained, to a higher version, or to runners that have connected after it.
//!
//! Not here: how one actor stops (`generation`), and where it starts again (`directory`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use clinch_types::ActorId;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use tokio::sync::oneshot;

use super::actor::Work;
use super::{Leaving, Socket};
use crate::directory::RunnerStatus;
use crate::eviction::Eviction;

/// Least time between two searches for a better runner, for a serverless one. There may be thousands, which come and go with their actors.
const SERVERLESS_PAUSE: Duration = Duration::from_secs(1);
/// Actors that stop at the same time, when a runner is drained.
const LEAVING_AT_ONCE: usize = 64;
/// Time between two comparisons of loads. Those of other nodes are up to a second old.
const SPREAD_PAUSE: Duration = Duration::from_secs(2);
/// For how long after its start a runner counts as part of a deploy.
const NEW_RUNNER_MS: u64 = 10 * 60 * 1000;
/// How long a runner that stops waits for the settings of its pool.
const SETTINGS_MAX: Duration = Duration::from_secs(1);

/// Lets those actors leave for which the region has a better runner: any, if this node is drained, or else one with a higher version, if
/// the pool drains on upgrade.
pub(super) async fn watch_other_runners(socket: &Socket) -> Option<()> {
    let (runners, own) = (&socket.runners, &socket.info);
    let mut changes = runners.directory.changes();
    loop {
        let is_reserve = socket.is_reserve();
        let better = runners.directory.all(|other| {
            let is_rival =
                other.namespace == own.namespace && other.pool == own.pool && other.region == own.region;
            is_rival
                && (is_reserve || other.version > own.version)
                && other.socket != own.socket
                && other.status == RunnerStatus::Ready
        });
        let mut names = BTreeSet::from_iter(better.into_iter().flat_map(|other| other.names));
        if !names.is_empty()
            && !is_reserve
            && let Ok(pools) = runners.pools.read(&own.namespace).await
            && pools
                .pools
                .get(&own.pool)
                .is_some_and(|pool| !pool.drains_on_upgrade)
        {
            names.clear();
        }
        socket.leave(Leaving::Names(Arc::new(names)));
        if own.is_serverless {
            tokio::time::sleep(SERVERLESS_PAUSE).await;
        }
        changes.changed().await.ok()?;
    }
}

pub(super) async fn move_actors_away(socket: &Socket) -> Option<()> {
    let mut leaving = socket.leaving.subscribe();
    leaving.mark_changed();
    loop {
        leaving.changed().await.ok()?;
        socket.runners.sockets.publish(&socket.runners.directory);
        let at_once = match &*leaving.borrow_and_update() {
            Leaving::Names(names) if names.is_empty() => continue,
            Leaving::Stopping => None,
            Leaving::Names(_) | Leaving::Drained => Some(LEAVING_AT_ONCE),
        };
        let actors = Vec::from_iter(socket.state.lock().actors.values().cloned());
        let (eviction, count) = (eviction_of(socket).await, actors.len() as u32);
        let all = stream::iter((0..).zip(actors)).for_each_concurrent(at_once, |(index, actor)| async move {
            if let Some(eviction) = eviction {
                let turn = tokio::time::sleep(eviction.wait_of(index, count));
                socket.runners.stopping.run_until_cancelled(turn).await;
            }
            let (left, has_left) = oneshot::channel();
            actor.give(Work::Leave(left));
            drop(has_left.await);
        });
        let mut again = leaving.clone();
        tokio::select! {
            biased;
            _ = again.changed() => {}
            () = all => {}
        }
    }
}

/// The pace for a runner that has said that it stops. Its node cannot wait for that.
async fn eviction_of(socket: &Socket) -> Option<Eviction> {
    let (runners, own) = (&socket.runners, &socket.info);
    if *socket.leaving.borrow() != Leaving::Stopping
        || runners.stopping.is_cancelled()
        || socket.state.lock().actors.is_empty()
    {
        return None;
    }
    let read = tokio::time::timeout(SETTINGS_MAX, runners.evictions(&own.namespace)).await;
    read.ok()?.ok()?.remove(&own.pool)
}

/// Gives some actors to later runners that have far fewer. Otherwise a deploy leaves them all on the runner that was replaced first.
/// A move interrupts background work, which a node cannot see. So only a new runner gives actors away, and only restarted ones.
pub(super) async fn spread(socket: &Socket) -> ! {
    let runners = &socket.runners;
    if socket.info.is_serverless {
        std::future::pending::<!>().await;
    }
    loop {
        tokio::time::sleep(SPREAD_PAUSE).await;
        let (own, now) = (socket.info_now(), runners.clock.wall());
        if now.0.saturating_sub(own.connected.0) > NEW_RUNNER_MS {
            std::future::pending::<!>().await;
        }
        let new = runners.directory.all(|other| own.surplus_over(other) > 0);
        let Some(surplus) = new.iter().map(|other| own.surplus_over(other)).max() else {
            continue;
        };
        let pools = runners.pools.recent(&own.namespace).await;
        if pools.is_ok_and(|pools| {
            pools
                .pools
                .get(&own.pool)
                .is_none_or(|pool| pool.drains_on_upgrade)
        }) {
            move_some(socket, LEAVING_AT_ONCE.min(surplus as usize)).await;
        }
    }
}

/// Moves up to `count` actors: first those without clients, and of each kind first those whose storage is on another node.
async fn move_some(socket: &Socket, mut count: usize) {
    let (router, node) = (&socket.runners.router, socket.runners.node);
    let (routes, homes) = router.maps();
    let is_far = |id: &ActorId| {
        homes
            .shard_of_id(&routes, *id)
            .and_then(|shard| router.owner(shard))
            != Some(node)
    };
    for with_clients in [false, true] {
        let mut actors = Vec::from_iter(socket.state.lock().actors.clone());
        // An actor may come back, if its storage is on this node.
        let first = socket.runners.rng.u128() as usize % actors.len().max(1);
        actors.rotate_left(first);
        actors.sort_by_cached_key(|(id, _)| is_far(id));
        while count > 0 && !actors.is_empty() {
            let asked = actors
                .split_off(actors.len().saturating_sub(count))
                .into_iter()
                .map(|(_, actor)| {
                    let (stays, answer) = oneshot::channel();
                    actor.give(Work::Spread { with_clients, stays });
                    answer
                });
            count -= join_all(asked)
                .await
                .iter()
                .filter(|stays| stays.is_err())
                .count();
        }
    }
}
