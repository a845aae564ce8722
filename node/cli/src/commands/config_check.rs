//! Checks whether a node with this configuration can start on this machine, and whether others can reach it.
//!
//! Not here: rules between settings (`NodeConfig::validate`), and the resources of the machine (`doctor`).

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;

use clinch_gateway::Tls;
use clinch_storage::{Engine, FileDisk};
use clinch_transport::{CertBundle, PeerId, check_identity};
use clinch_types::{NodeId, WallMs, codec, text};

use clinch_server::internal::addresses;
use clinch_server::internal::region_name;
use clinch_server::{NodeConfig, StorageEngine, Tuning};

/// Warnings about settings that cannot work, each with the correct form. They are not errors: the node may have joined
/// its cluster already, or may not need the setting.
pub(crate) fn doubts(config: &NodeConfig) -> Vec<String> {
    let dialled = config
        .cluster
        .join
        .iter()
        .map(|address| ("cluster.join", address));
    let dialled = dialled.chain(config.advertise.iter().map(|address| ("advertise", address)));
    let mut doubts: Vec<String> = dialled
        .filter_map(|(setting, address)| {
            let reason = addresses::to_dial(address).err()?;
            Some(format!(
                "{setting} contains {:?}: {reason}",
                text::without_credentials(address)
            ))
        })
        .collect();
    doubts.extend(only_for_this_machine(config));
    doubts.extend(config.wrong_origins());
    doubts
}

/// A warning if the node tells a cluster on other machines to dial a loopback address.
fn only_for_this_machine(config: &NodeConfig) -> Option<String> {
    let is_loopback = |address: &str| match address.parse::<SocketAddr>() {
        Ok(address) => Some(address.ip().to_canonical().is_loopback()),
        Err(_) => address.starts_with("localhost:").then_some(true),
    };
    let own = Some(config.advertised()).filter(|own| is_loopback(own) == Some(true))?;
    let seed = config
        .cluster
        .join
        .iter()
        .find(|seed| is_loopback(seed) == Some(false))?;
    let setting = if config.advertise.is_some() {
        "advertise"
    } else {
        "listen"
    };
    Some(format!(
        "{setting} is {own}, which only this machine can dial, but cluster.join contains {seed}: write an address of this machine \
         that the other nodes can reach"
    ))
}

/// All problems of this configuration on this machine: certificates, data directory and addresses are tried out.
pub(crate) fn problems(config: &NodeConfig, tuning: &Tuning, now: WallMs) -> Vec<String> {
    let mut problems = doubts(config);
    problems.extend(
        tuning
            .region
            .as_ref()
            .and_then(|name| region_name::problem(name, config)),
    );
    problems.extend(of_engine(&config.data_dir, tuning.storage.engine));
    let bundle = CertBundle::load(&config.cert_dir, &PeerId::Node(config.node));
    if let Err(error) = bundle.and_then(|bundle| check_identity(&bundle, now)) {
        problems.push(format!("certificates in {}: {error}", config.cert_dir.display()));
    }
    problems.extend(of_gateway(config, now));
    let (target, keys) = (
        text::setting(&tuning.backup.target),
        tuning
            .backup
            .keys
            .as_deref()
            .filter(|path| std::fs::File::open(path).is_ok()),
    );
    if !target.is_empty()
        && let Err(why) = clinch_server::internal::automatic::open(target, keys)
    {
        problems.push(format!("backup.target: {why}"));
    }
    problems.extend(of_data_folder(&config.data_dir, config.node));
    let is_running = FileDisk::is_in_use(&config.data_dir);
    let (listen, mut gateways) = (config.listen, Vec::new());
    problems.extend(of_address(
        "listen",
        listen,
        is_running,
        UdpSocket::bind(listen).err(),
    ));
    for address in &config.gateway {
        // All sockets stay open until the end of the check, as in the node.
        let failure = clinch_server::internal::listeners::listen(*address, &config.gateway)
            .map(|bound| gateways.push(bound))
            .err();
        problems.extend(of_address("gateway", *address, is_running, failure));
    }
    problems
}

