//! `clinch doctor`: examines this machine, a configuration and a running node, and prints a report for maintainers.
//!
//! Invariant: the report has no secrets: no token, no hash of a token, no key, and no text of a file that cannot be
//! parsed.
//! Not here: the single checks (`machine`, `cluster`).

mod cluster;
mod examples;
mod machine;
mod runners;
mod types;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clinch_gateway::Tls;
use clinch_transport::{CertBundle, PeerId, check_identity};
use clinch_types::{Clock, text};
use serde::Serialize;
use serde_json::{Value, json};

use super::ask::Reach;
use super::deploy::folder::ADMIN_TOKEN;
use super::exit::{Failure, Kind, Outcome};
use super::remote::{self, Aim};
use super::terminal::print_as;
use crate::commands::config_check;
use crate::duration;
use clinch_server::Settings;
use clinch_server::internal::WARNING_DAYS;
use clinch_server::internal::file as config_file;
use clinch_server::{NodeConfig, SystemClock};

/// The gateway that is examined when neither a flag nor a configuration names one.
const GATEWAY: &str = "http://127.0.0.1:6420";

/// Find problems of this machine, a configuration and a running node
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  clinch doctor --config /etc/clinch/clinch.toml\n\n\
                  Each finding is ok, warn or bad; warn and bad come with advice. The report has no secrets, so it can \
                  be sent to others. Exit codes: 0 no finding is bad, 1 a finding is bad, 2 the configuration is bad, \
                  3 the gateway given with --gateway does not answer.")]
pub(crate) struct Args {
    /// Configuration file of a node; also gives its data directory and its gateway
    #[arg(long, value_name = "FILE", value_parser = config_file::path_argument())]
    config: Option<PathBuf>,
    /// Gateway of a node; default: that of the configuration, or http://127.0.0.1:6420
    #[arg(long, value_name = "URL", env = "CLINCH_ENDPOINT", hide_env_values = true)]
    gateway: Option<String>,
    /// Token, if the gateway requires one
    #[arg(long, value_name = "TOKEN", env = "CLINCH_TOKEN", hide_env_values = true)]
    token: Option<String>,
    #[command(flatten)]
    authority: remote::Authority,
    /// How long to wait for each response
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = duration::timeout)]
    timeout: Duration,
    /// Print as JSON
    #[arg(long)]
    json: bool,
}

/// Seconds in a day.
const DAY: u64 = 24 * 3600;

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
enum Level {
    Ok,
    Warn,
    Bad,
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warn => "warn",
            Self::Bad => "bad",
        }
    }
}

/// The result of one check.
#[derive(Debug, Serialize)]
struct Finding {
    level: Level,
    /// The name of the check.
    about: &'static str,
    /// The result as text.
    found: String,
    /// The measured values for programs, if there are any.
    #[serde(skip_serializing_if = "Value::is_null")]
    value: Value,
    /// How to solve the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    advice: Option<String>,
}

impl Finding {
    fn ok(about: &'static str, found: impl Into<String>) -> Self {
        Self {
            level: Level::Ok,
            about,
            found: found.into(),
            value: Value::Null,
            advice: None,
        }
    }

    fn warn(about: &'static str, found: impl Into<String>, advice: impl Into<String>) -> Self {
        Self {
            level: Level::Warn,
            advice: Some(advice.into()),
            ..Self::ok(about, found)
        }
    }

    fn bad(about: &'static str, found: impl Into<String>, advice: impl Into<String>) -> Self {
        Self {
            level: Level::Bad,
            ..Self::warn(about, found, advice)
        }
    }

    fn with(self, value: Value) -> Self {
        Self { value, ..self }
    }
}

