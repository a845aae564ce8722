//! The cluster's certificate authority.
//!
//! Invariant: the authority's key never leaves the directory it is saved in. Every certificate it issues contains one
//! name, in the authority's own cluster. No certificate is valid for longer than the authority.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use clinch_types::{NodeId, WallMs};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, SignatureAlgorithm, string::Ia5String,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use super::name::{check_name, uri};
use super::{CertBundle, IdentityError, PeerId, SERVER_NAME, files};

/// The kind of new keys. With the library's default, P-384, each handshake takes milliseconds of both ends.
const KEY_KIND: &SignatureAlgorithm = &PKCS_ECDSA_P256_SHA256;
/// Validity of an authority: ten years.
const LIFE: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// How far other clocks may be behind the clock that created the authority: one day.
const CLOCK_SKEW_MS: u64 = 24 * 3600 * 1000;
/// Separates the fixed words in the authority's subject from the cluster's name.
pub(super) const SUBJECT_PREFIX: &str = "clinch authority of ";

/// A certificate authority for one cluster. Its `Debug` form does not show the key.
pub struct ClusterCa {
    cluster: String,
    /// All authorities of its `ca.pem`. Its certificates trust them, too.
    trusted: Vec<CertificateDer<'static>>,
    issuer: Issuer<'static, KeyPair>,
    /// Start and end of the validity of its certificates, in seconds since 1970.
    validity: (i64, i64),
}

impl std::fmt::Debug for ClusterCa {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterCa")
            .field("cluster", &self.cluster)
            .finish_non_exhaustive()
    }
}