/// The problem if sled is demanded on a file system on which the node refuses it.
fn of_engine(data_dir: &Path, engine: StorageEngine) -> Option<String> {
    let folder = data_dir.ancestors().find(|folder| folder.is_dir())?;
    let is_demanded = engine == StorageEngine::Sled && Engine::found_in(data_dir) != Some(Engine::Redb);
    let reason = Engine::check_sled(folder).err().filter(|_| is_demanded)?;
    Some(format!(
        "storage.engine is \"sled\", but {reason}: set it to \"auto\" or \"redb\""
    ))
}

/// A problem of the gateway's certificate, for which browsers and other clients would refuse it.
pub(crate) fn of_gateway(config: &NodeConfig, now: WallMs) -> Option<String> {
    let valid = Tls::load(&config.http).and_then(|tls| tls.map(|tls| tls.valid_for(now)).transpose());
    valid.err().map(|error| format!("TLS of the gateway: {error}"))
}

/// A node creates its data directory at its first start. Until then the nearest existing parent folder is checked.
fn of_data_folder(wanted: &Path, node: NodeId) -> Option<String> {
    let owner = clinch_storage::noted(wanted, "node").and_then(|bytes| codec::decode::<NodeId>(&bytes).ok());
    if let Some(owner) = owner.filter(|owner| *owner != node) {
        return Some(format!(
            "data-dir {} belongs to node {owner}, not to node {node}",
            wanted.display()
        ));
    }
    let there = wanted.ancestors().find(|path| path.symlink_metadata().is_ok());
    // A relative path with one component has the working directory as its parent.
    let there = there
        .filter(|path| !path.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    let error = if !there.is_dir() {
        format!("{} is not a folder", there.display())
    } else {
        tempfile::tempfile_in(there).err()?.to_string()
    };
    Some(format!("data-dir {} cannot be used: {error}", wanted.display()))
}

/// A problem of a listen address. An address in use is accepted while the node itself runs.
fn of_address(
    setting: &str,
    address: SocketAddr,
    is_running: bool,
    failure: Option<io::Error>,
) -> Option<String> {
    if address.port() == 0 {
        return Some(format!(
            "{setting} is {address}: port 0 means a different port at each start; write a fixed port"
        ));
    }
    let failure = failure.filter(|error| !(is_running && error.kind() == io::ErrorKind::AddrInUse))?;
    Some(format!(
        "{setting} is {address}, but this node cannot listen there: {failure}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_origins_that_cannot_work_are_named() {
        let config = |toml: &str| -> NodeConfig {
            let before = "node = 1\ndata-dir = \"d\"\ncert-dir = \"c\"\nlisten = \"127.0.0.1:7420\"\n";
            toml::from_str(&format!("{before}{toml}")).unwrap()
        };
        let sound = "advertise = \"a:1\"\n[cluster]\njoin = [\"[::1]:1\", \"a:1\"]\n[http]\n\
                     allowed-origins = [\"https://a/\", \"*\", \"http://[::1]:80\", \"null\"]";
        assert_eq!(doubts(&config(sound)), Vec::<String>::new());
        let wrong = "advertise = \"http://a:1\"\n[cluster]\njoin = [\"a:1\", \"10.0.0.1\"]\n[http]\n\
                     allowed-origins = [\"a.example\", \"https://a/b\", \"https://*.a\"]";
        let said = doubts(&config(wrong));
        assert_eq!(said.len(), 5, "{said:?}");
        let local = doubts(&config("[cluster]\njoin = [\"10.0.0.1:1\"]"));
        assert!(
            local[0].starts_with("listen is 127.0.0.1:7420, which only"),
            "{local:?}"
        );
        assert!(
            said[0].contains("cluster.join contains \"10.0.0.1\": the port is missing"),
            "{said:?}"
        );
    }
}
