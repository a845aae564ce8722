//! The addresses of host names. The last answer is kept, so that peers reconnect while a name server is slow or down.
//!
//! Invariant: one lookup of a name runs at a time, and it outlives the attempt to connect that has started it. A kept address does no
//! harm, because the certificate identifies a peer.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use crate::shared::Shared;

/// A healthy name server answers within this time. After it, the last answer is used.
pub(crate) const USUAL_LOOKUP: Duration = Duration::from_millis(100);
/// Timeout of a lookup. The C library waits five seconds for each silent name server, and for each search domain.
const LOOKUP_MAX: Duration = Duration::from_secs(120);
/// Maximum number of names whose answers are kept.
const NAMES_MAX: usize = 4096;

/// What is known of a name.
#[derive(Debug, Default)]
pub(crate) struct Lookup {
    /// The last answer, without the addresses that the socket cannot reach.
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) is_running: bool,
    /// Why the last lookup has failed.
    pub(crate) error: Option<String>,
    /// Whether a warning was logged since the last healthy lookup.
    has_warned: bool,
}

/// The names that one transport has looked up.
#[derive(Default)]
pub(crate) struct Names(Mutex<BTreeMap<String, watch::Sender<Lookup>>>);

/// Whether an address has a host name.
pub(crate) fn is_name(address: &str) -> bool {
    address.parse::<SocketAddr>().is_err()
}

/// Asks for the addresses of `host:port` that the socket can reach. There is at least one.
pub(crate) async fn resolve(shared: &Shared, address: &str) -> Result<Vec<SocketAddr>, String> {
    let mut found = timeout(LOOKUP_MAX, shared.sockets.resolve(address))
        .await
        .map_err(|_| format!("{address} did not resolve within {LOOKUP_MAX:?}"))?
        .map_err(|e| format!("{address} does not resolve: {e}"))?;
    let local = shared
        .endpoint
        .local_addr()
        .map_err(|e| format!("the local socket has failed: {e}"))?;
    // An IPv6 socket can reach IPv4 addresses, but not the reverse.
    found.retain(|found| local.is_ipv6() || found.is_ipv4());
    match found.is_empty() {
        true => Err(format!("{address} has no address that {local} can reach")),
        false => Ok(found),
    }
}

/// Starts a lookup, unless one runs.
pub(crate) fn look_up(shared: &Arc<Shared>, name: &str) -> watch::Receiver<Lookup> {
    let mut names = shared.names.0.lock();
    if names.len() >= NAMES_MAX {
        names.pop_first();
    }
    let lookup = names.entry(name.to_owned()).or_default();
    if lookup.send_if_modified(|lookup| !std::mem::replace(&mut lookup.is_running, true)) {
        shared
            .tracker
            .spawn(run(shared.clone(), name.to_owned(), lookup.clone()));
    }
    lookup.subscribe()
}

async fn run(shared: Arc<Shared>, name: String, lookup: watch::Sender<Lookup>) {
    let begun = Instant::now();
    let Some(answer) = shared.stop.run_until_cancelled(resolve(&shared, &name)).await else {
        return;
    };
    lookup.send_modify(|lookup| {
        let problem = match &answer {
            // Without an earlier answer, the caller gets the error.
            Err(error) => (!lookup.addresses.is_empty()).then(|| error.clone()),
            Ok(_) => (begun.elapsed() > shared.config.dial_timeout)
                .then(|| format!("{name} took {} s to resolve", begun.elapsed().as_secs())),
        };
        if let Some(problem) = problem.as_ref().filter(|_| !lookup.has_warned) {
            tracing::warn!(
                problem,
                "a name lookup is slow or fails, so the last known address is used"
            );
        }
        (lookup.is_running, lookup.has_warned) = (false, problem.is_some());
        lookup.error = answer.map(|found| lookup.addresses = found).err();
    });
}

/// See [`crate::Transport::each_address`].
pub(crate) async fn each_address(shared: &Arc<Shared>, seeds: &[String]) -> Vec<String> {
    let (begun, mut all) = (Instant::now(), Vec::new());
    let lookups = Vec::from_iter(
        seeds
            .iter()
            .map(|seed| is_name(seed).then(|| look_up(shared, seed))),
    );
    for (seed, lookup) in seeds.iter().zip(lookups) {
        let mut addresses = vec![seed.clone()];
        if let Some(mut lookup) = lookup {
            let is_new = lookup.borrow().addresses.is_empty();
            let patience = if is_new {
                shared.config.dial_timeout
            } else {
                USUAL_LOOKUP
            };
            // The error of a name comes with its call.
            drop(timeout_at(begun + patience, lookup.wait_for(|lookup| !lookup.is_running)).await);
            if let several @ [_, _, ..] = &lookup.borrow().addresses[..] {
                addresses = several.iter().map(ToString::to_string).collect();
            }
        }
        for address in addresses {
            if !all.contains(&address) {
                all.push(address);
            }
        }
    }
    all
}
