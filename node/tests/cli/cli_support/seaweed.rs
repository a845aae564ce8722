//! A SeaweedFS server on loopback, as a store that speaks S3.

use std::process::Command;

use tempfile::TempDir;

use super::nodes::curl;
use super::{Running, free_base, wait_until};

pub(crate) const KEY_ID: &str = "backup-key";
pub(crate) const SECRET: &str = "of/the+backup-only";

/// Its parts. Each has a port for HTTP and the next one for gRPC.
const PARTS: [&str; 4] = ["s3", "master", "volume", "filer"];

/// The server, with the empty bucket `backups`.
pub(crate) struct Seaweed {
    _server: Running,
    pub(crate) port: u16,
    _dir: TempDir,
}

impl Seaweed {
    pub(crate) fn start() -> Self {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_base(8));
        let identities = serde_json::json!({"identities": [{
            "name": "backup", "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET}], "actions": ["Admin"],
        }]});
        std::fs::write(dir.path().join("s3.json"), identities.to_string()).unwrap();
        let flags = "server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.peers=none \
                     -master.volumeSizeLimitMB=128 -volume.max=100 -volume.minFreeSpace=0 -filer.localSocket=filer.sock \
                     -s3 -s3.config=s3.json -s3.port.iceberg=0 -s3.localSocket=s3.sock";
        let mut weed = Command::new("weed");
        weed.args(flags.split(' ')).current_dir(dir.path());
        for (part, port) in PARTS.into_iter().zip((port..).step_by(2)) {
            weed.args([
                format!("-{part}.port={port}"),
                format!("-{part}.port.grpc={}", port + 1),
            ]);
        }
        weed.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
        let server = Running::start_command(weed, dir.path().join("log"));
        let store = Self {
            _server: server,
            port,
            _dir: dir,
        };
        wait_until("the bucket is created", || {
            (store.ask("PUT", "backups", "") == 200).then_some(())
        });
        wait_until("the bucket takes files", || {
            (store.ask("PUT", "backups/other", "x") == 200).then_some(())
        });
        store
    }

    /// A request beside the program. Returns its status.
    pub(crate) fn ask(&self, method: &str, path: &str, body: &str) -> u16 {
        let (url, user) = (
            format!("http://127.0.0.1:{}/{path}", self.port),
            format!("{KEY_ID}:{SECRET}"),
        );
        let signed = [
            "--aws-sigv4",
            "aws:amz:us-east-1:s3",
            "-H",
            "x-amz-content-sha256: UNSIGNED-PAYLOAD",
            "-u",
            &user,
        ];
        curl(
            &[
                &signed[..],
                &["-H", "content-type: text/plain", "-X", method, "-d", body, &url],
            ]
            .concat(),
        )
        .0
    }
}

/// The variables that lead to a store at this port of loopback.
pub(crate) fn variables(port: u16) -> Vec<(String, String)> {
    let endpoint = format!("http://127.0.0.1:{port}");
    let all = [
        ("AWS_ENDPOINT_URL", endpoint.as_str()),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_ACCESS_KEY_ID", KEY_ID),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
    ];
    all.map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into()
}

impl Drop for Seaweed {
    fn drop(&mut self) {
        // No flag moves these files.
        for (part, port) in PARTS.into_iter().zip((self.port + 1..).step_by(2)) {
            let _absent = std::fs::remove_file(format!("/tmp/seaweedfs-{part}-grpc-{port}.sock"));
        }
    }
}
