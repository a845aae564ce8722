//! A network namespace for each node. This process is in another one, with the switch that connects them.
//!
//! Invariant: nothing is changed in the network of the machine. Each namespace ends with this process.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt as _;
use std::process::Stdio;

use anyhow::{Context as _, bail, ensure};
use clinch_types::NodeId;
use parking_lot::Mutex;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};

use super::{Drops, Place};

/// Set for the process that is in the namespace of the switch.
const INSIDE: &str = "REAL_RUN_HAS_ITS_NETWORK";
/// Options of `unshare`: for root, and for other users if the kernel allows user namespaces.
const WAYS: [&[&str]; 2] = [&["--net"], &["--user", "--map-root-user", "--net"]];
/// `ip` and `nft` are not in the path of other users.
const TOOLS: &str = "PATH=$PATH:/usr/sbin:/sbin";
const SWITCH: &str = "ip link set lo up && ip link add clinch0 address 02:00:00:00:00:fe type bridge \
                      && ip addr add 10.0.0.254/24 dev clinch0 && ip link set clinch0 up";
const TABLE: &str = "add table ip faults; add chain ip faults in { type filter hook input priority 0; }; flush chain ip faults in";

/// Replaces this process by one with the same arguments in a new network namespace. Returns in that one.
///
/// # Errors
/// When this machine lacks a tool or a permission.
pub(super) fn enter_switch() -> anyhow::Result<()> {
    if std::env::var_os(INSIDE).is_some() {
        return Ok(());
    }
    let trial = format!(
        "{TOOLS}; {SWITCH} && ip link add trial0 type veth peer name trial1 && nsenter --target $$ --net true \
         && nft '{TABLE}; add rule ip faults in numgen random mod 100 < 1 drop'"
    );
    let mut problem = String::new();
    for way in WAYS {
        let unshare = |line: &str| {
            let mut command = std::process::Command::new("unshare");
            command.args(way).args(["sh", "-c", line]);
            command
        };
        match unshare(&trial).output() {
            Ok(output) if output.status.success() => {
                let mut again = unshare(&format!("{TOOLS}; {SWITCH} && exec \"$0\" \"$@\""));
                again
                    .arg(std::env::current_exe()?)
                    .args(std::env::args_os().skip(1));
                return Err(again.env(INSIDE, "1").exec()).context("running `unshare`");
            }
            Ok(output) => problem = String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            Err(error) => problem = format!("unshare: {error}"),
        }
    }
    bail!(
        "no network namespaces: they need `unshare`, `nsenter`, `ip`, `nft`, and the permission of the kernel ({problem})"
    )
}

/// The namespaces of the nodes. Each exists as long as a process that waits for this one.
#[derive(Default)]
pub(in crate::real) struct Hosts {
    holders: Mutex<BTreeMap<NodeId, (u32, Child)>>,
}

fn address(node: NodeId) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, node.0 as u8)
}

fn enter(holder: u32) -> Vec<String> {
    ["nsenter", "--target", &holder.to_string(), "--net"]
        .map(str::to_owned)
        .into()
}

/// Runs a line of the shell in the namespace of a holder, or in that of the switch.
async fn shell(holder: Option<u32>, line: &str) -> anyhow::Result<()> {
    let mut words = holder.map(enter).unwrap_or_default();
    words.extend(["sh".to_owned(), "-c".to_owned(), format!("{TOOLS}; {line}")]);
    let output = Command::new(&words[0]).args(&words[1..]).output().await?;
    ensure!(
        output.status.success(),
        "{line}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

impl Hosts {
    pub(super) async fn add(&self, node: NodeId) -> anyhow::Result<Place> {
        let mut holder = Command::new("unshare")
            .args(["--net", "sh", "-c", "echo; exec cat >/dev/null"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let said = holder.stdout.take().context("no output")?.read_u8().await;
        said.context("a network namespace cannot be created")?;
        let (pid, ip) = (
            holder.id().context("a network namespace has ended")?,
            address(node),
        );
        // The switch remembers the hardware address from the round before.
        let port = format!(
            "ip link add port{pid} type veth peer name eth0 address 02:00:00:00:00:{:02x} netns {pid} \
             && ip link set port{pid} master clinch0 up",
            node.0
        );
        shell(None, &port).await?;
        shell(
            Some(pid),
            &format!("ip link set lo up && ip addr add {ip}/24 dev eth0 && ip link set eth0 up"),
        )
        .await?;
        self.holders.lock().insert(node, (pid, holder));
        Ok(Place {
            listen: SocketAddr::from((ip, 7420)),
            advertise: SocketAddr::from((ip, 7420)),
            gateway: SocketAddr::from((ip, 6420)),
            enter: enter(pid),
        })
    }

    pub(super) async fn set(&self, drops: &Drops) -> anyhow::Result<()> {
        let holders: Vec<(NodeId, u32)> = self
            .holders
            .lock()
            .iter()
            .map(|(node, (pid, _))| (*node, *pid))
            .collect();
        for (node, pid) in holders {
            let mut rules = TABLE.to_owned();
            for (from, _) in drops.cut.iter().filter(|(_, to)| *to == node) {
                write!(rules, "; add rule ip faults in ip saddr {} drop", address(*from))?;
            }
            if drops.loss > 0 {
                let loss = drops.loss;
                write!(
                    rules,
                    "; add rule ip faults in ip saddr != 10.0.0.254 numgen random mod 100 < {loss} drop"
                )?;
            }
            shell(Some(pid), &format!("nft '{rules}'")).await?;
        }
        Ok(())
    }
}
