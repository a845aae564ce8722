//! What a comparison has measured, and the file in which it is kept.

use std::path::Path;
use std::time::SystemTime;

use anyhow::Context;
use serde::{Deserialize, Serialize};

use crate::report::Data;
use crate::usage::file_system;

/// Characters that are kept of the reason of a failure.
const REASON_MAX: usize = 300;

/// The result of one run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Sample {
    /// Name and version of the system.
    pub(super) system: String,
    /// What each call did, and by which way.
    pub(super) what: String,
    /// What an answer means; empty for reads.
    pub(super) durable: String,
    pub(super) callers: u32,
    /// Answered calls per second.
    pub(super) rate: f64,
    /// Absent if no call was answered.
    pub(super) p50_us: Option<f64>,
    pub(super) errors: u64,
    /// Acknowledged changes that were missing afterwards, and changes that no caller sent. Only Clinch is checked.
    #[serde(default)]
    pub(super) lost: u64,
    /// Memory of all nodes by idle actor, if it was measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) bytes_per_actor: Option<f64>,
    /// The costs of a run with much data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) data: Option<Data>,
    /// Why the run has no result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) failure: Option<String>,
}

impl Sample {
    /// A run without figures.
    pub(super) fn of((system, what, durable): (&str, &str, &str), callers: u32) -> Self {
        Self {
            system: system.to_owned(),
            what: what.to_owned(),
            durable: durable.to_owned(),
            callers,
            ..Self::default()
        }
    }

    pub(super) fn failed(self, error: &anyhow::Error) -> Self {
        Self {
            failure: Some(format!("{error:#}").chars().take(REASON_MAX).collect()),
            ..self
        }
    }
}

/// How long TypeScript actors did not answer after their durable runner was killed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Pauses {
    pub(super) kills: usize,
    /// One for each actor and kill, ascending.
    ms: Vec<u32>,
}

impl Pauses {
    pub(super) fn add(&mut self, kills: usize, ms: Vec<f64>) {
        self.kills += kills;
        self.ms.extend(ms.into_iter().map(|ms| ms.ceil() as u32));
        self.ms.sort_unstable();
    }

    /// The pause that this many percent do not exceed.
    pub(super) fn percentile(&self, percent: usize) -> u32 {
        let rank = (self.ms.len() * percent).div_ceil(100);
        self.ms.get(rank.saturating_sub(1)).copied().unwrap_or_default()
    }
}

/// All runs of a comparison.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Results {
    pub(super) date: String,
    pub(super) machine: String,
    /// Systems that were not measured, with the reason.
    pub(super) left_out: Vec<String>,
    pub(super) samples: Vec<Sample>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) pauses: Option<Pauses>,
    /// For each round: the bytes that three nodes wrote for an append to a TypeScript state of 1 MB.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) append_bytes: Vec<f64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) rooms: Vec<super::rooms::Run>,
}

impl Results {
    /// No runs yet, of this machine, with data in `dir`.
    #[expect(
        clippy::disallowed_methods,
        reason = "the date of a measurement; nothing here is simulated"
    )]
    pub(super) fn new(dir: &Path, has_volumes: bool) -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let model = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        let model = model.lines().find_map(|line| line.strip_prefix("model name"));
        let model = model.map_or("unknown processor", |rest| {
            rest.trim_start_matches([' ', '\t', ':'])
        });
        let disk = file_system(dir).unwrap_or_else(|| "unknown file system".into());
        let disk = if has_volumes {
            crate::volume::DESCRIPTION
        } else {
            &disk
        };
        Self {
            // "Sun, 06 Nov 1994 08:49:37 GMT"
            date: httpdate::fmt_http_date(SystemTime::now())[5..16].to_owned(),
            machine: format!(
                "{cpus} × {model}, {disk}{}",
                if cfg!(debug_assertions) {
                    ", DEBUG BUILD"
                } else {
                    ""
                }
            ),
            left_out: Vec::new(),
            samples: Vec::new(),
            pauses: None,
            append_bytes: Vec::new(),
            rooms: Vec::new(),
        }
    }

    /// # Errors
    /// When the file cannot be read, or is none of [`Results::write`].
    pub(super) fn read(file: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read(file).with_context(|| format!("reading {}", file.display()))?;
        serde_json::from_slice(&text)
            .with_context(|| format!("{} has no results of `clinch-bench compare`", file.display()))
    }

    /// # Errors
    /// When the file cannot be written.
    pub(super) fn write(&self, file: &Path) -> anyhow::Result<()> {
        std::fs::write(file, serde_json::to_vec_pretty(self)?)
            .with_context(|| format!("writing {}", file.display()))
    }

    /// Whether no acknowledged change of Clinch is lost, and none was made twice.
    pub(super) fn is_sound(&self) -> bool {
        self.samples.iter().all(|sample| sample.lost == 0)
    }

    /// The numbers of callers, ascending.
    pub(super) fn callers(&self) -> Vec<u32> {
        let mut callers: Vec<u32> = self.samples.iter().map(|sample| sample.callers).collect();
        callers.sort_unstable();
        callers.dedup();
        callers
    }

    /// System and work of each row, in the order in which they were first measured.
    pub(super) fn rows(&self) -> Vec<(&str, &str)> {
        let mut rows = Vec::new();
        for sample in &self.samples {
            let row = (sample.system.as_str(), sample.what.as_str());
            if !rows.contains(&row) {
                rows.push(row);
            }
        }
        rows
    }

    /// The row that the others are compared with: that of another system, if there is one.
    pub(super) fn base(&self) -> Option<(&str, &str)> {
        let rows = self.rows();
        let mut others = self
            .samples
            .iter()
            .filter(|run| !run.system.starts_with("Clinch") && run.failure.is_none());
        others
            .next()
            .map(|run| (&*run.system, &*run.what))
            .or(rows.first().copied())
    }

    /// The median of a row's runs with this number of callers.
    pub(super) fn median(
        &self,
        row: (&str, &str),
        callers: u32,
        value: fn(&Sample) -> Option<f64>,
    ) -> Option<f64> {
        median(
            self.runs(row, callers)
                .filter(|run| run.failure.is_none())
                .filter_map(value)
                .collect(),
        )
    }

    /// How many times as many calls a row answered as the other one. The median over the rounds, because the speed of a machine may change
    /// from one round to the next.
    pub(super) fn ratio(&self, row: (&str, &str), other: (&str, &str), callers: u32) -> Option<f64> {
        let rounds = self.runs(row, callers).zip(self.runs(other, callers));
        let ratios = rounds.filter(|(own, other)| own.failure.is_none() && other.rate > 0.0);
        median(ratios.map(|(own, other)| own.rate / other.rate).collect())
    }

    /// Adds the runs of a peer in one round. If it has failed, it gets failed runs instead, so that the rounds stay paired.
    pub(super) fn add(
        &mut self,
        (peer, kind): (&str, &str),
        callers: &[u32],
        runs: anyhow::Result<Vec<Sample>>,
    ) {
        let is_own = |run: &Sample| run.system.starts_with(peer) && run.what.ends_with(kind);
        match runs {
            Ok(runs) => self.samples.extend(runs),
            Err(error) => self.samples.extend(
                callers
                    .iter()
                    .map(|callers| Sample::of((peer, kind, ""), *callers).failed(&error)),
            ),
        }
        // Only a peer that has run knows its version.
        let Some(named) = self
            .samples
            .iter()
            .find(|run| is_own(run) && run.system != peer)
            .cloned()
        else {
            return;
        };
        for run in self.samples.iter_mut().filter(|run| is_own(run)) {
            (run.system, run.what) = (named.system.clone(), named.what.clone());
        }
    }

    /// The runs of a row with this number of callers, one for each round.
    pub(super) fn runs<'a>(
        &'a self,
        row: (&'a str, &'a str),
        callers: u32,
    ) -> impl Iterator<Item = &'a Sample> {
        self.samples.iter().filter(move |sample| {
            (sample.system.as_str(), sample.what.as_str()) == row && sample.callers == callers
        })
    }
}

