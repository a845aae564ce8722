//! A PostgreSQL server on loopback, with its default settings, and what `psql` and `pgbench` measure in it.

use std::fmt::Write as _;
use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, geteuid, kill_process};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::lots::{PRICES, VIEW};
use super::reads::{FIRST_MAX, READERS, Speed, statement};
use crate::compare::processes::{answers, ports};
use crate::usage;

const NOBODY: u32 = 65534;
/// Rows in a batch of upserts, as in a page of a feed.
const BATCH: u32 = 1000;

/// Dropping it ends the server, and removes its files.
pub(super) struct Postgres {
    pub(super) url: String,
    server: Child,
    folder: TempDir,
}

/// A program of PostgreSQL. It gets no variables, because they could name another server.
fn program(name: &str, folder: &Path) -> anyhow::Result<Command> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    // Debian has the programs of each version in a folder of their own.
    let versions = Path::new("/usr/lib/postgresql")
        .read_dir()
        .into_iter()
        .flatten()
        .flatten();
    let folders = versions.map(|version| version.path().join("bin"));
    let mut files = folders
        .chain(std::env::split_paths(&path))
        .map(|bin| bin.join(name));
    let file: Option<PathBuf> = files.find(|file| file.is_file());
    let mut command = Command::new(file.with_context(|| format!("{name} is missing: install PostgreSQL"))?);
    command.env_clear().current_dir(folder).stdin(Stdio::null());
    // PostgreSQL refuses to run as root.
    if geteuid().is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    Ok(command)
}

