//! The results of many seeds together, for the terminal and for the report.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use super::{Fault, Summary};

/// Reads one number from the result of a seed.
type Figure = fn(&Summary) -> f64;

/// Rare conditions that many seeds must reach: places in the code, and counters of the nemesis.
const CONDITIONS: [&str; 20] = [
    "append.disk_full",
    "append.log_full",
    "charge-repeated",
    "charged-sale-undone",
    "group.reopened",
    "group.state_ahead_of_log",
    "group.state_rebuilt",
    "group.usual_timeouts",
    "log.repaired",
    "log.truncate",
    "machine.backlog_full",
    "naive-sale",
    "namespace-restore-continued",
    "namespace-restore-under-faults",
    "namespace-restore-undid-sales",
    "send-failed",
    "send-restored",
    "two-damaged",
    "verification.deferred",
    "workflow-continued",
];
/// Each needs one hit for so many seeds: 100 in 300.
const SEEDS_PER_HIT: u64 = 3;
/// The same for the restores of the shop. Less than a third of the seeds have it, and each has time for only a few.
const SEEDS_PER_RESTORE: u64 = 50;
/// Fewer seeds may miss a condition by chance.
const SEEDS_MIN: u64 = 75;

/// The results of many seeds.
#[derive(Debug, Default)]
pub struct Totals {
    /// One summary for each seed.
    pub summaries: Vec<Summary>,
}

impl Totals {
    /// The exit code: success if no seed broke a law.
    pub fn verdict(&self) -> ExitCode {
        if self.is_sound() {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        }
    }

    /// Whether no seed broke a law.
    pub fn is_sound(&self) -> bool {
        self.summaries.iter().all(|s| s.broken.is_empty())
    }

    fn sum(&self, of: Figure) -> f64 {
        self.summaries.iter().map(of).sum()
    }

    /// How often each fault struck.
    fn fired(&self) -> BTreeMap<&str, u64> {
        let mut fired: BTreeMap<&str, u64> = BTreeMap::new();
        for (fault, times) in self.summaries.iter().flat_map(|summary| &summary.fired) {
            *fired.entry(fault).or_default() += times;
        }
        fired
    }

    /// How often each place was reached, and how often the power was cut there.
    fn places(&self) -> BTreeMap<&str, (u64, u64)> {
        let mut places: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
        for (place, (seen, cut)) in self.summaries.iter().flat_map(|summary| &summary.places) {
            let at = places.entry(place).or_default();
            (at.0, at.1) = (at.0 + seen, at.1 + cut);
        }
        places
    }

    /// How often each condition was reached.
    fn conditions(&self) -> [(&str, u64); CONDITIONS.len()] {
        let (fired, places) = (self.fired(), self.places());
        CONDITIONS.map(|name| {
            (
                name,
                places
                    .get(name)
                    .map(|(seen, _)| seen)
                    .or(fired.get(name))
                    .copied()
                    .unwrap_or(0),
            )
        })
    }

    /// A line for each condition that seeds which chose their own faults have reached too seldom.
    pub(super) fn too_rare(&self) -> Vec<String> {
        let seeds = self.summaries.len() as u64;
        let least = |name: &str| match name.starts_with(Fault::NamespaceRestore.name()) {
            _ if seeds < SEEDS_MIN => 0,
            true => seeds / SEEDS_PER_RESTORE,
            false => seeds / SEEDS_PER_HIT,
        };
        let rare = self
            .conditions()
            .into_iter()
            .filter(|(name, hits)| *hits < least(name));
        rare.map(|(name, hits)| {
            let least = least(name);
            format!("{seeds} seeds have reached the condition {name} {hits} times, and need {least}")
        })
        .collect()
    }

    /// The median and the longest time from the end of all faults until every caller had an answer.
    fn recovery_ms(&self) -> (u64, u64) {
        let mut times: Vec<u64> = self.summaries.iter().map(|s| s.recovery_ms).collect();
        times.sort_unstable();
        let at = |index: usize| times.get(index).copied().unwrap_or(0);
        (at(times.len() / 2), at(times.len().saturating_sub(1)))
    }

