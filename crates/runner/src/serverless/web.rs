//! The HTTP requests to serverless runners.
//!
//! Invariant: only an admin sets the URL. Redirects are not followed, and a failure is shown only by its status and error code.

use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use clinch_client::Trust;
use clinch_types::ActorError;
use http::{HeaderName, HeaderValue, Method, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;

use crate::pools::Serverless;
use crate::protocol::Protocol;
use crate::socket::check_names;

/// Bytes of an answer in JSON.
const ANSWER_MAX: usize = 1 << 20;
/// Bytes of the URL and the headers.
const SETTINGS_MAX: usize = 8 << 10;
/// RivetKit answers other agents only when it has set its pool.
const USER_AGENT: &str = concat!("RivetEngine/clinch-", env!("CARGO_PKG_VERSION"));

/// What a serverless runner says about itself.
pub(super) struct Metadata {
    pub(super) names: Vec<String>,
    /// The version of its RivetKit.
    pub(super) version: String,
    /// `None` before RivetKit 2.3.
    pub(super) protocol: Option<Protocol>,
}

/// The HTTP client of a node. It is made at its first use, because it reads the certificates of the system.
#[derive(Default)]
pub(crate) struct Web(OnceLock<Client<HttpsConnector<HttpConnector>, Full<Bytes>>>);

impl Web {
    pub(super) async fn metadata(&self, to: &Serverless, timeout: Duration) -> Result<Metadata, String> {
        let request =
            Box::pin(async { Ok::<_, String>(json(self.send(to, "/metadata", &[], None).await?).await) });
        let late = |_| format!("its serverless runner has not answered within {timeout:?}");
        let metadata = tokio::time::timeout(timeout, request)
            .await
            .map_err(late)??
            .unwrap_or_default();
        let names = metadata["actorNames"]
            .as_object()
            .ok_or("its serverless URL is not that of `registry.handler()`")?;
        Ok(Metadata {
            names: check_names(names.keys().cloned().collect())?,
            version: metadata["version"]
                .as_str()
                .unwrap_or_default()
                .chars()
                .take(32)
                .collect(),
            protocol: match metadata["envoyProtocolVersion"].as_u64() {
                Some(number) => Some(Protocol::find(true, number)?),
                None if metadata["runner"].is_object() => None,
                None => Some(Protocol::Envoy8),
            },
        })
    }

    pub(super) async fn send(
        &self,
        to: &Serverless,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<Vec<u8>>,
    ) -> Result<Incoming, String> {
        // One client serves all pools, so it always needs the authorities of the system.
        let connector = || Trust::default().connector("https:");
        let client = self
            .0
            .get_or_init(|| Client::builder(TokioExecutor::new()).build(connector()));
        let mut request = http::Request::builder()
            .method(if body.is_some() { Method::POST } else { Method::GET })
            .uri(format!("{}{path}", to.url.trim_end_matches('/')))
            .header(http::header::USER_AGENT, USER_AGENT);
        let own = to
            .headers
            .iter()
            .filter(|(name, _)| !headers.iter().any(|(other, _)| name.eq_ignore_ascii_case(other)));
        for (name, value) in own
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .chain(headers.iter().copied())
        {
            request = request.header(name, value);
        }
        let request = request
            .body(Full::from(body.unwrap_or_default()))
            .map_err(|error| error.to_string())?;
        let response = client.request(request).await.map_err(|error| {
            let causes =
                std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
            let cause = causes.last().map(ToString::to_string).unwrap_or_default();
            format!("its serverless runner cannot be reached: {cause}")
        })?;
        let status = response.status();
        if status.is_success() {
            return Ok(response.into_body());
        }
        let error = json(response.into_body()).await.unwrap_or_default();
        let code = error["group"].as_str().zip(error["code"].as_str());
        let code = code
            .map(|(group, code)| format!(" ({:.40}.{:.40})", group, code))
            .unwrap_or_default();
        Err(format!(
            "its serverless runner has answered {path} with status {status}{code}"
        ))
    }
}

async fn json(body: Incoming) -> Option<serde_json::Value> {
    serde_json::from_slice(&Limited::new(body, ANSWER_MAX).collect().await.ok()?.to_bytes()).ok()
}

impl Serverless {
    /// Checks the settings. The error repeats none of them, because they may be secret.
    pub(crate) fn check(&self) -> Result<(), ActorError> {
        let url = self
            .url
            .parse::<Uri>()
            .ok()
            .filter(|url| url.query().is_none() && !self.url.contains(['@', '#']));
        let bytes = self.url.len()
            + self
                .headers
                .iter()
                .map(|(name, value)| name.len() + value.len())
                .sum::<usize>();
        let is_header = |(name, value): &(String, String)| {
            HeaderName::try_from(name).is_ok() && HeaderValue::try_from(value).is_ok()
        };
        let problem = if !url.is_some_and(|url| matches!(url.scheme_str(), Some("http" | "https"))) {
            "the serverless URL must be like https://app.example/api/rivet, without a user or a query"
                .to_owned()
        } else if !self.headers.iter().all(is_header) {
            "a header of the serverless runner has a character that HTTP does not allow".to_owned()
        } else if bytes > SETTINGS_MAX {
            format!(
                "the serverless URL and its headers have {bytes} bytes, at most {SETTINGS_MAX} are allowed"
            )
        } else if self.lifespan_s < 2 {
            format!(
                "request_lifespan is {}, it must be at least 2 seconds",
                self.lifespan_s
            )
        } else {
            return Ok(());
        };
        Err(ActorError::new("validation", "invalid_input", problem))
    }
}
