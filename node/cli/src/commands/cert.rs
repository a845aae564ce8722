//! `clinch cert`: creates the certificate authority of a cluster, and the certificates of its nodes and clients. It revokes those of clients.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgGroup, Subcommand};
use clinch_client::percent_encode;
use clinch_transport::{CertBundle, ClusterCa};
use clinch_types::{Clock as _, NodeId};
use http::Method;
use serde_json::json;

use super::tokens::{date, say_unreached};
use crate::exit::{Failure, Outcome, ResultExt as _};
use crate::remote::Common;
use crate::terminal::{print_as, say};
use crate::typed::Ask as _;
use clinch_server::SystemClock;
use clinch_server::internal::file as config_file;
use clinch_server::internal::model::{ClientRevoked, Enforced};

/// Create and revoke the certificates of a cluster
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: CertCommand,
}

#[derive(Debug, Subcommand)]
enum CertCommand {
    /// Create the certificate authority of a new cluster
    #[command(after_help = "Example:\n  clinch cert init --dir ./certs --cluster shop\n\n\
                            Keep ca.key secret and off the nodes: it can issue certificates for new cluster members.")]
    Init {
        /// Folder to write ca.pem and ca.key to
        #[arg(long, value_name = "DIR", value_parser = config_file::path_argument())]
        dir: PathBuf,
        /// Name of the cluster
        #[arg(long, value_name = "NAME")]
        cluster: String,
        /// Print as JSON
        #[arg(long)]
        json: bool,
    },
    /// Create the certificate of a node or a client
    #[command(
        group = ArgGroup::new("who").required(true).args(["node", "client"]),
        after_help = "Examples:\n  clinch cert issue --dir ./certs --node 1 --host 10.0.0.1\n  \
                      clinch cert issue --dir ./certs --client web --out ./web-certs"
    )]
    Issue {
        /// Folder with ca.pem and ca.key
        #[arg(long, value_name = "DIR", value_parser = config_file::path_argument())]
        dir: PathBuf,
        /// Id of the node; an id is never reused, not even after its node is gone
        #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u64).range(1..))]
        node: Option<u64>,
        /// Name of the client
        #[arg(long, value_name = "NAME")]
        client: Option<String>,
        /// Host name or address of the node, which HTTPS clients check; may be repeated; default: those of its last certificate
        #[arg(long, value_name = "HOST", requires = "node")]
        host: Vec<String>,
        /// How long it is valid, as in 365 or 1y, at most 10y; default: until the CA expires
        #[arg(long, value_name = "DURATION", value_parser = crate::duration::validity)]
        days: Option<Duration>,
        /// Folder to write the certificate to; default: the folder of --dir
        #[arg(long, value_name = "DIR", value_parser = config_file::path_argument())]
        out: Option<PathBuf>,
        /// Print as JSON
        #[arg(long)]
        json: bool,
    },
    /// Make all nodes refuse the certificates of a client, and close its connections
    #[command(
        after_help = "It refuses every certificate with this name, so give the next one another name. `clinch nodes remove` does the same \
                            for a node.\n\nExample:\n  clinch cert revoke --client web"
    )]
    Revoke {
        /// Name of the client
        #[arg(long, value_name = "NAME")]
        client: String,
        /// Accept its certificates again
        #[arg(long)]
        undo: bool,
        #[command(flatten)]
        common: Common,
    },
}