async fn output(name: &str, folder: &Path, arguments: &[&str]) -> anyhow::Result<String> {
    let mut command = tokio::process::Command::from(program(name, folder)?);
    let output = command.args(arguments).kill_on_drop(true).output().await?;
    ensure!(
        output.status.success(),
        "{name} has failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The number after this label in the report of `pgbench`.
fn reported(report: &str, label: &str) -> anyhow::Result<f64> {
    let rest = report.split_once(label).map(|(_, rest)| rest);
    let number = rest.and_then(|rest| rest.split_whitespace().next()?.parse::<f64>().ok());
    number.with_context(|| format!("pgbench does not report {label:?}: {report}"))
}

impl Postgres {
    pub(super) async fn start() -> anyhow::Result<Self> {
        // Another user may be unable to enter the folder of --dir.
        let folder = tempfile::Builder::new()
            .prefix("clinch-postgres-")
            .tempdir_in("/tmp")?;
        if geteuid().is_root() {
            std::os::unix::fs::chown(folder.path(), Some(NOBODY), Some(NOBODY))?;
        }
        let arguments = [
            "-D",
            "data",
            "--username=bench",
            "--auth=trust",
            "--encoding=UTF8",
            "--no-sync",
        ];
        output("initdb", folder.path(), &arguments).await?;
        let ([port], log) = (ports::<1>()?, folder.path().join("log"));
        let server = program("postgres", folder.path())?
            .args(["-D", "data", "-h", "127.0.0.1", "-k", "", "-p", &port.to_string()])
            .stdout(Stdio::null())
            .stderr(File::create(&log)?)
            .spawn()?;
        let url = format!("postgres://bench@127.0.0.1:{port}/postgres?sslmode=disable");
        let postgres = Self { url, server, folder };
        answers("PostgreSQL", &log, async || {
            postgres.sql("SELECT 1").await.is_ok()
        })
        .await?;
        Ok(postgres)
    }

    async fn psql(&self, flag: &str, value: &str) -> anyhow::Result<String> {
        let arguments = ["-qAtX", "-v", "ON_ERROR_STOP=1", flag, value, self.url.as_str()];
        output("psql", self.folder.path(), &arguments).await
    }

    /// Runs SQL, and returns its rows as text.
    pub(super) async fn sql(&self, sql: &str) -> anyhow::Result<String> {
        self.psql("-c", sql).await
    }

    /// Writes a file that the programs can read.
    fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        let file = self.folder.path().join(name);
        std::fs::write(&file, text)?;
        if geteuid().is_root() {
            std::os::unix::fs::chown(&file, Some(NOBODY), Some(NOBODY))?;
        }
        Ok(())
    }

    /// The page, as a prepared statement, from a table like the view with so many rows.
    pub(super) async fn page(&self, rows: u32, time: Duration) -> anyhow::Result<Speed> {
        let create = format!(
            "CREATE UNLOGGED TABLE {VIEW} AS SELECT '0000' || md5(n::text) AS place, md5(n::text) AS id, 'lot-' || n AS key, \
             1 AS version, 'Brass lamp, hardly used'::text AS title, n * 618034 % {PRICES} AS price, 0::bigint AS at \
             FROM generate_series(0::bigint, {rows} - 1) AS n; CREATE INDEX ON {VIEW} (price, place)"
        );
        self.sql(&create).await?;
        self.sql(&format!("VACUUM ANALYZE {VIEW}")).await?;
        let select = statement(":price", "''");
        self.write(
            "page.sql",
            &format!("\\set price random(0, {FIRST_MAX})\n{select};\n"),
        )?;
        let (_, cpu_us) = self.pgbench(READERS, time).await?;
        let (ms, _) = self.pgbench(1, time).await?;
        Ok(Speed { ms, cpu_us })
    }

    /// The CPU time of the server's processes that have ended.
    async fn cpu(&self) -> anyhow::Result<Duration> {
        // That of a connection ends a moment after its client.
        sleep(Duration::from_millis(200)).await;
        usage::cpu_of_children(self.server.id())
    }

    /// The mean latency in ms, and the CPU time in µs.
    async fn pgbench(&self, clients: u64, time: Duration) -> anyhow::Result<(f64, f64)> {
        let (clients, seconds) = (format!("-c{clients}"), format!("-T{}", time.as_secs_f64().ceil()));
        let arguments = ["-n", "-Mprepared", "-fpage.sql", &clients, &seconds, &self.url];
        let before = self.cpu().await?;
        let report = output("pgbench", self.folder.path(), &arguments).await?;
        let used = self.cpu().await?.saturating_sub(before).as_secs_f64() * 1e6;
        let pages = reported(&report, "actually processed:")?;
        Ok((reported(&report, "latency average =")?, used / pages))
    }

    /// Upserts so many rows into a table like that of the sink, in the order of its key. Returns the rows for each second.
    pub(super) async fn upserts(&self, rows: u32) -> anyhow::Result<f64> {
        let create = "CREATE TABLE plain (place text COLLATE \"C\" PRIMARY KEY, id text NOT NULL, key text NOT NULL, \
                      version bigint NOT NULL, data jsonb, error text)";
        self.sql(create).await?;
        let row = |n: u32| {
            let data = format!(r#"{{"title":"Brass lamp, hardly used","price":{n},"at":0}}"#);
            format!("('{n:036x}','{n:032x}','lot-{n}',1,'{data}',NULL)")
        };
        let mut script = String::new();
        for first in (0..rows).step_by(BATCH as usize) {
            let values = Vec::from_iter((first..rows.min(first + BATCH)).map(row)).join(",");
            writeln!(
                script,
                "INSERT INTO plain VALUES {values} ON CONFLICT (place) DO UPDATE SET version = excluded.version, data = excluded.data;"
            )?;
        }
        self.write("upserts.sql", &script)?;
        let begun = Instant::now();
        self.psql("-f", "upserts.sql").await?;
        Ok(f64::from(rows) / begun.elapsed().as_secs_f64())
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // After SIGKILL, it would leave its shared memory behind. It may have ended by itself.
        let _ = kill_process(Pid::from_child(&self.server), Signal::QUIT);
        let _ = self.server.wait();
    }
}