pub(crate) async fn run(args: Args, registry: &clinch_actor::Registry) -> Outcome {
    let Aim {
        gateways,
        token,
        trust,
        ..
    } = args
        .authority
        .aim(args.gateway.as_deref(), args.token.as_deref(), ADMIN_TOKEN)?;
    let reach = Reach {
        trust,
        timeout: args.timeout,
    };
    let gateway = gateways
        .first()
        .map(String::as_str)
        .map(remote::base)
        .transpose()?;
    let gateway = gateway.as_deref().map(text::without_credentials);
    let mut findings = machine::build();
    let (settings, is_sound) = match &args.config {
        None => (None, true),
        Some(path) => {
            let (settings, found) = examine_config(path);
            let is_sound = found.iter().all(|finding| finding.level != Level::Bad);
            findings.extend(found);
            (settings, is_sound)
        }
    };
    let engine = settings
        .as_ref()
        .and_then(|all| all.tuning.storage.engine.wanted());
    let examples = settings
        .as_ref()
        .and_then(|all| examples::of_settings(all, registry));
    let config = settings.map(|all| all.node);
    findings.extend(machine::system());
    findings.extend(machine::limits(config.as_ref()));
    findings.extend(machine::disk(
        config.as_ref().map(|config| config.data_dir.as_path()),
        engine,
    ));
    let is_asked_for = gateway.is_some();
    let tls_alone = config.as_ref().and_then(speaks_tls_alone);
    let node = match (gateway, tls_alone) {
        (None, Some(address)) => cluster::Examined::unasked(address),
        (gateway, _) => {
            let gateway = gateway.or_else(|| config.as_ref().and_then(gateway_of));
            let gateway = gateway.unwrap_or_else(|| GATEWAY.to_owned());
            cluster::examine(&gateway, token.as_deref(), &reach, is_asked_for).await
        }
    };
    let answers = node.answers;
    findings.extend(node.findings);
    if findings.iter().all(|finding| finding.about != examples::ABOUT) {
        findings.extend(examples);
    }
    print_as(args.json, &as_json(&findings), &as_text(&findings))?;
    let bad = findings
        .iter()
        .filter(|finding| finding.level == Level::Bad)
        .count();
    let said = match bad {
        0 => return Ok(()),
        1 => "1 finding is bad".to_owned(),
        _ => format!("{bad} findings are bad"),
    };
    let kind = match (is_sound, is_asked_for && !answers) {
        (false, _) => Kind::Usage,
        (true, true) => Kind::Unavailable,
        (true, false) => Kind::Failed,
    };
    Err(Failure {
        kind,
        error: anyhow::Error::msg(said),
    })
}

/// What is wrong with this machine for a node with this data directory, and whether any of it is bad.
pub(super) fn of_machine(data_dir: &Path) -> (String, bool) {
    let mut findings = machine::system();
    findings.extend(machine::disk(Some(data_dir), None));
    findings.retain(|finding| finding.level != Level::Ok);
    (as_text(&findings), worst(&findings) == Level::Bad)
}

/// The gateway of a node with this configuration, if it accepts only TLS. A gateway with a certificate still accepts
/// plain HTTP on loopback addresses.
fn speaks_tls_alone(config: &NodeConfig) -> Option<SocketAddr> {
    let address = nearest_gateway(config)?;
    let from_here = address.ip().is_loopback() || address.ip().is_unspecified();
    (config.http.cert.is_some() && !from_here).then_some(*address)
}

/// An address of the gateway, on loopback if there is one.
fn nearest_gateway(config: &NodeConfig) -> Option<&SocketAddr> {
    config
        .gateway
        .iter()
        .min_by_key(|address| !address.ip().is_loopback())
}

/// The URL of the gateway in this configuration, if it has one.
fn gateway_of(config: &NodeConfig) -> Option<String> {
    let address = nearest_gateway(config)?;
    let host = match address.ip().is_unspecified() {
        true if address.is_ipv4() => "127.0.0.1".to_owned(),
        true => "[::1]".to_owned(),
        false if address.is_ipv4() => address.ip().to_string(),
        false => format!("[{}]", address.ip()),
    };
    Some(format!("http://{host}:{}", address.port()))
}

/// Examines a configuration file the way `clinch start` reads it.
fn examine_config(path: &Path) -> (Option<Settings>, Vec<Finding>) {
    const ABOUT: &str = "configuration";
    let shown = path.display();
    let settings = match Settings::load(path) {
        Ok(settings) => settings,
        Err(error) => {
            let mistake = error
                .chain()
                .find_map(|cause| cause.downcast_ref::<config_file::ParseError>());
            let found = match mistake {
                Some(mistake) => format!("{shown}: {}", mistake.for_others()),
                None => format!("{error:#}"),
            };
            let advice = format!("run `clinch config check {shown}` for the details");
            return (None, vec![Finding::bad(ABOUT, found, advice)]);
        }
    };
    let (config, mut findings) = (&settings.node, Vec::new());
    match settings.clone().validate() {
        Ok(_) => {
            let found = format!(
                "{shown}: sound (node {}, {} tokens)",
                config.node,
                config.tokens.len()
            );
            findings.push(Finding::ok(ABOUT, found));
        }
        Err(error) => {
            let advice = "correct the setting, then run `clinch config check`";
            findings.push(Finding::bad(ABOUT, format!("{shown}: {error}"), advice));
        }
    }
    let doubts = config_check::doubts(config).into_iter();
    findings
        .extend(doubts.map(|doubt| Finding::warn(ABOUT, doubt, "run `clinch config check` for the details")));
    findings.push(examine_certificates(config));
    findings.extend(examine_gateway_certificate(config));
    (Some(settings), findings)
}

