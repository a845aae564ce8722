//! From a request to the handler that answers it. The address of an actor (`http::address`) is tried first, so that calls
//! pay nothing for the table of routes, which has all other paths.
//!
//! Invariant: every response has the id of its request, and its CORS headers if its page is served, errors included.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use clinch_types::{code, group};
use futures_util::FutureExt;
use futures_util::future::Either;
use http::header::{COOKIE, HOST, HeaderName, ORIGIN};
use http::{HeaderValue, Method, Version};
use parking_lot::RwLock;
use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::access;
use crate::audit::Act;
use crate::backend::{Backend, BoxFuture};
use crate::config::GatewayConfig;
use crate::http::address::{self, Address, shown};
use crate::http::error::HttpError;
use crate::http::open_to::OpenTo;
use crate::http::{cors, drain_body};
use crate::limits::backlog::{Backlogs, Streamed};
use crate::limits::per_address::Client;
use crate::routes::actor::{action, queue, raw, status};
use crate::routes::app::AppRoutes;
use crate::routes::rows::built_in_routes;
use crate::routes::{inspector, node};
use crate::scoped::caller;
use crate::state::{ConnectionContext, Gateway, MemoryCheck};
use crate::table::Table;
use crate::{hosted, lapse, resolve, socket};

/// The id that a client gives a request. The response repeats it, so that the request can be found in the logs of both
/// sides.
const RAY_ID: HeaderName = HeaderName::from_static("x-rivet-ray-id");

/// How long a request waits for a node that starts. Most restarts are shorter, so a proxy that does not ask `/ready` sees no error.
const START_WAIT: Duration = Duration::from_secs(2);

/// The gateway as a router: one handler for every path.
///
/// Metrics go to the recorder that is installed when this is called. `config` must have passed
/// [`GatewayConfig::validate`].
pub fn router(backend: Arc<dyn Backend>, config: GatewayConfig) -> Router {
    Routes::new(backend, config).router
}

fn new_gateway(
    backend: Arc<dyn Backend>,
    config: GatewayConfig,
    memory: MemoryCheck,
    open_to: OpenTo,
) -> Arc<Gateway> {
    let table = Table(built_in_routes().into_iter().chain(backend.routes()).collect());
    Arc::new(Gateway::new(backend, config, table, memory, open_to))
}

/// What [`serve`](crate::serve) answers: a gateway, or any router.
#[derive(Clone)]
pub struct Routes {
    router: Router,
    /// Answers POST requests without the layers of the router. These only matter for other methods, such as HEAD.
    gateway: Option<Arc<Gateway>>,
    app: Option<Arc<AppRoutes>>,
    /// The routes that answer in place of these, once they are set.
    later: Option<Arc<SetOnce<Routes>>>,
}

impl Routes {
    /// The same answers as those of [`router`], at a lower cost.
    pub fn new(backend: Arc<dyn Backend>, config: GatewayConfig) -> Self {
        Self::within(Arc::new(|_| None), backend, config, OpenTo::ThisMachine)
    }

    /// As [`Routes::new`], within a memory budget, and open to any senders.
    pub fn within(
        memory: MemoryCheck,
        backend: Arc<dyn Backend>,
        config: GatewayConfig,
        open_to: OpenTo,
    ) -> Self {
        let gateway = new_gateway(backend, config, memory, open_to);
        let routed = gateway.clone();
        // A service needs fewer copies of the request than a handler of axum.
        let router = Router::new().fallback_service(tower::service_fn(move |request: Request| {
            let gateway = routed.clone();
            Box::pin(async move { Ok::<_, Infallible>(answer(&gateway, request).await) })
        }));
        Self {
            router,
            gateway: Some(gateway),
            app: None,
            later: None,
        }
    }

    /// Gives a program's router the paths that the gateway does not use. Without a router they get 503, for a node that starts.
    #[must_use]
    pub fn with_app(self, router: Option<Router>) -> Self {
        let app = Some(Arc::new(AppRoutes::new(router)));
        Self { app, ..self }
    }

    /// Whether the node has no memory for a connection besides the `open` ones.
    pub(crate) fn lacks_memory(&self, open: usize) -> bool {
        let routes = self.later.as_deref().and_then(SetOnce::get).unwrap_or(self);
        routes
            .gateway
            .as_ref()
            .is_some_and(|gateway| (gateway.memory)(open).is_some())
    }

