//! The certificates of a running node: replaces them when their files have changed, and warns before they expire.
//!
//! Invariant: a certificate is replaced only by one that is valid now, and fits its key. Open connections stay.
//! Not here: reading them at the start (`crate::node::certificates`), the other parts of a reload (`reload`).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clinch_gateway::{GatewayConfig, Tls};
use clinch_transport::{CertBundle, Transport, check_identity};
use clinch_types::{Clock, WallMs};
use parking_lot::Mutex;

use crate::config::NodeConfig;
use crate::rpc::access::{AccessReport, CertificateEnds};

/// A certificate with fewer days left causes warnings.
pub const WARNING_DAYS: i64 = 30;
/// Time between two looks at the files. Their contents are compared, because their times mislead with symbolic links.
const LOOK_EVERY: Duration = Duration::from_secs(60);
const DAY_MS: i64 = 24 * 3600 * 1000;

/// Whole days until an end. Negative after it.
pub(crate) fn days_left(end: WallMs, now: WallMs) -> i64 {
    let signed = |time: WallMs| i64::try_from(time.0).unwrap_or(i64::MAX);
    (signed(end) - signed(now)).div_euclid(DAY_MS)
}

/// See the module.
pub(crate) struct Certificates {
    /// The lock is held from reading the files until they are in use.
    in_use: Mutex<InUse>,
    /// `None` for a gateway without TLS.
    gateway: Option<Tls>,
    transport: Transport,
    clock: Arc<dyn Clock>,
    report: Arc<AccessReport>,
}

struct InUse {
    /// `None` if the certificate of the node is not from a file.
    node: Option<CertBundle>,
    dir: PathBuf,
    http: GatewayConfig,
}

impl Certificates {
    pub(crate) fn new(
        config: &NodeConfig,
        (node, gateway): (Option<CertBundle>, Option<Tls>),
        transport: &Transport,
        clock: &Arc<dyn Clock>,
        report: &Arc<AccessReport>,
    ) -> Self {
        *report.ends.lock() = CertificateEnds {
            node: node.as_ref().map(CertBundle::end),
            gateway: gateway.as_ref().map(Tls::end),
        };
        let (dir, http) = (config.cert_dir.clone(), config.http.clone());
        Self {
            in_use: Mutex::new(InUse { node, dir, http }),
            gateway,
            transport: transport.clone(),
            clock: clock.clone(),
            report: report.clone(),
        }
    }

    /// Whether the gateway speaks TLS. Only a restart changes that.
    pub(super) fn has_gateway(&self) -> bool {
        self.gateway.is_some()
    }

    /// Uses the files that these settings name, or reads the same ones again. Returns the names of the certificates that are new.
    ///
    /// # Errors
    /// Names a file that cannot be used. Nothing has changed then.
    pub(super) fn reload(&self, config: Option<&NodeConfig>) -> anyhow::Result<Vec<&'static str>> {
        let mut in_use = self.in_use.lock();
        let dir = config.map_or(&in_use.dir, |config| &config.cert_dir).clone();
        let http = config
            .map(|config| &config.http)
            .filter(|http| http.cert.is_some());
        let http = http.unwrap_or(&in_use.http).clone();
        let (node, gateway) = (self.new_of_node(&in_use, &dir)?, self.new_of_gateway(&http)?);
        let names = [
            node.as_ref().map(|_| "node certificate"),
            gateway.as_ref().map(|_| "gateway certificate"),
        ];
        self.install(&mut in_use, node, gateway)?;
        (in_use.dir, in_use.http) = (dir, http);
        Ok(names.into_iter().flatten().collect())
    }

    fn new_of_node(&self, in_use: &InUse, dir: &Path) -> anyhow::Result<Option<CertBundle>> {
        let Some(old) = &in_use.node else { return Ok(None) };
        let read = CertBundle::load(dir, old.peer()).and_then(|new| match new.is_same(old) {
            true => Ok(None),
            false => check_identity(&new, self.clock.wall()).map(|_| Some(new)),
        });
        read.map_err(|error| anyhow::anyhow!("certificates in {}: {error}", dir.display()))
    }

    fn new_of_gateway(&self, http: &GatewayConfig) -> anyhow::Result<Option<Tls>> {
        let Some(old) = &self.gateway else { return Ok(None) };
        let new = Tls::load(http)?.filter(|new| !new.is_same(old));
        new.as_ref()
            .map(|new| new.valid_for(self.clock.wall()))
            .transpose()?;
        Ok(new)
    }

    fn install(
        &self,
        in_use: &mut InUse,
        node: Option<CertBundle>,
        gateway: Option<Tls>,
    ) -> anyhow::Result<()> {
        let days = |end| days_left(end, self.clock.wall());
        if let Some(new) = node {
            self.transport
                .replace_identity(&new)
                .context("certificate of the node")?;
            self.report.ends.lock().node = Some(new.end());
            crate::info!(
                days_left = days(new.end()),
                "the certificate of the node is replaced"
            );
            in_use.node = Some(new);
        }
        if let Some((old, new)) = self.gateway.as_ref().zip(gateway) {
            old.replace(&new);
            self.report.ends.lock().gateway = Some(new.end());
            crate::info!(
                days_left = days(new.end()),
                "the certificate of the gateway is replaced"
            );
        }
        Ok(())
    }

    /// Replaces each certificate whose files have changed. Returns the problems of the others.
    fn renew(&self) -> Vec<String> {
        let mut in_use = self.in_use.lock();
        let node = self.new_of_node(&in_use, &in_use.dir);
        let node = node.and_then(|new| self.install(&mut in_use, new, None));
        let gateway = self.new_of_gateway(&in_use.http);
        let gateway = gateway.and_then(|new| self.install(&mut in_use, None, new));
        let errors = [node, gateway].into_iter().filter_map(Result::err);
        errors.map(|error| format!("{error:#}")).collect()
    }

    /// Looks at the files and the dates until the node stops. It warns once a day about each end, and once about each problem.
    pub(crate) async fn watch(&self) {
        let (mut warned, mut problems) = (BTreeMap::new(), Vec::new());
        while *self.report.ends.lock() != CertificateEnds::default() {
            let ends = *self.report.ends.lock();
            for (certificate, end) in ends.each() {
                let days_left = days_left(end, self.clock.wall());
                if days_left < WARNING_DAYS && warned.insert(certificate, days_left) != Some(days_left) {
                    let when = if days_left < 0 {
                        "has expired"
                    } else {
                        "expires soon"
                    };
                    crate::warn!(%certificate, days_left, "a certificate {when}: replace its files, and run `clinch reload`");
                }
            }
            tokio::time::sleep(LOOK_EVERY).await;
            let found = self.renew();
            for problem in found.iter().filter(|problem| !problems.contains(*problem)) {
                // A key may be written a moment after its certificate.
                crate::warn!(
                    problem,
                    "new certificate files cannot be used yet: the node keeps its certificate, and tries again"
                );
            }
            problems = found;
        }
    }
}