impl ClusterCa {
    /// Creates a new authority, valid from one day before `now` for ten years.
    ///
    /// # Errors
    /// When the name cannot be used in certificates.
    pub fn generate(cluster: &str, now: WallMs) -> Result<Self, IdentityError> {
        check_name("cluster", cluster)?;
        let from = i64::try_from(now.0.saturating_sub(CLOCK_SKEW_MS) / 1000).unwrap_or(i64::MAX);
        let validity = (from, from.saturating_add(LIFE.as_secs() as i64));
        let key = KeyPair::generate_for(KEY_KIND)?;
        let mut params = params(validity, &format!("{SUBJECT_PREFIX}{cluster}"))?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key)?.der().clone();
        Self::new(certificate, key)
    }

    fn new(certificate: CertificateDer<'static>, key: KeyPair) -> Result<Self, IdentityError> {
        let bad = |reason: String| IdentityError::Certificate { reason };
        let (cluster, validity) = {
            let (_, parsed) = x509_parser::parse_x509_certificate(&certificate)
                .map_err(|e| bad(format!("the authority's does not parse: {e}")))?;
            if parsed.public_key().subject_public_key.data.as_ref() != key.public_key_raw() {
                return Err(bad(
                    "the authority's key belongs to another certificate: put the `ca.key` of an authority in `ca.pem` beside it".to_owned()
                ));
            }
            let cluster = parsed
                .subject()
                .iter_common_name()
                .find_map(|name| name.as_str().ok()?.strip_prefix(SUBJECT_PREFIX))
                .ok_or_else(|| bad("it is not the certificate of a Clinch authority".to_owned()))?;
            check_name("cluster", cluster)?;
            let validity = parsed.validity();
            (
                cluster.to_owned(),
                (validity.not_before.timestamp(), validity.not_after.timestamp()),
            )
        };
        let issuer = Issuer::from_ca_cert_der(&certificate, key)?;
        Ok(Self {
            cluster,
            trusted: vec![certificate],
            issuer,
            validity,
        })
    }

    /// Reads `ca.pem` and `ca.key` from a directory. Of several authorities, it takes the one with this key.
    ///
    /// # Errors
    /// When a file is missing or invalid.
    pub fn load(dir: &Path) -> Result<Self, IdentityError> {
        let trusted = files::certificates(&dir.join(files::CA))?;
        let key = KeyPair::try_from(&files::private_key(&dir.join(files::CA_KEY))?)?;
        let fits = |certificate: &&CertificateDer<'static>| {
            let parsed = x509_parser::parse_x509_certificate(certificate);
            parsed.is_ok_and(|(_, parsed)| {
                parsed.public_key().subject_public_key.data.as_ref() == key.public_key_raw()
            })
        };
        let own = trusted.iter().find(fits).unwrap_or(&trusted[0]).clone();
        Ok(Self {
            trusted,
            ..Self::new(own, key)?
        })
    }

    /// The same authority, whose certificates expire at this time, or with the authority if that is earlier.
    #[must_use]
    pub fn until(mut self, end: WallMs) -> Self {
        self.validity.1 = self
            .validity
            .1
            .min(i64::try_from(end.0 / 1000).unwrap_or(i64::MAX));
        self
    }

    /// The same authority, whose certificates are valid from one day before `now`. Some clients limit the whole period of validity.
    #[must_use]
    pub fn since(mut self, now: WallMs) -> Self {
        let from = i64::try_from(now.0.saturating_sub(CLOCK_SKEW_MS) / 1000).unwrap_or(i64::MAX);
        if (self.validity.0..self.validity.1).contains(&from) {
            self.validity.0 = from;
        }
        self
    }

    /// Whether `ca.pem` of a directory lacks one of the authorities that this one trusts, and has only later ones of the same cluster.
    pub fn is_replaced_in(&self, dir: &Path) -> bool {
        let subject = format!("CN={SUBJECT_PREFIX}{}", self.cluster);
        let oldest = |all: &[CertificateDer<'static>]| {
            let starts = all.iter().filter_map(|authority| {
                let (_, parsed) = x509_parser::parse_x509_certificate(authority).ok()?;
                (parsed.subject().to_string() == subject).then(|| parsed.validity().not_before.timestamp())
            });
            starts.min()
        };
        oldest(&self.trusted) < oldest(&files::certificates(&dir.join(files::CA)).unwrap_or_default())
    }

    /// Writes `ca.pem` and `ca.key` (mode 0600) to a directory. Creates the directory if it is missing.
    ///
    /// # Errors
    /// When a file cannot be written, or the directory already contains the key of another authority.
    pub fn save(&self, dir: &Path) -> Result<(), IdentityError> {
        files::make_dir(dir)?;
        let key = dir.join(files::CA_KEY);
        // Overwriting an authority would lock out every member of its cluster permanently.
        match files::private_key(&key) {
            Ok(there) if there.secret_der() == self.issuer.key().serialize_der() => {}
            Err(IdentityError::File { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {}
            Ok(_) | Err(_) => {
                let source =
                    std::io::Error::new(std::io::ErrorKind::AlreadyExists, "holds another authority's key");
                return Err(IdentityError::File {
                    path: key.display().to_string(),
                    source,
                });
            }
        }
        files::write(&key, &self.issuer.key().serialize_pem(), files::SECRET)?;
        files::add_authorities(dir, &self.trusted)
    }

    /// The cluster it belongs to.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Issues a certificate for a node. `hosts` (host names or IP addresses) are recorded in it; peers do not check
    /// them.
    ///
    /// # Errors
    /// When a host is neither a host name nor an IP address.
    pub fn issue_node(&self, node: NodeId, hosts: &[String]) -> Result<CertBundle, IdentityError> {
        self.issue(&PeerId::Node(node), hosts)
    }

    /// Issues a certificate for a client or tool.
    ///
    /// # Errors
    /// When the name cannot be used in certificates.
    pub fn issue_client(&self, name: &str) -> Result<CertBundle, IdentityError> {
        check_name("client", name)?;
        self.issue(&PeerId::Client(name.to_owned()), &[])
    }

    fn issue(&self, peer: &PeerId, hosts: &[String]) -> Result<CertBundle, IdentityError> {
        let mut params = params(self.validity, &peer.to_string())?;
        params.subject_alt_names = vec![
            SanType::URI(Ia5String::try_from(uri(&self.cluster, peer))?),
            SanType::DnsName(Ia5String::try_from(SERVER_NAME)?),
        ];
        for host in hosts {
            params.subject_alt_names.push(host_name(host)?);
        }
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match peer {
            PeerId::Node(_) => vec![
                ExtendedKeyUsagePurpose::ServerAuth,
                ExtendedKeyUsagePurpose::ClientAuth,
            ],
            // A client certificate cannot be used as a server, so a stolen one cannot impersonate a node.
            PeerId::Client(_) => vec![ExtendedKeyUsagePurpose::ClientAuth],
        };
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate_for(KEY_KIND)?;
        let certificate = params.signed_by(&key, &self.issuer)?.der().clone();
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        CertBundle::new(self.trusted.clone(), vec![certificate], key)
    }
}

fn params(validity: (i64, i64), subject: &str) -> Result<CertificateParams, IdentityError> {
    let mut params = CertificateParams::new(Vec::new())?;
    // rcgen's date type cannot be named here, but supports adding durations.
    let at = |seconds: i64| {
        let seconds = u64::try_from(seconds).unwrap_or(0).min(LAST_SECOND);
        rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds)
    };
    params.not_before = at(validity.0);
    params.not_after = at(validity.1);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, subject);
    Ok(params)
}

