//! Keys that change, against a store on loopback.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::*;

const EMPTY: &str = "<ListBucketResult></ListBucketResult>";

struct Store {
    listener: TcpListener,
    file: tempfile::TempPath,
}

impl Store {
    async fn new() -> Self {
        Self {
            listener: TcpListener::bind("127.0.0.1:0").await.unwrap(),
            file: tempfile::NamedTempFile::new().unwrap().into_temp_path(),
        }
    }

    /// Each service that the library may ask is this store.
    fn variables(&self, more: &[(&str, &str)]) -> Variables {
        let url = format!("http://{}", self.listener.local_addr().unwrap());
        let services = [
            "AWS_ENDPOINT_URL",
            "AWS_METADATA_ENDPOINT",
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        ]
        .map(|name| (name, &*url));
        let all = services.iter().chain(&[("AWS_ALLOW_HTTP", "true")]).chain(more);
        all.map(|&(name, value)| (name.to_owned(), value.to_owned()))
            .collect()
    }

    fn write(&self, text: &str) {
        std::fs::write(&self.file, text).unwrap();
    }

    fn renew(&self, token: &str) {
        self.write(&format!(
            "\u{feff}AWS_ACCESS_KEY_ID=id # ours\r\nAWS_SECRET_ACCESS_KEY=secret\rAWS_SESSION_TOKEN={token}"
        ));
    }

    /// Answers the next request, which must have these words in its head.
    async fn expect(&self, words: &[&str], status: u16, body: &str) {
        let (mut socket, _) = tokio::time::timeout(SILENCE_MAX, self.listener.accept())
            .await
            .unwrap()
            .unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(socket.read_u8().await.unwrap().into());
        }
        assert!(
            words.iter().all(|word| head.contains(word)),
            "{words:?} in {head}"
        );
        let answer = format!(
            "HTTP/1.1 {status} X\r\nconnection: close\r\netag: 1\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        socket.write_all(answer.as_bytes()).await.unwrap();
    }
}

#[tokio::test]
async fn bucket_follows_a_file_of_keys_that_is_renewed_late_and_in_parts() {
    let store = Store::new().await;
    store.renew("first");
    let bucket = Bucket::with_keys("backups", store.variables(&[]), Some(&store.file)).unwrap();
    let create = async || bucket.create("a", Bytes::new()).await.unwrap();
    let put = async |token: &str, status, body| {
        store
            .expect(
                &[&format!("token: {token}\r"), "Credential=id/", "x-amz-checksum"],
                status,
                body,
            )
            .await;
    };
    for part in ["", "AWS_ACCESS_KEY_ID=ot"] {
        store.write(part);
        tokio::join!(create(), put("first", 200, ""));
    }
    tokio::join!(create(), async {
        put("first", 400, "<Code>ExpiredToken</Code>").await;
        store.renew("sec");
        put("sec", 403, "<Code>AccessDenied</Code>").await;
        store.renew("second\nAWS_ENDPOINT_URL=half");
        put("second", 200, "").await;
    });
    // Keys that have worked lack a permission.
    let denied = "<Code>AccessDenied</Code><Message>not for second</Message>";
    let (read, ()) = tokio::join!(bucket.get("a"), store.expect(&["token: second\r"], 403, denied));
    assert!(read.unwrap_err().to_string().contains("not for …"));
}

#[tokio::test]
async fn token_of_a_container_comes_from_its_file_or_else_its_variable() {
    let store = Store::new().await;
    let role = [
        ("CLINCH_S3_USE_ROLE", "true"),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "Basic quiet\n"),
        (
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            store.file.to_str().unwrap(),
        ),
    ];
    let bucket = Bucket::new("backups", store.variables(&role)).unwrap();
    store.write("hush\nhush\n");
    let error = bucket.list("cuts").await.unwrap_err().to_string();
    assert!(
        error.contains("must have one line") && !error.contains("hush"),
        "{error}"
    );
    store.write("hush\r\n");
    let without_file = Bucket::new("backups", store.variables(&role[..2])).unwrap();
    for (bucket, header) in [
        (bucket, "authorization: hush\r\n"),
        (without_file, "authorization: Basic quiet\r\n"),
    ] {
        let (listed, ()) = tokio::join!(bucket.list("cuts"), async {
            let keys = r#"{"AccessKeyId":"role","SecretAccessKey":"s","Token":"t","Expiration":"2200-01-01T00:00:00Z"}"#;
            store.expect(&[header], 200, keys).await;
            store.expect(&["Credential=role/"], 200, EMPTY).await;
        });
        assert_eq!(listed.unwrap(), []);
    }
    let mistyped = store.variables(&[
        role[0],
        role[1],
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "no address"),
    ]);
    assert!(Bucket::new("backups", mistyped).is_err_and(|error| error.contains("FULL_URI")));
}
