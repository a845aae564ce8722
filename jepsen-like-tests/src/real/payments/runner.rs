//! The process of one durable runner. It starts again when it has ended, or when its node was removed.

use std::fs::File;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use clinch_types::NodeId;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use crate::real::site::{Members, SERVE};

const LOOK: Duration = Duration::from_millis(500);

pub(in crate::real) struct Runner {
    pub(super) number: usize,
    pub(super) program: PathBuf,
    /// Has `server.mjs`.
    pub(super) dir: PathBuf,
    pub(super) provider_port: u16,
    pub(super) members: Members,
    pub(super) process: Mutex<Option<(NodeId, Child)>>,
}

impl Runner {
    pub(in crate::real) fn signal(&self, signal: Signal) {
        let process = self.process.lock();
        if let Some(pid) = process
            .as_ref()
            .and_then(|(_, child)| Pid::from_raw(child.id()?.cast_signed()))
        {
            let _has_ended = kill_process(pid, signal);
        }
    }

    pub(super) async fn supervise(&self) {
        loop {
            if let Err(error) = self.ensure_running() {
                println!("runner {} does not start: {error:#}", self.number);
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    fn ensure_running(&self) -> anyhow::Result<()> {
        let (members, mut process) = (self.members.lock().clone(), self.process.lock());
        if let Some((node, child)) = &mut *process
            && members.contains_key(node)
            && child.try_wait()?.is_none()
        {
            return Ok(());
        }
        let (node, member) = members
            .iter()
            .filter(|(_, member)| !member.is_far)
            .cycle()
            .nth(self.number)
            .context("there is no node")?;
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.dir.join(format!("runner-{}.log", self.number)))?;
        let child = Command::new(&self.program)
            .args([
                "runner",
                "--endpoint",
                &format!("http://{}", member.place.gateway),
                "--",
                "node",
                "server.mjs",
            ])
            .current_dir(&self.dir)
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .envs([
                (SERVE, "1"),
                ("DO_NOT_TRACK", "1"),
                ("PROVIDER_PORT", &self.provider_port.to_string()),
            ])
            .envs([("HOME", &self.dir), ("NODE_COMPILE_CACHE", &self.dir)])
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true)
            .spawn()?;
        *process = Some((*node, child));
        Ok(())
    }
}
