//! `clinch namespaces limit`: shows, sets or removes the size limit of a namespace.

use clinch_client::percent_encode;
use clinch_types::text::visible;
use http::Method;
use serde_json::json;

use crate::exit::Outcome;
use crate::remote::Common;
use crate::terminal::print;
use crate::typed::Ask as _;
use clinch_server::internal::model::NamespaceLimit;

/// Show, set or remove the size limit of a namespace
#[derive(Debug, clap::Args)]
#[command(
    after_help = "At the limit, calls that add data fail with namespace.full. The limit is approximate, counts one replica, and applies in each region.\n\nExamples:\n  clinch namespaces limit shop --mib 500\n  clinch namespaces limit shop"
)]
pub(crate) struct Args {
    /// Name of the namespace
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    /// The new limit
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..=1 << 30))]
    mib: Option<u64>,
    /// Remove the limit
    #[arg(long, conflicts_with = "mib")]
    none: bool,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(args: &Args) -> Outcome {
    let (method, body) = match args.mib {
        Some(mib) => (Method::PUT, Some(json!({ "limitBytes": mib << 20 }))),
        None if args.none => (Method::DELETE, None),
        None => (Method::GET, None),
    };
    let (client, path) = (
        args.common.remote.client()?,
        format!("/cluster/limits/{}", percent_encode(&args.name)),
    );
    let answer = client.ask::<NamespaceLimit>(method, &path, body.as_ref()).await?;
    let (name, mib) = (visible(&args.name), |bytes: u64| {
        bytes as f64 / f64::from(1 << 20)
    });
    print(&match (answer.limit_bytes.map(mib), answer.used_bytes.map(mib)) {
        _ if args.common.json => answer.json.to_string(),
        (Some(limit), Some(used)) => format!("{name} uses about {used:.1} of {limit:.1} MiB"),
        (Some(limit), None) => format!("{name} is limited to {limit} MiB"),
        (None, _) => format!("{name} has no limit"),
    })
}
