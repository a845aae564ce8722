//! The commands of `docs/guide/setup.md`, on hosts with a network, an `/etc` and a `/var` of their own. Scripts stand in for `ssh`, `sudo`
//! and `systemctl`. `.ci/hosts` follows the guides under systemd itself.

use std::os::unix::fs::PermissionsExt as _;

use clinch::{CertBundle, NodeId, PeerId, SystemClock};
use clinch_types::Clock as _;
use serde_json::Value;

use crate::cli_support::hosts::Hosts;
use crate::cli_support::{CALM, PATIENCE, failure_of, run_command, stdout_of, text, wait_until};

const PAGE: &str = include_str!("../../../docs/guide/setup.md");
const MAINTENANCE: &str = include_str!("../../../docs/guide/maintenance.md");
const UNIT: &str = include_str!("../../../deploy/packages/node.service");
const OPERATOR: usize = 5;

/// Hosts share the folder of backups.
const SSH: &str = r#"export HOST=$PWD/$1; shift
mkdir -p $HOST/etc $HOST/var/backups backups
echo clinch:x:0:0::/: >$HOST/etc/passwd
exec unshare --mount sh -c "mount --bind $HOST/etc /etc && mount --bind $HOST/var /var && mount --bind backups /var/backups && $*""#;
const SYSTEMCTL: &str = r#"case $1 in
enable) [ -e $HOST/pid ] || { START </dev/null >>$HOST/log 2>&1 & echo $! >$HOST/pid; } ;;
restart) kill -9 $(cat $HOST/pid); rm $HOST/pid; flock /var/lib/clinch/lock true ;;
reload) kill -USR1 $(cat $HOST/pid) ;;
esac"#;

struct Site {
    dir: tempfile::TempDir,
    hosts: Hosts,
}

impl Site {
    fn new() -> Self {
        let (dir, unit) = (
            tempfile::tempdir().unwrap(),
            UNIT.replace("@PREFIX@/bin/", "").replace("@NAME@", "clinch"),
        );
        let calm = CALM
            .map(|setting| format!("CLINCH_{} ", setting.to_uppercase().replace(['.', '-'], "_")))
            .concat();
        let start = calm
            + unit
                .lines()
                .find_map(|line| line.strip_prefix("ExecStart="))
                .unwrap();
        for (name, script) in [
            ("ssh", SSH),
            ("sudo", "exec \"$@\""),
            ("systemctl", &SYSTEMCTL.replace("START", &start)),
        ] {
            std::fs::write(dir.path().join(name), format!("#!/bin/sh\n{script}\n")).unwrap();
            std::fs::set_permissions(dir.path().join(name), std::fs::Permissions::from_mode(0o755)).unwrap();
        }
        Self {
            dir,
            hosts: Hosts::create(OPERATOR),
        }
    }

    /// Whether a line succeeds, and its output.
    fn attempt(&self, line: &str) -> (bool, String) {
        let host = line
            .strip_prefix("ssh 10.0.0.")
            .map_or(OPERATOR, |rest| rest[..1].parse().unwrap());
        let line = format!("export PATH=$PWD:$PATH CLINCH_CLUSTER=$PWD/shop no_proxy='*'; {line}");
        let output = run_command(self.hosts.command(host, self.dir.path(), &line), PATIENCE);
        (
            output.status.success(),
            text(&output.stdout) + &text(&output.stderr),
        )
    }

    #[track_caller]
    fn says(&self, line: &str, succeeds: bool, part: &str) {
        let (has_succeeded, said) = self.attempt(line);
        assert!(has_succeeded == succeeds && said.contains(part), "{line}: {said}");
    }

    /// Runs a line on the operator's machine.
    #[track_caller]
    fn ok(&self, line: &str) {
        self.says(line, true, "");
    }

    fn status(&self) -> Value {
        serde_json::from_str(&self.attempt("clinch status --json").1).unwrap_or_default()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.attempt("kill -9 $(cat */pid)");
    }
}

fn setup(host: u64, bundle: &str) -> String {
    format!("ssh 10.0.0.{host} sudo clinch setup < {bundle}.tar")
}

