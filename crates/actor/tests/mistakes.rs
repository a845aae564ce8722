//! Compiler errors for common mistakes of users.
//!
//! Each file in `mistakes` must fail to compile with the errors in the file beside it. `MISTAKES=write cargo test --test mistakes`
//! writes these files anew. The files are compiled with the libraries that the test build has made.

use std::cmp::Reverse;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// A program without mistakes.
const SOUND: &str = r#"
use serde::{Deserialize, Serialize};
#[derive(Default, Serialize, Deserialize)]
struct Counter(i64);
#[clinch_actor::actor(name = "counter", crate = "clinch_actor")]
impl Counter {}
fn main() {}
"#;

#[test]
fn mistakes_are_explained_where_they_are_made() {
    let compiler = Compiler::new();
    let mut folders = vec!["tests/mistakes"];
    folders.extend(cfg!(feature = "typescript").then_some("tests/mistakes_typescript"));
    let mut problems = String::new();
    for folder in folders {
        let mut sources: Vec<PathBuf> = entries(Path::new(folder))
            .filter(|file| file.extension().is_some_and(|end| end == "rs"))
            .collect();
        assert!(!sources.is_empty(), "{folder}");
        sources.sort();
        for source in sources {
            let errors = match compiler.compile(&source) {
                Ok(()) => "it compiles\n".to_owned(),
                Err(errors) => normal(&errors),
            };
            let expected = source.with_extension("stderr");
            if env::var("MISTAKES").is_ok_and(|wish| wish == "write") {
                fs::write(&expected, &errors).unwrap();
            }
            let expected = fs::read_to_string(expected).unwrap_or_default();
            if errors != expected {
                let name = source.display();
                write!(
                    problems,
                    "== {name}: expected\n{expected}\n== but there was\n{errors}\n"
                )
                .unwrap();
            }
        }
    }
    assert!(problems.is_empty(), "{problems}");
}

/// The compiler, and the libraries that a user's program has.
struct Compiler {
    root: PathBuf,
    /// The folders in which it looks for the libraries below them.
    libraries: Vec<PathBuf>,
    /// The options that name the libraries.
    externs: [String; 2],
}

impl Compiler {
    /// Finds libraries that fit together. Other builds may have left some of the same name.
    fn new() -> Self {
        // Cargo builds each library and test in `build/PACKAGE/HASH/out`.
        let test = env::current_exe().unwrap();
        let build = test.ancestors().nth(4).unwrap();
        let libraries: Vec<_> = (entries(build).flat_map(|package| entries(&package)))
            .map(|unit| unit.join("out"))
            .filter(|out| out.is_dir())
            .collect();
        let root = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../..")
            .canonicalize()
            .unwrap();
        let sound = Path::new(env!("CARGO_TARGET_TMPDIR")).join("sound.rs");
        // Another build may have left a newer library without the feature.
        let typescript = if cfg!(feature = "typescript") {
            "typescript, "
        } else {
            ""
        };
        fs::write(
            &sound,
            SOUND.replace("actor(name", &format!("actor({typescript}name")),
        )
        .unwrap();
        let mut last = String::new();
        for actor in newest(&libraries, "libclinch_actor-") {
            for serde in newest(&libraries, "libserde-") {
                let externs = [
                    format!("clinch_actor={}", actor.display()),
                    format!("serde={}", serde.display()),
                ];
                let compiler = Self {
                    root: root.clone(),
                    libraries: libraries.clone(),
                    externs,
                };
                match compiler.compile(&sound) {
                    Ok(()) => return compiler,
                    Err(errors) => last = errors,
                }
            }
        }
        panic!("no libraries in {} fit together: {last}", build.display());
    }

    /// Compiles a file, as cargo would. Returns the errors and warnings if it fails.
    fn compile(&self, source: &Path) -> Result<(), String> {
        let here = Path::new(env!("CARGO_MANIFEST_DIR")).join(source);
        let source = here.strip_prefix(&self.root).unwrap_or(&here);
        let mut rustc = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
        rustc.current_dir(&self.root).arg(source);
        rustc.args([
            "--edition=2024",
            "--crate-type=bin",
            "--emit=metadata",
            "-Adead_code",
            "-o",
        ]);
        rustc.arg(Path::new(env!("CARGO_TARGET_TMPDIR")).join("mistake"));
        rustc.args(
            self.libraries
                .iter()
                .map(|folder| format!("-Ldependency={}", folder.display())),
        );
        rustc.args(self.externs.iter().flat_map(|library| ["--extern", library]));
        let output = rustc.output().unwrap();
        if output.status.success() {
            return Ok(());
        }
        Err(String::from_utf8(output.stderr).unwrap())
    }
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path())
}

/// The metadata of the libraries whose names begin like this, the newest first.
fn newest(folders: &[PathBuf], name: &str) -> Vec<PathBuf> {
    let mut found: Vec<_> = (folders.iter().flat_map(|folder| entries(folder)))
        .filter(|file| {
            let file = file.file_name().unwrap().to_string_lossy();
            file.starts_with(name) && file.ends_with(".rmeta")
        })
        .collect();
    found.sort_by_key(|file| Reverse(file.metadata().unwrap().modified().unwrap()));
    found
}

/// The errors without what changes with each release of a library: line numbers in its code, the width that they need, and the number
/// of its types. With `schemars`, which has the names of serde's traits too, the compiler prints their paths, and notes about their length.
fn normal(errors: &str) -> String {
    let by_path = "`Plan: DeserializeOwned` or `Plan: Deserialize<'de>`";
    let by_name = "`Plan: Deserialize<'de>` or `Plan: DeserializeOwned`";
    let errors = errors.replace("_::_serde::", "").replace(by_path, by_name);
    let is_about_length =
        |line: &&str| line.contains("full name for the type") || line.contains("full type name");
    let mut lines = Vec::new();
    let (mut is_library, mut margin) = (false, 4);
    for line in errors.lines().filter(|line| !is_about_length(line)) {
        let text = line.trim_start();
        let code = text.trim_start_matches(|c: char| c.is_ascii_digit());
        let number = &text[..text.len() - code.len()];
        let place = ["-->", ":::"]
            .iter()
            .find_map(|arrow| Some((arrow, text.strip_prefix(arrow)?)));
        lines.push(if let Some((arrow, place)) = place {
            let place = place.trim().trim_start_matches("crates/actor/");
            is_library = !place.starts_with("tests/");
            let end = place.find(':').filter(|_| is_library);
            format!("    {arrow} {}", &place[..end.unwrap_or(place.len())])
        } else if code.trim_start().starts_with('|') {
            let number = if is_library { "" } else { number };
            format!("{number:>4} {}", code.trim_start())
        } else {
            if text.starts_with("= ") {
                margin = line.len() - text.len();
            }
            // What belongs to a note is indented with it.
            let line = match line.strip_prefix(&" ".repeat(margin)) {
                Some(inner) => format!("    {inner}"),
                None => line.to_owned(),
            };
            let count = line
                .strip_suffix(" others")
                .and_then(|line| line.rsplit_once(' '));
            let line = count.map_or_else(|| line.clone(), |(before, _)| format!("{before} $N others"));
            line.replace("crates/actor/tests/", "tests/")
        });
    }
    // The end counts the errors, and names a command that explains them.
    let end = lines
        .iter()
        .position(|line| line.starts_with("error: aborting due to"));
    lines.truncate(end.unwrap_or(lines.len()));
    lines.join("\n").trim_end().to_owned() + "\n"
}
