//! Tests that need more than Rust: which there are, and which of them this machine can run.
//!
//! Such a test has `#[ignore = "needs …"]` with a text of [`NEEDS`], and fails if it runs without its need. So plain `cargo test` counts
//! it as ignored, and the step `test` runs it where it can. A test that is ignored for another reason is skipped there.
//!
//! The reason of a slow test begins with "a soak", and may go on with ": " and a need. The step `soak` runs those.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

use crate::run;

/// How to find out whether this machine has something.
enum Probe {
    /// A line for the shell, which must succeed. `$1` is the target folder. Mounts and links exist only in its own namespaces.
    Shell(&'static str),
    /// An address, on which it must be possible to listen.
    Listen(&'static str),
}

const SOAK: &str = "a soak";
pub(crate) const BALANCERS: &str = "needs nginx and haproxy";
pub(crate) const PROMTOOL: &str = "needs promtool";
pub(crate) const SEAWEED: &str = "needs SeaweedFS";

/// The line for the shell that tries to connect network namespaces.
macro_rules! hosts {
    () => {
        "links='ip link add switch type bridge && ip link add port type veth peer name eth0'
         command -v nsenter && { unshare --net sh -c \"$links\" || unshare --user --map-root-user --net sh -c \"$links\"; }"
    };
}

/// The text of `#[ignore]` → its probe.
const NEEDS: [(&str, Probe); 12] = [
    (
        BALANCERS,
        Probe::Shell("PATH=$PATH:/usr/sbin; command -v nginx && command -v haproxy"),
    ),
    (PROMTOOL, Probe::Shell("command -v promtool")),
    (SEAWEED, Probe::Shell("command -v weed")),
    ("needs Node.js", Probe::Shell("command -v node")),
    ("needs root", Probe::Shell("test $(id -u) = 0")),
    ("needs IPv6", Probe::Listen("[::1]:0")),
    (
        "needs the target folder on ext4 or XFS",
        Probe::Shell("case $(stat --file-system --format=%t \"$1\") in ef53 | 58465342) ;; *) false ;; esac"),
    ),
    (
        "needs permission to create a PID namespace",
        Probe::Shell(
            "test -e /proc/$$/task/$$/children && unshare --map-root-user --pid --fork --kill-child true",
        ),
    ),
    (
        "needs permission to mount a hosts file of its own",
        Probe::Shell(
            "command -v getent && unshare --map-root-user --mount \
             sh -c 'mount --bind /etc/hosts /etc/hosts && mount --bind /etc/nsswitch.conf /etc/nsswitch.conf'",
        ),
    ),
    (
        "needs permission to mount a tmpfs",
        Probe::Shell(
            "unshare --mount mount -t tmpfs small \"$1\" || unshare --user --map-root-user --mount mount -t tmpfs small \"$1\"",
        ),
    ),
    (
        "needs `ip` and permission to create network namespaces",
        Probe::Shell(hosts!()),
    ),
    (
        "needs dpkg-dev, fakeroot, `ip` and permission to create network namespaces",
        Probe::Shell(concat!(
            "command -v dpkg-shlibdeps && command -v fakeroot || exit\n",
            hosts!()
        )),
    ),
];

/// Programs that many tests run, beside the base utilities of Linux. The README names them.
const PROGRAMS: [&str; 4] = ["bash", "curl", "git", "tar"];

/// Fails before the long build if one of [`PROGRAMS`] is missing.
pub(crate) fn check_programs() -> Result<()> {
    for program in PROGRAMS {
        let started = Command::new(program).arg("--version").output();
        started.with_context(|| format!("the tests need the program {program}: install it"))?;
    }
    Ok(())
}

/// A test with `#[ignore]`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ignored {
    /// The name of its function.
    pub(crate) name: String,
    pub(crate) reason: String,
}

impl Ignored {
    /// What a test needs, if it names a need.
    fn need(&self) -> Option<&str> {
        let rest = self.reason.strip_prefix(SOAK).unwrap_or(&self.reason);
        Some(rest.trim_start_matches(": ")).filter(|rest| rest.starts_with("needs"))
    }
}

/// Whether `reason` is a need that this machine meets.
pub(crate) fn is_met(root: &Path, reason: &str) -> bool {
    match NEEDS.iter().find(|(need, _)| *need == reason) {
        None => false,
        Some((_, Probe::Listen(address))) => std::net::TcpListener::bind(address).is_ok(),
        Some((_, Probe::Shell(line))) => Command::new("sh")
            .args(["-c", line, "sh"])
            .arg(run::target(root))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status()
            .is_ok_and(|status| status.success()),
    }
}

/// The tests that cannot run on this machine.
pub(crate) fn unmet(root: &Path) -> Result<BTreeSet<Ignored>> {
    let mut tests = ignored_below(root)?;
    tests.retain(|test| !is_met(root, &test.reason));
    Ok(tests)
}

/// The slow tests that can run on this machine, and those that cannot.
pub(crate) fn soaks(root: &Path) -> Result<(BTreeSet<Ignored>, BTreeSet<Ignored>)> {
    let tests = ignored_below(root)?.into_iter();
    let slow = tests.filter(|test| test.reason.starts_with(SOAK));
    Ok(slow.partition(|test| test.need().is_none_or(|need| is_met(root, need))))
}

/// Reads the sources, since test programs do not list the reasons. Does not ask git: the tests also run in an unpacked archive.
fn ignored_below(folder: &Path) -> Result<BTreeSet<Ignored>> {
    let mut tests = BTreeSet::new();
    for entry in std::fs::read_dir(folder).with_context(|| format!("cannot read {}", folder.display()))? {
        let entry = entry?;
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if name.starts_with('.') || name == "target" || name == "node_modules" {
            continue;
        }
        if entry.file_type()?.is_dir() {
            tests.extend(ignored_below(&path)?);
        } else if name.ends_with(".rs") {
            let text =
                std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
            tests.extend(ignored_in(&text));
        }
    }
    Ok(tests)
}

fn ignored_in(source: &str) -> Vec<Ignored> {
    let mut tests = Vec::new();
    let mut lines = source.lines().map(str::trim);
    while let Some(attribute) = lines.find_map(|line| line.strip_prefix("#[ignore")) {
        let name = lines.find_map(|line| {
            line.trim_start_matches("async ")
                .strip_prefix("fn ")?
                .split('(')
                .next()
        });
        tests.extend(name.map(|name| Ignored {
            name: name.to_owned(),
            reason: attribute.split('"').nth(1).unwrap_or_default().to_owned(),
        }));
    }
    tests
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_tests_are_found_with_their_reasons() {
        let source = [
            "#[test]\nfn runs() {}",
            "/// Not `#[ignore]`.\n#[test]\nfn runs_too() {}",
            "#[test]\n#[ignore = \"needs IPv6\"]\n#[cfg(unix)]\nfn listens() {}",
            "    #[ignore = \"a soak\"]\n    #[tokio::test]\n    async fn lasts() -> Result<()> {}",
            "#[test]\n#[ignore]\nfn is_silent() {}",
        ];
        let found = ignored_in(&source.join("\n"));
        let found: Vec<_> = found.iter().map(|test| (&*test.name, &*test.reason)).collect();
        assert_eq!(
            found,
            [("listens", "needs IPv6"), ("lasts", "a soak"), ("is_silent", "")]
        );
    }

    #[test]
    fn readme_names_the_programs_that_the_tests_need() {
        for program in PROGRAMS {
            assert!(
                include_str!("../../README.md").contains(&format!("`{program}`")),
                "{program}"
            );
        }
    }

    #[test]
    fn reasons_without_a_probe_are_never_met() {
        assert!(!is_met(Path::new("."), "a soak"));
    }

    #[test]
    fn need_follows_the_mark_of_a_soak() {
        for (reason, need) in [
            ("needs root", Some("needs root")),
            ("a soak: needs root", Some("needs root")),
            ("a soak: writes 200 MB", None),
            ("a soak", None),
        ] {
            let test = Ignored {
                name: String::new(),
                reason: reason.to_owned(),
            };
            assert_eq!(test.need(), need);
        }
    }

    /// A misspelt need would skip its test on every machine.
    #[test]
    fn ignored_tests_of_the_repository_have_a_reason_and_each_need_a_probe() {
        for test in ignored_below(&crate::root().unwrap()).unwrap() {
            let Ignored { name, reason } = &test;
            assert!(!reason.is_empty(), "{name} is ignored without a reason");
            assert!(
                test.need()
                    .is_none_or(|need| NEEDS.iter().any(|(known, _)| *known == need)),
                "{name} {reason}, which is not in NEEDS of {}",
                file!()
            );
        }
    }
}
