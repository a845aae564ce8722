//! Makes a runner trust the CA of its cluster, beside the CAs that it would trust anyway.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use clinch_server::internal::input;

/// Where systems keep the CAs that `SSL_CERT_FILE` replaces.
const OF_SYSTEM: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

pub(super) fn add(command: &mut Command, ca: &Path) -> anyhow::Result<()> {
    // Node.js reads the first variable, and the native part of RivetKit the second. Each takes one file.
    for (name, defaults) in [("NODE_EXTRA_CA_CERTS", &[][..]), ("SSL_CERT_FILE", &OF_SYSTEM)] {
        let given = std::env::var_os(name).map(PathBuf::from);
        let mut files = given.into_iter().chain(defaults.iter().map(PathBuf::from));
        let file = match files.find_map(|file| input::read(&file, input::SETTINGS_MIB).ok()) {
            Some(others) => joined(ca, others).with_context(|| {
                format!(
                    "{} cannot be added to {name}: make its folder or TMPDIR writable",
                    ca.display()
                )
            })?,
            None => ca.to_owned(),
        };
        command.env(name, file);
    }
    Ok(())
}

/// A file with all CAs. It outlives this process, so its content gives it its name, and later starts replace it.
fn joined(ca: &Path, others: Vec<u8>) -> std::io::Result<PathBuf> {
    let all = [others, std::fs::read(ca)?].join(&b'\n');
    let name = format!(
        "clinch-trust-{}-{:032x}.pem",
        rustix::process::geteuid().as_raw(),
        clinch_types::hash_128(&[&all])
    );
    let write_in = |folder: &Path| {
        // It is never read first: another user may have put a file with this name into TMPDIR.
        let (mut file, path) = (tempfile::NamedTempFile::new_in(folder)?, folder.join(&name));
        file.write_all(&all)?;
        file.persist(&path)?;
        std::io::Result::Ok(path)
    };
    write_in(ca.parent().unwrap_or(ca)).or_else(|_| write_in(&std::env::temp_dir()))
}
