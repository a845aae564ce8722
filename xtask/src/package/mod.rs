//! `package`: builds the program, and makes the Debian package, the archive and the npm archives of Clinch.
//!
//! Not here: what each package of a node has (`deploy/packages`, which programs of users share). This adds what only Clinch has:
//! its documents, its licences, and the crates for `clinch new`.

mod npm;

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use crate::{book, run};

/// The features of the packaged program, beside the default ones.
const FEATURES: &str = "otlp,postgres,s3,sql";
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The licence of the C library in a static program.
const MUSL_NOTICE: &str = "/usr/share/doc/musl/copyright";

const COPYRIGHT: &str = "\
Clinch is under the Apache License 2.0 or the MIT License, as you like. The first is in LICENSE-APACHE beside this file, and on Debian in
/usr/share/common-licenses/Apache-2.0. The second follows. THIRD-PARTY has the licences of the libraries in the program.
The scripts, styles and fonts in html come from mdBook and mdbook-mermaid (MPL-2.0) and their libraries, and keep their own licences.
";

/// Files and folders of the repository → where they go below `share`. The documents keep their paths, so that their links work.
const SHARED: [(&str, &str); 10] = [
    ("README.md", "doc/clinch/README.md"),
    ("CHANGELOG.md", "doc/clinch/CHANGELOG.md"),
    ("SECURITY.md", "doc/clinch/SECURITY.md"),
    ("LICENSE-APACHE", "doc/clinch/LICENSE-APACHE"),
    ("LICENSE-MIT", "doc/clinch/LICENSE-MIT"),
    ("docs", "doc/clinch/docs"),
    ("deploy/containers", "doc/clinch/deploy/containers"),
    ("deploy/monitoring", "doc/clinch/deploy/monitoring"),
    ("deploy/packages", "clinch/packages"),
    ("examples/bank", "clinch/examples/bank"),
];

#[derive(Debug, Default)]
pub(crate) struct Options {
    program: Option<PathBuf>,
    out: Option<PathBuf>,
    version: Option<String>,
    is_static: bool,
}

impl Options {
    pub(crate) fn parse(args: &[String]) -> Result<Self> {
        let mut options = Self::default();
        let mut args = args.iter();
        while let Some(flag) = args.next() {
            let mut value = || args.next().with_context(|| format!("{flag} needs a value"));
            match flag.as_str() {
                "--static" => options.is_static = true,
                "--program" => options.program = Some(std::path::absolute(value()?)?),
                "--out" => options.out = Some(std::path::absolute(value()?)?),
                "--version" => options.version = Some(value()?.clone()),
                other => {
                    bail!(
                        "package takes --static, --program FILE, --out DIR and --version VERSION, not {other:?}"
                    )
                }
            }
        }
        ensure!(
            !options.is_static || (cfg!(target_os = "linux") && options.program.is_none()),
            "--static builds the program, so it needs Linux and no --program"
        );
        Ok(options)
    }
}

/// Prints the paths of the files. Returns whether they were made.
pub(crate) fn run(root: &Path, options: &Options) -> Result<bool> {
    if let Some(program) = &options.program {
        ensure!(program.is_file(), "--program {}: no such file", program.display());
    }
    let target = run::target(root);
    let work = target.join("packaging");
    let _absent = fs::remove_dir_all(&work);
    let share = work.join("share");
    // Before the build, which takes long.
    add_documents(root, &share)?;
    match book::check_tools(root) {
        Ok(()) => fs::rename(
            book::build(root, &work.join("book"))?,
            share.join("doc/clinch/html"),
        )?,
        Err(error) => eprintln!("warning: the package has the manual only as Markdown: {error}"),
    }
    let mit = fs::read_to_string(root.join("LICENSE-MIT"))?;
    fs::write(share.join("doc/clinch/copyright"), format!("{COPYRIGHT}\n{mit}"))?;
    let notices = share.join("doc/clinch/THIRD-PARTY");
    let mut text = third_party(root)?;
    if options.is_static {
        let musl = fs::read_to_string(MUSL_NOTICE)
            .with_context(|| format!("--static needs {MUSL_NOTICE}: install musl-tools"))?;
        writeln!(text, "\n== musl\n{musl}")?;
    }
    fs::write(&notices, text)?;
    // This needs no network, since `cargo metadata` has just fetched all dependencies.
    add_crates(root, &work, &share.join("clinch/crates"))?;

    let program = match &options.program {
        Some(program) => program.clone(),
        None => build(root, options.is_static)?,
    };
    let out = options.out.clone().unwrap_or_else(|| target.join("dist"));
    let mut is_made = true;
    if cfg!(target_os = "linux") {
        // The recipe names the package after the file.
        std::os::unix::fs::symlink(&program, work.join("clinch"))?;
        is_made = run::command(root, root.join("deploy/packages/build"))
            .arg(work.join("clinch"))
            .arg(options.version.as_deref().unwrap_or(VERSION))
            .args([&out, &share])
            .status()
            .context("cannot start deploy/packages/build")?
            .success();
    }
    if is_made {
        npm::write(root, &program, &notices, &work.join("npm"), &out)?;
    }
    fs::remove_dir_all(work)?;
    Ok(is_made)
}

