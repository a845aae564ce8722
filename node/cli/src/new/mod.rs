//! `clinch new`: writes a project with one actor and one test.
//!
//! Invariants: no existing file is changed, and a failure leaves nothing behind.
//! Not here: where a project gets Clinch from (`source`, `archives`). The folders `rust` and `typescript` have the files, with
//! placeholders such as `__NAME__`.

mod archives;
mod source;

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};

use self::archives::Archives;
use self::source::Source;
use super::exit::{Outcome, ResultExt as _};
use super::program_name;
use super::terminal::print;
use clinch_server::internal::file as config_file;

/// The name also becomes that of a Debian package and of its user, which has at most this many characters.
const NAME_MAX: usize = 32;

/// The folder of a project for its copy of Clinch.
const VENDOR: &str = "vendor";

/// Names that Cargo or npm refuse, or that a dependency of the project has.
const TAKEN: &str = "alloc build clinch core deps examples incremental node_modules proc-macro proc_macro rivetkit self serde std \
                     test tokio typescript";

const RUST: [(&str, &str); 4] = [
    ("Cargo.toml", include_str!("rust/Cargo.toml.in")),
    ("src/main.rs", include_str!("rust/main.rs")),
    ("README.md", include_str!("rust/README.md")),
    (".gitignore", "/target\n/dist\n/clinch-*/\n/clinch-bench.html\n"),
];

const TYPESCRIPT: [(&str, &str); 7] = [
    ("package.json", include_str!("typescript/package.json.in")),
    ("tsconfig.json", include_str!("typescript/tsconfig.json")),
    ("src/actors.ts", include_str!("typescript/src/actors.ts")),
    ("src/server.ts", include_str!("typescript/src/server.ts")),
    (
        "test/counter.test.ts",
        include_str!("typescript/test/counter.test.ts"),
    ),
    ("README.md", include_str!("typescript/README.md")),
    (".gitignore", "/node_modules\n/clinch-*/\n/clinch-bench.html\n"),
];

const FAULTS: [(&str, &str); 2] = [
    ("faults/load.sh", include_str!("faults/load.sh")),
    ("faults/check.sh", include_str!("faults/check.sh")),
];

