//! TLS and QUIC settings for an identity.
//!
//! Invariant: on every connection both ends verify the other's certificate against the cluster's authority. There is no
//! session resumption and no early data, which could be replayed. A restarted process has the same reset key
//! ([`reset_key`]). So it can tell the peers of its previous run at once that their connections are lost.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use clinch_types::{Clock, WallMs};
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::crypto::{CryptoError, HmacKey};
use quinn::{
    AckFrequencyConfig, ClientConfig, ConnectionId, ConnectionIdGenerator, EndpointConfig,
    MtuDiscoveryConfig, ServerConfig, TransportConfig as Quic, VarInt,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::cipher_suite::TLS13_AES_128_GCM_SHA256;
use rustls::crypto::tls13::{Hkdf, OkmBlock};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::time_provider::{DefaultTimeProvider, TimeProvider};
use rustls::version::TLS13;
use rustls::{NamedGroup, RootCertStore};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::config::TransportConfig;
use crate::identity::{SERVER_NAME, end_of, name_in};
use crate::profile::{Distance, LinkProfile};
use crate::stream_limit;
use crate::{CertBundle, Class, IdentityError, PeerId};

/// Contains the wire version: peers without a common version cannot connect.
const ALPN: &[u8] = b"clinch/1";
/// Maximum received UDP payload, in bytes, unless a larger MTU is configured.
const UDP_PAYLOAD: u16 = 1472;

/// All settings that quinn needs.
pub(crate) struct QuicConfigs {
    pub(crate) endpoint: EndpointConfig,
    pub(crate) near: Ends,
    pub(crate) far: Ends,
}

/// The settings of both ends of connections of one length.
#[derive(Clone)]
pub(crate) struct Ends {
    pub(crate) server: ServerConfig,
    pub(crate) client: ClientConfig,
}

/// Converts settings and identity to QUIC's configuration.
///
/// # Errors
/// `InvalidInput` when key and certificate do not match, or an authority cannot be used.
pub(crate) fn configs(config: &TransportConfig, identity: &CertBundle) -> io::Result<QuicConfigs> {
    let provider = provider();
    let time: Arc<dyn TimeProvider> = match &config.certificate_clock {
        Some(clock) => Arc::new(ClockTime(clock.clone())),
        None => Arc::new(DefaultTimeProvider),
    };
    let roots = roots(identity)?;
    let server = server_tls(&provider, time.clone(), roots.clone(), identity)?;
    let server = ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(server).map_err(invalid)?));
    let client = client_tls(&provider, time, roots, identity)?;
    let client = ClientConfig::new(Arc::new(QuicClientConfig::try_from(client).map_err(invalid)?));
    let both = Ends { server, client };
    Ok(QuicConfigs {
        endpoint: endpoint(config, identity)?,
        near: ends(config, both.clone(), Distance::Near)?,
        far: ends(config, both, Distance::Far)?,
    })
}

/// The algorithms of TLS. Keys are exchanged by X25519 if the peer offers it: the library's first choice, P-384, takes milliseconds.
fn provider() -> Arc<CryptoProvider> {
    #[expect(deprecated, reason = "see `rustls` in Cargo.toml")]
    let mut provider = rustls::crypto::ring::default_provider();
    provider
        .kx_groups
        .sort_by_key(|group| group.name() != NamedGroup::X25519);
    Arc::new(provider)
}

/// Adds the settings for connections of this length.
fn ends(config: &TransportConfig, mut ends: Ends, distance: Distance) -> io::Result<Ends> {
    let mut settings = quic(config, distance)?;
    settings
        .max_concurrent_bidi_streams(stream_limit::streams_for(stream_limit::first(config)))
        .max_concurrent_uni_streams(VarInt::from_u32(config.uni_streams_max));
    ends.server.transport_config(Arc::new(settings));
    let mut settings = quic(config, distance)?;
    // Besides those for large replies, the acceptor opens one stream at a time: its welcome, and that of `stream_limit`.
    settings
        .max_concurrent_bidi_streams(VarInt::from_u32(crate::lane::large::STREAMS_MAX))
        .max_concurrent_uni_streams(VarInt::from_u32(1));
    ends.client.transport_config(Arc::new(settings));
    Ok(ends)
}

