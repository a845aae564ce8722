//! The client of the commands for a running cluster: it uses the gateway of any node.

use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use clinch_client::{HttpClient, Trust};
use clinch_types::text;

use super::exit::{Failure, Outcome};

/// Arguments to reach the cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct Remote {
    /// Gateway of any node
    #[arg(
        long,
        value_name = "URL",
        env = "CLINCH_ENDPOINT",
        hide_env_values = true,
        default_value = "http://127.0.0.1:6420"
    )]
    gateway: String,
    /// Token, if the gateway requires one
    #[arg(long, value_name = "TOKEN", env = "CLINCH_TOKEN", hide_env_values = true)]
    token: Option<String>,
    #[command(flatten)]
    authority: Authority,
    /// Seconds to wait for a response; a gateway says after 75 why a call has no answer
    #[arg(long, value_name = "SECONDS", default_value_t = 80, value_parser = clap::value_parser!(u64).range(1..=3600))]
    timeout: u64,
    /// The client of all requests of the command.
    #[arg(skip)]
    client: OnceLock<Box<HttpClient>>,
}

/// The argument for a gateway whose certificate the system does not trust.
#[derive(Debug, clap::Args)]
pub(crate) struct Authority {
    /// Authorities of an https gateway (PEM), instead of those of the system
    #[arg(long, value_name = "FILE", env = "CLINCH_CA_CERT", hide_env_values = true)]
    ca_cert: Option<String>,
}

impl Authority {
    /// The file, if one is given.
    fn file(&self) -> Option<std::path::PathBuf> {
        let given = text::setting(self.ca_cert.as_deref()?);
        let home = std::env::var_os("HOME").map(Into::into);
        (!given.is_empty()).then(|| text::at_home(Path::new(given), home))
    }

    /// Reads the file.
    pub(crate) fn trust(&self) -> Outcome<Trust> {
        let Some(file) = self.file() else {
            return Ok(Trust::default());
        };
        let read = std::fs::read(&file).map_err(|error| error.to_string());
        read.and_then(|text| Trust::from_pem(&text))
            .map_err(|why| Failure::usage(format!("--ca-cert or CLINCH_CA_CERT: {}: {why}", file.display())))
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

impl Remote {
    /// How long the command waits for a response.
    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout)
    }

    pub(crate) fn client(&self) -> Outcome<HttpClient> {
        let (base, token) = (base(&self.gateway)?, token(self.token.as_deref())?);
        let (trust, timeout) = (self.authority.trust()?, self.timeout());
        let new = || HttpClient::trusting(&trust, &base, token, timeout).for_one_operation();
        Ok(HttpClient::clone(self.client.get_or_init(|| Box::new(new()))))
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
    let gateway = text::setting(gateway).trim_end_matches('/');
    let shown = text::without_credentials(gateway);
    let refused = |why: &str| Failure::usage(format!("--gateway {shown}: {why}"));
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
