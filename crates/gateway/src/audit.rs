//! The audit log: one line for each administrative request that may change something.
//!
//! Invariant: a line has no token, no query, no body and no message of an error. A request gets its line also when it is refused, and
//! when its client disconnects.
//! Not here: the format of the log (the program).

use std::net::IpAddr;
use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use clinch_types::text::field;
use http::{Method, StatusCode};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::access_request::NewToken;
use crate::call::bearer;
use crate::http::address::{self, Who};
use crate::http::error::HttpError;
use crate::routes::parameters::Parameters;
use crate::state::Gateway;

/// The parameters that say what a request changes.
const PARAMETERS: [&str; 4] = ["namespace", "name", "force", "dry-run"];
/// Characters of a path, and of the details.
const TEXT_MAX: usize = 300;
/// Lines in a second for requests without a valid token. Anybody can send these.
const UNKNOWN_MAX: u32 = 10;

/// Which requests of a route get a line. Those with a safe method never do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audit {
    Always,
    /// Those whose token is refused: the route only reads or carries data.
    IfRefused,
    /// Applications use the route in their ordinary work.
    Never,
}

/// The address of the client, as an extension of a request for which [`may_apply`] is true.
#[derive(Clone, Copy)]
pub(crate) struct Sender(pub(crate) IpAddr);

/// What a handler adds to its line, as an extension of its response.
#[derive(Clone)]
struct Details(String);

/// Adds to the line of a request what its path does not say.
pub(crate) fn with_details(mut response: Response, details: String) -> Response {
    response.extensions_mut().insert(Details(details));
    response
}

/// Whether a request may be administrative. Calls of actors are told apart quickly.
pub(crate) fn may_apply<B>(request: &http::Request<B>) -> bool {
    let path = request.uri().path();
    let is_for_actor = || path.starts_with("/gateway/") || address::is_by_header(request.headers());
    !request.method().is_safe() && (!is_for_actor() || path.contains("/inspector/"))
}

/// Counts the lines for requests without a valid token: when the present second began, and how many it has.
#[derive(Default)]
pub(crate) struct UnknownCallers(Mutex<Option<(Instant, u32)>>);

impl UnknownCallers {
    fn has_room(&self) -> bool {
        let mut second = self.0.lock();
        second.take_if(|(begun, _)| begun.elapsed() >= Duration::from_secs(1));
        let (_, lines) = second.get_or_insert_with(|| (Instant::now(), 0));
        *lines = lines.saturating_add(1);
        *lines <= UNKNOWN_MAX
    }
}

/// A request under way. Its line is written when it is dropped.
pub(crate) struct Act {
    who: String,
    from: Option<IpAddr>,
    method: Method,
    path: String,
    details: String,
    outcome: String,
    is_logged: bool,
}

impl Act {
    /// `None` for a request that is not administrative.
    pub(crate) fn of(gateway: &Gateway, request: &Request) -> Option<Box<Self>> {
        if !may_apply(request) {
            return None;
        }
        let (uri, token) = (request.uri(), bearer(request.headers()));
        let address = address::parse(uri, request.headers()).ok()?;
        let rule = match &address {
            None => gateway.table.find(request.method(), uri.path()).audit(),
            Some(address) if address.path == "/inspector/database/query" => Audit::IfRefused,
            Some(address) if address.kind() == "inspector" => Audit::Always,
            Some(_) => Audit::Never,
        };
        if rule == Audit::Never {
            return None;
        }
        let mut who = gateway.backend.identify(token);
        let (path, details) = match address {
            Some(address) => match address.who {
                Who::Id(id) => {
                    if crate::routes::inspector::is_own_token(gateway, id, token) {
                        who = "inspector token".to_owned();
                    }
                    match address.doubt.as_deref() {
                        Some(address::Doubt::RivetId(id)) => (address.path, format!("actor={id}")),
                        _ => (address.path, format!("actor={id}")),
                    }
                }
                Who::Key {
                    namespace, name, key, ..
                } => (
                    address.path,
                    format!(
                        "namespace={} name={} key={}",
                        field(&namespace),
                        field(&name),
                        field(&key.escaped())
                    ),
                ),
            },
            None => {
                let query = Parameters::read(uri).ok();
                let given = PARAMETERS
                    .iter()
                    .filter_map(|name| Some(format!("{name}={}", field(query.as_ref()?.text(name)?))));
                (without_token(uri.path()), given.collect::<Vec<_>>().join(" "))
            }
        };
        Some(Box::new(Self {
            who,
            from: request
                .extensions()
                .get()
                .map(|Sender(address)| address.to_canonical()),
            method: request.method().clone(),
            is_logged: rule == Audit::Always,
            path,
            details,
            outcome: "unknown: the client has disconnected".to_owned(),
        }))
    }

    /// Writes the line with the outcome.
    pub(crate) fn end(mut self, gateway: &Gateway, result: &Result<Response, HttpError>) {
        let status = match result {
            Ok(response) => {
                if let Some(Details(more)) = response.extensions().get() {
                    self.details = format!("{} {more}", self.details).trim_start().to_owned();
                }
                let status = response.status();
                self.outcome = if status.is_success() {
                    "ok".to_owned()
                } else {
                    status.as_u16().to_string()
                };
                status
            }
            Err(error) => {
                self.outcome = format!("{}.{}", error.error().group, error.error().code);
                error.status()
            }
        };
        match status {
            StatusCode::UNAUTHORIZED => self.is_logged = gateway.unknown_callers.has_room(),
            StatusCode::FORBIDDEN => self.is_logged = true,
            _ => {}
        }
    }
}

impl Drop for Act {
    fn drop(&mut self) {
        if !self.is_logged {
            return;
        }
        let short = |text: &str| without_secrets(text).chars().take(TEXT_MAX).collect::<String>();
        tracing::info!(
            target: "clinch::audit",
            who = ?self.who,
            from = %self.from.map_or_else(|| "unknown".to_owned(), |address| address.to_string()),
            what = ?format!("{} {}", self.method, short(&self.path)),
            details = ?short(&self.details),
            outcome = ?short(&self.outcome),
            "audit"
        );
    }
}

/// A client may put a whole token where its id belongs.
fn without_token(path: &str) -> String {
    match path.strip_prefix("/cluster/tokens/") {
        None | Some("inspectors" | "issued") => path.to_owned(),
        Some(given) => format!("/cluster/tokens/{}", NewToken::id_in(given).unwrap_or("(no id)")),
    }
}

/// Cuts the secret from each token of the cluster in a text. An operator may give one in the place of any name.
fn without_secrets(text: &str) -> String {
    if let Some((before, _)) = text.split_once(crate::scoped::PREFIX) {
        return format!("{}(a scoped token)", without_secrets(before));
    }
    let mut parts = text.split("clinch_");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |shown, part| match part.split_once('_') {
        Some((id, rest)) if NewToken::id_in(id).is_some() => {
            let rest = rest.trim_start_matches(|digit: char| digit.is_ascii_hexdigit());
            format!("{shown}clinch_{id}_…{rest}")
        }
        _ => format!("{shown}clinch_{part}"),
    })
}