fn roots(identity: &CertBundle) -> io::Result<Arc<RootCertStore>> {
    let mut roots = RootCertStore::empty();
    for root in &identity.roots {
        roots.add(root.clone()).map_err(invalid)?;
    }
    Ok(Arc::new(roots))
}

/// Checks whether peers that trust the same authorities accept this identity at that time, as a dialler and, for a
/// node, as an acceptor. Returns how long it stays valid.
///
/// # Errors
/// When the key belongs to another certificate, no authority in the bundle issued the certificate, or it is not yet
/// valid or has expired.
pub fn check_identity(identity: &CertBundle, now: WallMs) -> Result<Duration, IdentityError> {
    let refused = |reason: String| {
        let meaning = match () {
            () if reason.contains("KeyMismatch") => "the key is not that of the certificate",
            () if reason.contains("BadSignature") || reason.contains("UnknownIssuer") => {
                "no authority in ca.pem has issued the certificate"
            }
            () => return IdentityError::Refused { reason },
        };
        let reason = format!("{meaning} ({reason})");
        IdentityError::Refused { reason }
    };
    let provider = provider();
    let trusted = roots(identity).map_err(|e| refused(e.to_string()))?;
    // Fails if the key does not match the certificate.
    server_tls(
        &provider,
        Arc::new(DefaultTimeProvider),
        trusted.clone(),
        identity,
    )
    .map_err(|e| refused(e.to_string()))?;
    let (certificate, at) = (
        &identity.certificate,
        UnixTime::since_unix_epoch(Duration::from_millis(now.0)),
    );
    WebPkiClientVerifier::builder_with_provider(trusted.clone(), provider.clone())
        .build()
        .map_err(|e| refused(e.to_string()))?
        .verify_client_cert(certificate, &identity.intermediates, at)
        .map_err(|e| refused(e.to_string()))?;
    if identity.peer().node().is_some() {
        let name = ServerName::try_from(SERVER_NAME).map_err(|e| refused(e.to_string()))?;
        WebPkiServerVerifier::builder_with_provider(trusted, provider)
            .build()
            .map_err(|e| refused(e.to_string()))?
            .verify_server_cert(certificate, &identity.intermediates, &name, &[], at)
            .map_err(|e| refused(e.to_string()))?;
    }
    Ok(Duration::from_secs(
        end_of(certificate)?.saturating_sub(at.as_secs()),
    ))
}

fn server_tls(
    provider: &Arc<CryptoProvider>,
    time: Arc<dyn TimeProvider>,
    roots: Arc<RootCertStore>,
    identity: &CertBundle,
) -> io::Result<rustls::ServerConfig> {
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
        .build()
        .map_err(invalid)?;
    let mut tls = rustls::ServerConfig::builder_with_details(provider.clone(), time)
        .with_protocol_versions(&[&TLS13])
        .map_err(invalid)?
        .with_client_cert_verifier(verifier)
        .with_single_cert(identity.chain(), identity.key.clone_key())
        .map_err(invalid)?;
    tls.alpn_protocols = vec![ALPN.to_vec()];
    tls.session_storage = Arc::new(NoServerSessionStorage {});
    tls.send_tls13_tickets = 0;
    Ok(tls)
}

fn client_tls(
    provider: &Arc<CryptoProvider>,
    time: Arc<dyn TimeProvider>,
    roots: Arc<RootCertStore>,
    identity: &CertBundle,
) -> io::Result<rustls::ClientConfig> {
    let mut tls = rustls::ClientConfig::builder_with_details(provider.clone(), time)
        .with_protocol_versions(&[&TLS13])
        .map_err(invalid)?
        .with_root_certificates(roots)
        .with_client_auth_cert(identity.chain(), identity.key.clone_key())
        .map_err(invalid)?;
    tls.alpn_protocols = vec![ALPN.to_vec()];
    tls.resumption = rustls::client::Resumption::disabled();
    Ok(tls)
}

