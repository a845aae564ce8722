//! [`App`]: what a program adds to the commands of `clinch`.

use std::process::ExitCode;

use anyhow::Context as _;
use clinch_actor::Registry;
use clinch_gateway::Router;
use futures_util::future::LocalBoxFuture;

use super::exit::{Outcome, ResultExt as _};
use clinch_server::internal::listeners::MakeRoutes;
use clinch_server::{Node, NodeBuilder, RunNode as _, Settings};

type Setup = Box<dyn FnOnce(Registry) -> LocalBoxFuture<'static, anyhow::Result<Registry>>>;

/// A program with all commands of `clinch`, and with its own actors, asynchronous set-up and HTTP routes.
///
/// ```no_run
/// use axum::{Router, routing::get};
///
/// struct Greeting(String);
///
/// fn main() -> std::process::ExitCode {
///     clinch::cli::App::new(clinch::Registry::new())
///         .setup(async |registry| Ok(registry.data(Greeting(std::env::var("GREETING")?))))
///         .routes(|node| {
///             let greeting = node.data::<Greeting>().expect("the set-up adds it");
///             Router::new().route("/hello", get(greeting.0.clone()))
///         })
///         .main()
/// }
/// ```
#[must_use]
pub struct App {
    pub(super) registry: Registry,
    setups: Vec<Setup>,
    routes: Vec<MakeRoutes>,
}

impl App {
    /// A program with these actor types.
    pub fn new(registry: Registry) -> Self {
        Self {
            registry,
            setups: Vec::new(),
            routes: Vec::new(),
        }
    }

    /// Runs `setup` before a node starts, on the runtime of that node: in `dev`, in `start`, and in each node of `up`. Other commands do
    /// not run it, so it may add [data](Registry::data), but no actor types. Several set-ups run in their order.
    ///
    /// After an error the program exits with status 1. A signal cancels the set-up.
    pub fn setup(mut self, setup: impl AsyncFnOnce(Registry) -> anyhow::Result<Registry> + 'static) -> Self {
        self.setups.push(Box::new(|registry| {
            Box::pin(async move { setup(registry).await })
        }));
        self
    }

    /// Serves an `axum` router on the addresses of the gateway, as [`NodeBuilder::routes`] describes.
    pub fn routes(mut self, make: impl FnOnce(&Node) -> Router + Send + Sync + 'static) -> Self {
        self.routes.push(Box::new(make));
        self
    }

    /// Runs the command in the arguments of this process. It makes its own runtime: call it from a `main` that is not `async`.
    pub fn main(self) -> ExitCode {
        super::main_of(self, super::Extension::HINTS)
    }

    /// Runs the set-ups, and returns the node to start.
    pub(super) async fn node(self, settings: Settings) -> Outcome<NodeBuilder> {
        let names = |registry: &Registry| Vec::from_iter(registry.types().map(|kind| kind.name().to_owned()));
        let (declared, mut registry) = (names(&self.registry), self.registry);
        for setup in self.setups {
            registry = setup(registry)
                .await
                .context("the set-up of this program has failed")?;
        }
        if names(&registry) != declared {
            return Err(anyhow::anyhow!(
                "the set-up has changed the actor types from {declared:?} to {:?}: give all types to `App::new`, where `actors check` sees them",
                names(&registry)
            ))
            .usage();
        }
        Ok(self
            .routes
            .into_iter()
            .fold(registry.node_from(settings), NodeBuilder::routes))
    }
}