    /// The routes of the program, if the request is for them.
    pub(crate) fn app_for<B>(&self, request: &http::Request<B>) -> Option<&AppRoutes> {
        self.app.as_deref().filter(|app| app.take(request))
    }

    /// These routes until `later` is set, and then those, also on connections that are open. So a node answers while it starts.
    /// Each request except a probe first waits two seconds for `later`.
    #[must_use]
    pub fn until(self, later: Arc<SetOnce<Routes>>) -> Self {
        Self {
            later: Some(later),
            ..self
        }
    }

    pub(crate) fn answer(&self, request: Request) -> impl Future<Output = Response> {
        let routes = match self.later.as_deref().map(|later| later.get().ok_or(later)) {
            Some(Ok(routes)) => routes,
            Some(Err(later)) if !node::is_probe(&request) => {
                return Either::Right(Box::pin(async move {
                    let routes = tokio::time::timeout(START_WAIT, later.wait()).await;
                    routes.unwrap_or(self).answer_now(request).await
                }));
            }
            _ => self,
        };
        Either::Left(routes.answer_now(request))
    }

    fn answer_now(&self, request: Request) -> impl Future<Output = Response> {
        match (&self.gateway, self.app_for(&request)) {
            (Some(gateway), Some(app)) => Either::Right(app.answer(gateway, request).boxed()),
            (Some(gateway), None) if request.method() == Method::POST => {
                Either::Left(answer(gateway, request))
            }
            // A router is always ready.
            _ => Either::Right(
                tower::Service::call(&mut self.router.clone(), request)
                    .map(|Ok(response)| response)
                    .boxed(),
            ),
        }
    }
}

impl From<Router> for Routes {
    fn from(router: Router) -> Self {
        Self {
            router,
            gateway: None,
            app: None,
            later: None,
        }
    }
}

/// An embedded gateway, to close it. Its router stays with the application, which may have it for longer than the node runs.
pub struct Embedded(Arc<RwLock<Option<Arc<Gateway>>>>);

impl Embedded {
    /// Refuses all further requests, and lets go of the backend.
    pub fn close(&self) {
        *self.0.write() = None;
    }

