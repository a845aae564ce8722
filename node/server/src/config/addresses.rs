//! Parses addresses in settings: those a node listens on, and those it dials.
//!
//! Invariant: every error names the refused address and the correct form.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use clinch_types::text;
use serde::{Deserialize as _, Deserializer, de::Error as _};

/// Deserialises one address to listen on.
pub(crate) fn one<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SocketAddr, D::Error> {
    let typed = String::deserialize(deserializer)?;
    to_listen_on(&typed).map_err(D::Error::custom)
}

/// Deserialises several addresses to listen on.
pub(crate) fn several<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<SocketAddr>, D::Error> {
    let typed = Vec::<String>::deserialize(deserializer)?;
    typed
        .iter()
        .map(|typed| to_listen_on(typed).map_err(D::Error::custom))
        .collect()
}

/// Parses an address to listen on. `localhost`, a leading `http://` and a trailing slash are accepted.
fn to_listen_on(typed: &str) -> Result<SocketAddr, String> {
    let bare = text::setting(typed);
    let bare = bare.strip_prefix("http://").unwrap_or(bare).trim_end_matches('/');
    // `localhost` is the only accepted host name, because it always means this machine.
    let address = match bare.split_once(':') {
        Some((name, port)) if name.eq_ignore_ascii_case("localhost") => format!("127.0.0.1:{port}"),
        _ => bare.to_owned(),
    };
    let refused = |why: &str| {
        format!(
            "{:?} is not an address to listen on: {why}",
            text::without_credentials(typed)
        )
    };
    address.parse().map_err(|_| match address.parse::<IpAddr>() {
        Ok(IpAddr::V6(ip)) => refused(&format!("the port is missing, as in [{ip}]:7420")),
        Ok(IpAddr::V4(ip)) => refused(&format!("the port is missing, as in {ip}:7420")),
        Err(_) => refused(
            "write IP:PORT, like 127.0.0.1:7420 for this machine only, or 0.0.0.0:7420 for all addresses",
        ),
    })
}

/// Checks that an address can be dialled: a host name or an IP address, with its port.
///
/// # Errors
/// The problem, as text to follow the value.
pub fn to_dial(address: &str) -> Result<(), &'static str> {
    if address.contains("://") {
        return Err("write HOST:PORT, without a scheme like http://");
    }
    let (host, port) = address
        .rsplit_once(':')
        .ok_or("the port is missing, write HOST:PORT")?;
    let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let is_host = match bracketed.unwrap_or(host) {
        ip if ip.contains(':') => ip.parse::<Ipv6Addr>().is_ok(),
        name => {
            let fine = |c: char| c.is_alphanumeric() || matches!(c, '.' | '-' | '_');
            bracketed.is_none() && !name.is_empty() && name.chars().all(fine)
        }
    };
    if !is_host {
        return Err("write HOST:PORT, with IPv6 addresses in brackets, as in [::1]:7420");
    }
    if let Ok(ip) = bracketed.unwrap_or(host).parse::<IpAddr>()
        && (ip.is_unspecified() || ip.is_multicast() || ip == Ipv4Addr::BROADCAST)
    {
        return Err("nobody can dial this address, write the address or the name of one machine");
    }
    match port.parse::<u16>() {
        Ok(1..) => Ok(()),
        Ok(0) | Err(_) => Err("the port must be a number from 1 to 65535"),
    }
}

/// The URL at which other machines reach a gateway. One that listens on all addresses has the host of the advertised address.
pub(crate) fn gateway_url(gateway: SocketAddr, advertised: &str) -> String {
    match advertised.rsplit_once(':') {
        Some((host, _)) if gateway.ip().is_unspecified() => format!("http://{host}:{}", gateway.port()),
        _ => format!("http://{gateway}"),
    }
}

/// Checks that at least one seed can be dialled.
///
/// # Errors
/// Names the first seed and its problem, when no seed can be dialled.
pub(crate) fn ensure_one_to_dial(seeds: &[String]) -> anyhow::Result<()> {
    let mut first = None;
    for seed in seeds {
        match to_dial(seed) {
            Ok(()) => return Ok(()),
            Err(reason) => first = first.or(Some((seed, reason))),
        }
    }
    match first {
        Some((seed, reason)) => {
            anyhow::bail!(
                "cluster.join contains {:?}: {reason}",
                text::without_credentials(seed)
            )
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listen_address_is_parsed_or_refused_with_the_right_form() {
        for (typed, meant) in [
            ("127.0.0.1:6420", "127.0.0.1:6420"),
            (" 127.0.0.1:6420\r", "127.0.0.1:6420"),
            ("http://127.0.0.1:6420/", "127.0.0.1:6420"),
            ("'LocalHost:6420'", "127.0.0.1:6420"),
            ("[::1]:6420", "[::1]:6420"),
        ] {
            assert_eq!(to_listen_on(typed), Ok(meant.parse().unwrap()), "{typed:?}");
        }
        for (typed, remedy) in [
            ("10.0.0.1", "10.0.0.1:7420"),
            ("::1", "[::1]:7420"),
            ("node-1:7420", "0.0.0.0:7420"),
            ("127.0.0.1:70000", "IP:PORT"),
            ("", "IP:PORT"),
        ] {
            let error = to_listen_on(typed).unwrap_err();
            assert!(
                error.contains(&format!("{typed:?}")) && error.contains(remedy),
                "{error}"
            );
        }
        let error = to_listen_on("https://shop:sesame@a:1").unwrap_err();
        assert!(error.contains("a:1") && !error.contains("sesame"), "{error}");
    }

    #[test]
    fn a_gateway_on_all_addresses_is_shown_with_the_advertised_host() {
        let url = |gateway: &str| gateway_url(gateway.parse().unwrap(), "node-1:7420");
        assert_eq!(url("[::]:6420"), "http://node-1:6420");
        assert_eq!(url("10.0.0.1:6420"), "http://10.0.0.1:6420");
    }

    #[test]
    fn an_address_to_dial_has_a_host_and_a_port_and_nothing_else() {
        for sound in [
            "a.example:7420",
            "node_1:1",
            "10.0.0.1:7420",
            "[::1]:7420",
            "münchen.example:1",
        ] {
            assert_eq!(to_dial(sound), Ok(()), "{sound}");
        }
        for wrong in [
            "10.0.0.1",
            "http://a:1",
            "a:0",
            "0.0.0.0:7420",
            "[::]:7420",
            "a:70000",
            ":1",
            "a:",
            "2001:db8::1",
            "[a]:1",
            "a/b:1",
            "a b:1",
            "u@a:1",
            "",
        ] {
            assert!(to_dial(wrong).is_err(), "{wrong}");
        }
        let seeds = ["10.0.0.1".to_owned(), "a:1".to_owned()];
        assert!(ensure_one_to_dial(&seeds).is_ok() && ensure_one_to_dial(&seeds[..1]).is_err());
    }
}