/// Packets that a peer in the same region may leave unacknowledged. QUIC's default of one costs a packet for every other request.
/// A congestion window of no more packets, as after heavy loss, waits for [`ACK_DELAY_MAX`]. So both are low.
const UNACKNOWLEDGED_MAX: u32 = 3;
/// How long it may do so.
const ACK_DELAY_MAX: Duration = Duration::from_millis(5);

/// Settings of both directions.
fn quic(config: &TransportConfig, distance: Distance) -> io::Result<Quic> {
    let mut quic = Quic::default();
    let streams =
        Class::ALL.len() as u64 + u64::from(config.uni_streams_max) + u64::from(stream_limit::first(config));
    let profile = LinkProfile::new(config, distance, streams);
    quic.keep_alive_interval(Some(config.keep_alive))
        .max_idle_timeout(Some(config.idle_timeout.try_into().map_err(invalid)?))
        .stream_receive_window(VarInt::from_u32(profile.stream_window))
        .send_window(profile.connection_window)
        // The content of datagrams is not used. They only request an acknowledgement (see `Link`), and the oldest are
        // discarded.
        .datagram_receive_buffer_size(Some(64))
        .congestion_controller_factory(Arc::new(crate::congestion::Factory))
        .enable_segmentation_offload(config.segmentation_offload)
        .mtu_discovery_config(config.mtu_upper_bound.map(|bound| {
            let mut discovery = MtuDiscoveryConfig::default();
            discovery.upper_bound(bound);
            discovery
        }));
    if distance == Distance::Near {
        let mut acks = AckFrequencyConfig::default();
        acks.ack_eliciting_threshold(VarInt::from_u32(UNACKNOWLEDGED_MAX))
            .max_ack_delay(Some(ACK_DELAY_MAX));
        quic.ack_frequency_config(Some(acks));
    }
    Ok(quic)
}

fn endpoint(config: &TransportConfig, identity: &CertBundle) -> io::Result<EndpointConfig> {
    let mut endpoint = EndpointConfig::new(Arc::new(ResetKey::derive(identity)?));
    let seed = config.rng_seed;
    endpoint
        .cid_generator(move || Box::new(ConnectionIds(seed.map_or_else(rand::make_rng, StdRng::from_seed))))
        .rng_seed(config.rng_seed)
        .max_udp_payload_size(config.mtu_upper_bound.unwrap_or(UDP_PAYLOAD).max(UDP_PAYLOAD))
        .map_err(invalid)?;
    Ok(endpoint)
}

/// Draws random connection ids. quinn's default marks its ids with a key that is drawn at each start. With it, a
/// restarted endpoint would ignore packets for its previous run instead of resetting those connections.
struct ConnectionIds(StdRng);

/// Bytes of a connection id: enough that it cannot be guessed.
const CONNECTION_ID_BYTES: usize = 8;

impl ConnectionIdGenerator for ConnectionIds {
    fn generate_cid(&mut self) -> ConnectionId {
        ConnectionId::new(&self.0.random::<[u8; CONNECTION_ID_BYTES]>())
    }

