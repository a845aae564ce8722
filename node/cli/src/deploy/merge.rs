//! Merges a bundle into the files of a machine, without I/O.
//!
//! Invariant: only what differs between the previous bundle and the new one is changed, and a missing file is written again.
//! Not here: the configuration (`bundle::updated`).

use anyhow::{Context as _, ensure};
use clinch_backup::target::variables::assignment;
use clinch_types::pem;

use super::bundle::{BACKUP_CA, BACKUP_ENV, Files, Manifest, RUNNER_ENV, sha256};
use super::folder::CA;

pub(super) const TOKEN: &str = "CLINCH_TOKEN";

/// The value of a variable. Its last line counts.
pub(super) fn variable<'a>(file: &'a str, name: &str) -> Option<&'a str> {
    Some(
        file.lines()
            .filter_map(assignment)
            .rfind(|(found, _)| *found == name)?
            .1,
    )
}

/// The lines of a file, except those of some variables.
pub(super) fn without(file: &str, is_dropped: impl Fn(&str) -> bool) -> String {
    let kept = file
        .lines()
        .filter(|line| assignment(line).is_none_or(|(name, _)| !is_dropped(name)));
    kept.flat_map(|line| [line, "\n"]).collect()
}

fn variables(present: &str, old: &str, new: &str) -> String {
    let differs = |name: &str| variable(old, name) != variable(new, name);
    let changed = new
        .lines()
        .filter(|line| assignment(line).is_some_and(|(name, _)| differs(name)));
    without(present, differs) + &String::from_iter(changed.flat_map(|line| [line, "\n"]))
}

pub(super) fn authorities(present: &str, old: &str, new: &str) -> String {
    const END: &str = "-----END CERTIFICATE-----";
    let parsed = |text: &str| pem::certificates(text.as_bytes()).unwrap_or_default();
    let [in_present, in_old, in_new] = [present, old, new].map(parsed);
    let kept = present.split_inclusive(END).filter(|one| {
        parsed(one)
            .iter()
            .all(|ca| in_new.contains(ca) || !in_old.contains(ca))
    });
    let added = new.split_inclusive(END).filter(|one| {
        parsed(one)
            .iter()
            .any(|ca| !in_old.contains(ca) && !in_present.contains(ca))
    });
    // A private key may stand between the certificates.
    let added = added.filter_map(|one| Some(&one[one.rfind("-----BEGIN")?..]));
    kept.chain(added)
        .map(str::trim)
        .filter(|one| !one.is_empty())
        .flat_map(|one| [one, "\n"])
        .collect()
}

/// Whether the new file has another value of a variable, or a CA that the present one lacks.
pub(super) fn contradicts(name: &str, present: &str, new: &str) -> bool {
    match name {
        BACKUP_ENV => present
            .lines()
            .filter_map(assignment)
            .any(|(name, _)| variable(new, name).is_some_and(|value| variable(present, name) != Some(value))),
        CA => authorities(present, "", new) != authorities(present, "", ""),
        _ => false,
    }
}

/// The three versions of the files.
pub(super) struct Versions<'a> {
    /// Those on the machine.
    pub(super) present: &'a Files,
    /// Those of the previous bundle.
    pub(super) old: &'a Files,
    pub(super) new: &'a Files,
    /// Whether the keys, CAs and certificate of the new bundle always win.
    pub(super) is_forced: bool,
}

impl Versions<'_> {
    /// The files that the machine gets.
    pub(super) fn merged(&self, installed: Option<&Manifest>, manifest: &Manifest) -> anyhow::Result<Files> {
        let mut files = self.new.clone();
        for (name, new) in &mut files {
            let old = self.old.get(name).map_or("", String::as_str);
            let Some(present) = self.present.get(name).filter(|present| *present != old) else {
                continue;
            };
            // An operator may have given the runner another token, or none.
            let has_own_token = |installed: &Manifest| {
                variable(present, TOKEN).is_none_or(|token| sha256(token) != installed.runner_sha256)
            };
            *new = match &**name {
                RUNNER_ENV
                    if installed.is_some_and(has_own_token)
                        || variable(present, TOKEN) == variable(new, TOKEN) =>
                {
                    present.clone()
                }
                RUNNER_ENV => variables(present, "", new),
                BACKUP_ENV if self.is_forced => variables(&variables(present, old, new), "", new),
                BACKUP_ENV => variables(present, old, new),
                CA | BACKUP_CA if !self.is_forced => authorities(present, old, new),
                _ => continue,
            };
        }
        let chosen = self.with_certificate(manifest, &files[CA])?;
        let [_, pair @ ..] = manifest.certificate_files();
        files.extend(pair.map(|name| (name.clone(), chosen[&name].clone())));
        Ok(files)
    }

    /// The present certificate stays if the bundle has no newer one. A newer one must have all its hosts.
    fn with_certificate(&self, manifest: &Manifest, authorities: &str) -> anyhow::Result<&Files> {
        let [_, name, _] = manifest.certificate_files();
        let [present, new] = [self.present, self.new].map(|files| manifest.certificate(authorities, files));
        if !self.new.contains_key(&name) {
            present.context("this machine needs a new certificate: run `clinch init --renew`")?;
            return Ok(self.present);
        }
        let new = new.context(
            "the CA of the bundle was removed from this machine's ca.pem: put the present ca.pem and ca.key into the folder, \
             and run `clinch init --renew`",
        )?;
        let Some(present) = present.ok().filter(|_| !self.is_forced) else {
            return Ok(self.new);
        };
        if self.new.get(&name) == self.old.get(&name) {
            return Ok(self.present);
        }
        ensure!(
            present.hosts().iter().all(|host| new.hosts().contains(host)),
            "the new certificate lacks a host of the present one. In the folder, run `clinch cert issue --dir . --out certs --node {} \
             --host {}` and `clinch init . --renew`. --force drops the host",
            manifest.node,
            present.hosts().join(" --host ")
        );
        Ok(self.new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_change_only_where_the_bundle_has() {
        let (old, new) = (
            "KEY=leaked\nGONE=1\nURL=a\nDELETED=1\n",
            "KEY=leaked\nURL=b\nDELETED=1\nNEW=a=b\n",
        );
        let merged = variables("# URL=x\nexport KEY='rotated'\nGONE=1\nURL=a\nOWN=1", old, new);
        assert_eq!(merged, "# URL=x\nexport KEY='rotated'\nOWN=1\nURL=b\nNEW=a=b\n");
        assert_eq!(variables(&merged, old, new), merged);
    }
}
