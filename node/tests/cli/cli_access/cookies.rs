//! What an operator learns when a page of another origin loses its cookies.

use super::*;
use crate::cli_support::wait_until;

#[test]
fn log_names_the_first_origin_that_loses_its_cookies_and_the_setting() {
    let nodes = Nodes::new();
    let settings = "insecure = true\nhttp.allowed-origins = ['https://listed.example', '*']";
    let running = start(&nodes, 1, settings);
    let url = format!("{}/health", nodes.gateway(1));
    for (site, cookie) in [("listed", "a=b"), ("bare", ""), ("app", "a=b"), ("later", "a=b")] {
        let (origin, cookie) = (
            format!("origin: https://{site}.example"),
            format!("cookie:{cookie}"),
        );
        assert_eq!(curl(&[&url, "-H", &origin, "-H", &cookie]).0, 200);
    }
    let warnings = wait_until("the warning is logged", || {
        let log = running[0].stderr();
        let lines = log.lines().filter(|line| line.contains("were dropped"));
        let lines = Vec::from_iter(lines.map(str::to_owned));
        (!lines.is_empty()).then_some(lines)
    });
    assert!(
        matches!(&warnings[..], [only] if only.contains("https://app.example") && only.contains("http.allowed-origins")),
        "{warnings:?}"
    );
}
