//! One row of the table of routes, and the steps before its handler.
//!
//! Invariant: the defaults are the strict ones. A row needs an admin token and a permit, takes no parameters, and is audited unless it
//! is a `GET`.

use std::any::Any;

use axum::extract::Request;
use axum::response::Response;
use clinch_types::{ActorError, ActorInfo};
use serde::Serialize;

use super::{RouteRequest, dry_run, first_segment};
use crate::access::Access;
use crate::audit::{self, Audit};
use crate::backend::{Backend, BoxFuture};
use crate::http::body::MANAGER_MAX;
use crate::http::error::HttpError;
use crate::http::response::{BINARY, json_of, respond};
use crate::routes::actor::manager::named;
use crate::routes::parameters::Parameters;
use crate::scoped::Need;
use crate::state::Gateway;

type Handled<'a> = BoxFuture<'a, Result<Response, HttpError>>;
type OfActor<B, T> = for<'a> fn(&'a B, &'a RouteRequest, ActorInfo) -> BoxFuture<'a, Result<T, ActorError>>;
type Handler = Box<dyn for<'a> Fn(&'a Gateway, &'a RouteRequest) -> Handled<'a> + Send + Sync>;
type BackendHandler<B, T> = for<'a> fn(&'a B, &'a RouteRequest) -> BoxFuture<'a, Result<T, ActorError>>;

fn backend_of<B: Backend>(gateway: &Gateway) -> Result<&B, HttpError> {
    (&*gateway.backend as &dyn Any)
        .downcast_ref()
        .ok_or_else(HttpError::internal)
}

async fn ask_backend<B: Backend, T: Serialize>(
    gateway: &Gateway,
    request: &RouteRequest,
    handler: BackendHandler<B, T>,
) -> Result<Response, HttpError> {
    let answer = handler(backend_of(gateway)?, request).await?;
    Ok(json_of(&serde_json::json!(answer)))
}

/// A method and a pattern, with their handler and its rules. A `GET` also answers `HEAD`.
///
/// In a pattern, `{name}` is one segment. At the end it must not be empty, but `{name?}` may be, and `{name*}` is all the rest.
#[must_use]
pub struct Route {
    pub(super) method: &'static str,
    pub(crate) pattern: &'static str,
    pub(crate) first_segment: &'static str,
    pub(super) access: Access,
    /// `None` if it refuses scoped tokens.
    pub(super) need: Option<Need>,
    pub(super) audit: Audit,
    /// `None` if unknown parameters are ignored.
    parameters: Option<&'static [&'static str]>,
    needs_permit: bool,
    body_max: usize,
    is_binary: bool,
    /// A further condition on the path.
    exists: fn(&str) -> bool,
    handler: Handler,
}

