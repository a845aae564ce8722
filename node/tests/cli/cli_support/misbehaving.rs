//! Runs the example `misbehaving` as a node.

use std::path::{Path, PathBuf};
use std::process::Command;

use clinch_test_support::HttpRequest;
use serde_json::{Value, json};

use super::{PATIENCE, Running, free_base, on_its_own, program};

pub(crate) struct Misbehaving {
    pub(crate) node: Running,
    pub(crate) address: String,
}

impl Misbehaving {
    pub(crate) fn start(dir: &Path, stderr: PathBuf, variables: &[(&str, &str)]) -> Self {
        let example = program().with_file_name("examples").join("misbehaving");
        assert!(example.is_file(), "run `cargo build --example misbehaving` first");
        let (base, mut command) = (free_base(1), on_its_own(Command::new(example)));
        command
            .args(["dev", "--json", "--verbose", "--dir"])
            .arg(dir.join("data"));
        command.args([
            "--port",
            &base.to_string(),
            "--listen-port",
            &(base + 1000).to_string(),
        ]);
        command.envs(variables.iter().copied());
        let node = Running::start_command(command, stderr);
        node.line();
        let address = format!("127.0.0.1:{base}");
        Self { node, address }
    }

    /// The request that calls an action of `hop`.
    pub(crate) fn call(key: &str, action: &str, args: Value) -> HttpRequest {
        let query = format!("rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key={key}");
        let path = format!("/gateway/hop/action/{action}?{query}");
        HttpRequest::post(&path, json!({ "args": args }).to_string())
    }

    /// The status and the body of the response.
    pub(crate) async fn send(&self, request: HttpRequest) -> (u16, String) {
        let answer = tokio::time::timeout(PATIENCE, request.send_to(&self.address)).await;
        let answer = answer.expect("an answer in time").unwrap();
        (answer.status.as_u16(), answer.text())
    }

    /// Asks until the body of the response has this text, and returns the response.
    pub(crate) async fn until(&self, path: &str, text: &str) -> (u16, String) {
        let deadline = tokio::time::Instant::now() + PATIENCE;
        loop {
            let (status, body) = self.send(HttpRequest::get(path)).await;
            if body.contains(text) {
                return (status, body);
            }
            assert!(
                tokio::time::Instant::now() < deadline,
                "{path} lacks {text:?}: {body}"
            );
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    }
}
