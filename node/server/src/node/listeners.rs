//! The addresses on which a node answers HTTP. They are open from the beginning of its start.
//!
//! Not here: the requests (`clinch-gateway`).

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use anyhow::Context as _;
use clinch_gateway::{OpenTo, Router, Routes, Tls};
use clinch_seams::Tasks;
use clinch_types::Clock;
use socket2::{Domain, Socket, Type};
use tokio::sync::SetOnce;

use super::{Node, certificates};
use crate::api::auth::Tokens;
use crate::api::starting::Starting;
use crate::config::NodeConfig;
use crate::config::tuning::Tuning;

/// Connections that the system holds until the gateway accepts them.
const BACKLOG: i32 = 1024;

/// Makes the program's own routes.
pub type MakeRoutes = Box<dyn FnOnce(&Node) -> Router + Send + Sync>;

/// The gateways of a node that starts.
pub(crate) struct Listeners {
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) tasks: Tasks,
    app: Option<MakeRoutes>,
    /// The routes of the running node.
    routes: Arc<SetOnce<Routes>>,
    /// What the gateways check tokens with, from the start on.
    pub(crate) tokens: Tokens,
    /// Their certificate, if they have one.
    pub(crate) tls: Option<Tls>,
}

impl Listeners {
    /// Listens, and answers with `starting` for now. An address that is in use is refused here, before the cluster counts this node
    /// as a member.
    pub(crate) fn open(
        config: &NodeConfig,
        tuning: &Tuning,
        starting: Starting,
        app: Option<MakeRoutes>,
        clock: Arc<dyn Clock>,
        tasks: Tasks,
    ) -> anyhow::Result<Self> {
        let (mut listeners, mut addresses) = (Vec::new(), Vec::new());
        for address in &config.gateway {
            let listener = listen(*address, &config.gateway).and_then(tokio::net::TcpListener::from_std);
            let listener = listener.with_context(|| format!("gateway: listening on {address} (TCP)"))?;
            addresses.push(listener.local_addr()?);
            listeners.push(listener);
        }
        let routes = Arc::new(SetOnce::new());
        let (tokens, mut tls) = (starting.tokens.clone(), None);
        if !listeners.is_empty() {
            let http = config.http.clone();
            crate::platform::open_files::make_room_for((http.max_connections + http.max_sockets) as u64);
            tls = Tls::load(&http).context("TLS of the gateway")?;
            if let Some(tls) = tls.clone() {
                tasks.spawn_until_stop(certificates::watch(tls, clock));
            }
            let open_to = OpenTo::ThisMachine.unless(config.insecure);
            let mut first = Routes::within(Arc::new(|_| None), Arc::new(starting), http.clone(), open_to)
                .until(routes.clone());
            if app.is_some() {
                first = first.with_app(None);
            }
            let proxies = tuning.http.trusted_proxies.clone();
            let (stop, tracker) = (tasks.stop().clone(), tasks.tracker().clone());
            tasks.spawn(clinch_gateway::serve_behind(
                proxies,
                listeners,
                first,
                http,
                tls.clone(),
                stop,
                tracker,
            ));
        }
        Ok(Self {
            addresses,
            tasks,
            app,
            routes,
            tokens,
            tls,
        })
    }

    /// Answers with the running node from now on.
    pub(crate) fn serve(self, node: &Node) {
        let mut routes = Routes::within(
            node.parts.memory.clone(),
            node.parts.backend.clone(),
            node.http.clone(),
            OpenTo::ThisMachine.unless(node.insecure),
        );
        if let Some(make) = self.app {
            routes = routes.with_app(Some(make(node)));
        }
        // This is the only place that sets them.
        let _first = self.routes.set(routes);
    }
}

/// Listens on one of `all` addresses. `[::]` serves IPv4, too, unless another address does so at the same port.
///
/// # Errors
/// The error of the system.
pub fn listen(address: SocketAddr, all: &[SocketAddr]) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        socket.set_only_v6(
            all.iter()
                .any(|other| other.is_ipv4() && other.port() == address.port()),
        )?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}