#[test]
#[ignore = "needs `ip` and permission to create network namespaces"]
fn setup_guide_gives_a_closed_cluster_whose_backups_outlive_a_machine() {
    let site = Site::new();
    for line in PAGE.lines().filter_map(|line| line.strip_prefix("$ ")) {
        site.says(
            line,
            true,
            if line.contains("node-3") || line.contains("node-4") {
                "is ready at https://"
            } else {
                ""
            },
        );
    }
    wait_until("node 1 has its new certificate", || {
        site.status()["certificates"]
            .as_array()?
            .iter()
            .any(|one| one["node"] == 1 && one["daysLeft"].as_u64() < Some(366))
            .then_some(())
    });
    site.says(
        "curl -s --cacert shop/ca.pem https://10.0.0.1:6420/cluster",
        true,
        "unauthorized",
    );
    site.says("curl -s http://10.0.0.1:6420/cluster; true", true, "tls_required");
    site.ok("curl -fs http://10.0.0.1:6420/health");
    site.ok("clinch namespaces create other");
    site.says("clinch runner -- true", true, "admits runners");
    site.says("clinch runner --namespace other -- true", true, "refuses the");
    site.says("clinch bench counter increment", false, "not_registered");
    site.says("grep -rF -e \"$(cat shop/admin-token)\" -e \"$(sed -n 3p shop/ca.key)\" shop/*.tar */etc; echo status $?", true, "status 1");
    site.says(
        "CLINCH_ENDPOINT=10.0.0.5:6420 clinch status",
        false,
        "no gateway of the cluster",
    );

    site.says(&setup(2, "shop/node-3"), false, "this machine is node 2");
    site.says(
        "clinch init other/shop 10.0.0.1 10.0.0.2 && echo '# mine' >>10.0.0.2/etc/clinch/clinch.toml",
        true,
        "",
    );
    site.says(&setup(2, "other/shop/node-2"), false, "nothing was changed");
    site.says(
        "cp shop/node-2.tar old.tar && rm shop/runner-token && clinch init shop",
        true,
        "token was replaced",
    );
    for node in 1..=2 {
        site.says(&setup(node, &format!("shop/node-{node}")), true, "is ready");
    }
    site.says("cat 10.0.0.2/etc/clinch/clinch.toml", true, "# mine");
    site.says(&setup(2, "old"), false, "newer bundle");

    let backup = |is_wanted: &dyn Fn(&Value) -> bool| {
        wait_until("a cut is stored", || {
            Some(site.status()["automaticBackup"].clone())
                .filter(|backup| backup["lastCut"].is_u64() && backup["node"].is_u64() && is_wanted(backup))
        })
    };
    let lost = backup(&|_| true)["node"].as_u64().unwrap();
    site.says(
        &format!("cd 10.0.0.{lost} && kill -9 $(cat pid) && rm -r pid etc"),
        true,
        "",
    );
    let next = backup(&|backup| backup["node"] != lost);
    backup(&|backup| backup["lastCut"] != next["lastCut"]);
    site.says(
        "clinch set backup /proc/none --keep 4w",
        false,
        "cannot be written",
    );
    site.says("clinch set backup /proc/other", false, "cannot be written");
    assert_eq!(site.status()["automaticBackup"]["keepS"], 28 * 86_400);
    site.says("clinch status", true, "the backup fails");
    site.says("clinch backup verify backups/shop", true, "is intact");

    site.says(&setup(lost, "other/shop/node-1"), false, "has the data of");
    site.says(&format!("rm -r 10.0.0.{lost}/var"), true, "");
    site.says(
        &setup(lost, &format!("shop/node-{lost}")),
        true,
        &format!("replace-disk {lost}"),
    );
    wait_until("the disk is replaced", || {
        site.attempt(&format!("clinch nodes replace-disk {lost}"))
            .0
            .then_some(())
    });
    site.says("clinch status", true, "https://10.0.0.2:6420");
}

