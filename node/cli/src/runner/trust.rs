//! Makes a runner trust the CA of its cluster, beside the CAs that it would trust anyway.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use clinch_server::internal::input;
use clinch_types::text;

/// Where systems keep the CAs that `SSL_CERT_FILE` replaces.
const OF_SYSTEM: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// New files go to `folder`, or else to a temporary one.
pub(super) fn add(command: &mut Command, ca: &Path, folder: Option<&Path>) {
    // Node.js reads the first variable, and the native part of RivetKit the second. Each takes one file.
    for (name, defaults) in [("NODE_EXTRA_CA_CERTS", &[][..]), ("SSL_CERT_FILE", &OF_SYSTEM)] {
        let added = command
            .get_envs()
            .find(|(set, _)| *set == name)
            .and_then(|(_, file)| file);
        let given = added
            .map(ToOwned::to_owned)
            .or_else(|| std::env::var_os(name))
            .map(PathBuf::from);
        let may_replace = given.is_none() && folder.is_some();
        let mut files = given.into_iter().chain(defaults.iter().map(PathBuf::from));
        let others = files.find_map(|file| input::read(&file, input::SETTINGS_MIB).ok());
        match joined(ca, others.as_deref(), folder) {
            Ok(file) => _ = command.env(name, file),
            // No system trusts the CA of a cluster folder.
            Err(error) if may_replace => {
                super::say(&format!(
                    "warning: {name} has only the CA of the cluster: {error}. Make TMPDIR writable"
                ));
                command.env(name, ca);
            }
            // The program may trust it already.
            Err(error) => super::say(&format!(
                "warning: {} cannot be added to {name}: {error}. Make TMPDIR writable",
                ca.display()
            )),
        }
    }
}

/// A file with all CAs, in the UTF-8 that runners read. A new one outlives this process, so its content gives it its name, and later
/// starts replace it.
fn joined(ca: &Path, others: Option<&[u8]>, folder: Option<&Path>) -> std::io::Result<PathBuf> {
    let saved = std::fs::read(ca)?;
    let own = text::decode(&saved)?.into_bytes();
    if others.is_none() && own == saved {
        return Ok(ca.to_owned());
    }
    let all = [others.unwrap_or_default(), &own].join(&b'\n');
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
    // A container with a read-only root may have only the last one.
    let temporary =
        || write_in(&std::env::temp_dir()).or_else(|error| write_in(Path::new("/dev/shm")).or(Err(error)));
    folder
        .and_then(|folder| write_in(folder).ok())
        .map_or_else(temporary, Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ca_in_utf_16_reaches_the_runner_in_utf_8() {
        let dir = tempfile::tempdir().unwrap();
        let (ca, folder) = (dir.path().join("ca.pem"), Some(dir.path()));
        std::fs::write(&ca, "CA").unwrap();
        assert_eq!(joined(&ca, None, folder).unwrap(), ca);
        std::fs::write(&ca, b"\xff\xfeC\0A\0").unwrap();
        let written = joined(&ca, None, folder).unwrap();
        assert_eq!(std::fs::read_to_string(written).unwrap().trim(), "CA");
    }
}
