//! Which certificates of gateways an HTTPS client accepts.
//!
//! Invariant: the host name and the dates are always checked. No setting turns that off.
//! Not here: the certificates of nodes and Rust clients (`clinch-transport`).

use std::sync::Arc;

use clinch_types::pem;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

/// The authorities whose certificates a client accepts. Default: those of the system.
#[derive(Debug, Clone, Default)]
pub struct Trust(Option<Arc<[CertificateDer<'static>]>>);

impl Trust {
    /// The authorities in a PEM text, and no others. A self-signed certificate is its own authority.
    ///
    /// # Errors
    /// Why the text has no certificate that can be used.
    pub fn from_pem(text: &[u8]) -> Result<Self, String> {
        let certificates = pem::certificates(text).map_err(|error| error.to_string())?;
        match RootCertStore::empty().add_parsable_certificates(certificates.iter().cloned()) {
            (_, 0) => Ok(Self(Some(certificates.into()))),
            _ => Err("a certificate in it does not parse".to_owned()),
        }
    }

    /// Connects to the server at this URL. Only for `https` does it read the authorities of the system.
    #[doc(hidden)]
    pub fn connector(&self, url: &str) -> HttpsConnector<HttpConnector> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let builder = HttpsConnectorBuilder::new().with_tls_config(self.tls_config(url));
        builder.https_or_http().enable_http1().wrap_connector(tcp)
    }

    /// The TLS settings of [`Trust::connector`].
    #[doc(hidden)]
    pub fn tls_config(&self, url: &str) -> ClientConfig {
        let is_secure = url
            .get(..6)
            .is_some_and(|scheme| scheme.eq_ignore_ascii_case("https:"));
        let trusted = match &self.0 {
            Some(own) => own.clone(),
            None if is_secure => rustls_native_certs::load_native_certs().certs.into(),
            None => Arc::default(),
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        #[expect(deprecated, reason = "see `rustls` in Cargo.toml")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier = Verifier {
            trusted,
            roots,
            algorithms: provider.signature_verification_algorithms,
        };
        ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the provider has the default versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth()
    }
}

/// The usual checks, with one exception: a server may present a trusted certificate itself, even if that is marked as an authority.
/// `openssl req -x509` makes such certificates, and curl accepts them.
#[derive(Debug)]
struct Verifier {
    trusted: Arc<[CertificateDer<'static>]>,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        match verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            self.algorithms.all,
        ) {
            // The dates are checked before this mark.
            Err(error) if format!("{error:?}").contains("CaUsedAsEndEntity") => {
                if !self.trusted.iter().any(|trusted| trusted[..] == certificate[..]) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
            }
            other => other?,
        }
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Adds the remedy to the text of a failed connection, if TLS has a usual cause for it.
pub(crate) fn with_tls_advice(reason: String, error: &(dyn std::error::Error + 'static)) -> String {
    // The `source` of an I/O error skips the error that it wraps.
    let mut causes = std::iter::successors(Some(error), |&error| {
        match error.downcast_ref::<std::io::Error>() {
            Some(io) => Some(io.get_ref()?),
            None => error.source(),
        }
    });
    let cause = causes.find_map(|cause| cause.downcast_ref::<Error>());
    if let Some(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) =
        cause
    {
        format!(
            "{reason}. No trusted authority has issued the certificate of the gateway: give a command the file of that authority with \
             --ca-cert or CLINCH_CA_CERT"
        )
    } else if let Some(Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)) = cause {
        format!("{reason}. This port does not speak TLS: use http://")
    } else {
        reason
    }
}
