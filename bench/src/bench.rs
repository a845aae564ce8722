//! A session of runs: their common options, the output of their results, and the problems found.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};

use crate::bed::{Bed, Wanted};
use crate::options::{Options, Workload};
use crate::report::Record;
use crate::scrape::Retries;
use crate::targets::judge;

/// Duration of the measurement of each floor. A smoke test takes a fifth of it.
const FLOOR_TIME: Duration = Duration::from_secs(1);

/// The state that all runs share.
pub(crate) struct Bench {
    pub(crate) options: Options,
    pub(crate) retries: Retries,
    out: Option<File>,
    dir: PathBuf,
    problems: Vec<String>,
}

impl Bench {
    /// # Errors
    /// When the options contradict each other, or the file for the results cannot be opened.
    pub(crate) fn new(options: Options) -> anyhow::Result<Self> {
        ensure!(
            options.program.is_none() || options.workloads.iter().all(|one| *one == Workload::W19),
            "only W19 takes --program: the other workloads need the actors of this program"
        );
        let out = match &options.out {
            None => None,
            Some(path) => {
                if let Some(folder) = path.parent() {
                    std::fs::create_dir_all(folder)
                        .with_context(|| format!("folder {}", folder.display()))?;
                }
                let file = File::options().create(true).append(true).open(path);
                Some(file.with_context(|| format!("results file {}", path.display()))?)
            }
        };
        let dir = options.dir.clone().unwrap_or_else(std::env::temp_dir);
        Ok(Self {
            options,
            retries: Retries::install()?,
            out,
            dir,
            problems: Vec::new(),
        })
    }

    /// The folder in which the data of the runs are.
    pub(crate) fn dir(&self) -> &std::path::Path {
        &self.dir
    }

    /// A cluster for one workload.
    ///
    /// # Errors
    /// As [`Bed::start`].
    pub(crate) async fn bed(&self, nodes: u32) -> anyhow::Result<Bed> {
        self.growing_bed(nodes, 0).await
    }

    /// Like [`Bench::bed`], with further nodes that are not started.
    ///
    /// # Errors
    /// As [`Bed::start`].
    pub(crate) async fn growing_bed(&self, nodes: u32, spares: u32) -> anyhow::Result<Bed> {
        self.start(nodes, spares, None).await
    }

    /// Three nodes with the memory budget of the options.
    ///
    /// # Errors
    /// As [`Bed::start`].
    pub(crate) async fn bed_with_budget(&self) -> anyhow::Result<Bed> {
        self.start(3, 0, Some(self.options.small_budget_mib())).await
    }

    /// So many nodes and a spare one, with a memory budget unless the options give another.
    ///
    /// # Errors
    /// As [`Bed::start`].
    pub(crate) async fn large_bed(&self, nodes: u32, budget_mib: u32) -> anyhow::Result<Bed> {
        self.start(nodes, 1, self.options.budget_mib.or(Some(budget_mib)))
            .await
    }

    async fn start(&self, nodes: u32, spares: u32, budget_mib: Option<u32>) -> anyhow::Result<Bed> {
        let smoke = self.options.smoke;
        let floor_time = if smoke { FLOOR_TIME / 5 } else { FLOOR_TIME };
        let bed = Bed::start(Wanted {
            nodes,
            spares,
            dir: &self.dir,
            floor_time,
            patient: smoke,
            volumes: self.options.volumes,
            delay: self.options.delay_ms,
            budget_mib,
            program: self.options.program.as_deref(),
            shards: self.options.shards,
            settings: &self.options.settings,
        })
        .await?;
        eprintln!(
            "{nodes} node(s) on {}; floors: fdatasync {:.0} us, QUIC round trip {:.0} us (p50)",
            bed.file_system.as_deref().unwrap_or("an unknown file system"),
            bed.floors.fdatasync_p50_us,
            bed.floors.quic_p50_us
        );
        if bed.file_system.as_deref() == Some("tmpfs") {
            eprintln!(
                "WARNING: the data are in memory, so nothing is durable: give a folder on a disk with --dir"
            );
        }
        Ok(bed)
    }

    /// Compares a run with its targets, and writes its results.
    ///
    /// # Errors
    /// When the results cannot be written.
    pub(crate) fn report(&mut self, mut record: Record) -> anyhow::Result<()> {
        // Targets apply to release builds and complete runs only.
        if !self.options.smoke && !cfg!(debug_assertions) {
            record.targets = judge(&record);
        }
        let name = format!(
            "{} {:?} {:?} {} callers",
            record.workload, record.shape, record.via, record.callers
        );
        if record.verified.is_some_and(|v| !v.holds()) {
            self.problems.push(format!("{name}: {:?}", record.verified));
        }
        // Callers of a killed node lose their connection, which counts as an error: that is expected.
        if self.options.smoke && record.errors > 0 && record.failover.is_none() {
            self.problems.push(format!(
                "{name}: {} errors: {:?}",
                record.errors, record.error_kinds
            ));
        }
        if self.options.smoke && record.ops == 0 {
            self.problems.push(format!("{name}: no operation was answered"));
        }
        eprintln!("{}", record.line());
        let mut line = serde_json::to_string(&record)?;
        line.push('\n');
        std::io::stdout().write_all(line.as_bytes())?;
        if let Some(out) = &mut self.out {
            out.write_all(line.as_bytes())
                .context("writing the results file")?;
        }
        Ok(())
    }

    /// Makes the whole session fail, after its last run.
    pub(crate) fn problem(&mut self, problem: String) {
        self.problems.push(problem);
    }

    /// The problems that make the whole session fail.
    pub(crate) fn problems(&self) -> &[String] {
        &self.problems
    }
}
