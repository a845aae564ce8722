//! The client of the commands for a running cluster: it uses the gateway of any node.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use clinch_client::{HttpClient, Trust};
use clinch_types::text;
use serde_json::Value;

use super::deploy::folder::{ADMIN_TOKEN, CA, Cluster, read_token};
use super::exit::{Failure, Outcome, ResultExt as _};
use crate::duration;
use crate::terminal::print_as;
use clinch_server::internal::input;

/// Arguments to reach the cluster.
#[derive(Debug, clap::Args)]
pub struct Remote {
    /// Gateway of any node [default: http://127.0.0.1:6420]
    #[arg(long, value_name = "URL", env = "CLINCH_ENDPOINT", hide_env_values = true)]
    gateway: Option<String>,
    /// Token, if the gateway requires one
    #[arg(long, value_name = "TOKEN", env = "CLINCH_TOKEN", hide_env_values = true)]
    token: Option<String>,
    #[command(flatten)]
    authority: Authority,
    /// How long to wait for a response; a gateway says after 75s why a call has no answer
    #[arg(long, value_name = "DURATION", default_value = "80s", value_parser = duration::timeout)]
    timeout: Duration,
    /// The client of all requests of the command.
    #[arg(skip)]
    client: OnceLock<Box<HttpClient>>,
}

/// The arguments for a cluster with a CA of its own.
#[derive(Debug, clap::Args)]
pub(crate) struct Authority {
    /// Folder that `clinch init` has written; gives gateway, token and CA
    #[arg(long, value_name = "DIR", env = "CLINCH_CLUSTER", hide_env_values = true)]
    cluster: Option<String>,
    /// CA certificates (PEM) to trust for `https`, instead of the system's
    #[arg(long, value_name = "FILE", env = "CLINCH_CA_CERT", hide_env_values = true)]
    ca_cert: Option<String>,
}

/// Where a command sends its requests.
pub struct Aim {
    /// The gateway that was given, or those of a cluster that are ready. Empty if neither is given.
    pub gateways: Vec<String>,
    /// The token for them.
    pub token: Option<String>,
    /// The CAs of their certificates.
    pub trust: Trust,
    /// The file of the CA, if it is from the folder of a cluster.
    pub(crate) cluster_ca: Option<PathBuf>,
    /// The file of `--ca-cert`.
    pub(crate) given_ca: Option<PathBuf>,
}

pub(crate) fn path(given: Option<&str>) -> Option<PathBuf> {
    let given = text::setting(given?);
    (!given.is_empty()).then(|| text::at_home(Path::new(given), std::env::home_dir()))
}

/// Whether a value is from a flag, and not from this variable.
fn is_flag(value: &str, variable: &str) -> bool {
    std::env::var(variable).ok().as_deref() != Some(value)
}

impl Authority {
    /// Combines the arguments. A flag wins over a variable. The token in `token_file` of a cluster's folder goes only to that cluster.
    pub(crate) fn aim(
        &self,
        mut gateway: Option<&str>,
        mut given_token: Option<&str>,
        token_file: &str,
    ) -> Outcome<Aim> {
        let (mut ca, has_flag) = (
            self.ca_cert.as_deref(),
            self.cluster
                .as_deref()
                .is_some_and(|dir| is_flag(dir, "CLINCH_CLUSTER")),
        );
        if has_flag {
            gateway = gateway.filter(|value| is_flag(value, "CLINCH_ENDPOINT"));
            given_token = given_token.filter(|value| is_flag(value, "CLINCH_TOKEN"));
            ca = ca.filter(|value| is_flag(value, "CLINCH_CA_CERT"));
        }
        let mut aim = Aim {
            gateways: Vec::from_iter(gateway.map(str::to_owned)),
            token: token(given_token)?,
            trust: Trust::default(),
            cluster_ca: None,
            given_ca: path(ca).map(std::path::absolute).transpose()?,
        };
        let mut to_choose_from = None;
        if let Some(dir) = path(self.cluster.as_deref()) {
            let cluster = Cluster::read(&dir).usage()?;
            match gateway
                .map(|given| cluster.gateway_named(given).ok_or(given))
                .transpose()
            {
                Ok(own) => {
                    to_choose_from = own.is_none().then_some(cluster);
                    aim.gateways = Vec::from_iter(own);
                    aim.token = Some(
                        aim.token
                            .map_or_else(|| read_token(&dir, token_file), Ok)
                            .usage()?,
                    );
                    aim.cluster_ca = Some(std::path::absolute(dir.join(CA))?);
                }
                Err(other) if !has_flag && is_flag(other, "CLINCH_ENDPOINT") => {}
                Err(other) => {
                    return Err(Failure::usage(format!(
                        "{} is no gateway of the cluster in {}: give either --gateway (CLINCH_ENDPOINT) or --cluster (CLINCH_CLUSTER)",
                        text::without_credentials(other),
                        dir.display()
                    )));
                }
            }
        }
        let given = path(ca).map(|file| ("--ca-cert or CLINCH_CA_CERT", file));
        if let Some((source, file)) =
            given.or_else(|| Some(("the CA of the cluster", aim.cluster_ca.clone()?)))
        {
            let read = input::read(&file, input::SETTINGS_MIB).map_err(|error| error.to_string());
            aim.trust = read
                .and_then(|text| Trust::from_pem(&text))
                .map_err(|why| Failure::usage(format!("{source}: {}: {why}", file.display())))?;
        }
        if let Some(cluster) = to_choose_from {
            aim.gateways = cluster.best_gateways(&aim.trust);
        }
        Ok(aim)
    }
}

/// The arguments of commands that ask the cluster and print its answer.
#[derive(Debug, clap::Args)]
pub(crate) struct Common {
    #[command(flatten)]
    pub(crate) remote: Remote,
    /// Print as JSON
    #[arg(long)]
    pub(crate) json: bool,
}