impl Route {
    /// A row of the backend `B`, as in `POST /cluster/sends/retry`. Its answer is sent as JSON.
    ///
    /// # Panics
    /// If the path is not below `/cluster/`. Any other first segment may belong to the routes of a program.
    pub fn of_backend<B: Backend, T: Serialize + 'static>(
        name: &'static str,
        handler: BackendHandler<B, T>,
    ) -> Self {
        let route = Self::new(name, move |gateway, request| {
            Box::pin(ask_backend(gateway, request, handler))
        });
        assert!(
            route.pattern.starts_with("/cluster/"),
            "{name} is not below /cluster/"
        );
        route
    }

    /// As [`Route::of_backend`], for a row that only reads the actors of [`RouteRequest::namespace`]. A secret token for it is enough.
    ///
    /// # Panics
    /// If the path is not below `/actors/` or `/views`.
    pub fn reading_namespace<B: Backend, T: Serialize + 'static>(
        name: &'static str,
        handler: BackendHandler<B, T>,
    ) -> Self {
        let route = Self::new(name, move |gateway, request| {
            Box::pin(async move {
                crate::call::known_namespace(gateway, &request.namespace()?)?;
                ask_backend(gateway, request, handler).await
            })
        });
        route.for_readers(name)
    }

    /// As [`Route::reading_namespace`], but the handler also gets a namespace that does not exist.
    pub fn reading_any_namespace<B: Backend, T: Serialize + 'static>(
        name: &'static str,
        handler: BackendHandler<B, T>,
    ) -> Self {
        let route = Self::new(name, move |gateway, request| {
            Box::pin(ask_backend(gateway, request, handler))
        });
        route.for_readers(name)
    }

    /// As [`Route::reading_namespace`], for a row that changes something there, and is audited.
    pub fn changing_namespace<B: Backend, T: Serialize + 'static>(
        name: &'static str,
        handler: BackendHandler<B, T>,
    ) -> Self {
        Self::reading_namespace(name, handler).audit(Audit::Always)
    }

    fn for_readers(self, name: &str) -> Self {
        assert!(
            self.pattern.starts_with("/actors/") || self.pattern.starts_with("/views"),
            "{name} is not below /actors/ or /views"
        );
        self.open_to(Access::SecretInNamespace).audit(Audit::IfRefused)
    }

    /// As [`Route::of_backend`], for a row that needs a runner token for [`RouteRequest::namespace`].
    pub fn for_runner<B: Backend, T: Serialize + 'static>(
        name: &'static str,
        handler: BackendHandler<B, T>,
    ) -> Self {
        let route = Self::new(name, move |gateway, request| {
            Box::pin(async move {
                gateway
                    .backend
                    .authorize_runner(request.token(), &request.namespace()?)?;
                ask_backend(gateway, request, handler).await
            })
        });
        route.open_to(Access::SecretInNamespace)
    }

    /// As [`Route::of_backend`], for a row whose body and answer are bytes. Unless `is_audited`, only a refusal leaves an audit line.
    pub fn with_bytes<B: Backend>(
        name: &'static str,
        is_audited: bool,
        handler: BackendHandler<B, bytes::Bytes>,
    ) -> Self {
        let route = Self::new(name, move |gateway, request| {
            Box::pin(async move { Ok(respond(BINARY, handler(backend_of(gateway)?, request).await?)) })
        });
        route.binary().audit(if is_audited {
            Audit::Always
        } else {
            Audit::IfRefused
        })
    }

    /// A row of the backend `B` below `/actors/{actor_id}`. It needs a secret token for the namespace of the actor.
    pub fn of_actor<B: Backend, T: Serialize + 'static>(name: &'static str, handler: OfActor<B, T>) -> Self {
        let route = Self::new(name, move |gateway, request| {
            Box::pin(async move {
                let actor = named(gateway, request).await?.info;

                let answer = handler(backend_of(gateway)?, request, actor).await?;
                Ok(json_of(&serde_json::json!(answer)))
            })
        });
        route.open_to(Access::SecretForActor).parameters(&["namespace"])
    }

    pub(crate) fn new(
        name: &'static str,
        handler: impl for<'a> Fn(&'a Gateway, &'a RouteRequest) -> Handled<'a> + Send + Sync + 'static,
    ) -> Self {
        let (method, pattern) = name.split_once(' ').expect("a row has a method and a pattern");
        Self {
            method,
            pattern,
            first_segment: first_segment(pattern),
            access: Access::Admin,
            need: None,
            audit: Audit::Always,
            parameters: Some(&[]),
            needs_permit: true,
            body_max: MANAGER_MAX,
            is_binary: false,
            exists: |_| true,
            handler: Box::new(handler),
        }
    }

    /// The query parameters that it takes. Others are refused.
    pub fn parameters(self, known: &'static [&'static str]) -> Self {
        Self {
            parameters: Some(known),
            ..self
        }
    }

    /// Ignores unknown parameters, as a release has done. A dry run is still refused.
    pub(crate) fn lenient(self) -> Self {
        Self {
            parameters: None,
            ..self
        }
    }

    /// Does not count against `http.max-in-flight`: it must answer under overload, or its handler takes the permit.
    pub fn without_permit(self) -> Self {
        Self {
            needs_permit: false,
            ..self
        }
    }

    pub(crate) fn open_to(self, access: Access) -> Self {
        Self { access, ..self }
    }

    /// Also takes a scoped token with this grant.
    pub(crate) fn or_grant(self, need: Need) -> Self {
        Self {
            need: Some(need),
            ..self
        }
    }

    pub(crate) fn audit(self, audit: Audit) -> Self {
        Self { audit, ..self }
    }

    pub(crate) fn body_max(self, body_max: usize) -> Self {
        Self { body_max, ..self }
    }

    /// Its body is a frame, which the gateway does not look into.
    pub(crate) fn binary(self) -> Self {
        Self {
            is_binary: true,
            ..self.body_max(clinch_types::limits::FRAME_MAX)
        }
    }

    pub(crate) fn only_if(self, exists: fn(&str) -> bool) -> Self {
        Self { exists, ..self }
    }

    /// Method and path, as the documentation has them.
    pub fn name(&self) -> String {
        format!("{} {}", self.method, self.pattern.replace(['?', '*'], ""))
    }

    /// The weakest kind of token that reaches the handler, or `none`.
    pub fn token(&self) -> &'static str {
        self.access.token()
    }

    /// The parameters that it takes. `None` if it ignores unknown ones.
    pub fn known_parameters(&self) -> Option<&'static [&'static str]> {
        self.parameters
    }

    pub(super) fn changes(&self) -> bool {
        self.method != "GET"
    }

    /// The texts in the place of the placeholders, if the path fits.
    pub(super) fn placeholders_in<'a>(&self, path: &'a str) -> Option<Vec<&'a str>> {
        let (mut pattern, mut rest, mut found) = (self.pattern, path, Vec::new());
        while let Some((literal, more)) = pattern.split_once('{') {
            rest = rest.strip_prefix(literal)?;
            let (name, more) = more.split_once('}')?;
            let end = rest
                .find('/')
                .filter(|_| !name.ends_with('*'))
                .unwrap_or(rest.len());
            if rest.is_empty() && !name.ends_with(['?', '*']) {
                return None;
            }
            found.push(&rest[..end]);
            (pattern, rest) = (more, &rest[end..]);
        }
        (pattern == rest && (self.exists)(path)).then_some(found)
    }

    /// Answers a request whose token was checked.
    pub(super) async fn answer(&self, gateway: &Gateway, request: Request) -> Result<Response, HttpError> {
        let (head, body) = request.into_parts();
        if let Some(known) = self.parameters {
            Parameters::read_known(&head.uri, known)?;
        }
        // Holds the permits for the memory of the body until the handler has ended.
        let mut whole = None;
        if self.changes() {
            let has_dry_run = self.parameters.is_some_and(|known| known.contains(&"dry-run"));
            dry_run::refuse_in_head(&head.uri, &head.headers, has_dry_run)?;
            let body = whole.insert(gateway.bodies.read(body, self.body_max).await?);
            if !self.is_binary {
                dry_run::refuse_in_body(&body.bytes)?;
            }
        }
        let _permit = self.needs_permit.then(|| gateway.admit()).transpose()?;
        let placeholders = self
            .placeholders_in(head.uri.path())
            .into_iter()
            .flatten()
            .map(str::to_owned)
            .collect();
        let body = whole
            .as_ref()
            .map(|whole| whole.bytes.clone())
            .unwrap_or_default();
        let request = RouteRequest {
            head,
            body,
            placeholders,
            details: std::sync::OnceLock::new(),
        };
        let response = (self.handler)(gateway, &request).await?;
        Ok(match request.details.into_inner() {
            Some(details) => audit::with_details(response, details),
            None => response,
        })
    }
}
