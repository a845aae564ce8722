//! One server of Restate, and one process of Node.js with the counter as a virtual object, both from npm. Callers use HTTP.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use clinch_harness::load::{Caller as _, Http};
use http::Uri;

use super::Compare;
use super::npm::{ARCH, install};
use super::processes::{Process, answers, lines, ports};
use super::results::{Sample, thousands};
use crate::caller::{HttpCaller, OPERATION_MAX, Op};
use crate::volume::Disk;

const DURABLE: &str = "its single node has committed the change to its log, with default settings";

/// The work of a run with so many objects.
pub(super) fn what(objects: u32) -> String {
    format!(
        "one node, increments, {} objects, HTTP",
        thousands(objects.into())
    )
}

/// Starts both processes, and measures increments with each number of callers.
///
/// # Errors
/// When npm fails, or the server does not start.
pub(super) async fn measure(asked: &Compare, dir: &Path, objects: u32) -> anyhow::Result<Vec<Sample>> {
    // The only install script reports the download.
    let (dir, version) = install(
        dir,
        ("restate", "counter.mjs"),
        "@restatedev/restate-server",
        &["--ignore-scripts"],
    )?;
    if asked.only_restate.is_none() {
        // The server asks the internet for its latest release, whatever its settings say. So this program runs again, with only loopback.
        let mut isolated = Command::new("unshare");
        isolated
            .arg("--net")
            .args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
        isolated
            .args(["sh", "-c", r#"ip link set lo up && exec "$0" "$@""#])
            .arg(std::env::current_exe()?);
        isolated.args(std::env::args_os().skip(1));
        return lines(isolated.arg(format!("--only-restate={objects}")));
    }
    let folder = tempfile::Builder::new().prefix("data-").tempdir_in(&dir)?;
    let disk = Disk::at(folder.path().join("data"), asked.volumes)?;
    let [node, admin, ingress, service] = ports()?;
    let (log, address) = (dir.join("server.log"), |port| format!("127.0.0.1:{port}"));
    let mut server = Command::new(dir.join(format!(
        "node_modules/@restatedev/restate-server-linux-{ARCH}/bin/restate-server"
    )));
    server.env("RESTATE_BASE_DIR", &disk.path).envs([
        ("RESTATE_DISABLE_TELEMETRY", "true"),
        ("RESTATE_LISTEN_MODE", "tcp"),
        ("RESTATE_BIND_IP", "127.0.0.1"),
        ("RESTATE_ADVERTISED_HOST", "127.0.0.1"),
        ("RESTATE_LOG_FILTER", "warn"),
        ("RESTATE_LOG_DISABLE_ANSI_CODES", "true"),
    ]);
    for (part, port) in [("", node), ("ADMIN__", admin), ("INGRESS__", ingress)] {
        server.env(format!("RESTATE_{part}BIND_ADDRESS"), address(port));
    }
    let _server = Process::start(&mut server, &log)?;
    let mut counter = Command::new("node");
    counter
        .args(["counter.mjs", &service.to_string()])
        .env("RESTATE_LOGGING", "WARN")
        .current_dir(&dir);
    let _counter = Process::start(&mut counter, &dir.join("counter.log"))?;

    let uris = (0..objects).map(|key| format!("/counter/k{key}/increment").parse());
    let uris: Arc<[Uri]> = uris.collect::<Result<_, _>>()?;
    let caller = |seed| HttpCaller::new(&address(ingress), Op::Increment, uris.clone(), seed);
    let (mut admin, mut first) = (Http::new(&address(admin), OPERATION_MAX)?, caller(0)?);
    let deployment = format!(r#"{{"uri":"http://{}"}}"#, address(service));
    let counts = async || {
        let _fails_until_both_listen = admin
            .send("POST", &Uri::from_static("/deployments"), deployment.as_bytes())
            .await;
        first.call().await.is_ok()
    };
    answers("Restate", &log, counts).await?;
    asked
        .samples((&format!("Restate {version}"), &what(objects), DURABLE), caller)
        .await
}
