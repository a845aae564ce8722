//! Files with certificates and keys.
//!
//! Invariant: others can never read a secret, not even for a moment: the file is created with its final mode. A file is
//! replaced completely or not at all.

use std::fs;
use std::io::Write;
use std::path::Path;

use ::pem::{EncodeConfig, LineEnding, Pem, encode_config};
use clinch_types::pem::{self, PemError};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use super::ca::SUBJECT_PREFIX;
use super::{IdentityError, PeerId};

/// The authority's certificate.
pub(super) const CA: &str = "ca.pem";
/// The authority's key.
pub(super) const CA_KEY: &str = "ca.key";
/// Mode of certificates.
pub(super) const PUBLIC: u32 = 0o644;
/// Mode of keys.
pub(super) const SECRET: u32 = 0o600;

/// File names of a peer's certificate and key.
pub(super) fn names(peer: &PeerId) -> (String, String) {
    let stem = match peer {
        PeerId::Node(id) => format!("node-{}", id.0),
        PeerId::Client(name) => format!("client-{name}"),
    };
    (format!("{stem}.pem"), format!("{stem}.key"))
}

fn failed(path: &Path) -> impl FnOnce(std::io::Error) -> IdentityError + '_ {
    |source| IdentityError::File {
        path: path.display().to_string(),
        source,
    }
}

pub(super) fn make_dir(dir: &Path) -> Result<(), IdentityError> {
    fs::create_dir_all(dir).map_err(failed(dir))
}

/// Reads the certificates in a file, at least one.
pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    pem::certificates(&fs::read(path).map_err(failed(path))?).map_err(unusable(path))
}

/// Adds authorities to `ca.pem` of a directory. While an authority is being replaced, the file has two. Those of other
/// clusters are deleted, and those that Clinch has not created stay.
pub(super) fn add_authorities(dir: &Path, new: &[CertificateDer<'static>]) -> Result<(), IdentityError> {
    let path = dir.join(CA);
    let mut all = if path.exists() {
        certificates(&path)?
    } else {
        Vec::new()
    };
    let name = |authority: &CertificateDer<'_>| {
        let (_, parsed) = x509_parser::parse_x509_certificate(authority).ok()?;
        Some(parsed.subject().to_string())
    };
    let is_foreign = |old: &CertificateDer<'_>| name(old).is_some_and(|name| !name.contains(SUBJECT_PREFIX));
    all.retain(|old| is_foreign(old) || new.iter().any(|new| name(new) == name(old)));
    for authority in new {
        if !all.contains(authority) {
            all.push(authority.clone());
        }
    }
    let text: String = all
        .iter()
        .map(|authority| to_pem("CERTIFICATE", authority))
        .collect();
    write(&path, &text, PUBLIC)
}

/// Reads the private key in a file.
pub(super) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, IdentityError> {
    pem::private_key(&fs::read(path).map_err(failed(path))?).map_err(unusable(path))
}

fn unusable(path: &Path) -> impl FnOnce(PemError) -> IdentityError + '_ {
    |error| failed(path)(std::io::Error::new(std::io::ErrorKind::InvalidData, error))
}

/// Replaces a file atomically. The new file has its final mode from the start.
pub(super) fn write(path: &Path, text: &str, mode: u32) -> Result<(), IdentityError> {
    let written = (|| {
        let mut builder = tempfile::Builder::new();
        #[cfg(unix)]
        builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(mode));
        #[cfg(not(unix))]
        let _ = mode;
        let mut file = builder.tempfile_in(path.parent().unwrap_or(path))?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(())
    })();
    written.map_err(failed(path))
}

/// Encodes DER bytes as PEM text.
pub(super) fn to_pem(label: &str, der: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    encode_config(&Pem::new(label, der), config)
}
