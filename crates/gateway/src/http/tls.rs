//! TLS on the port of the gateway: HTTP/2 and HTTP/1.1 by ALPN, as browsers need them.
//!
//! Invariant: with a certificate, only clients on this machine may speak plain HTTP, so that local tools go on working.
//! A client from elsewhere that does so gets an error, unless it sends a probe, as Kubernetes does.
//! Not here: TLS between nodes (`transport`), which has its own certificates.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clinch_types::{WallMs, pem};
use parking_lot::RwLock;
use rustls_pki_types::CertificateDer;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::{self, ServerConfig};
use x509_parser::time::ASN1Time;

use super::write_timeout::WriteTimeout;
use crate::config::GatewayConfig;

/// First byte of every TLS connection. No HTTP method begins with it.
const HANDSHAKE: u8 = 0x16;

/// Why TLS cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file is missing, or has no certificate or key in PEM.
    #[error("{}: {reason}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Why it cannot be used.
        reason: String,
    },
    /// The certificate and the key do not match, or one of them cannot be used.
    #[error("the gateway's certificate {} and key {} are refused: {reason}", cert.display(), key.display())]
    Pair {
        /// File of the certificates.
        cert: PathBuf,
        /// File of the key.
        key: PathBuf,
        /// The cause.
        reason: String,
    },
}

/// TLS for [`serve`](crate::serve), ready to accept. Its clones share the certificate.
#[derive(Clone)]
pub struct Tls(Arc<RwLock<Arc<Loaded>>>);

/// What the files had when they were read.
struct Loaded {
    acceptor: TlsAcceptor,
    chain: Vec<CertificateDer<'static>>,
    /// File of the certificates.
    cert: PathBuf,
    /// Start and end of the time in which all of them are valid.
    validity: (ASN1Time, ASN1Time),
}

impl Tls {
    /// Reads the files of a configuration; `None` when it names none. Expired certificates are accepted: see
    /// [`Tls::valid_for`].
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn load(config: &GatewayConfig) -> Result<Option<Self>, TlsError> {
        let (Some(cert), Some(key)) = (&config.cert, &config.key) else {
            return Ok(None);
        };
        let read = |path: &PathBuf| std::fs::read(path).map_err(|error| unusable(path, &error));
        let chain = pem::certificates(&read(cert)?).map_err(|error| unusable(cert, &error))?;
        let validity = validity(&chain).map_err(|error| unusable(cert, &error))?;
        let secret = pem::private_key(&read(key)?).map_err(|error| unusable(key, &error))?;
        let refused = |error: rustls::Error| TlsError::Pair {
            cert: cert.clone(),
            key: key.clone(),
            reason: match error {
                rustls::Error::InconsistentKeys(_) => {
                    "the key is not that of the first certificate".to_owned()
                }
                error => error.to_string(),
            },
        };
        #[expect(deprecated, reason = "see `rustls` in Cargo.toml")]
        let mut server = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(refused)?
            .with_no_client_auth()
            .with_single_cert(chain.clone(), secret)
            .map_err(refused)?;
        // Browsers open WebSockets over HTTP/1.1 on a second connection, so both protocols are always offered.
        server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let loaded = Loaded {
            acceptor: TlsAcceptor::from(Arc::new(server)),
            chain,
            cert: cert.clone(),
            validity,
        };
        Ok(Some(Self(Arc::new(RwLock::new(Arc::new(loaded))))))
    }

    fn loaded(&self) -> Arc<Loaded> {
        self.0.read().clone()
    }

    /// Whether both have the same certificates.
    pub fn is_same(&self, other: &Self) -> bool {
        self.loaded().chain == other.loaded().chain
    }

    /// Presents the certificate of `new` to all new connections. Open connections stay.
    pub fn replace(&self, new: &Self) {
        let new = new.loaded();
        *self.0.write() = new;
    }

    /// When the first of the certificates expires.
    pub fn end(&self) -> WallMs {
        let seconds = u64::try_from(self.loaded().validity.1.timestamp()).unwrap_or(0);
        WallMs(seconds.saturating_mul(1000))
    }

    /// How long the certificates stay valid from this time on.
    ///
    /// # Errors
    /// When one has expired, or is not valid yet.
    pub fn valid_for(&self, now: WallMs) -> Result<Duration, TlsError> {
        let loaded = self.loaded();
        let (from, until) = &loaded.validity;
        let now = i64::try_from(now.0 / 1000).unwrap_or(i64::MAX);
        if now < from.timestamp() {
            return Err(unusable(
                &loaded.cert,
                &format!("the certificate is not valid yet: it begins at {from}"),
            ));
        }
        let left = u64::try_from(until.timestamp() - now);
        let expired = |_| {
            unusable(
                &loaded.cert,
                &format!("the certificate has expired at {until}: clients refuse it"),
            )
        };
        left.map(Duration::from_secs).map_err(expired)
    }

