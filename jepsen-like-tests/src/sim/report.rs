//! `jepsen-like-tests report`: runs all seeds and all planted bugs, and writes `REPORT.md`.
//!
//! Invariant: all results in a report are from the same program, which the report names. Each result is saved
//! immediately, under the digest of the program. So an interrupted report continues where it stopped, and another
//! program begins again.

use std::fmt::Write as _;
use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::Context as _;
use clap::{Args, ValueEnum};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::bugs::BUGS;
use super::cli::{SimArgs, Totals};
use super::faults::CHANGING_SEEDS;
use super::planted::{self, PlantedArgs, Score, Trial};
use super::{Fault, Summary};
use super::{places, rates};

/// The fixed first part of the report.
const HEAD: &str = include_str!("report_head.md");

/// Run many seeds and all planted bugs, and write the report
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "Example: cargo run --profile soak -p jepsen-like-tests --features planted -- report --seeds 1000"
)]
pub struct ReportArgs {
    /// Number of seeds without a planted bug
    #[arg(long, default_value_t = 1000)]
    seeds: u64,
    /// First of these seeds
    #[arg(long, default_value_t = CHANGING_SEEDS.start)]
    seed: u64,
    /// Run only one part; two processes can run the parts at the same time, and a third one writes the report
    #[arg(long)]
    part: Option<Part>,
    /// File of the report
    #[arg(long, default_value = "jepsen-like-tests/REPORT.md")]
    out: PathBuf,
    /// File of the detection rates, which `check` uses
    #[arg(long, default_value = "jepsen-like-tests/corpus/rates.txt")]
    rates: PathBuf,
    /// Folder for the results until the report is complete
    #[arg(long, default_value = "target/sim/report")]
    results: PathBuf,
    /// Maximum number of seeds for a bug that is not detected
    #[arg(long, default_value_t = 100)]
    bug_seeds: u64,
    /// Stop at the first seed that detects a bug, and leave the file of the detection rates as it is
    #[arg(long)]
    quick: bool,
    /// Number of concurrent processes; default: one for each processor
    #[arg(long)]
    jobs: Option<usize>,
}

/// A part of the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Run the seeds without a planted bug.
    Sound,
    /// Run the planted bugs.
    Planted,
    /// Write the report from the saved results.
    Text,
}

/// A file with one result per line, to which results are only appended.
struct Results {
    path: PathBuf,
    file: File,
}

impl Results {
    fn open(dir: &Path, name: &str) -> anyhow::Result<Self> {
        std::fs::create_dir_all(dir).with_context(|| format!("making {}", dir.display()))?;
        let path = dir.join(name);
        let file = OpenOptions::new().create(true).append(true).open(&path);
        let file = file.with_context(|| format!("opening {}", path.display()))?;
        Ok(Self { path, file })
    }

    fn all<T: DeserializeOwned>(&self) -> anyhow::Result<Vec<T>> {
        let text = std::fs::read_to_string(&self.path)?;
        // The last line may be incomplete, if the process was killed while writing it.
        let whole = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        let parsed = whole.map(|line| {
            serde_json::from_str(line).with_context(|| format!("a line of {}: {line}", self.path.display()))
        });
        parsed.collect()
    }

    fn add(&mut self, result: &impl Serialize) -> anyhow::Result<()> {
        let mut line = serde_json::to_string(result)?;
        line.push('\n');
        self.file
            .write_all(line.as_bytes())
            .with_context(|| format!("writing {}", self.path.display()))
    }
}

/// The digest of this program.
fn digest() -> anyhow::Result<String> {
    let path = std::env::current_exe()?;
    let bytes = std::fs::read(&path).with_context(|| format!("reading {}", path.display()))?;
    Ok(format!("{:032x}", clinch_types::hash_128(&[&bytes])))
}

/// The commit of the sources of this program. It is saved together with the first result, because the working copy may
/// change later.
fn commit(dir: &Path) -> anyhow::Result<String> {
    let path = dir.join("commit");
    if let Ok(known) = std::fs::read_to_string(&path) {
        return Ok(known);
    }
    let git = Command::new("git")
        .args(["-C", env!("CARGO_MANIFEST_DIR"), "describe"])
        .args(["--always", "--dirty", "--abbrev=40", "--exclude=*"])
        .output();
    let commit = match git {
        Ok(output) if output.status.success() => String::from_utf8_lossy(&output.stdout).trim().to_owned(),
        _ => "unknown".into(),
    };
    std::fs::create_dir_all(dir).with_context(|| format!("making {}", dir.display()))?;
    std::fs::write(&path, &commit).with_context(|| format!("writing {}", path.display()))?;
    Ok(commit)
}