/// Write a project with one actor and one test
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  clinch new shop\n  clinch new shop --lang typescript")]
pub(crate) struct Args {
    /// Folder to create, which gives the project its name; it may exist if it is empty
    #[arg(value_name = "NAME", value_parser = config_file::path_argument())]
    folder: PathBuf,
    /// Language of the actor
    #[arg(long, value_enum, ignore_case = true, default_value_t = Language::Rust)]
    lang: Language,
    /// Clone of Clinch, or folder with its `.crate` files, or with its npm archives for TypeScript; default: those of this program
    #[arg(long, value_name = "DIR", value_parser = config_file::path_argument())]
    source: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Language {
    Rust,
    #[value(alias = "ts")]
    Typescript,
}

/// The language of a project, and where it gets Clinch from.
enum Project {
    Rust(Source),
    Typescript(Archives),
    /// Its scripts look for this program on the `PATH`.
    TypescriptOnPath,
}

impl Project {
    /// A sentence for the user.
    fn about(&self, program: &str) -> String {
        match self {
            Self::Rust(source) => source.about(),
            Self::Typescript(archives) => archives.about(),
            Self::TypescriptOnPath => format!("Its scripts need the program `{program}` on the PATH."),
        }
    }
}

pub(crate) fn run(args: &Args) -> Outcome {
    let folder = std::path::absolute(&args.folder)?;
    let name = name_of(&folder).usage()?;
    let exists = exists_empty(&folder).usage()?;
    let given = args.source.as_deref();
    let project = match args.lang {
        Language::Rust => Project::Rust(Source::find(given).usage()?),
        Language::Typescript => Archives::find(given)
            .usage()?
            .map_or(Project::TypescriptOnPath, Project::Typescript),
    };
    let program = match project {
        Project::Typescript(_) => "clinch".to_owned(),
        _ => program_name()?,
    };
    let about = project.about(&program);
    if let Err(error) = write(&folder, name, &program, &project) {
        undo(&folder, exists);
        return Err(error.context(format!("folder {}", folder.display())).into());
    }
    let cd = format!("cd {}", for_shell(&args.folder));
    let typescript = |first_step: &str| {
        format!(
            "{name} is a new TypeScript project. It needs Node.js 26 or later.\n{about}\nNext:\n  {first_step}{cd}\n  npm install\n  \
             npm test\n  npm run dev"
        )
    };
    print(&match project {
        Project::Rust(_) => {
            format!("{name} is a new Rust project. {about}\nNext:\n  {cd}\n  cargo test\n  cargo run -- dev")
        }
        Project::Typescript(_) => typescript(""),
        Project::TypescriptOnPath => typescript(&path_step(&program)?),
    })
}

/// The last part of the path, if Cargo and npm take it as the name of a package.
fn name_of(folder: &Path) -> anyhow::Result<&str> {
    let last = folder.file_name().unwrap_or(folder.as_os_str());
    let is_part = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '_';
    let is_name = |name: &&str| {
        name.len() <= NAME_MAX
            && name.starts_with(|c: char| c.is_ascii_lowercase())
            && name.chars().all(is_part)
    };
    let Some(name) = last.to_str().filter(is_name) else {
        bail!(
            "{last:?} cannot name a project: begin with a letter, and use at most {NAME_MAX} of a-z, 0-9, `-` and `_`, as in `my-shop`"
        );
    };
    ensure!(
        !TAKEN.split(' ').any(|taken| taken == name)
            && !source::is_crate(name)
            && !archives::PLATFORMS.contains(&name),
        "{name:?} cannot name a project, because Cargo, npm or a dependency uses that name: choose another, such as `my-{name}`"
    );
    Ok(name)
}

/// Whether the folder exists. Refuses one that has files.
fn exists_empty(folder: &Path) -> anyhow::Result<bool> {
    let shown = folder.display();
    match fs::read_dir(folder).map(|mut entries| entries.next()) {
        Ok(None) => Ok(true),
        Ok(Some(_)) => bail!("{shown} exists and is not empty: choose another name"),
        Err(error) if error.kind() == ErrorKind::NotFound && !folder.is_symlink() => Ok(false),
        Err(error) => bail!("{shown} cannot be the folder of a project: {error}. Choose another name"),
    }
}

fn write(folder: &Path, name: &str, program: &str, project: &Project) -> anyhow::Result<()> {
    fs::create_dir_all(folder)?;
    let (files, clinch) = match project {
        Project::Rust(source) => (&RUST[..], toml::Value::String(source.add_to(folder)?).to_string()),
        Project::Typescript(archives) => (&TYPESCRIPT[..], archives.add_to(folder)?),
        Project::TypescriptOnPath => (&TYPESCRIPT[..], String::new()),
    };
    for (path, text) in files.iter().chain(&FAULTS) {
        let text = text
            .replace("__NAME__", name)
            .replace("__PROGRAM__", program)
            .replace("__ABOUT__", &project.about(program))
            .replace("__CLINCH__", &clinch);
        let file = folder.join(path);
        fs::create_dir_all(file.parent().unwrap_or(folder))
            .and_then(|()| fs::write(&file, text))
            .context(*path)?;
    }
    Ok(())
}

/// Removes what [`write`] has left. Errors are ignored, because the first one is reported.
fn undo(folder: &Path, has_existed: bool) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let _ = fs::remove_file(entry.path()).or_else(|_| fs::remove_dir_all(entry.path()));
    }
    if !has_existed {
        let _ = fs::remove_dir(folder);
    }
}

/// The line that puts this program on the `PATH`, where the scripts of a TypeScript project look for it. Empty if it is there.
fn path_step(program: &str) -> std::io::Result<String> {
    let this = std::env::current_exe()?;
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).find_map(|folder| folder.join(program).canonicalize().ok());
    Ok(match this.parent() {
        Some(folder) if found.as_ref() != Some(&this) => {
            format!("export PATH={}:\"$PATH\"\n  ", for_shell(folder))
        }
        _ => String::new(),
    })
}

/// A path as one word of a shell.
pub(super) fn for_shell(path: &Path) -> String {
    crate::images::undo::for_shell(&path.to_string_lossy())
}