    /// Whether the application still has the router.
    pub fn is_used(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

/// The gateway as a router inside the web server of an application. Its WebSockets run on `tracker` and end with
/// `stop`. The limits for connections and for client addresses do not hold, because the connections are those of the
/// application.
pub fn embedded(
    memory: MemoryCheck,
    backend: Arc<dyn Backend>,
    config: GatewayConfig,
    open_to: OpenTo,
    stop: CancellationToken,
    tracker: TaskTracker,
) -> (Router, Embedded) {
    let backlogs = Backlogs::new(&config);
    let context = ConnectionContext::new(&config, stop, tracker, Client::unlimited(), backlogs);
    let open = Arc::new(RwLock::new(Some(new_gateway(backend, config, memory, open_to))));
    let embedded = Embedded(open.clone());
    let router = Router::new().fallback(move |mut request: Request| {
        if ConnectionContext::is_needed_by(&request) {
            request.extensions_mut().insert(context.clone());
        }
        let request = drain_body::drained(request, &context.tracker);
        let gateway = open.read().clone();
        async move {
            match gateway {
                Some(gateway) => answer(&gateway, request).await,
                None => HttpError::guard(code::SERVICE_UNAVAILABLE, "the node of this gateway has stopped")
                    .into_response(),
            }
        }
    });
    (router, embedded)
}

/// Chooses the handler at once, so that the future holds no copy of the request.
fn answer(gateway: &Arc<Gateway>, mut request: Request) -> impl Future<Output = Response> {
    add_http1_headers(&mut request);
    request.headers_mut().remove(&caller::SUBJECT);
    crate::trace_headers::settle(request.headers_mut());
    let reloaded = gateway.backend.allowed_origins();
    let allowed_origins = reloaded.as_deref().unwrap_or(&gateway.config.allowed_origins);
    let screened = access::screen(gateway, &mut request, allowed_origins);
    let origin = request
        .headers()
        .get(ORIGIN)
        .filter(|_| screened.is_ok())
        .cloned();
    let ray = request.headers().get(RAY_ID).cloned();
    let is_preflight = request.method() == Method::OPTIONS;
    let client = request.extensions().get().filter(|_| !is_preflight);
    let over_limit = client.and_then(|client: &Client| match node::is_probe(&request) {
        true => client.take_probe().err(),
        false => client.take_request().err(),
    });
    let at_once = |result| -> Handled<'_> { Box::pin(std::future::ready(result)) };
    let handled = if let Err(refusal) = screened {
        at_once(Err(refusal))
    } else if is_preflight {
        at_once(Ok(cors::preflight(request.headers())))
    } else if cors::is_foreign(&request, allowed_origins) {
        let message = "`http.allowed-origins` does not list the origin of this page";
        at_once(Err(HttpError::new(
            group::AUTH,
            code::FORBIDDEN,
            message.to_owned(),
        )))
    } else if socket::is_upgrade(&request) {
        at_once(socket::accept(gateway, request, over_limit))
    } else if let Some(over) = over_limit {
        at_once(Err(gateway.over_limit(&over)))
    } else {
        let act = Act::of(gateway, &request);
        let handled = dispatch(gateway, request).unwrap_or_else(|error| at_once(Err(error)));
        match act {
            Some(act) => Box::pin(handled.inspect(move |result| act.end(gateway, result))),
            None => handled,
        }
    };
    handled.map(move |handled| {
        let mut response = handled.unwrap_or_else(HttpError::into_response);
        let allowed_origins = reloaded.as_deref().unwrap_or(&gateway.config.allowed_origins);
        cors::complete(&mut response, origin, allowed_origins);
        if let Some(ray) = ray {
            response.headers_mut().insert(RAY_ID, ray);
        }
        gateway.metrics.answered(response.status());
        response
    })
}

/// The response of a handler. Each is boxed: otherwise the future of every request would be as large as that of the largest one.
type Handled<'a> = BoxFuture<'a, Result<Response, HttpError>>;

/// Checks the token of a request, and chooses its handler.
fn dispatch(gateway: &Gateway, request: Request) -> Result<Handled<'_>, HttpError> {
    let (uri, headers) = (request.uri(), request.headers());
    match address::parse(uri, headers) {
        Ok(Some(mut address)) if address.doubt.is_some() => Ok(Box::pin(async move {
            resolve::address(gateway, request.headers(), &mut address).await?;
            to_actor(gateway, request, address)?.await
        })),
        Ok(Some(address)) => to_actor(gateway, request, address),
        Ok(None) => {
            let found = gateway.table.find(request.method(), uri.path());
            Ok(Box::pin(found.answer(gateway, request)))
        }
        Err(error) => {
            access::caller(gateway, headers, address::token_in(uri).as_deref())?;
            Err(error)
        }
    }
}

fn to_actor(gateway: &Gateway, mut request: Request, mut address: Address) -> Result<Handled<'_>, HttpError> {
    // The inspector has tokens of its own, and no limits for an actor: it is needed most when clients have reached them.
    if address.kind() == "inspector" {
        return to_rust_actor(gateway, request, address);
    }
    if caller::token_in(request.headers(), &address).is_some() {
        return Ok(Box::pin(async move {
            let method = request.method().clone();
            caller::admit(gateway, &method, request.headers_mut(), &mut address).await?;
            within_limits(gateway, request, address)?.await
        }));
    }
    access::caller(gateway, request.headers(), address.token.as_deref())?;
    access::has_actors(gateway)?;
    within_limits(gateway, request, address)
}

/// Applies the limits of the actor and the lapse of the token.
fn within_limits(
    gateway: &Gateway,
    mut request: Request,
    address: Address,
) -> Result<Handled<'_>, HttpError> {
    if let Some(client) = request.extensions().get::<Client>() {
        let permit = client.begin_request(&address.who);
        // Held as long as the request, and by the body of a streamed response.
        if let Some(permit) = permit.map_err(|over| gateway.over_limit(&over))? {
            request.extensions_mut().insert(permit);
        }
    }
    if address.kind() != "request" {
        return to_any_actor(gateway, request, address);
    }
    // Raw requests may stream both bodies for as long as they like.
    let [upload, download] = [(); 2].map(|()| lapse::of_caller(gateway, request.headers(), &address));
    let handled = to_any_actor(gateway, request.map(|body| lapse::cut(body, upload)), address)?;
    Ok(Box::pin(async move {
        let response = handled.await?;
        Ok(match response.extensions().get() {
            Some(Streamed) => response.map(|body| lapse::cut(body, download)),
            None => response,
        })
    }))
}