#[test]
#[ignore = "needs `ip` and permission to create network namespaces"]
fn setup_names_a_blocked_udp_port_and_a_wrong_machine() {
    let site = Site::new();
    site.says("clinch init shop 10.0.0.1 10.0.0.2", true, "");
    site.says(&setup(3, "shop/node-1"), false, "no address of this machine");
    site.says(&setup(2, "shop/node-2"), true, "waits for");
    site.says(
        "ssh 10.0.0.2 ip rule add ipproto 17 sport 7420 blackhole",
        true,
        "",
    );
    site.says(
        &setup(1, "shop/node-1"),
        false,
        "UDP port 7420 of 10.0.0.2 is blocked",
    );
    site.says(
        "ssh 10.0.0.2 ip rule del ipproto 17 sport 7420 blackhole",
        true,
        "",
    );
    site.says(&setup(1, "shop/node-1"), true, "is ready");
}

#[test]
#[ignore = "needs `ip` and permission to create network namespaces"]
fn setup_keeps_the_changes_of_an_operator() {
    let site = Site::new();
    let install = &setup(1, "shop/node-1").replace("setup", "setup --no-start");
    site.ok("clinch init shop 10.0.0.1 --days 30d --backup /var/backups/a && printf 'KEY=leaked\nURL=a\n' >shop/backup.env");
    site.ok("for ca in added removed; do clinch cert init --dir $ca --cluster shop; done; cat removed/ca.pem >>shop/ca.pem");
    site.ok("cp shop/certs/ca.pem own.pem && clinch init shop && ln -s 10.0.0.1/etc/clinch etc");
    site.ok(install);
    site.ok("echo MAIL=1 >>etc/runner.env && sed -i s/leaked/rotated/ etc/backup.env && cat own.pem added/ca.pem | tee ca >etc/certs/ca.pem");
    site.ok("mv etc/clinch.toml etc/mine && ln -s mine etc/clinch.toml && chmod 640 etc/mine");
    site.ok("echo Nice=1 >>10.0.0.1/etc/systemd/system/clinch.service.d/backup.conf");
    site.ok("clinch cert issue --dir shop --node 1 --host extra.example --out shop/certs");
    for out in ["elsewhere", "shop/certs"] {
        site.says(
            &format!("clinch cert issue --dir shop --node 1 --out {out} 2>&1"),
            true,
            "extra.example",
        );
    }
    // Release 0.1.1 keeps no copy of the last bundle, so `setup` cannot tell whether the operator changed a value.
    site.ok("mv etc/setup-record.toml record");
    site.says(install, false, "was edited");
    for before in [
        "mv record etc/setup-record.toml",
        "sed -i s/=a/=b/ shop/backup.env",
    ] {
        site.ok(&format!(
            "{before} && rm shop/runner-token && clinch init shop --renew --backup /var/backups/b"
        ));
        site.says(install, true, "runner.env keeps your changes");
        site.ok("grep MAIL etc/runner.env && grep -f shop/runner-token etc/runner.env && grep rotated etc/backup.env");
        site.ok("cmp ca etc/certs/ca.pem && cmp shop/certs/node-1.key etc/certs/node-1.key");
    }
    site.says(
        "grep URL=b etc/backup.env && grep backups/b etc/mine && stat -c %a etc/mine",
        true,
        "640",
    );
    site.says(
        "grep -c -e Nice -e backups/ 10.0.0.1/etc/systemd/system/*/backup.conf",
        true,
        "3",
    );
    let renewed = CertBundle::load(&site.dir.path().join("etc/certs"), &PeerId::Node(NodeId(1))).unwrap();
    assert_eq!(renewed.hosts(), ["extra.example", "10.0.0.1"]);
    assert!(renewed.end().0 <= SystemClock.wall().0 + 30 * 86_400_000);

    site.ok("cp -a shop/certs kept && rm shop/certs/node-1.pem && clinch init shop");
    site.says(install, false, "--host extra.example");
    site.ok("cp kept/* shop/certs && cp own.pem shop/ca.pem && clinch init shop");
    site.ok(install);
    site.ok("cat removed/ca.pem >>shop/ca.pem && clinch init shop && cp own.pem shop/ca.pem");
    site.says(install, false, "a CA or an S3 key that was replaced");
    site.ok("echo CLINCH_TOKEN=mine >etc/runner.env && rm shop/runner-token && clinch init shop");
    site.ok(install);
    site.ok("test $(cat etc/runner.env) = CLINCH_TOKEN=mine && sleep 1 && clinch cert init --dir next --cluster shop");
    site.ok("cp next/ca.pem etc/certs/ca.pem");
    site.says(install, false, "was removed from this machine");
    site.says(
        "clinch cert issue --dir shop --node 1 --out etc/certs",
        false,
        "has replaced",
    );
    let runner = "NODE_EXTRA_CA_CERTS=next/ca.pem clinch runner -- sh -c 'echo CAs: $(grep -c BEGIN $NODE_EXTRA_CA_CERTS)'";
    site.says(runner, true, "CAs: 2");
}

