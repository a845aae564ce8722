//! `clinch new` and `clinch completions`. `.ci/packages` runs the projects and the shells.

use std::path::Path;
use std::process::Command;

use crate::cli_support::{PATIENCE, failure_of, program, run_command, stdout_of, text};

fn names_in(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).unwrap();
    let mut names: Vec<_> = entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

#[test]
fn new_depends_on_the_clone_that_has_built_it_and_takes_an_empty_folder() {
    let dir = tempfile::tempdir().unwrap();
    let project = dir.path().join("it's here/my-shop");
    std::fs::create_dir_all(&project).unwrap();
    let said = stdout_of(&["new", project.to_str().unwrap()]);
    let manifest = std::fs::read_to_string(project.join("Cargo.toml")).unwrap();
    let manifest: toml::Table = manifest.parse().unwrap();
    assert_eq!(manifest["package"]["name"].as_str(), Some("my-shop"));
    let clinch = Path::new(manifest["dependencies"]["clinch"]["path"].as_str().unwrap());
    assert_eq!(
        clinch,
        Path::new(env!("CARGO_MANIFEST_DIR")).canonicalize().unwrap()
    );

    let cd = said.lines().find(|line| line.starts_with("  cd ")).unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("{cd} && ls Cargo.lock src/main.rs")]);
    assert!(run_command(shell, PATIENCE).status.success(), "{said}");
}

#[test]
fn new_refuses_bad_names_and_used_folders_and_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let long = "a".repeat(33);
    for name in [
        "Shop",
        "1shop",
        "my shop",
        "shöp",
        "a\"b",
        "test",
        "clinch",
        "clinch_actor",
        &long,
    ] {
        let said = failure_of(&["new", &path(name)], 2);
        assert!(
            said.contains(&format!("{name:?} cannot name a project")),
            "{said}"
        );
    }
    let said = failure_of(&["new", &path("shop"), "--source", &path("")], 2);
    assert!(said.contains("--source") && said.contains(".crate"), "{said}");
    assert!(failure_of(&["new", &path("shop"), "--lang", "go"], 2).contains("typescript"));
    assert_eq!(names_in(dir.path()), [""; 0]);

    std::fs::create_dir(path("used")).unwrap();
    std::fs::write(path("used/notes"), "mine").unwrap();
    assert!(failure_of(&["new", &path("used")], 2).contains("not empty"));
    assert!(failure_of(&["new", &path("used/notes")], 2).contains("notes"));
    assert_eq!(names_in(&dir.path().join("used")), ["notes"]);
    assert_eq!(std::fs::read_to_string(path("used/notes")).unwrap(), "mine");
}

#[test]
fn new_removes_its_files_when_a_crate_is_damaged() {
    let dir = tempfile::tempdir().unwrap();
    let manifest = include_str!("../../../Cargo.toml").lines();
    let parts = manifest.filter(|line| line.starts_with("clinch-"));
    let parts = parts.map(|line| line.split(['.', ' ']).next().unwrap());
    for name in parts.chain(["clinch"]) {
        let file = format!("{name}-{}.crate", env!("CARGO_PKG_VERSION"));
        std::fs::write(dir.path().join(file), "cut off").unwrap();
    }
    let (project, source) = (dir.path().join("shop"), dir.path().to_str().unwrap());
    let said = failure_of(&["new", project.to_str().unwrap(), "--source", source], 1);
    assert!(said.contains(".crate"), "{said}");
    assert!(!project.exists());
}

#[test]
fn new_names_each_npm_archive_by_the_path_of_its_copy() {
    let dir = tempfile::tempdir().unwrap();
    let (project, source) = (dir.path().join("shop"), dir.path().to_str().unwrap());
    let new = [
        "new",
        project.to_str().unwrap(),
        "--lang",
        "ts",
        "--source",
        source,
    ];
    let packages = [
        ("clinch-linux-x64", "optionalDependencies"),
        ("clinch-darwin-arm64", "optionalDependencies"),
        ("clinch", "dependencies"),
    ];
    let file_of = |name| format!("{name}-{}.tgz", env!("CARGO_PKG_VERSION"));
    for (name, _) in packages {
        assert!(failure_of(&new, 2).contains(&file_of("clinch")));
        std::fs::write(dir.path().join(file_of(name)), name).unwrap();
    }
    assert!(stdout_of(&new).contains("darwin-arm64, linux-x64"));
    let read = |file: &str| std::fs::read_to_string(project.join(file)).unwrap();
    let manifest: serde_json::Value = serde_json::from_str(&read("package.json")).unwrap();
    assert_eq!(manifest["optionalDependencies"].as_object().unwrap().len(), 2);
    for (name, kind) in packages {
        let copy = format!("vendor/{}", file_of(name));
        assert_eq!(manifest[kind][name], format!("file:{copy}"));
        assert_eq!(read(&copy), name);
    }
}

#[test]
fn completions_and_typescript_projects_have_the_name_of_the_program() {
    let dir = tempfile::tempdir().unwrap();
    let own = dir.path().join("my-shop");
    std::os::unix::fs::symlink(program(), &own).unwrap();
    let run = |args: &[&str]| {
        let mut command = Command::new(&own);
        command.args(args).current_dir(dir.path());
        text(&run_command(command, PATIENCE).stdout)
    };
    assert!(run(&["completions", "bash"]).contains("-o default my-shop\n"));
    assert!(run(&["completions", "zsh"]).starts_with("#compdef my-shop\n"));
    assert!(run(&["completions", "fish"]).contains("complete -c my-shop "));
    assert!(failure_of(&["completions", "csh"], 2).contains("bash"));

    let said = run(&["new", "web", "--lang", "ts"]);
    assert!(said.contains("export PATH="), "{said}");
    let package = std::fs::read(dir.path().join("web/package.json")).unwrap();
    let package: serde_json::Value = serde_json::from_slice(&package).unwrap();
    assert!(package["dependencies"]["clinch"].is_null());
    assert!(
        package["scripts"]["dev"]
            .as_str()
            .unwrap()
            .starts_with("my-shop dev")
    );
}
