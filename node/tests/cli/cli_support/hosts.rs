//! Hosts with addresses of their own: network namespaces on this machine, which are connected to one switch.
//!
//! Each exists as long as a waiting process, which ends together with the test.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use super::{PATIENCE, on_its_own, program, run_command, text};

/// Options of `unshare` that create a network namespace, and those of `nsenter` that enter it: for root, and for other users if the
/// kernel allows user namespaces.
const WAYS: [[&[&str]; 2]; 2] = [
    [&["--net"], &["--net"]],
    [
        &["--user", "--map-root-user", "--net"],
        &["--user", "--preserve-credentials", "--net"],
    ],
];

/// Hosts 1, 2, … with the addresses 10.0.0.1, 10.0.0.2, …
pub(crate) struct Hosts {
    enter: &'static [&'static str],
    /// The first one is the switch.
    holders: Vec<Child>,
}

impl Hosts {
    /// Creates the hosts. Panics if this machine does not allow it.
    pub(crate) fn create(count: usize) -> Self {
        let mut problems = Vec::new();
        for [unshare, enter] in WAYS {
            let command = [&["unshare"], unshare].concat();
            match hold(&command).and_then(|switch| Self::connect(enter, switch, count)) {
                Ok(hosts) => return hosts,
                Err(problem) => problems.push(format!("{}: {problem}", command.join(" "))),
            }
        }
        panic!(
            "the test needs `ip` and permission to create network namespaces; {}",
            problems.join("; ")
        );
    }

    fn connect(enter: &'static [&'static str], switch: Child, count: usize) -> Result<Self, String> {
        let mut hosts = Self {
            enter,
            holders: vec![switch],
        };
        hosts.shell(0, "ip link add switch type bridge && ip link set switch up")?;
        for number in 1..=count {
            let mut command = hosts.inside(0);
            command.extend(["unshare".to_owned(), "--net".to_owned()]);
            let command: Vec<&str> = command.iter().map(String::as_str).collect();
            let holder = hold(&command)?;
            let pid = holder.id();
            hosts.holders.push(holder);
            hosts.shell(
                0,
                &format!(
                    "ip link add port{number} type veth peer name eth0 netns {pid} && ip link set port{number} master switch up"
                ),
            )?;
            hosts.shell(
                number,
                &format!(
                    "ip link set lo up && ip addr add 10.0.0.{number}/24 dev eth0 && ip link set eth0 up"
                ),
            )?;
        }
        Ok(hosts)
    }

    /// The start of a command that runs on a host.
    fn inside(&self, host: usize) -> Vec<String> {
        let target = self.holders[host].id().to_string();
        let options = ["nsenter", "--target", &target];
        let options = options.iter().chain(self.enter);
        options.map(|&option| option.to_owned()).collect()
    }

    /// A line for the shell of a host, with the program `clinch` in its path.
    pub(crate) fn command(&self, host: usize, folder: &Path, line: &str) -> Command {
        let programs = program().parent().expect("a folder").display();
        let path = std::env::var("PATH").unwrap_or_default();
        let inside = self.inside(host);
        let mut command = Command::new(&inside[0]);
        command
            .args(&inside[1..])
            .args(["sh", "-c", line])
            .env("PATH", format!("{programs}:{path}"))
            .current_dir(folder);
        on_its_own(command)
    }

    fn shell(&self, host: usize, line: &str) -> Result<(), String> {
        let output = run_command(self.command(host, Path::new("/"), line), PATIENCE);
        if output.status.success() {
            Ok(())
        } else {
            Err(format!("{line}: {}", text(&output.stderr)))
        }
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for holder in &mut self.holders {
            // An error means that it has ended.
            let _ended = holder.kill();
            let _status = holder.wait();
        }
    }
}

/// Starts a process that waits until this one ends.
fn hold(command: &[&str]) -> Result<Child, String> {
    let mut holder = Command::new(command[0])
        .args(&command[1..])
        .args(["sh", "-c", "echo ready; exec cat >/dev/null"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .map_err(|error| error.to_string())?;
    let mut line = String::new();
    let stdout = holder.stdout.take().expect("a piped stdout");
    let read = BufReader::new(stdout).read_line(&mut line);
    if read.is_ok() && line == "ready\n" {
        return Ok(holder);
    }
    let status = holder.wait().map_err(|error| error.to_string())?;
    Err(format!("not permitted ({status})"))
}