/// The validity of the gateway's certificate, if it has one.
fn examine_gateway_certificate(config: &NodeConfig) -> Option<Finding> {
    const ABOUT: &str = "gateway TLS";
    let valid =
        Tls::load(&config.http).and_then(|tls| tls.map(|tls| tls.valid_for(SystemClock.wall())).transpose());
    let days = match valid {
        Ok(left) => left?.as_secs() / DAY,
        Err(error) => {
            return Some(Finding::bad(
                ABOUT,
                error.to_string(),
                "install a new certificate, and run `clinch reload`",
            ));
        }
    };
    let found = format!("its certificate is valid for {days} more days");
    Some(if days < WARNING_DAYS.unsigned_abs() {
        Finding::warn(
            ABOUT,
            found,
            "renew the certificate in time, and run `clinch reload`",
        )
    } else {
        Finding::ok(ABOUT, found)
    })
}

/// Whether other nodes accept the certificate of this node.
fn examine_certificates(config: &NodeConfig) -> Finding {
    const ABOUT: &str = "certificates";
    let (dir, node) = (config.cert_dir.display(), config.node);
    let valid = CertBundle::load(&config.cert_dir, &PeerId::Node(node))
        .and_then(|bundle| check_identity(&bundle, SystemClock.wall()));
    let days = match valid {
        Ok(left) => left.as_secs() / DAY,
        Err(error) => {
            let advice = format!("create the certificates: `clinch cert issue --dir DIR --node {node}`");
            return Finding::bad(ABOUT, format!("{dir}: {error}"), advice);
        }
    };
    let found = format!("{dir} has the certificates of node {node}, valid for {days} more days");
    if days < WARNING_DAYS.unsigned_abs() {
        Finding::warn(
            ABOUT,
            found,
            "issue a new certificate in time, and run `clinch reload`. If the authority ends too, replace that first",
        )
    } else {
        Finding::ok(ABOUT, found)
    }
}

fn worst(findings: &[Finding]) -> Level {
    findings
        .iter()
        .map(|finding| finding.level)
        .max()
        .unwrap_or(Level::Ok)
}

fn as_json(findings: &[Finding]) -> Value {
    json!({ "worst": worst(findings), "findings": findings })
}

fn as_text(findings: &[Finding]) -> String {
    let width = findings
        .iter()
        .map(|finding| finding.about.len())
        .max()
        .unwrap_or(0);
    let mut lines = Vec::new();
    for finding in findings {
        lines.push(format!(
            "{:<4}  {:<width$}  {}",
            finding.level.name(),
            finding.about,
            text::visible(&finding.found)
        ));
        if let Some(advice) = &finding.advice {
            lines.push(format!("      {:<width$}  -> {}", "", text::visible(advice)));
        }
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gateway_of_a_configuration_is_asked_where_this_machine_reaches_it() {
        let text = "node = 1\ndata-dir = \"d\"\ncert-dir = \"c\"\nlisten = \"127.0.0.1:7420\"\n[cluster]\nbootstrap = true\n";
        let with = |gateway: &str| NodeConfig {
            gateway: vec![gateway.parse().unwrap()],
            ..toml::from_str(text).unwrap()
        };
        for (given, asked) in [
            ("0.0.0.0:6420", "http://127.0.0.1:6420"),
            ("[::]:1", "http://[::1]:1"),
            ("10.0.0.7:6420", "http://10.0.0.7:6420"),
        ] {
            assert_eq!(gateway_of(&with(given)).as_deref(), Some(asked));
        }
        assert_eq!(gateway_of(&toml::from_str(text).unwrap()), None);
        for (gateway, alone) in [
            ("10.0.0.7:6420", true),
            ("0.0.0.0:6420", false),
            ("127.0.0.1:1", false),
        ] {
            let mut config = with(gateway);
            assert_eq!(speaks_tls_alone(&config), None);
            config.http.cert = Some("cert.pem".into());
            assert_eq!(speaks_tls_alone(&config).is_some(), alone, "{gateway}");
        }
    }

    #[test]
    fn report_names_its_worst_finding_and_the_remedy() {
        let findings = [
            Finding::ok("disk", "fine"),
            Finding::warn("memory", "little", "buy some"),
        ];
        let json = as_json(&findings);
        assert_eq!(json["worst"], "warn");
        assert_eq!(json["findings"][1]["advice"], "buy some");
        assert_eq!(
            as_text(&findings),
            "ok    disk    fine\nwarn  memory  little\n              -> buy some"
        );
    }
}
