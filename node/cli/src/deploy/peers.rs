//! Finds out from one machine which of the others run, whether their UDP ports are open, and whether they know its tokens.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use tokio::net::UdpSocket;

use super::NODE_PORT;
use super::bundle::Manifest;
use super::folder::Member;
use crate::ask::{Answer, Reach, get};
use clinch_server::internal::model::{Admission, Probe};

/// Packets that a probe sends, and how long it waits for the answer to each.
const ATTEMPTS: u32 = 10;
const ANSWER_MAX: Duration = Duration::from_millis(300);

pub(super) struct Peer<'a> {
    pub(super) member: &'a Member,
    /// The status of its `/ready`, or why there is none.
    pub(super) status: Result<u16, String>,
    /// Whether it has entered a cluster, even one that cannot serve.
    pub(super) is_in_cluster: bool,
    /// The machine whose UDP port is blocked.
    pub(super) blocked: Option<&'a Member>,
}

/// Whether the node that gives this answer to `/ready` has entered a cluster.
pub(super) fn has_entered(answer: &Answer) -> bool {
    answer.status == 200 || answer.read::<Probe>().code == "unavailable"
}

pub(super) async fn examine<'a>(own: &'a Member, member: &'a Member, reach: &Reach) -> Peer<'a> {
    let answer = get(&member.gateway(), "/ready", None, reach).await;
    let is_in_cluster = answer.as_ref().is_ok_and(has_entered);
    let status = answer.map(|answer| answer.status);
    let mut blocked = None;
    // Other nodes send from the port on which they listen. So a firewall may allow only that one.
    if status.is_ok() && answers(member, NODE_PORT).await == Some(false) {
        blocked = Some(if answers(member, 0).await == Some(true) {
            own
        } else {
            member
        });
    }
    Peer {
        member,
        status,
        is_in_cluster,
        blocked,
    }
}

/// Whether a running node refuses the tokens or the CA of a bundle, and none accepts them.
pub(super) async fn refuse_tokens(
    peers: &[Peer<'_>],
    manifest: &Manifest,
    runner_token: Option<&str>,
    reach: &Reach,
) -> bool {
    let (path, mut is_refused) = (
        format!("/runners/admission?file-token={}", manifest.admin_sha256),
        false,
    );
    for peer in peers.iter().filter(|peer| peer.status.is_ok()) {
        match get(&peer.member.gateway(), &path, runner_token, reach).await {
            Ok(answer) if answer.read::<Admission>().has_file_token => return false,
            Ok(answer) => is_refused |= matches!(answer.status, 200 | 401),
            Err(_) => {}
        }
    }
    // The word of the TLS library for a certificate from another CA with the name of this one.
    is_refused
        || peers.iter().any(|peer| {
            peer.status
                .as_ref()
                .is_err_and(|why| why.contains("BadSignature"))
        })
}

/// Whether a host of the cluster has only IPv6 addresses.
pub(super) async fn need_ipv6(manifest: &Manifest) -> bool {
    for member in manifest.cluster.members() {
        let found = tokio::net::lookup_host((member.host.as_str(), NODE_PORT)).await;
        if found.is_ok_and(|mut all| all.all(|address| address.is_ipv6())) {
            return true;
        }
    }
    false
}

/// Whether a node answers a packet from this port. `None` if the port is in use.
async fn answers(member: &Member, port: u16) -> Option<bool> {
    let address = tokio::net::lookup_host((member.host.as_str(), NODE_PORT))
        .await
        .ok()?
        .min()?;
    let any: IpAddr = if address.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, port)).await.ok()?;
    socket.connect(address).await.ok()?;
    // QUIC answers a first packet of a reserved version with the list of its versions (RFC 9000, section 6).
    let mut packet = [0; 1200];
    packet[..6].copy_from_slice(&[0xc0, 0x1a, 0x2a, 0x3a, 0x4a, 8]);
    for _ in 0..ATTEMPTS {
        let exchange = async {
            socket.send(&packet).await?;
            socket.recv(&mut [0; 64]).await
        };
        match tokio::time::timeout(ANSWER_MAX, exchange).await {
            Ok(Ok(_)) => return Some(true),
            // The node may be starting.
            Ok(Err(_)) => tokio::time::sleep(ANSWER_MAX).await,
            Err(_) => {}
        }
    }
    Some(false)
}