fn to_any_actor(gateway: &Gateway, request: Request, address: Address) -> Result<Handled<'_>, HttpError> {
    // Each call of a TypeScript actor has this header.
    match gateway
        .backend
        .runners()
        .filter(|_| request.headers().contains_key(RAY_ID))
    {
        Some(runners) => {
            let (callee, answer) = (address.who.clone(), by_language(gateway, request, address)?);
            Ok(Box::pin(crate::restore::unless_stopped(runners, callee, answer)))
        }
        None => by_language(gateway, request, address),
    }
}

fn by_language(gateway: &Gateway, request: Request, address: Address) -> Result<Handled<'_>, HttpError> {
    if !hosted::may_be(gateway, &address.who) {
        return to_rust_actor(gateway, request, address);
    }
    Ok(Box::pin(async move {
        match hosted::find(gateway, request.headers(), &address.who, address.token.clone()).await? {
            Some(found) => hosted::answer(gateway, request, &address, found).await,
            None => to_rust_actor(gateway, request, address)?.await,
        }
    }))
}

fn to_rust_actor(gateway: &Gateway, request: Request, address: Address) -> Result<Handled<'_>, HttpError> {
    if let Some(name) = called("/action/", "action name", &address, request.method())? {
        return Ok(Box::pin(action::answer(gateway, request, address, name)?));
    }
    if let Some(name) = called("/queue/", "queue name", &address, request.method())? {
        return Ok(Box::pin(queue::answer(gateway, request, address, name)));
    }
    match address.kind() {
        "request" => Ok(Box::pin(raw::answer(gateway, request, address))),
        kind @ ("connect" | "websocket") => Err(HttpError::bad_request(format!("/{kind} is for WebSockets"))),
        "inspector" => Ok(Box::pin(inspector::answer(gateway, request, address))),
        kind @ ("inspect" | "dynamic") => Err(HttpError::not_implemented(&format!("/{kind}"))),
        "health" | "metadata" if address.path.matches('/').count() == 1 => {
            let (parts, _) = request.into_parts();
            Ok(Box::pin(
                async move { status::answer(gateway, &parts, address).await },
            ))
        }
        _ => Err(HttpError::new(
            group::ACTOR,
            code::NOT_FOUND,
            format!("There is no {} in an actor.", shown(&address.path)),
        )),
    }
}

/// The name of an action or a queue, which follows `prefix`; `None` for other paths. Such a path takes POST only.
/// `what` names the name in an error.
fn called(prefix: &str, what: &str, address: &Address, method: &Method) -> Result<Option<String>, HttpError> {
    let name = address.path.strip_prefix(prefix);
    let Some(name) = name.filter(|name| !name.is_empty() && !name.contains('/')) else {
        return Ok(None);
    };
    if method != Method::POST {
        return Err(HttpError::method(group::ACTOR, "POST"));
    }
    Ok(Some(address::decoded(name, what)?.into_owned()))
}

/// Adds the headers to an HTTP/2 request that the same request has over HTTP/1.1. HTTP/2 has a field of its own for the
/// host, and browsers split cookies into several headers there.
fn add_http1_headers(request: &mut Request) {
    if request.version() != Version::HTTP_2 {
        return;
    }
    let host = request
        .uri()
        .authority()
        .map(|host| HeaderValue::from_str(host.as_str()));
    let headers = request.headers_mut();
    if let (Some(Ok(host)), false) = (host, headers.contains_key(HOST)) {
        headers.insert(HOST, host);
    }
    let cookies: Vec<&[u8]> = headers
        .get_all(COOKIE)
        .iter()
        .map(HeaderValue::as_bytes)
        .collect();
    if cookies.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
    {
        headers.insert(COOKIE, joined);
    }
}
