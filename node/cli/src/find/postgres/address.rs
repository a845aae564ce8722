//! Where PostgreSQL is, and how its certificate is checked.
//!
//! Invariant: no error quotes the URL, because any part of a mistyped one may be the password. Only `sslmode=disable` and a Unix socket
//! connect without a verified certificate.

use std::path::Path;
use std::time::Duration;

use clinch_client::Trust;
use clinch_server::internal::input;
use clinch_types::text;
use percent_encoding::percent_decode_str;
use tokio_postgres::config::{Host, SslMode};
use tokio_postgres::{Client, Config};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::Stop;
use crate::exit::{Failure, Kind, Outcome};

const VARIABLE: &str = "CLINCH_POSTGRES_URL";
const FORM: &str = "postgres://USER:PASSWORD@HOST:PORT/DATABASE";
/// Parameters of the URL replace these. With them, a server that has vanished is noticed within 30 s.
const DEFAULTS: &str = "application_name=clinch&connect_timeout=10&keepalives_idle=10&keepalives_interval=5&tcp_user_timeout=30000";
/// For all hosts, with TLS and the login. `connect_timeout` covers only the socket.
const CONNECT_MAX: Duration = Duration::from_secs(60);

pub(super) struct Address {
    config: Config,
    trust: Trust,
}

fn wrong(why: &str) -> Failure {
    Failure::usage(format!("{VARIABLE} {why}"))
}

/// The failure of the first connection, with the remedies.
pub(super) fn first_failure(why: &str) -> Failure {
    let mut text = format!("the server of {VARIABLE} cannot be used: {why}");
    if why.contains("TLS") {
        text += ". Add the parameter sslrootcert=FILE for a CA of your own, or sslmode=disable to connect without TLS";
    }
    let (kind, error) = (Kind::Unavailable, anyhow::Error::msg(text));
    Failure { kind, error }
}

fn trust_in(file: &str) -> Outcome<Trust> {
    let read = input::read(Path::new(file), input::SETTINGS_MIB).map_err(|error| error.to_string());
    read.and_then(|pem| Trust::from_pem(&pem))
        .map_err(|why| wrong(&format!("has an sslrootcert that cannot be used: {why}")))
}

impl Address {
    pub(super) fn of_this_process() -> Outcome<Self> {
        Self::parse(text::setting(&std::env::var(VARIABLE).unwrap_or_default()))
    }

    fn parse(url: &str) -> Outcome<Self> {
        let Some(("postgres" | "postgresql", rest)) = url.split_once("://") else {
            return Err(wrong(&format!("must be set to {FORM} for --into")));
        };
        // The library would take a part of the password for the host, or a parameter for the user.
        let login = rest.rsplit_once('@').map_or("", |(login, _)| login);
        if login.contains(['@', '/', '?']) {
            return Err(wrong(
                "is ambiguous: write @ / ? in a user, password or parameter as %40 %2F %3F",
            ));
        }
        // The library knows neither `verify-full` nor `sslrootcert`.
        let (base, parameters) = url.split_once('?').unwrap_or((url, ""));
        let (mut others, mut mode, mut trust) = (vec![DEFAULTS], SslMode::Require, Trust::default());
        for parameter in parameters.split('&').filter(|parameter| !parameter.is_empty()) {
            let decoded = percent_decode_str(parameter).decode_utf8_lossy();
            match decoded.split_once('=') {
                Some(("sslmode", "disable")) => mode = SslMode::Disable,
                Some(("sslmode", "require" | "verify-ca" | "verify-full")) => mode = SslMode::Require,
                Some(("sslmode", _)) => return Err(wrong("needs sslmode=verify-full, or sslmode=disable")),
                Some(("sslrootcert", "system")) => trust = Trust::default(),
                Some(("sslrootcert", file)) => trust = trust_in(file)?,
                _ => others.push(parameter),
            }
        }
        let mut config = format!("{base}?{}", others.join("&")).parse::<Config>().map_err(|_| {
            wrong(&format!(
                "has a wrong port, or a parameter that is wrong or not supported, such as sslcert: its form is {FORM}"
            ))
        })?;
        let has_name = config.get_hosts().iter().any(|host| matches!(host, Host::Tcp(_)));
        let is_tcp = has_name || !config.get_hostaddrs().is_empty();
        config.ssl_mode(if is_tcp { mode } else { SslMode::Disable });
        Ok(Self { config, trust })
    }

    pub(super) async fn connect(&self) -> Result<Client, Stop> {
        let mut tls = self.trust.tls_config("https:");
        tls.alpn_protocols = vec![b"postgresql".to_vec()];
        let connecting = Box::pin(self.config.connect(MakeRustlsConnect::new(tls)));
        let connected = tokio::time::timeout(CONNECT_MAX, connecting).await;
        let (client, connection) = connected.map_err(|_| Stop::Away("it does not answer".to_owned()))??;
        // It ends with the client, whose requests fail if it ends earlier.
        tokio::spawn(connection);
        Ok(client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_is_required_unless_it_is_disabled_or_the_socket_is_local() {
        for (rest, mode) in [
            ("a:b@localhost/c", SslMode::Require),
            (
                "localhost?sslmode=verify-full&sslrootcert=system&",
                SslMode::Require,
            ),
            ("localhost?sslmode=require&application_name=a", SslMode::Require),
            ("?hostaddr=127.0.0.1", SslMode::Require),
            ("localhost/c?sslmode=disable", SslMode::Disable),
            ("/c?host=/run/postgresql", SslMode::Disable),
        ] {
            let address = Address::parse(&format!("postgres://{rest}")).unwrap();
            assert_eq!(address.config.get_ssl_mode(), mode, "{rest}");
        }
    }

    #[test]
    fn a_url_that_is_refused_is_not_quoted() {
        for url in [
            "host=localhost password=sesame",
            "sesame://localhost",
            "postgres://a:sesame",
            "postgres://a:b@sesame@localhost",
            "postgres://a:b?sesame=c@localhost",
            "postgres://localhost?password=sesame@localhost",
            "postgres://localhost?password=a&sesame=b",
            "postgres://a:sesame@localhost?sslmode=prefer",
            "postgres://a:sesame@localhost?sslrootcert=no-such-file",
        ] {
            let said = format!("{:#}", Address::parse(url).err().expect(url).error);
            assert!(said.contains(VARIABLE) && !said.contains("sesame"), "{said}");
        }
    }
}
