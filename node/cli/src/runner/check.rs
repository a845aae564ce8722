//! What `clinch runner` says about its gateway before it becomes the program.
//!
//! A problem is only a note: the node may start later, and the program may set another endpoint or token in its code.

use std::time::Duration;

use clinch_client::{HttpClient, Trust, percent_encode};
use clinch_types::{code, group, text};
use http::Method;

/// Timeout of each request.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// Asks a gateway whether it would admit a runner, and returns that as a sentence. It changes nothing.
pub(super) async fn gateway(
    endpoint: &str,
    trust: &Trust,
    namespace: Option<String>,
    token: Option<String>,
) -> String {
    let shown = text::without_credentials(endpoint);
    let address = endpoint.split_once("://").map_or(endpoint, |(_, rest)| rest);
    let host = address.split('/').next().unwrap_or_default();
    let in_url = host.rsplit_once('@').and_then(|(user, _)| user.split(':').next());
    let namespace = match &namespace {
        Some(namespace) => percent_encode(namespace),
        None => in_url.unwrap_or("default").to_owned(),
    };
    let client = HttpClient::trusting(trust, endpoint, token, ANSWER_MAX);
    let asked = async {
        client
            .request(Method::GET, &format!("/pools?namespace={namespace}"), None)
            .await?;
        // Only this request needs the kind `runner`.
        let path = format!("/runners/admission?namespace={namespace}");
        client.request(Method::GET, &path, None).await
    };
    let Err(error) = asked.await else {
        return format!(
            "{shown} admits runners of namespace {namespace}: `clinch runners ls` lists this one when it has connected"
        );
    };
    let (problem, advice) = match (&*error.group, &*error.code) {
        (_, "unauthorized" | code::FORBIDDEN) => (
            "refuses the token",
            "Give one of the kind `runner` for this namespace, with --token or CLINCH_TOKEN",
        ),
        (group::NAMESPACE, _) => ("refuses the namespace", "Check --namespace"),
        _ => ("does not serve", "Check --endpoint, or start a node there"),
    };
    format!(
        "note: {shown} {problem}: {}. {advice}. The program is started all the same",
        text::visible(error.message.trim_end_matches('.'))
    )
}
