//! The time of a cut. The times of cuts only grow, so one in the future would falsify all later ones.
//!
//! Invariant: it is the time of the cluster, unless that rests on a single clock, and two others agree on another time.

use std::time::Duration;

use bytes::Bytes;
use clinch_types::WallMs;
use tokio::time::Instant;

use super::BackupOptions;
use crate::gateway::ask;
use crate::protocol::Request;
use crate::{Archive, Event, Gateway, Report, time};

/// Clocks that differ by less agree.
const SKEW_MAX: Duration = Duration::from_secs(30);

fn agree(one: WallMs, other: WallMs) -> bool {
    one.max(other) <= one.min(other).after(SKEW_MAX)
}

/// Gives the cuts of one run their times.
pub(super) struct CutTimes<'a> {
    pub(super) gateway: &'a dyn Gateway,
    pub(super) archive: Archive<'a>,
    pub(super) options: &'a BackupOptions<'a>,
    pub(super) report: Report<'a>,
    /// The time of the last cut of this run.
    pub(super) before: Option<(WallMs, Instant)>,
}

impl CutTimes<'_> {
    /// The time of a cut that the cluster has reported at the moment `found`. `last` is that of the newest cut in the target.
    pub(super) async fn of(&mut self, of_cluster: WallMs, found: Instant, last: Option<WallMs>) -> WallMs {
        let second = match self.options.checks_time {
            true => Some(self.options.clock.wall().before(found.elapsed())),
            false => self.before.map(|(at, then)| at.after(found - then)),
        };
        let mut at = of_cluster;
        if let Some(second) = second.filter(|second| !agree(*second, of_cluster)) {
            // A local folder has the clock of the command. A later time could make all cuts too old to keep, so it needs more evidence.
            let is_possible = last <= Some(second) && (second < of_cluster || Some(of_cluster) < last);
            if is_possible && self.is_confirmed(second, found).await {
                at = second;
            }
            let [cluster, second, chosen] = [of_cluster, second, at].map(time::show);
            self.warn(format!("the cluster's time is {cluster}, where {second} was expected. The cut gets {chosen}: correct the wrong clock"));
        }
        if let Some(last) = last.filter(|last| at.after(SKEW_MAX) < *last) {
            let [last, at] = [last, at].map(time::show);
            self.warn(format!(
                "the last cut is of {last}, so this one cannot get its time, {at}. Correct the clock, or give another target if the last \
                 time is wrong"
            ));
        }
        self.before = Some((at, found));
        at
    }

    /// Whether the cluster has no majority of clocks, and the target has this time, too.
    async fn is_confirmed(&self, at: WallMs, found: Instant) -> bool {
        let has_majority = ask::<bool>(self.gateway, &Request::HasThreeClocks, &[]).await;
        matches!(has_majority, Ok((false, _)))
            && self
                .time_of_target()
                .await
                .is_some_and(|now| agree(now, at.after(found.elapsed())))
    }

    /// The time that the target gives a new file.
    async fn time_of_target(&self) -> Option<WallMs> {
        // `--keep` deletes such a file if it is left.
        let name = format!(
            "shards/clock/.tmp{:016x}-{}",
            self.options.random,
            self.options.clock.wall().0
        );
        self.archive.create(&name, Bytes::from_static(b"\n")).await.ok()?;
        let listed = self.archive.list("shards/clock").await;
        drop(self.archive.delete(&name).await);
        Some(listed.ok()?.into_iter().find(|file| file.name == name)?.written)
    }

    fn warn(&self, text: String) {
        (self.report)(Event::Note(format!("warning: {text}")));
    }
}