/// The last second that certificates can express, 9999-12-31T23:59:59Z. It prevents a panic on a clock that is far off.
const LAST_SECOND: u64 = 253_402_300_799;

fn host_name(host: &str) -> Result<SanType, IdentityError> {
    let bad = || IdentityError::Host {
        host: host.chars().take(255).collect(),
    };
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(SanType::IpAddress(ip));
    }
    match rustls_pki_types::DnsName::try_from(host) {
        Ok(name) => Ok(SanType::DnsName(
            Ia5String::try_from(name.as_ref()).map_err(|_| bad())?,
        )),
        Err(_) => Err(bad()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallMs = WallMs(1_800_000_000_000);

    #[test]
    fn an_authority_and_its_bundles_survive_the_disk() {
        let dir = tempfile::tempdir().unwrap();
        let ca = ClusterCa::generate("prod", NOW).unwrap();
        ca.save(dir.path()).unwrap();
        let again = ClusterCa::load(dir.path()).unwrap();
        assert_eq!((again.cluster(), again.validity), ("prod", ca.validity));
        for bundle in [
            again.issue_node(NodeId(7), &["h1".into(), "::1".into()]),
            again.issue_client("tool.a"),
        ] {
            let bundle = bundle.unwrap();
            bundle.save(dir.path()).unwrap();
            let loaded = CertBundle::load(dir.path(), bundle.peer()).unwrap();
            assert_eq!((loaded.peer(), loaded.cluster()), (bundle.peer(), "prod"));
            assert_eq!(
                (loaded.certificate, loaded.key, loaded.roots),
                (bundle.certificate, bundle.key, bundle.roots)
            );
        }
        // Saving a bundle also writes ca.pem, which must still belong to the authority.
        ClusterCa::load(dir.path()).unwrap();
    }

    #[cfg(unix)]
    #[test]
    fn keys_are_readable_by_their_owner_only() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let ca = ClusterCa::generate("prod", NOW).unwrap();
        ca.save(dir.path()).unwrap();
        ca.issue_node(NodeId(7), &[]).unwrap().save(dir.path()).unwrap();
        for key in ["ca.key", "node-7.key"] {
            let mode = std::fs::metadata(dir.path().join(key))
                .unwrap()
                .permissions()
                .mode();
            assert_eq!(mode & 0o777, 0o600, "{key}");
        }
    }

    #[test]
    fn a_second_authority_does_not_overwrite_the_first() {
        let dir = tempfile::tempdir().unwrap();
        let ca = ClusterCa::generate("prod", NOW).unwrap();
        ca.save(dir.path()).unwrap();
        ca.save(dir.path()).unwrap();
        assert!(
            ClusterCa::generate("prod", NOW)
                .unwrap()
                .save(dir.path())
                .is_err()
        );
        assert_eq!(ClusterCa::load(dir.path()).unwrap().trusted, ca.trusted);
    }

    #[test]
    fn names_hosts_and_clocks_that_cannot_be_certified_are_refused_or_bounded() {
        for name in ["", "a/b", ".hidden", &"x".repeat(65)] {
            assert!(
                matches!(ClusterCa::generate(name, NOW), Err(IdentityError::Name { .. })),
                "{name}"
            );
        }
        let ca = ClusterCa::generate("prod", NOW).unwrap();
        assert!(matches!(ca.issue_client("a b"), Err(IdentityError::Name { .. })));
        assert!(matches!(
            ca.issue_node(NodeId(1), &["not a host".into()]),
            Err(IdentityError::Host { .. })
        ));
        ClusterCa::generate("prod", WallMs(u64::MAX)).unwrap();
        ClusterCa::generate("prod", WallMs(0)).unwrap();
    }

    #[test]
    fn a_folder_never_trusts_the_authorities_of_two_clusters() {
        let dir = tempfile::tempdir().unwrap();
        let trusted_after = |cluster| {
            let ca = ClusterCa::generate(cluster, NOW).unwrap();
            ca.issue_client("web").unwrap().save(dir.path()).unwrap();
            let trusted = files::certificates(&dir.path().join(files::CA)).unwrap();
            assert!(trusted.contains(&ca.trusted[0]));
            trusted.len()
        };
        assert_eq!(["shop", "shop", "other"].map(trusted_after), [1, 2, 1]);
    }

    #[test]
    fn a_key_of_another_authority_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        ClusterCa::generate("prod", NOW)
            .unwrap()
            .save(dir.path())
            .unwrap();
        let other = KeyPair::generate().unwrap().serialize_pem();
        std::fs::write(dir.path().join("ca.key"), other).unwrap();
        assert!(matches!(
            ClusterCa::load(dir.path()),
            Err(IdentityError::Certificate { .. })
        ));
    }
}