    fn cid_len(&self) -> usize {
        CONNECTION_ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

/// Signs reset tokens. It is the same after a restart, secret, and used for nothing else.
struct ResetKey {
    hkdf: &'static dyn Hkdf,
    key: OkmBlock,
}

impl ResetKey {
    fn derive(identity: &CertBundle) -> io::Result<Self> {
        let suite = TLS13_AES_128_GCM_SHA256
            .tls13()
            .ok_or_else(|| invalid("no TLS 1.3 cipher suite"))?;
        let hkdf = suite.hkdf_provider;
        let key = match &identity.reset_key {
            Some(kept) => OkmBlock::new(kept),
            None => {
                let expander =
                    hkdf.extract_from_secret(Some(b"clinch stateless reset"), identity.key.secret_der());
                expander.expand_block(&[b"reset tokens"])
            }
        };
        Ok(Self { hkdf, key })
    }
}

/// The secret with which a process resets the connections of its previous run. It comes from the private key, unless
/// [`CertBundle::with_reset_key`] has set it.
///
/// # Errors
/// When the cryptography lacks SHA-256.
pub fn reset_key(identity: &CertBundle) -> io::Result<[u8; 32]> {
    ResetKey::derive(identity)?
        .key
        .as_ref()
        .try_into()
        .map_err(invalid)
}

impl HmacKey for ResetKey {
    fn sign(&self, data: &[u8], signature_out: &mut [u8]) {
        let tag = self.hkdf.hmac_sign(&self.key, data);
        let len = signature_out.len().min(tag.as_ref().len());
        signature_out[..len].copy_from_slice(&tag.as_ref()[..len]);
    }

    fn signature_len(&self) -> usize {
        32
    }

    fn verify(&self, data: &[u8], signature: &[u8]) -> Result<(), CryptoError> {
        let tag = self.hkdf.hmac_sign(&self.key, data);
        // Compares every byte, so that the duration does not reveal how many were correct.
        let differ = tag
            .as_ref()
            .iter()
            .zip(signature)
            .fold(0, |seen, (a, b)| seen | (a ^ b));
        if differ == 0 && tag.as_ref().len() == signature.len() {
            Ok(())
        } else {
            Err(CryptoError)
        }
    }
}

/// A time provider for certificates that uses Clinch's clock.
struct ClockTime(Arc<dyn Clock>);

impl std::fmt::Debug for ClockTime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClockTime")
    }
}

impl TimeProvider for ClockTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(self.0.wall().0)))
    }
}

/// The peer of a connection whose certificate TLS has verified.
pub(crate) fn peer_of(connection: &quinn::Connection) -> Result<(String, PeerId), IdentityError> {
    let missing = || IdentityError::Certificate {
        reason: "the peer sent none".to_owned(),
    };
    let chain = connection.peer_identity().ok_or_else(missing)?;
    let chain = chain
        .downcast::<Vec<CertificateDer<'static>>>()
        .map_err(|_| missing())?;
    name_in(chain.first().ok_or_else(missing)?)
}

fn invalid(error: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, error.to_string())
}

#[cfg(test)]
mod tests {
    use clinch_types::NodeId;

    use super::*;
    use crate::ClusterCa;

    const NOW: WallMs = WallMs(1_800_000_000_000);

    #[test]
    fn handshakes_use_the_fast_algorithms_whatever_the_libraries_prefer() {
        let ca = ClusterCa::generate("shop", NOW).unwrap();
        let key = rcgen::KeyPair::try_from(&ca.issue_node(NodeId(1), &[]).unwrap().key).unwrap();
        assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
        assert_eq!(provider().kx_groups[0].name(), NamedGroup::X25519);
    }

    #[test]
    fn reset_key_that_was_kept_outlives_the_private_key() {
        let ca = ClusterCa::generate("shop", NOW).unwrap();
        let [old, new] = [(); 2].map(|()| ca.issue_node(NodeId(1), &[]).unwrap());
        let kept = reset_key(&old).unwrap();
        assert_ne!(reset_key(&new).unwrap(), kept);
        assert_eq!(reset_key(&new.with_reset_key(kept)).unwrap(), kept);
    }

    #[test]
    fn an_identity_is_good_until_it_expires_with_its_own_key_and_authority() {
        let ca = ClusterCa::generate("shop", NOW).unwrap();
        let node = ca.issue_node(NodeId(1), &[]).unwrap();
        let left = check_identity(&node, NOW).unwrap();
        assert!(left > Duration::from_secs(3600 * 24 * 3600), "{left:?}");
        check_identity(&ca.issue_client("tool").unwrap(), NOW).unwrap();

        let refused = |identity: &CertBundle, at| check_identity(identity, at).unwrap_err().to_string();
        let late = WallMs(NOW.0 + left.as_millis() as u64 + 1000);
        assert!(
            refused(&node, late).contains("expired"),
            "{}",
            refused(&node, late)
        );
        refused(&node, WallMs(0));
        let mut other_key = node.clone();
        other_key.key = ca.issue_node(NodeId(1), &[]).unwrap().key;
        refused(&other_key, NOW);
        let mut other_roots = node;
        let foreign = ClusterCa::generate("shop", NOW).unwrap();
        other_roots.roots = foreign.issue_client("tool").unwrap().roots;
        refused(&other_roots, NOW);
    }
}