    /// A line for each seed that broke a law.
    pub(super) fn red(&self) -> Vec<String> {
        let red = self.summaries.iter().filter(|summary| !summary.broken.is_empty());
        red.map(|summary| {
            let laws: BTreeSet<&str> = summary.broken.iter().map(|broken| broken.law.as_str()).collect();
            format!(
                "seed {} is red: {}",
                summary.seed,
                Vec::from_iter(laws).join(", ")
            )
        })
        .collect()
    }

    /// A summary for the terminal.
    pub fn text(&self) -> String {
        let sum = |of| self.sum(of);
        let (simulated, cpu) = (sum(|s| s.simulated_s), sum(|s| s.cpu_s));
        let (fired, places, red, recovery) = (self.fired(), self.places(), self.red(), self.recovery_ms());
        let mut lines = vec![format!(
            "{} seeds, {} red: {simulated:.0} simulated s in {cpu:.0} CPU s ({:.1} per s), {} acknowledged (all checked by witness and laws, {} by a search for an order, too, which gave up on {} keys), {} failed, {} unknown; recovery median {} ms, most {} ms",
            self.summaries.len(),
            red.len(),
            simulated / cpu.max(0.001),
            sum(|s| s.acknowledged as f64),
            sum(|s| s.cross_checked as f64),
            sum(|s| s.undecided as f64),
            sum(|s| s.failed as f64),
            sum(|s| s.unknown as f64),
            recovery.0,
            recovery.1,
        )];
        let struck: Vec<String> = fired
            .iter()
            .map(|(fault, times)| format!("{fault} {times}"))
            .collect();
        lines.push(format!("faults: {}", struck.join(", ")));
        let never: Vec<&str> = Fault::ALL
            .into_iter()
            .map(Fault::name)
            .filter(|name| !fired.contains_key(name))
            .collect();
        lines.push(format!("faults that never struck: {}", never.join(", ")));
        let cut: Vec<String> = places
            .iter()
            .map(|(place, (seen, cut))| format!("{place} {cut}/{seen}"))
            .collect();
        lines.push(format!("places (power cut there/come by): {}", cut.join(", ")));
        lines.push(format!(
            "conditions: {}",
            self.conditions()
                .map(|(name, hits)| format!("{name} {hits}"))
                .join(", ")
        ));
        lines.extend(red);
        lines.join("\n")
    }

    /// The same as tables in Markdown.
    pub(super) fn tables(&self) -> String {
        let (red, (median, most)) = (self.red(), self.recovery_ms());
        let sums: [(&str, Figure); 7] = [
            ("simulated seconds", |s| s.simulated_s),
            ("CPU seconds", |s| s.cpu_s),
            ("acknowledged calls, all checked by the laws", |s| {
                s.acknowledged as f64
            }),
            ("of these, also checked by a search for an order", |s| {
                s.cross_checked as f64
            }),
            ("keys on which that search gave up", |s| s.undecided as f64),
            ("failed calls", |s| s.failed as f64),
            ("calls with an unknown outcome", |s| s.unknown as f64),
        ];
        let mut out = format!(
            "| | total |\n|---|---|\n| **seeds that broke a law** | **{}** |\n",
            red.len()
        );
        out.extend(sums.map(|(name, of)| format!("| {name} | {:.0} |\n", self.sum(of))));
        out += &format!("| recovery after the last fault, median and longest | {median} ms, {most} ms |\n");
        out.extend(red.iter().map(|line| format!("\n**{line}**\n")));
        out += "\n### Faults\n\n| fault | times |\n|---|---|\n";
        out.extend(
            self.fired()
                .iter()
                .map(|(fault, times)| format!("| `{fault}` | {times} |\n")),
        );
        out += "\n### Power cuts at places in the code\n\n| place | reached | cut there |\n|---|---|---|\n";
        out.extend(
            self.places()
                .iter()
                .map(|(place, (seen, cut))| format!("| `{place}` | {seen} | {cut} |\n")),
        );
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_needs_100_hits_in_300_seeds() {
        let mut summaries = vec![Summary::default(); 300];
        summaries[0].fired = CONDITIONS.map(|name| (name.to_owned(), 100)).into();
        summaries[1].places.insert("log.truncate".into(), (99, 0));
        assert_eq!(
            Totals { summaries }.too_rare(),
            ["300 seeds have reached the condition log.truncate 99 times, and need 100"]
        );
    }
}
