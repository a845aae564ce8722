//! The HTTP request of a call: to an action, or to a URL of the user's program. Pure.
//!
//! Invariant: only a request to an action has the cluster's token.

use anyhow::{Context as _, ensure};
use clinch::cli::extension::base_in;
use clinch_types::text;
use http::{HeaderName, HeaderValue, Uri};

use super::template::{Draw, Template};

/// Who gets a request.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Server {
    /// A gateway, with the token.
    Gateway,
    /// The routes that a program serves at the address of a gateway.
    Routes,
    /// A scheme, a host and perhaps a port.
    Origin(String),
}

pub(super) struct Request {
    pub(super) server: Server,
    pub(super) method: &'static str,
    /// The path and the query.
    target: Template,
    /// For an actor that the request creates.
    input: Option<Template>,
    /// Each with the line break before it.
    pub(super) headers: Template,
    pub(super) body: Template,
}

const JSON: &str = "\r\ncontent-type: application/json";
const METHODS: [&str; 5] = ["GET", "POST", "PUT", "PATCH", "DELETE"];

/// Checks `NAME: VALUE`, and returns the name. An error does not show the value, which may be a secret.
fn header_name(header: &str) -> anyhow::Result<HeaderName> {
    let (name, value) = header
        .split_once(':')
        .context("a header has no colon: write it as NAME: VALUE")?;
    let name =
        HeaderName::try_from(name).with_context(|| format!("{name:?} cannot be the name of a header"))?;
    ensure!(
        HeaderValue::from_str(value).is_ok(),
        "the header {name} has a control character: give it as one line"
    );
    ensure!(
        !["host", "content-length", "transfer-encoding"].contains(&name.as_str()),
        "the header {name} follows from the URL and the body: leave it out"
    );
    Ok(name)
}

/// The server of a URL, and its path with the query.
fn split_url(url: &str) -> anyhow::Result<(Server, String)> {
    if url.starts_with('/') {
        return Ok((Server::Routes, url.to_owned()));
    }
    let host = ["http://", "https://"]
        .into_iter()
        .find(|scheme| url.to_ascii_lowercase().starts_with(*scheme))
        .context("the URL must begin with http:// or https://, or with / for a path at the gateways")?
        .len();
    let (origin, rest) = url.split_at(url[host..].find(['/', '?']).map_or(url.len(), |at| host + at));
    ensure!(
        !origin.contains('@'),
        "the URL has a user or a password: give them in the header Authorization"
    );
    let origin = base_in("the URL", origin).map_err(|failure| failure.error)?;
    let path = rest.strip_prefix('/').unwrap_or(rest);
    Ok((Server::Origin(origin), format!("/{path}")))
}

impl Request {
    /// A request to an actor. `path` ends with `rvt-key=`.
    pub(super) fn to_actor(path: &str, args: &str, input: Option<&str>) -> anyhow::Result<Self> {
        let args = Template::json("the arguments", args)?;
        ensure!(
            args.sample().trim_start().starts_with('['),
            "the arguments {:.200} are no JSON array: write them as in '[1, \"{{{{key}}}}\"]'",
            args.sample()
        );
        Ok(Self {
            server: Server::Gateway,
            method: "POST",
            target: Template::text("{{key}}")?.between(path, ""),
            input: input.map(|json| Template::json("the input", json)).transpose()?,
            headers: Template::text(JSON)?,
            body: args.between("{\"args\":", "}"),
        })
    }