pub(crate) async fn run(args: &Args) -> Outcome {
    match &args.command {
        CertCommand::Init { dir, cluster, json } => {
            if dir.join("ca.key").exists() {
                // Overwriting the authority would lock every member out of its cluster for good.
                return Err(Failure::failed(format!(
                    "{} holds an authority already: ca.key",
                    dir.display()
                )));
            }
            let ca = ClusterCa::generate(cluster, SystemClock.wall()).usage()?;
            ca.save(dir).map_err(anyhow::Error::msg)?;
            let files = ["ca.pem", "ca.key"].map(|name| dir.join(name).display().to_string());
            made(*json, &format!("authority of cluster {cluster}"), &files)
        }
        CertCommand::Issue {
            dir,
            node,
            client,
            host,
            days,
            out,
            json,
        } => {
            let (mut ca, now) = (
                ClusterCa::load(dir).map_err(anyhow::Error::msg)?,
                SystemClock.wall(),
            );
            let out = out.as_ref().unwrap_or(dir);
            refuse_replaced(&ca, dir, out)?;
            let wanted = days.map(|validity| now.after(validity));
            if let Some(end) = wanted {
                ca = ca.since(now).until(end);
            }
            let (bundle, stem) = match (node, client) {
                (Some(node), _) => {
                    let stem = format!("node-{node}");
                    let hosts = if host.is_empty() {
                        &last_hosts(&ca, dir, out, &stem)
                    } else {
                        host
                    };
                    (ca.issue_node(NodeId(*node), hosts), stem)
                }
                (None, Some(name)) => (ca.issue_client(name), format!("client-{name}")),
                (None, None) => return Err(Failure::usage("give either --node ID or --client NAME")),
            };
            let bundle = bundle.map_err(anyhow::Error::msg)?;
            if bundle.end().after(Duration::from_secs(1)) < wanted.unwrap_or(now) {
                let end = date(Some(bundle.end().0)).unwrap_or_default();
                say(&format!(
                    "note: the certificate expires with its authority, at {end}: replace the authority"
                ));
            }
            bundle.save(out).map_err(anyhow::Error::msg)?;
            let files = ["pem", "key"].map(|end| out.join(format!("{stem}.{end}")).display().to_string());
            made(
                *json,
                &format!("certificate of {} in cluster {}", bundle.peer(), ca.cluster()),
                &files,
            )
        }
        CertCommand::Revoke { client, undo, common } => revoke(client, *undo, common).await,
    }
}

/// The hosts in the certificate that a new one replaces, or else in the one that the folder of the CA has of this node.
fn last_hosts(ca: &ClusterCa, dir: &Path, out: &Path, stem: &str) -> Vec<String> {
    let hosts_in = |folder: &Path| {
        // The key of the node may be gone from here. Any key will do for reading the names.
        let last = CertBundle::load_files(
            &dir.join("ca.pem"),
            &folder.join(format!("{stem}.pem")),
            &dir.join("ca.key"),
        )
        .ok()?;
        Some(last.hosts()).filter(|hosts| !hosts.is_empty() && last.cluster() == ca.cluster())
    };
    let hosts = [out, &dir.join("certs"), dir].into_iter().find_map(hosts_in);
    if let Some(hosts) = &hosts {
        say(&format!(
            "note: keeping the hosts of the last certificate: {}",
            hosts.join(", ")
        ));
    }
    hosts.unwrap_or_default()
}

fn refuse_replaced(ca: &ClusterCa, dir: &Path, out: &Path) -> Outcome {
    if !ca.is_replaced_in(out) {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "{}/ca.pem has a CA that {}/ca.pem has replaced: issue from a folder with only the new CA, or append the old one to that file",
        dir.display(),
        out.display()
    )))
}

async fn revoke(name: &str, undo: bool, common: &Common) -> Outcome {
    let (method, now, meanwhile) = match undo {
        true => (Method::DELETE, "accepted", "may refuse the client"),
        false => (Method::PUT, "revoked", "may accept the client"),
    };
    let path = format!("/cluster/revoked-clients/{}", percent_encode(name));
    let done = common
        .remote
        .client()?
        .ask::<Enforced<ClientRevoked>>(method, &path, None)
        .await?;
    let name = clinch_types::text::visible(name);
    common.show(
        &done.json,
        &format!("the certificates of client {name} are {now}"),
    )?;
    say_unreached(&done, meanwhile);
    Ok(())
}

fn made(as_json: bool, what: &str, files: &[String]) -> Outcome {
    let text = format!("{what}: {}", files.join(", "));
    print_as(as_json, &json!({"made": what, "files": files}), &text)
}
