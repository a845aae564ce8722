//! Each command takes an actor in each form that another command prints.

use serde_json::Value;

use crate::cli_dev::dev;
use crate::cli_support::{PATIENCE, clinch, free_base, run_command, text};

#[test]
fn actor_commands_take_ids_keys_and_printed_names() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_base(1));
    let (_node, _) = dev(dir.path(), port, Some("node.log"));
    let says = |line: &str, code, part: &str| {
        let mut command = clinch(&Vec::from_iter(line.split(' ')));
        command
            .env("CLINCH_ENDPOINT", format!("127.0.0.1:{port}"))
            .current_dir(dir.path());
        let output = run_command(command, PATIENCE);
        let said = text(&output.stdout) + &text(&output.stderr);
        assert!(
            output.status.code() == Some(code) && said.contains(part),
            "{line}: {said}"
        );
        said
    };
    let create = |actor: &str| {
        assert!(says(&format!("actors call {actor} increment [41]"), 0, "").starts_with("41\n"));
        let said = says(&format!("actors get {actor} --json"), 0, "");
        let found: Value = serde_json::from_str(said.lines().next().unwrap()).unwrap();
        found["actors"][0]["actor_id"].as_str().unwrap().to_owned()
    };
    says("namespaces create shop", 0, "");
    let (id, far) = (
        &create("counter acme o/n\ne"),
        &create("counter a --namespace shop"),
    );
    says("actors find counter", 0, r"acme/o\/n\ne");
    says("backup --to -", 2, "standard output");
    says("backup --to backup --timeout 2m", 0, "");
    for (number, (actor, id)) in [
        (&**far, far),
        (r"counter acme/o\/n\ne", id),
        ("shop/counter/a", far),
    ]
    .into_iter()
    .enumerate()
    {
        for (line, part) in [
            ("actors get @", &**id),
            ("actors call @ getCount", "41"),
            ("actors state @", "41"),
            ("actors inspect @ --json", id),
            ("actors pause @", id),
            ("actors resume @", id),
            ("actors export @ --to live-# --json", id),
            ("actors export @ --from backup --to cut-# --json", id),
            ("actors fork @ --as fork-#", "fork-"),
            ("tokens issue --actor @", id),
            ("sends retry --from @", "0 failed sends"),
        ] {
            says(
                &line.replace('@', actor).replace('#', &number.to_string()),
                0,
                part,
            );
        }
        says(
            &format!("workflows cancel {actor}"),
            1,
            &format!("{id} shows no such run"),
        );
    }
    says(
        &format!("actors destroy {far} --namespace default"),
        1,
        "no actor",
    );
    says("actors destroy counter", 2, "its type and key");
    says("actors destroy shop/counter/a", 0, far);
    says(&format!("actors call {far} getCount"), 1, "there is no actor");
    says(
        &format!("actors restore {far} --from backup --yes --json"),
        0,
        far,
    );

    says(r"actors fork counter fork-1 --as acme/o\/n\ne --replace", 0, "");
    says(
        r"actors restore counter acme/o\/n\ne --from backup --yes",
        1,
        "as separate words",
    );

    // A word with a slash still creates and names the actor with that one part.
    let (one_part, two_parts) = (&create("counter x/y"), &create("counter x y"));
    says("actors get counter x/y --json", 0, &format!("\"{one_part}\""));
    says("actors destroy counter x/y", 2, two_parts);
    says(r"actors destroy counter x\/y", 0, one_part);
}