/// Returns the path of the program.
fn build(root: &Path, is_static: bool) -> Result<PathBuf> {
    let musl = format!("{}-unknown-linux-musl", std::env::consts::ARCH);
    let build = "build --locked --profile production --bin clinch --features";
    let mut args: Vec<&str> = build.split(' ').chain([FEATURES]).collect();
    let mut target = run::target(root);
    if is_static {
        args.extend(["--target", &musl]);
        target.push(&musl);
    }
    // The packages have no debug data.
    let env = [("CARGO_PROFILE_PRODUCTION_DEBUG", "false")];
    ensure!(run::cargo(root, &args, &env)?, "the program could not be built");
    Ok(target.join("production/clinch"))
}

/// Takes only files that git knows, so that no token or key of this clone gets into the package.
fn add_documents(root: &Path, share: &Path) -> Result<()> {
    for file in run::files(root)? {
        for (from, to) in SHARED {
            if let Ok(below) = Path::new(&file).strip_prefix(from) {
                let to: PathBuf = share.join(to).components().chain(below.components()).collect();
                copy(&root.join(&file), &to)?;
            }
        }
    }
    Ok(())
}

fn add_crates(root: &Path, work: &Path, folder: &Path) -> Result<()> {
    let mut ours = dependencies(root, &["--all-features"])?;
    ours.retain(|(name, _)| name == "clinch" || name.starts_with("clinch-"));
    let work = work
        .to_str()
        .context("the path of the target folder is not UTF-8")?;
    let mut args = vec!["package", "--quiet", "--frozen", "--no-verify", "--allow-dirty"];
    args.extend(["--target-dir", work]);
    args.extend(ours.iter().flat_map(|(name, _)| ["--package", name]));
    run::cargo_output(root, &args)?;
    for (name, version) in &ours {
        let file = format!("{name}-{version}.crate");
        copy(&Path::new(work).join("package").join(&file), &folder.join(file))?;
    }
    Ok(())
}

/// The notices of all packages in the program: most licences demand that they go with it.
fn third_party(root: &Path) -> Result<String> {
    let mut text =
        "The program contains these packages. A text that several of them have is given once.\n".to_owned();
    let used = dependencies(root, &["--features", FEATURES])?;
    let metadata = run::metadata(root)?;
    let mut given: Vec<(String, String)> = Vec::new();
    for package in metadata["packages"].as_array().into_iter().flatten() {
        let field = |name: &str| package[name].as_str().unwrap_or_default().to_owned();
        let (name, version) = (field("name"), field("version"));
        if package["source"].is_null() || !used.contains(&(name.clone(), version.clone())) {
            continue;
        }
        writeln!(text, "\n== {name} {version}: {}", field("license"))?;
        for (file, notice) in notices(&Path::new(&field("manifest_path")).with_file_name(""))? {
            if let Some((first, _)) = given.iter().find(|(_, known)| *known == notice) {
                writeln!(text, "-- {file}: as {first}")?;
            } else {
                writeln!(text, "-- {file}\n{notice}")?;
                given.push((format!("{file} of {name} {version}"), notice));
            }
        }
    }
    Ok(text)
}

/// The names and texts of the licence files in the folder of a package.
fn notices(folder: &Path) -> Result<Vec<(String, String)>> {
    let mut notices = Vec::new();
    for entry in fs::read_dir(folder).with_context(|| format!("cannot read {}", folder.display()))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_notice = |start: &&str| name.to_uppercase().starts_with(*start);
        if ["LICEN", "COPY", "NOTICE"].iter().any(is_notice) && entry.path().is_file() {
            let text = String::from_utf8_lossy(&fs::read(entry.path())?).replace('\r', "");
            notices.push((name, text.trim_end().to_owned()));
        }
    }
    notices.sort();
    Ok(notices)
}

/// Name and version of the package `clinch`, and of all that it depends on with these features.
fn dependencies(root: &Path, features: &[&str]) -> Result<Vec<(String, String)>> {
    let tree = "tree --locked --package clinch --edges normal --prefix none".split(' ');
    let tree = run::cargo_output(root, &tree.chain(features.iter().copied()).collect::<Vec<_>>())?;
    let package = |line: &str| {
        let (name, rest) = line.split_once(" v")?;
        Some((name.to_owned(), rest.split(' ').next()?.to_owned()))
    };
    let mut packages: Vec<_> = tree.lines().filter_map(package).collect();
    packages.sort();
    packages.dedup();
    Ok(packages)
}

/// The output of a cargo command that must succeed.
fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to.parent().context("a file lies in a folder")?)?;
    fs::copy(from, to).with_context(|| format!("cannot copy {}", from.display()))?;
    Ok(())
}
