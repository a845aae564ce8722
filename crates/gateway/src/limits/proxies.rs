//! Trusted proxies, and the address of the client that they name in `X-Forwarded-For`.
//!
//! Invariant: a client cannot choose the address by which it counts. Each proxy appends the address that it sees, so the header
//! is read from its end, and only as long as the sender is trusted.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use clinch_types::text;
use http::{HeaderMap, HeaderName};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// An IP address, or a range of addresses like `10.0.0.0/8`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Network {
    range: IpNet,
}

/// A text that is not a [`Network`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an IP address or a network: write it like 10.0.0.7, 10.0.0.0/8 or fd00::/8")]
pub struct NetworkError(String);

impl Network {
    fn contains(&self, address: IpAddr) -> bool {
        self.range.contains(&address.to_canonical())
    }
}

impl FromStr for Network {
    type Err = NetworkError;

    fn from_str(typed: &str) -> Result<Self, NetworkError> {
        let read = |bare: &str| {
            // The parser of `IpNet` refuses a bare address, and reads the ambiguous `010.0.0.1` as decimal.
            let (address, prefix) = bare.split_once('/').map_or((bare, None), |(a, p)| (a, Some(p)));
            let address = address.parse::<IpAddr>().ok()?.to_canonical();
            let range = match prefix {
                Some(prefix) => IpNet::new(address, prefix.parse().ok()?).ok()?,
                None => address.into(),
            };
            Some(Self { range })
        };
        read(text::setting(typed)).ok_or_else(|| NetworkError(text::without_credentials(typed).to_string()))
    }
}

impl TryFrom<String> for Network {
    type Error = NetworkError;

    fn try_from(typed: String) -> Result<Self, NetworkError> {
        typed.parse()
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.range)
    }
}

impl From<Network> for String {
    fn from(network: Network) -> Self {
        network.to_string()
    }
}

pub(crate) fn is_trusted(proxies: &[Network], address: IpAddr) -> bool {
    proxies.iter().any(|network| network.contains(address))
}

/// The client of a request that came from `peer`. An entry that is no address counts as the proxy that wrote it.
pub(crate) fn client_of(proxies: &[Network], peer: IpAddr, headers: &HeaderMap) -> IpAddr {
    let lines = headers.get_all(FORWARDED_FOR).iter().rev();
    let mut entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    let mut client = peer;
    while is_trusted(proxies, client)
        && let Some(before) = entries.next().and_then(address_in)
    {
        client = before;
    }
    client
}

/// Some proxies add the port, or brackets.
pub(crate) fn address_in(entry: &[u8]) -> Option<IpAddr> {
    let entry = str::from_utf8(entry).ok()?.trim();
    let with_port = entry.parse::<SocketAddr>().ok().map(|address| address.ip());
    with_port.or_else(|| entry.trim_matches(['[', ']']).parse().ok())
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn a_network_has_the_addresses_of_its_prefix() {
        for (network, inside, outside) in [
            ("10.0.0.7", "::ffff:10.0.0.7", "10.0.0.6"),
            ("10.1.2.3/8", "10.255.0.1", "11.0.0.0"),
            ("0.0.0.0/0", "192.0.2.1", "::1"),
            ("::/0", "2001:db8::1", "192.0.2.1"),
            (" fd00::/8", "fdff::1", "fe00::1"),
        ] {
            let network: Network = network.parse().unwrap();
            assert!(network.contains(inside.parse().unwrap()), "{network}");
            assert!(!network.contains(outside.parse().unwrap()), "{network}");
            assert_eq!(network.to_string().parse(), Ok(network));
        }
        for wrong in [
            "",
            "proxy.example",
            "10.0.0.0/33",
            "10.0.0.0/",
            "010.0.0.0/8",
            "10.0.0.1:80",
        ] {
            assert!(wrong.parse::<Network>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_client_is_the_last_address_that_is_no_trusted_proxy() {
        let proxies = ["10.0.0.0/8".parse().unwrap()];
        let cases: [(&str, &[&[u8]], &str); 8] = [
            ("192.0.2.1", &[b"192.0.2.9"], "192.0.2.1"),
            ("10.0.0.1", &[], "10.0.0.1"),
            ("10.0.0.1", &[b"192.0.2.9, 192.0.2.1, 10.0.0.2"], "192.0.2.1"),
            ("10.0.0.1", &[b"192.0.2.9", b"192.0.2.1:4711"], "192.0.2.1"),
            ("10.0.0.1", &[b"\xff, 192.0.2.1"], "192.0.2.1"),
            ("10.0.0.1", &[b"[2001:db8::1]"], "2001:db8::1"),
            ("10.0.0.1", &[b"192.0.2.9, unknown"], "10.0.0.1"),
            ("10.0.0.1", &[b"10.0.0.3"], "10.0.0.3"),
        ];
        for (peer, lines, client) in cases {
            let line = |line: &&[u8]| (FORWARDED_FOR, HeaderValue::from_bytes(line).unwrap());
            let headers = lines.iter().map(line).collect();
            let found = client_of(&proxies, peer.parse().unwrap(), &headers);
            assert_eq!(found.to_string(), client, "{headers:?}");
        }
    }
}
