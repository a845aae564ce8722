//! The commands reach a gateway by HTTPS, and check its certificate.

use std::path::Path;

use crate::cli_support::nodes::Nodes;
use crate::cli_support::{PATIENCE, clinch, failure_of, run, run_command, stdout_of, text};

/// The settings of a gateway with the files of [`self_signed`].
pub(crate) const TLS: &str = "http.cert = \"http.pem\"\nhttp.key = \"http.key\"";

/// Writes `NAME.pem` and `NAME.key` for `localhost`, as `openssl req -x509` does: the certificate is marked as an authority.
pub(crate) fn self_signed(dir: &Path, name: &str, last_year: i32) -> String {
    let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
    let (key, file) = (
        rcgen::KeyPair::generate().unwrap(),
        dir.join(format!("{name}.pem")),
    );
    std::fs::write(&file, params.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(file.with_extension("key"), key.serialize_pem()).unwrap();
    file.to_str().unwrap().to_owned()
}

#[test]
fn https_commands_accept_only_a_trusted_certificate_with_the_right_name() {
    let nodes = Nodes::new();
    let own = self_signed(nodes.dir.path(), "http", 2200);
    let other = self_signed(nodes.dir.path(), "other", 2200);
    let _node = nodes.start(1, TLS);
    nodes.wait_for(1, "/ready", 200, "ready");
    let url = format!("https://localhost:{}", nodes.port(1));

    assert!(stdout_of(&["status", "--gateway", &url, "--ca-cert", &own]).contains("each with an owner"));
    for variable in ["CLINCH_CA_CERT", "SSL_CERT_FILE"] {
        let mut command = clinch(&["namespaces", "create", "shop", "--gateway", &url]);
        command.env(variable, &own);
        let output = run_command(command, PATIENCE);
        assert!(output.status.success(), "{variable}: {}", text(&output.stderr));
    }
    let count = "cat $NODE_EXTRA_CA_CERTS $SSL_CERT_FILE </dev/null | grep -c BEGIN";
    let mut runner = clinch(&[
        "runner",
        "--endpoint",
        &url,
        "--ca-cert",
        &own,
        "--",
        "sh",
        "-c",
        count,
    ]);
    runner
        .env_remove("NODE_EXTRA_CA_CERTS")
        .env("SSL_CERT_FILE", &other)
        .env("TMPDIR", nodes.dir.path());
    assert_eq!(text(&run_command(runner, PATIENCE).stdout).trim(), "3");
    let report = text(&run(&["doctor", "--gateway", &url, "--ca-cert", &own]).stdout);
    assert!(report.contains("the node serves every shard"), "{report}");

    assert!(failure_of(&["status", "--gateway", &url], 3).contains("--ca-cert"));
    assert!(
        failure_of(&["status", "--gateway", &url, "--ca-cert", &other], 3).contains("No trusted authority")
    );
    let by_address = url.replace("localhost", "127.0.0.1");
    let said = failure_of(&["status", "--gateway", &by_address, "--ca-cert", &own], 3);
    assert!(said.contains("not valid for name"), "{said}");
    let key = own.replace(".pem", ".key");
    assert!(failure_of(&["status", "--gateway", &url, "--ca-cert", &key], 2).contains("http.key"));
}

#[test]
fn https_commands_refuse_a_trusted_certificate_that_has_expired() {
    let nodes = Nodes::new();
    let own = self_signed(nodes.dir.path(), "http", 2020);
    let _node = nodes.start(1, TLS);
    nodes.wait_for(1, "/ready", 200, "ready");
    let url = format!("https://localhost:{}", nodes.port(1));
    let said = failure_of(&["status", "--gateway", &url, "--ca-cert", &own], 3);
    assert!(said.contains("expired"), "{said}");
}
