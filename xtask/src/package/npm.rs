//! The npm archives: `clinch` has the launcher and the preload, and one for each platform has the program.
//!
//! Invariant: neither has a dependency or a script. Their names are not ours in any registry, so npm must never look them up there.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde_json::{Value as Json, json};

use super::{VERSION, copy};
use crate::run::output_of;

/// Writes `clinch` and the archive of this machine's platform into `out`, and prints their paths. `notices` is the file with the
/// licences of the libraries.
pub(super) fn write(root: &Path, program: &Path, notices: &Path, work: &Path, out: &Path) -> Result<()> {
    let (os, cpu) = platform()?;
    let folder = work.join("package");
    let command = folder.join("bin/clinch");
    fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;

    copy(&root.join("deploy/npm/clinch"), &command)?;
    let preload = output_of(Command::new(program).args(["runner", "--print-preload"]))?;
    fs::write(folder.join("preload.mjs"), preload)?;
    let manifest = json!({
        "description": "Durable, addressable actors: the command clinch, and the preload for RivetKit",
        "bin": { "clinch": "bin/clinch" },
        "exports": { "./preload": "./preload.mjs", "./package.json": "./package.json" },
    });
    pack(root, work, "clinch", manifest, out)?;

    copy(notices, &folder.join("THIRD-PARTY"))?;
    fs::create_dir(folder.join("bin"))?;
    // The names of the functions stay, for backtraces.
    output_of(Command::new("strip").args(["-S", "-o"]).args([&command, program]))?;
    let manifest = json!({ "description": "The program of Clinch", "os": [os], "cpu": [cpu] });
    pack(root, work, &format!("clinch-{os}-{cpu}"), manifest, out)
}

/// The system and the processor of this machine, as npm names them.
fn platform() -> Result<(&'static str, &'static str)> {
    Ok(match (std::env::consts::OS, std::env::consts::ARCH) {
        ("linux", "x86_64") => ("linux", "x64"),
        ("linux", "aarch64") => ("linux", "arm64"),
        ("macos", "x86_64") => ("darwin", "x64"),
        ("macos", "aarch64") => ("darwin", "arm64"),
        (os, cpu) => bail!("there is no npm archive for {os} on {cpu}: use Linux or macOS on x86-64 or Arm"),
    })
}

/// Completes the folder `package` in `work`, and moves it into an archive.
fn pack(root: &Path, work: &Path, name: &str, mut manifest: Json, out: &Path) -> Result<()> {
    let folder = work.join("package");
    manifest["name"] = name.into();
    manifest["version"] = VERSION.into();
    manifest["license"] = env!("CARGO_PKG_LICENSE").into();
    manifest["private"] = true.into();
    fs::write(folder.join("package.json"), format!("{manifest:#}\n"))?;
    for licence in ["LICENSE-APACHE", "LICENSE-MIT"] {
        copy(&root.join(licence), &folder.join(licence))?;
    }
    let archive = out.join(format!("{name}-{VERSION}.tgz"));
    let mut tar = Command::new("tar");
    // Without this variable, macOS adds a file of attributes for each file.
    tar.current_dir(work).env("COPYFILE_DISABLE", "1");
    output_of(tar.args(["--numeric-owner", "-czf"]).arg(&archive).arg("package"))?;
    println!("{}", archive.display());
    Ok(fs::remove_dir_all(folder)?)
}
