//! The identity of one process: its certificate, its key, and the authorities it trusts.
//!
//! Invariant: the name of a bundle is the one in its certificate, parsed once.

use std::fmt;
use std::net::IpAddr;
use std::path::Path;

use clinch_types::WallMs;
use clinch_types::pem::{self, PemError};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::extensions::GeneralName;

use super::files::{self, names};
use super::name::{end_of, name_in};
use super::{IdentityError, PeerId, SERVER_NAME};

/// A certificate with its key and the authorities to trust. Its `Debug` form does not show the key.
pub struct CertBundle {
    /// The trusted authorities. There are several while an authority is being replaced.
    pub(crate) roots: Vec<CertificateDer<'static>>,
    pub(crate) certificate: CertificateDer<'static>,
    /// Those that follow it in its file. They lead to one of the authorities.
    pub(crate) intermediates: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
    pub(crate) reset_key: Option<[u8; 32]>,
    cluster: String,
    peer: PeerId,
}

impl CertBundle {
    /// Creates a bundle from PEM texts. `roots` may contain several certificates.
    ///
    /// # Errors
    /// When a text is not PEM of the expected kind, or the certificate contains no Clinch name.
    pub fn from_pem(roots: &str, certificate: &str, key: &str) -> Result<Self, IdentityError> {
        let bad = |what: &'static str| {
            move |error: PemError| IdentityError::Certificate {
                reason: format!("{what}: {error}"),
            }
        };
        let roots = pem::certificates(roots.as_bytes()).map_err(bad("authorities"))?;
        let certificate = pem::certificates(certificate.as_bytes()).map_err(bad("certificate"))?;
        let key = pem::private_key(key.as_bytes()).map_err(bad("private key"))?;
        Self::new(roots, certificate, key)
    }

    /// `chain` begins with the peer's own certificate.
    pub(super) fn new(
        roots: Vec<CertificateDer<'static>>,
        mut chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Self, IdentityError> {
        let certificate = chain.remove(0);
        let (cluster, peer) = name_in(&certificate)?;
        Ok(Self {
            roots,
            certificate,
            intermediates: chain,
            key,
            reset_key: None,
            cluster,
            peer,
        })
    }

    /// Reads `ca.pem`, `<peer>.pem` and `<peer>.key` from a directory.
    ///
    /// # Errors
    /// When a file is missing or invalid, or the certificate names another peer.
    pub fn load(dir: &Path, peer: &PeerId) -> Result<Self, IdentityError> {
        let (certificate, key) = names(peer);
        let bundle = Self::load_files(&dir.join(files::CA), &dir.join(certificate), &dir.join(key))?;
        if bundle.peer != *peer {
            return Err(IdentityError::Certificate {
                reason: format!("it names {}, not {peer}", bundle.peer),
            });
        }
        Ok(bundle)
    }

    /// Reads a bundle from three PEM files.
    ///
    /// # Errors
    /// When a file is missing or invalid.
    pub fn load_files(roots: &Path, certificate: &Path, key: &Path) -> Result<Self, IdentityError> {
        let (roots, certificate) = (files::certificates(roots)?, files::certificates(certificate)?);
        Self::new(roots, certificate, files::private_key(key)?)
    }

    /// Writes `ca.pem`, `<peer>.pem` and `<peer>.key` (mode 0600) to a directory. Creates the directory if it is
    /// missing. Authorities of the same cluster that are in `ca.pem` stay there.
    ///
    /// # Errors
    /// When a file cannot be written.
    pub fn save(&self, dir: &Path) -> Result<(), IdentityError> {
        let (certificate, key) = names(&self.peer);
        files::make_dir(dir)?;
        files::add_authorities(dir, &self.roots)?;
        files::write(
            &dir.join(key),
            &files::to_pem(key_label(&self.key), self.key.secret_der()),
            files::SECRET,
        )?;
        files::write(
            &dir.join(certificate),
            &String::from_iter(self.chain().iter().map(|one| files::to_pem("CERTIFICATE", one))),
            files::PUBLIC,
        )
    }

    /// Sets the [`reset_key`](crate::reset_key) of earlier runs, which may have had another private key.
    #[must_use]
    pub fn with_reset_key(self, key: [u8; 32]) -> Self {
        Self {
            reset_key: Some(key),
            ..self
        }
    }

    /// The certificates that peers are sent.
    pub(crate) fn chain(&self) -> Vec<CertificateDer<'static>> {
        [std::slice::from_ref(&self.certificate), &self.intermediates].concat()
    }

    /// When the certificate expires.
    pub fn end(&self) -> WallMs {
        // The certificate was parsed before.
        WallMs(end_of(&self.certificate).unwrap_or(0).saturating_mul(1000))
    }

    /// The host names and IP addresses for which the certificate was issued.
    pub fn hosts(&self) -> Vec<String> {
        let parsed = x509_parser::parse_x509_certificate(&self.certificate).ok();
        let names = parsed
            .as_ref()
            .and_then(|(_, parsed)| parsed.subject_alternative_name().ok()?);
        let host = |name: &GeneralName<'_>| match *name {
            GeneralName::DNSName(name) if name != SERVER_NAME => Some(name.to_owned()),
            GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
            GeneralName::IPAddress(bytes) => Some(IpAddr::from(*bytes.first_chunk::<16>()?).to_string()),
            _ => None,
        };
        names
            .iter()
            .flat_map(|names| &names.value.general_names)
            .filter_map(host)
            .collect()
    }

    /// Whether both have the same certificates and the same authorities.
    pub fn is_same(&self, other: &Self) -> bool {
        self.chain() == other.chain() && self.roots == other.roots && self.key == other.key
    }

    /// The peer that the certificate names.
    pub fn peer(&self) -> &PeerId {
        &self.peer
    }

    /// The cluster it belongs to.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }
}

fn key_label(key: &PrivateKeyDer<'_>) -> &'static str {
    match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        // The enum is not exhaustive. Clinch itself creates PKCS#8 keys.
        _ => "PRIVATE KEY",
    }
}

impl Clone for CertBundle {
    fn clone(&self) -> Self {
        Self {
            roots: self.roots.clone(),
            certificate: self.certificate.clone(),
            intermediates: self.intermediates.clone(),
            key: self.key.clone_key(),
            reset_key: self.reset_key,
            cluster: self.cluster.clone(),
            peer: self.peer.clone(),
        }
    }
}

impl fmt::Debug for CertBundle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertBundle")
            .field("cluster", &self.cluster)
            .field("peer", &self.peer)
            .finish_non_exhaustive()
    }
}