impl Common {
    /// Prints the result of a command, in the form that `--json` chooses.
    pub(crate) fn show(&self, json: &Value, text: &str) -> Outcome {
        print_as(self.json, json, text)
    }
}

impl Remote {
    /// How long the command waits for a response.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Whether a flag or a variable names a gateway or a cluster.
    pub fn is_given(&self) -> bool {
        self.gateway.is_some() || path(self.authority.cluster.as_deref()).is_some()
    }

    /// The flags with which another command reaches the same cluster, without any secret.
    pub(crate) fn address_flags(&self) -> Vec<&str> {
        let gateway = self.gateway.as_deref().filter(|url| !url.contains('@'));
        let given = [
            ("--gateway", "CLINCH_ENDPOINT", gateway),
            ("--cluster", "CLINCH_CLUSTER", self.authority.cluster.as_deref()),
            ("--ca-cert", "CLINCH_CA_CERT", self.authority.ca_cert.as_deref()),
        ];
        let flags = given.into_iter().filter_map(|(flag, variable, value)| {
            Some([flag, value.filter(|value| is_flag(value, variable))?])
        });
        flags.flatten().collect()
    }

    /// Has the base URL of at least one gateway.
    pub fn aim(&self) -> Outcome<Aim> {
        let mut aim = self
            .authority
            .aim(self.gateway.as_deref(), self.token.as_deref(), ADMIN_TOKEN)?;
        match aim.gateways.first_mut() {
            Some(first) => *first = base(first)?,
            None => aim.gateways.push("http://127.0.0.1:6420".to_owned()),
        }
        Ok(aim)
    }

    pub(crate) fn client(&self) -> Outcome<HttpClient> {
        if let Some(client) = self.client.get() {
            return Ok(HttpClient::clone(client));
        }
        let aim = self.aim()?;
        let new =
            HttpClient::trusting(&aim.trust, &aim.gateways[0], aim.token, self.timeout()).for_one_operation();
        Ok(HttpClient::clone(self.client.get_or_init(|| Box::new(new))))
    }
}

/// The given token without quotes and blanks around it; `None` when it is empty.
///
/// # Errors
/// When the token cannot be part of a request. The error does not show the token.
pub(crate) fn token(given: Option<&str>) -> Outcome<Option<String>> {
    let bare = text::setting(given.unwrap_or_default());
    if !bare.chars().any(char::is_control) {
        Ok((!bare.is_empty()).then(|| bare.to_owned()))
    } else {
        Err(Failure::usage(
            "the token (--token or CLINCH_TOKEN) contains a line break or another control character: give only the token",
        ))
    }
}

/// The base URL of a gateway, which may be given as `host:port`.
pub(crate) fn base(gateway: &str) -> Outcome<String> {
    base_in("--gateway", gateway)
}

/// The base URL in the value of this flag.
pub fn base_in(flag: &str, gateway: &str) -> Outcome<String> {
    let gateway = text::setting(gateway).trim_end_matches('/');
    let shown = text::without_credentials(gateway);
    let refused = |why: &str| Failure::usage(format!("{flag} {shown}: {why}"));
    let parts = gateway.split_once("://");
    let url = match parts.map(|(scheme, rest)| (scheme.to_ascii_lowercase(), rest)) {
        Some((scheme, rest)) if scheme == "http" || scheme == "https" => format!("{scheme}://{rest}"),
        Some(_) => return Err(refused("must be http://HOST:PORT or https://HOST:PORT")),
        None => format!("http://{gateway}"),
    };
    let uri: http::Uri = url.parse().map_err(|error| refused(&format!("{error}")))?;
    let host = uri.host().filter(|host| !host.is_empty());
    let host = host.ok_or_else(|| refused("must be http://HOST:PORT"))?;
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    match uri.port_u16() {
        // Not shown: the text in place of the port may be a token.
        None if !authority.ends_with(host) => Err(refused("the port must be a number")),
        _ => Ok(url),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_that_is_refused_is_shown_without_its_token() {
        let refused = base("ftp://default:a-secret@host:1").unwrap_err();
        let text = format!("{:#}", refused.error);
        assert!(
            text.contains("ftp://host:1") && !text.contains("secret"),
            "{text}"
        );
        let refused = base("http://default:a-secret").unwrap_err();
        assert!(!format!("{refused:?}").contains("secret"), "{refused:?}");
    }

    #[test]
    fn token_is_trimmed_and_never_shown() {
        for given in ["sesame", "sesame\r\n", " \"sesame\" ", "\u{feff}sesame"] {
            assert_eq!(
                token(Some(given)).unwrap().as_deref(),
                Some("sesame"),
                "{given:?}"
            );
        }
        assert_eq!(token(Some("\r\n")).unwrap(), None);
        for broken in ["sesame\r\nx: y", "ses\u{1b}same"] {
            let error = token(Some(broken)).unwrap_err();
            let said = format!("{error:?}");
            assert!(said.contains("CLINCH_TOKEN") && !said.contains("same"), "{said}");
        }
    }

    #[test]
    fn a_gateway_is_a_url_or_an_address() {
        assert_eq!(base("127.0.0.1:6420").unwrap(), "http://127.0.0.1:6420");
        assert_eq!(base("http://[::1]:6420").unwrap(), "http://[::1]:6420");
        assert_eq!(base(" HTTP://a:1/\r\n").unwrap(), "http://a:1");
        assert_eq!(base("HTTPS://a").unwrap(), "https://a");
        for bad in ["ftp://a", "", "http://", "a b"] {
            assert!(base(bad).is_err(), "{bad}");
        }
    }
}