/// The faults that struck in no seed, and the places at which the power was never cut. Disks that lie are a planted bug.
fn never_struck(totals: &Totals) -> Vec<&'static str> {
    let seeds = || totals.summaries.iter();
    let faults = Fault::ALL.into_iter().filter(|fault| *fault != Fault::LyingSync);
    let faults = faults
        .map(Fault::name)
        .filter(|name| seeds().all(|seed| !seed.fired.contains_key(*name)));
    let is_cut = |place: &str| seeds().any(|seed| seed.places.get(place).is_some_and(|(_, cut)| *cut > 0));
    faults
        .chain(places::ALL.into_iter().filter(|place| !is_cut(place)))
        .collect()
}

impl ReportArgs {
    /// Runs the report. It fails if a law was broken without a planted bug, if a bug was not detected or later than
    /// a check requires, or if a fault never struck.
    ///
    /// # Errors
    /// When processes cannot be started or a file cannot be written.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        let digest = digest()?;
        let dir = self.results.join(&digest);
        let program = format!("the program `{digest}` of commit `{}`", commit(&dir)?);
        println!("{program}; the results are in {}", dir.display());
        let works = |part| self.part.is_none() || self.part == Some(part);
        if works(Part::Sound) {
            self.sound(&dir)?;
        }
        if works(Part::Planted) {
            self.planted(&dir)?;
        }
        if !works(Part::Text) {
            return Ok(ExitCode::SUCCESS);
        }
        self.text(&dir, &program)
    }

    fn seeds(&self) -> std::ops::Range<u64> {
        self.seed..self.seed + self.seeds
    }

    fn sound(&self, dir: &Path) -> anyhow::Result<()> {
        let mut results = Results::open(dir, "sound.jsonl")?;
        let known: Vec<Summary> = results.all()?;
        let is_new = |seed: &u64| known.iter().all(|summary| summary.seed != *seed);
        let seeds: Vec<u64> = self.seeds().filter(is_new).collect();
        println!("{} of {} seeds of the sound product", seeds.len(), self.seeds);
        let mut problem = None;
        SimArgs::of_bug(None, &[], self.jobs).many(&seeds, |summary| {
            for broken in &summary.broken {
                println!("seed {}: {broken}", summary.seed);
            }
            problem = problem.take().or(results.add(summary).err());
        })?;
        problem.map_or(Ok(()), Err)
    }

    fn planted(&self, dir: &Path) -> anyhow::Result<()> {
        let mut results = Results::open(dir, "planted.jsonl")?;
        let known: Vec<Trial> = results.all()?;
        let args = PlantedArgs::new(self.bug_seeds, self.quick, self.jobs);
        for bug in args.chosen()? {
            let score = args.hunt(bug, &known, |trial| results.add(trial))?;
            println!("{}", score.line());
        }
        Ok(())
    }

    /// Writes the report from the saved results.
    fn text(&self, dir: &Path, program: &str) -> anyhow::Result<ExitCode> {
        let sound: Vec<Summary> = Results::open(dir, "sound.jsonl")?.all()?;
        let mut totals = Totals::default();
        totals
            .summaries
            .extend(sound.into_iter().filter(|s| self.seeds().contains(&s.seed)));
        let known: Vec<Trial> = Results::open(dir, "planted.jsonl")?.all()?;
        let scores: Vec<Score> = BUGS.into_iter().map(|bug| Score::of(bug, &known)).collect();
        let text = self.report(program, &totals, &scores)?;
        std::fs::write(&self.out, text).with_context(|| format!("writing {}", self.out.display()))?;
        if !self.quick {
            std::fs::write(&self.rates, rates::text(&scores))
                .with_context(|| format!("writing {}", self.rates.display()))?;
        }
        let whole = totals.summaries.len() as u64 == self.seeds && scores.iter().all(|s| s.tried > 0);
        let never = never_struck(&totals);
        if !never.is_empty() {
            println!(
                "these faults never struck, so the report says nothing about them: {}",
                never.join(", ")
            );
        }
        let mut caught_all = scores.iter().all(|s| s.caught > 0);
        // A check tries only a quarter of the bugs. A report that leaves the rates as they are compares all bugs with them.
        for score in scores.iter().filter(|s| self.quick && s.caught > 0) {
            let demand = rates::demand(score.bug.name)?;
            if let Some(demand) = demand.filter(|demand| demand.is_missed_by(score)) {
                println!("{}", demand.complaint(score.bug.name));
                caught_all = false;
            }
        }
        let passed = whole && never.is_empty() && totals.is_sound() && caught_all;
        Ok(if passed {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        })
    }

    fn report(&self, program: &str, totals: &Totals, scores: &[Score]) -> anyhow::Result<String> {
        let mut out = HEAD.to_owned();
        let seeds = totals.summaries.len();
        writeln!(out, "## The sound product\n")?;
        writeln!(out, "All figures are of {program}.\n")?;
        writeln!(
            out,
            "{seeds} of the {} seeds from {} on, half a simulated minute of faults each, then the liveness phase.\n",
            self.seeds, self.seed
        )?;
        match never_struck(totals).join(", ").as_str() {
            "" => writeln!(
                out,
                "Every fault struck, and the power was cut at each of the {} places.\n",
                places::ALL.len()
            )?,
            never => writeln!(out, "**Not tested, because they never struck:** {never}\n")?,
        }
        out += &totals.tables();
        let (caught, tried) = (
            scores.iter().filter(|s| s.caught > 0).count(),
            scores.iter().filter(|s| s.tried > 0).count(),
        );
        writeln!(out, "\n## Planted bugs: {caught} of {tried} caught\n")?;
        if tried < scores.len() {
            writeln!(
                out,
                "{} more were not tried: the command was ended early.\n",
                scores.len() - tried
            )?;
        }
        writeln!(out, "{}\n", planted::rule(self.bug_seeds, self.quick))?;
        let missed: Vec<&str> = scores
            .iter()
            .filter(|s| s.tried > 0 && s.caught == 0)
            .map(|s| s.bug.name)
            .collect();
        if !missed.is_empty() {
            writeln!(
                out,
                "**Not caught: {}.** None of their seeds broke a law, so this report does not rule out such a bug.\n",
                missed.join(", ")
            )?;
        }
        writeln!(out, "| bug | what it does | seeds that catch it | first | laws |")?;
        writeln!(out, "|---|---|---|---|---|")?;
        for score in scores.iter().filter(|s| s.tried > 0) {
            writeln!(out, "{}", score.row())?;
        }
        Ok(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_results_are_read_again_without_an_incomplete_line() -> anyhow::Result<()> {
        let dir = tempfile::tempdir()?;
        let trial = |seed| Trial {
            bug: "undead".into(),
            seed,
            laws: vec!["A3".into()],
            lies: 0,
        };
        let mut results = Results::open(dir.path(), "planted.jsonl")?;
        results.add(&trial(700_000))?;
        results.add(&trial(700_001))?;
        results.file.write_all(b"{\"bug\":\"no-s")?;
        let known: Vec<Trial> = Results::open(dir.path(), "planted.jsonl")?.all()?;
        assert_eq!(known, [trial(700_000), trial(700_001)]);
        let score = Score::of(
            BUGS.into_iter().find(|b| b.name == "undead").expect("it exists"),
            &known,
        );
        assert_eq!((score.tried, score.caught, score.first), (2, 2, Some(1)));
        Ok(())
    }

    #[test]
    fn a_fault_that_struck_in_no_seed_is_named() {
        let mut seed = Summary::of_death(1, "");
        let struck = Fault::ALL.into_iter().filter(|fault| *fault != Fault::StateBack);
        seed.fired = struck.map(|fault| (fault.name().to_owned(), 1)).collect();
        seed.places = places::ALL
            .map(|place| (place.to_owned(), (1, u64::from(place != "log.roll"))))
            .into();
        let totals = Totals {
            summaries: vec![seed],
        };
        assert_eq!(never_struck(&totals), ["state-back", "log.roll"]);
    }

    #[test]
    fn a_process_that_died_is_a_failure_that_names_its_seed() -> anyhow::Result<()> {
        let dir = tempfile::tempdir()?;
        Results::open(dir.path(), "sound.jsonl")?.add(&Summary::of_death(41, "signal: 9"))?;
        let totals = Totals {
            summaries: Results::open(dir.path(), "sound.jsonl")?.all()?,
        };
        assert!(!totals.is_sound());
        let text = totals.text();
        assert!(
            text.contains("1 red") && text.contains("seed 41 is red: no process dies"),
            "{text}"
        );
        Ok(())
    }
}