    /// Detects from the first byte whether the client speaks TLS or plain HTTP, and does the TLS handshake. `Err` when
    /// the connection cannot be served.
    pub(crate) async fn accept(&self, stream: WriteTimeout<TcpStream>) -> io::Result<Accepted> {
        let mut first = [0];
        if stream.get_ref().peek(&mut first).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if first[0] == HANDSHAKE {
            let stream = self.loaded().acceptor.accept(stream).await?;
            return Ok(Accepted::Tls(Box::new(stream)));
        }
        // On an IPv6 listener, a client on this machine may have the address ::ffff:127.0.0.1.
        if stream.get_ref().peer_addr()?.ip().to_canonical().is_loopback() {
            return Ok(Accepted::Plain(stream));
        }
        Ok(Accepted::PlainFromElsewhere(stream))
    }
}

/// A connection whose protocol is known.
pub(crate) enum Accepted {
    Plain(WriteTimeout<TcpStream>),
    /// Only probes may be answered.
    PlainFromElsewhere(WriteTimeout<TcpStream>),
    Tls(Box<tokio_rustls::server::TlsStream<WriteTimeout<TcpStream>>>),
}

/// Start and end of the time in which all certificates are valid: that of the server, and those of its authorities.
fn validity(chain: &[CertificateDer<'_>]) -> Result<(ASN1Time, ASN1Time), &'static str> {
    let mut common: Option<(ASN1Time, ASN1Time)> = None;
    for certificate in chain {
        let parsed = x509_parser::parse_x509_certificate(certificate);
        let (_, parsed) = parsed.map_err(|_| "a certificate in it does not parse")?;
        let (from, until) = (parsed.validity().not_before, parsed.validity().not_after);
        common = Some(common.map_or((from, until), |(begin, end)| (begin.max(from), end.min(until))));
    }
    common.ok_or("there is no certificate in it")
}

fn unusable(path: &Path, reason: &dyn std::fmt::Display) -> TlsError {
    TlsError::File {
        path: path.to_owned(),
        reason: reason.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_a_certificate_is_named() {
        let config = GatewayConfig {
            cert: Some("/nowhere/gateway.pem".into()),
            key: Some("/nowhere/gateway.key".into()),
            ..GatewayConfig::default()
        };
        let error = Tls::load(&config)
            .err()
            .map(|e| e.to_string())
            .unwrap_or_default();
        assert!(error.contains("/nowhere/gateway.pem"), "{error}");
        assert!(Tls::load(&GatewayConfig::default()).unwrap().is_none());
    }

    #[test]
    fn a_certificate_that_clients_refuse_is_named_and_served() {
        let dir = tempfile::tempdir().unwrap();
        let (cert, key) = (dir.path().join("a.pem"), dir.path().join("a.key"));
        let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        params.not_after = rcgen::date_time_ymd(2021, 1, 1);
        let pair = rcgen::KeyPair::generate().unwrap();
        // With the byte order mark that some editors write.
        std::fs::write(
            &cert,
            format!("\u{feff}{}", params.self_signed(&pair).unwrap().pem()),
        )
        .unwrap();
        std::fs::write(&key, pair.serialize_pem()).unwrap();
        let config = GatewayConfig {
            cert: Some(cert.clone()),
            key: Some(key.clone()),
            ..GatewayConfig::default()
        };
        let tls = Tls::load(&config).unwrap().unwrap();
        let year = |year: u64| WallMs((year - 1970) * 31_557_600_000);
        assert!(
            tls.valid_for(WallMs(year(2020).0 + 86_400_000)).unwrap() > Duration::from_secs(300 * 86_400)
        );
        for (at, cause) in [(year(2019), "not valid yet"), (year(2026), "expired at Jan  1")] {
            let error = tls.valid_for(at).unwrap_err().to_string();
            assert!(error.contains(cause) && error.contains("a.pem"), "{error}");
        }
        std::fs::write(&key, rcgen::KeyPair::generate().unwrap().serialize_pem()).unwrap();
        let error = Tls::load(&config).err().unwrap().to_string();
        assert!(error.contains("not that of the first certificate"), "{error}");
    }
}