#[test]
#[ignore = "needs `ip` and permission to create network namespaces"]
fn setup_of_a_single_node_writes_no_time_while_it_can_be_downgraded() {
    let site = Site::new();
    let install = &setup(1, "shop/node-1").replace("setup", "setup --no-start");
    site.ok("clinch init shop 10.0.0.1 && ln -s 10.0.0.1/etc/clinch etc");
    site.ok(install);
    // As the last release leaves a machine whose cluster has begun.
    site.ok("sed -i -e /^bootstrap-until/d -e 's/^bootstrap = .*/bootstrap = false/' etc/setup.toml");
    site.ok("sed -i 's/^bootstrap = .*/bootstrap = true/' etc/clinch.toml");
    for (layout, line) in [
        (clinch_types::LAYOUT_OLDEST, "bootstrap = true"),
        (clinch_types::LAYOUT_NEWEST, "bootstrap = \"2"),
    ] {
        site.ok(&format!("printf {layout} >10.0.0.1/var/lib/clinch/layout"));
        site.ok(install);
        site.says("cat etc/clinch.toml", true, line);
    }
}

#[test]
#[ignore = "needs `ip` and permission to create network namespaces"]
fn setup_survives_a_wrong_address_an_outdated_copy_and_a_lost_folder() {
    let site = Site::new();
    let all = || (2..=3).for_each(|node| site.ok(&setup(node, &format!("shop/node-{node}"))));
    site.ok("clinch init shop 10.0.0.1 10.0.0.2");
    site.says(&setup(2, "shop/node-2"), true, "waits for");
    site.ok("clinch init shop --retire 1 10.0.0.3 && cp -a shop copy && clinch init copy --renew");
    all();
    site.says(&setup(2, "copy/node-2"), true, "is ready");

    site.ok("mv shop/admin-token leaked && clinch init shop");
    all();
    site.ok("cmp copy/certs/node-2.key 10.0.0.2/etc/clinch/certs/node-2.key");
    site.ok("cp -a copy grown && clinch init grown 10.0.0.4 && clinch init copy --renew");
    site.says(&setup(2, "copy/node-2"), false, "outdated copy");
    site.says(&setup(4, "grown/node-4"), false, "no running node accepts");
    site.ok("cp leaked shop/admin-token && clinch init shop");
    site.says(&setup(2, "shop/node-2"), false, "token that was replaced");

    let (_, guide) = MAINTENANCE.split_once("## A lost").unwrap();
    let lines = guide
        .lines()
        .filter_map(|line| line.strip_prefix("$ "))
        .filter(|line| !line.contains("nginx"));
    for (loss, steps) in [("rm -r shop && mv copy shop", 3), ("rm -r shop", usize::MAX)] {
        site.ok(loss);
        for line in lines.clone().take(steps) {
            match line {
                _ if line.starts_with("for n") => all(),
                "clinch status" => wait_until("the token is reloaded", || site.attempt(line).0.then_some(())),
                _ => site.ok(line),
            }
        }
        site.says("clinch status --token $(cat leaked)", false, "invalid_token");
    }
    site.says(&setup(4, "grown/node-4"), false, "no running node accepts");
    site.ok("clinch status && cmp shop/ca.pem 10.0.0.2/etc/clinch/certs/ca.pem");
}

