//! Rivet's engine and one process of RivetKit with the counter, both from npm. Callers use HTTP.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use clinch_harness::load::Http;
use serde::Deserialize;
use serde_json::json;

use super::Compare;
use super::npm::{ARCH, install};
use super::processes::{Process, answers, lines, ports, this_program};
use super::results::{Sample, thousands};
use crate::caller::{Op, body, post, uri};
use crate::volume::Disk;

/// Maximum number of TypeScript actors. With 1,000, preparing one run of Rivet takes minutes on two cores.
pub(super) const ACTORS_MAX: u32 = 100;
/// Timeout of the first call, which starts an actor.
const FIRST_MAX: Duration = Duration::from_secs(10);
/// Clinch's preload for RivetKit.
// A link to the preload of `crates/runner`: a packaged crate has no files outside its folder.
const PRELOAD: &str = include_str!("durable.mjs");

/// How the process with the actors is started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Plain,
    Preload,
}

impl Mode {
    /// Its name, and what an answer means.
    pub(super) fn describe(self) -> (&'static str, &'static str) {
        match self {
            Self::Plain => (
                "plain",
                "`plain`: the change is in memory, and is saved about a second later",
            ),
            Self::Preload => ("preload", "`preload`: the engine has committed the change"),
        }
    }
}

pub(super) struct Rivet {
    dir: PathBuf,
    engine: PathBuf,
    pub(super) version: String,
}

/// A line of `clinch-bench endpoint`.
#[derive(Deserialize)]
struct Calls {
    rate: f64,
    p50_us: Option<f64>,
    errors: u64,
}

impl Rivet {
    /// Installs the packages of `bench/peers/rivet` in `dir`, if they are not there.
    ///
    /// # Errors
    /// When npm is missing or fails.
    pub(super) fn install(dir: &Path) -> anyhow::Result<Self> {
        let (dir, version) = install(dir, ("rivet", "counter.mjs"), "@rivetkit/engine-cli", &[])?;
        std::fs::write(dir.join("durable.mjs"), PRELOAD)?;
        let engine = dir.join(format!(
            "node_modules/@rivetkit/engine-cli-linux-{ARCH}-musl/rivet-engine"
        ));
        ensure!(engine.exists(), "npm did not install {}", engine.display());
        Ok(Self { engine, version, dir })
    }

    /// Measures increments on Rivet's engine, with a plain runner: the preload serves only Clinch's nodes.
    ///
    /// # Errors
    /// When the engine does not start.
    pub(super) async fn measure(&self, asked: &Compare) -> anyhow::Result<Vec<Sample>> {
        let folder = tempfile::Builder::new().prefix("data-").tempdir_in(&self.dir)?;
        let (disk, [guard, api, metrics]) = (Disk::at(folder.path().join("data"), asked.volumes)?, ports()?);
        let _engine = self.engine(&disk.path, [guard, api, metrics])?;
        let (system, url) = (
            format!("Rivet {}", self.version),
            format!("http://127.0.0.1:{guard}"),
        );
        self.increments(&system, &[url], Mode::Plain, asked).await
    }

    /// Connects one runner to the first of an engine's gateways, and calls its counters through all of them.
    ///
    /// # Errors
    /// When no counter answers.
    pub(super) async fn increments(
        &self,
        system: &str,
        urls: &[String],
        mode: Mode,
        asked: &Compare,
    ) -> anyhow::Result<Vec<Sample>> {
        let _runner = self.runner(&urls[0], mode)?;
        let first = uri("first", Op::Get)?;
        let counts = async || {
            let Ok(mut http) = Http::new(&urls[0], FIRST_MAX) else {
                return false;
            };
            post(&mut http, &first, body(Op::Get)).await.is_ok()
        };
        answers(system, &self.runner_log(), counts).await?;
        let (actors, (name, durable)) = (asked.actors.min(ACTORS_MAX), mode.describe());
        let mut samples = Vec::new();
        for callers in &asked.callers {
            eprintln!("{system}, {name}, {callers} callers");
            let mut command = this_program()?;
            command.args([
                "endpoint",
                "--url",
                &urls.join(","),
                "--callers",
                &callers.to_string(),
            ]);
            command.args(["--seconds", &asked.seconds.as_secs_f64().to_string()]);
            command.args(["--actors", &actors.to_string()]);
            let what = format!(
                "increments, {} actors, HTTP, {name}",
                thousands(f64::from(actors))
            );
            let run = Sample::of((system, &what, durable), *callers);
            samples.push(match lines(&mut command).map(|mut all| all.remove(0)) {
                Ok(Calls { rate, p50_us, errors }) => Sample {
                    rate,
                    p50_us,
                    errors,
                    ..run
                },
                Err(error) => run.failed(&error),
            });
        }
        Ok(samples)
    }

    /// Starts the engine. Only loopback reaches it, so it asks for no token.
    fn engine(&self, data: &Path, [guard, api, metrics]: [u16; 3]) -> anyhow::Result<Process> {
        let at = |port: u16| json!({ "host": "127.0.0.1", "port": port });
        let log = data.join("log");
        std::fs::create_dir(&log)?;
        let config = json!({
            "auth": { "admin_token": "bench", "insecure_allow_unauthenticated": true },
            "guard": at(guard),
            "api_peer": at(api),
            "metrics": at(metrics),
            "storage": { "log_directory": log, "auto_provision_partitions": true },
            "object_storage": { "primary": { "file_system": { "path": data.join("objects") } } },
            // Without this the engine stops placing actors when the machine is busy, which it is meant to be.
            "runtime": { "worker_cpu_max": 1_000_000 },
        });
        let file = data.join("engine.json");
        std::fs::write(&file, config.to_string())?;
        let mut command = Command::new(&self.engine);
        command.env("RIVET__TELEMETRY__ENABLED", "false");
        Process::start(command.arg("--config").arg(file), &self.dir.join("engine.log"))
    }

    /// Starts a process with the actors.
    pub(super) fn runner(&self, url: &str, mode: Mode) -> anyhow::Result<Process> {
        let mut command = Command::new("node");
        command.args((mode == Mode::Preload).then_some("--import=./durable.mjs"));
        command.args(["counter.mjs", url]).current_dir(&self.dir);
        Process::start(command.env("RIVET_TOKEN", "bench"), &self.runner_log())
    }

    /// The log of the latest runner.
    pub(super) fn runner_log(&self) -> PathBuf {
        self.dir.join("runner.log")
    }
}