pub(super) fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.len() {
        0 => None,
        even if even % 2 == 0 => Some(f64::midpoint(values[middle - 1], values[middle])),
        _ => Some(values[middle]),
    }
}

/// A rounded number with separators: `12,345`.
pub(super) fn thousands(number: f64) -> String {
    let digits = format!("{number:.0}");
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Runs of one caller.
    pub(crate) fn results(runs: &[(&str, &str, f64)]) -> Results {
        let sample = |&(system, what, rate): &(&str, &str, f64)| Sample {
            system: system.into(),
            what: what.into(),
            durable: "on a disk".into(),
            callers: 1,
            rate,
            p50_us: Some(1e6 / rate),
            errors: 0,
            lost: 0,
            bytes_per_actor: None,
            data: None,
            failure: None,
        };
        Results {
            date: "1 May 2026".into(),
            machine: "2 × test, ext4".into(),
            left_out: Vec::new(),
            samples: runs.iter().map(sample).collect(),
            pauses: None,
            append_bytes: Vec::new(),
            rooms: Vec::new(),
        }
    }

    #[test]
    fn medians_are_of_equal_runs_alone() {
        let of = |rates: &[f64]| {
            let mut runs = vec![("etcd", "puts", 7000.0)];
            runs.extend(rates.iter().map(|&rate| ("Clinch", "increments", rate)));
            results(&runs).median(("Clinch", "increments"), 1, |sample| Some(sample.rate))
        };
        assert_eq!(of(&[]), None);
        assert_eq!(of(&[5.0]), Some(5.0));
        assert_eq!(of(&[9.0, 1.0]), Some(5.0));
        assert_eq!(of(&[9.0, 1.0, 2.0]), Some(2.0));
    }

    #[test]
    fn ratios_are_those_of_the_rounds() {
        let (clinch, etcd) = (("Clinch", "increments"), ("etcd", "puts"));
        // The machine gets slower from round to round.
        let rounds = [(100.0, 400.0), (90.0, 180.0), (20.0, 80.0)];
        let runs =
            rounds.map(|(puts, increments)| [(etcd.0, etcd.1, puts), (clinch.0, clinch.1, increments)]);
        let results = results(&runs.concat());
        assert_eq!(results.ratio(clinch, etcd, 1), Some(4.0));
        assert_eq!(results.ratio(clinch, ("etcd", "reads"), 1), None);
    }

    #[test]
    fn percentiles_of_pauses_are_of_all_rounds() {
        let mut pauses = Pauses::default();
        pauses.add(1, (101..=200).map(f64::from).collect());
        pauses.add(1, (1..=100).map(f64::from).collect());
        assert_eq!([50, 99].map(|percent| pauses.percentile(percent)), [100, 198]);
    }

    #[test]
    fn numbers_have_separators() {
        assert_eq!(
            [0.4, 999.4, 1000.0, 1_234_567.0].map(thousands),
            ["0", "999", "1,000", "1,234,567"]
        );
    }

    #[test]
    fn results_are_read_as_they_were_written() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("results.json");
        let written = results(&[("etcd", "puts", 10.0)]);
        written.write(&file).unwrap();
        assert_eq!(Results::read(&file).unwrap(), written);
        std::fs::write(&file, "{\"workload\":\"W2\"}\n").unwrap();
        let error = Results::read(&file).unwrap_err().to_string();
        assert!(error.contains("no results of `clinch-bench compare`"), "{error}");
    }
}