#[test]
#[ignore = "needs `ip` and permission to create network namespaces"]
fn setup_forms_a_cluster_of_host_names_that_have_only_ipv6() {
    let site = Site::new();
    site.ok("clinch init shop one.test two.test");
    for (node, state) in [(1, "waits for"), (2, "is ready")] {
        site.ok(&format!(
            "ssh 10.0.0.{node} ip address add fd00::{node}/64 dev eth0 nodad"
        ));
        site.ok(&format!(r"cd 10.0.0.{node}/etc && printf 'fd00::1 one.test\nfd00::2 two.test\n' >hosts && echo hosts: files >nsswitch.conf"));
        site.says(&setup(node, &format!("shop/node-{node}")), true, state);
    }
}

#[test]
fn setup_and_init_refuse_wrong_input_before_they_write() {
    let dir = tempfile::tempdir().unwrap();
    let shop = &format!("{}/shop", dir.path().display());
    for (rest, part) in [
        ("", "no machine"),
        ("10.0.0.1:7420", "without a port"),
        ("10.0.0.300", "IP address"),
        ("a a", "twice"),
        ("a --backup here", "absolute"),
        ("--renew", "no cluster"),
    ] {
        let said = failure_of(
            &Vec::from_iter(["init", shop].into_iter().chain(rest.split_whitespace())),
            2,
        );
        assert!(said.contains(part) && !dir.path().join("shop").exists(), "{said}");
    }
    // An address for documentation, which no machine has.
    stdout_of(&["init", shop, "192.0.2.1"]);
    let path = &format!("{shop}/node-1.tar");
    let (whole, mut changed) = (std::fs::read(path).unwrap(), std::fs::read(path).unwrap());
    changed[600] ^= 1;
    for damaged in [&whole[..whole.len() / 2], &changed, b""] {
        std::fs::write(path, damaged).unwrap();
        assert!(failure_of(&["setup", path], 2).contains("damaged"));
    }
}

#[test]
#[ignore = "needs `ip` and permission to create network namespaces"]
fn init_with_regions_gives_each_its_shards_and_the_witness_a_vote() {
    let site = Site::new();
    site.says("clinch init shop eu=10.0.0.1 10.0.0.2", false, "NAME=10.0.0.2");
    site.says(
        "clinch init shop eu=10.0.0.1 us=10.0.0.2,10.0.0.3",
        true,
        "witness=HOST",
    );
    site.says("clinch init shop us=10.0.0.1", false, "cannot move");
    site.ok("clinch init shop witness=10.0.0.4");
    for node in [2, 1, 4, 3] {
        site.ok(&setup(node, &format!("shop/node-{node}")));
    }
    wait_until("both regions have shards, and either may be lost", || {
        let status = site.status();
        let us = &status["regions"][1];
        let is_formed = status["regions"][0]["name"] == "eu"
            && us["name"] == "us"
            && us["nodes"] == serde_json::json!([2, 3]);
        (is_formed && status["control"]["cannotLose"].as_array()?.is_empty()).then_some(())
    });
}

#[test]
#[ignore = "needs `ip` and permission to create network namespaces"]
fn init_with_sites_sets_zones_and_raft_times() {
    let site = Site::new();
    let init = "clinch init shop --stretch 150ms a=10.0.0.1 b=10.0.0.2";
    site.says(init, false, "three sites");
    site.ok(&format!("{init} c=10.0.0.3"));
    let install = &setup(1, "shop/node-1").replace("setup", "setup --no-start");
    for (round_trip, election_ms) in [("150ms", 600), ("250ms", 1000)] {
        site.ok(&format!("clinch init shop --stretch {round_trip}"));
        site.says(install, true, "creates the cluster if it starts before");
        let settings = clinch::Settings::load(site.dir.path().join("10.0.0.1/etc/clinch/clinch.toml"));
        let clinch::Settings { node, tuning, .. } = settings.unwrap();
        let now = clinch_types::Clock::wall(&clinch::SystemClock);
        let left_ms = tuning.cluster.bootstrap_until.unwrap().0 - now.0;
        assert!(node.cluster.bootstrap && (50..=60).contains(&(left_ms / 60_000)));
        assert_eq!(
            (&*node.zone, node.raft.election_min_ms, node.cluster.expect_nodes),
            ("a", election_ms, 3)
        );
    }
}