    /// A request to a whole URL, or to a path at the gateways. The body is JSON unless a header names its type.
    pub(super) fn to_url(
        url: &str,
        method: Option<&str>,
        headers: &[String],
        body: Option<&str>,
    ) -> anyhow::Result<Self> {
        let method = method.unwrap_or(if body.is_some() { "POST" } else { "GET" });
        let method = METHODS
            .into_iter()
            .find(|known| known.eq_ignore_ascii_case(method))
            .with_context(|| format!("the method is {method:?}: use one of {}", METHODS.join(", ")))?;
        let (server, target) = split_url(url)?;
        let target = Template::text(&target)?;
        Uri::try_from(target.sample()).with_context(|| {
            format!(
                "{:.200} is no path of a URL: write a blank as %20, and other such characters likewise",
                text::visible(&target.sample())
            )
        })?;
        let (mut lines, mut has_type) = (String::new(), false);
        for header in headers {
            has_type |= header_name(header)? == http::header::CONTENT_TYPE;
            lines.extend(["\r\n", header.as_str()]);
        }
        let body = match body {
            Some(json) if !has_type => {
                lines.push_str(JSON);
                Template::json("a body without the header Content-Type", json)?
            }
            other => Template::text(other.unwrap_or_default())?,
        };
        Ok(Self {
            server,
            method,
            target,
            input: None,
            headers: Template::text(&lines)?,
            body,
        })
    }

    /// The path and the query of one call.
    pub(super) fn uri(&self, draw: &mut Draw<'_>) -> anyhow::Result<Uri> {
        let mut target = self.target.filled(draw);
        if let Some(input) = &self.input {
            target.push_str("&rvt-input=");
            target.push_str(&clinch_gateway::input_in_query(&input.filled(draw))?);
        }
        let bytes = target.len();
        Uri::try_from(target).with_context(|| {
            format!("the URL has {bytes} bytes with its input, and at most 65,534 fit: make it shorter")
        })
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::StdRng;

    use super::super::template::Keys;
    use super::*;

    fn shown(request: &Request) -> String {
        let draw = &mut Draw {
            keys: &Keys {
                prefix: "k".into(),
                count: 9,
            },
            key: 5,
            earlier: 2,
            rng: &mut StdRng::seed_from_u64(1),
        };
        format!(
            "{} {}{} {}",
            request.method,
            request.uri(draw).unwrap(),
            request.headers.filled(draw),
            request.body.filled(draw)
        )
    }

    #[test]
    fn request_has_the_same_key_and_number_in_all_its_parts() {
        let headers = ["If-Match: \"{{seq}}\"".to_owned()];
        let own = Request::to_url(
            "HTTP://a:1/b/{{key}}?n={{seq}}",
            None,
            &headers,
            Some("\"{{seq}}\""),
        )
        .unwrap();
        assert!(own.server == Server::Origin("http://a:1".into()));
        assert_eq!(shown(&own), format!("POST /b/k-5?n=3\r\nIf-Match: \"3\"{JSON} 3"));

        let headers = ["Content-Type: text/plain".to_owned()];
        let plain = Request::to_url("/b", Some("put"), &headers, Some("to {{key}}")).unwrap();
        assert!(plain.server == Server::Routes);
        assert_eq!(shown(&plain), "PUT /b\r\nContent-Type: text/plain to k-5");

        let action = Request::to_actor("/a?rvt-key=", "[{{seq}}]", Some("{{seq}}")).unwrap();
        assert_eq!(
            shown(&action),
            format!("POST /a?rvt-key=k-5&rvt-input=Aw{JSON} {{\"args\":[3]}}")
        );
    }

    #[test]
    fn request_with_a_mistake_is_refused_without_its_secrets() {
        for (url, method, header, body) in [
            ("http://me:secret@a/", "GET", "a: b", "1"),
            ("ftp://a/", "GET", "a: b", "1"),
            ("/a b", "GET", "a: b", "1"),
            ("/", "HEAD", "a: b", "1"),
            ("/", "GET", "secret", "1"),
            ("/", "GET", "a: secret\r\nb: c", "1"),
            ("/", "GET", "Content-Length: 1", "1"),
            ("/", "GET", "a: b", "{a: 1}"),
        ] {
            let refused = Request::to_url(url, Some(method), &[header.to_owned()], Some(body));
            let said = format!("{:#}", refused.err().expect(url));
            assert!(!said.contains("secret"), "{said}");
        }
        assert!(Request::to_actor("/", "1", None).is_err());
        assert!(Request::to_actor("/", "[]", Some("{a}")).is_err());
    }
}
