//! `clinch actors find --from`: a search in one cut of a backup, and the sends of that cut.

use clinch_actor::Registry;
use clinch_backup::{Archive, Manifest, time};
use clinch_seams::NodeRng;
use clinch_server::internal::images::past;
use clinch_shard::Past;
use clinch_shard::images::Fold;
use clinch_types::find::Query;
use clinch_types::text::visible;
use clinch_types::{WallMs, hosted};
use serde_json::json;

use super::{Search, Searched, Tables, actors, value_cell};
use crate::backup::restore::Source;
use crate::exit::{Failure, Outcome};
use crate::terminal::{print, say};

const SENDS_HEAD: [&str; 6] = ["SEND", "STATUS", "FROM", "TO", "ACTION", "ARGUMENTS"];

#[derive(Debug, clap::Args)]
pub(super) struct InBackup {
    /// Backup to read instead of the cluster: a folder, or s3://bucket/prefix
    #[arg(long, value_name = "BACKUP")]
    pub(super) from: Option<String>,
    /// Read the last cut at or before this time; default: the newest cut
    #[arg(long, value_name = "TIME", value_parser = time::parse, requires = "from")]
    at: Option<WallMs>,
    /// Also print the sends from and to these actors that had not arrived at the cut
    #[arg(long, requires = "from", conflicts_with_all = ["count", "limit"])]
    sends: bool,
}

/// Checks a query, and prepares its search.
pub(super) fn search_of(query: &Query, cut: &Manifest) -> Outcome<Past> {
    let registry = Registry::new().data(clinch_runner::READER);
    Past::new(query, registry, cut.at, NodeRng::new(None)).map_err(|error| Failure::usage(error.message))
}

impl InBackup {
    pub(super) async fn run(&self, backup: &str, search: &Search, query: &Query, own: &Registry) -> Outcome {
        let Source { target, cut } = Source::find(backup, self.at).await?;
        let (mut past, namespace) = (search_of(query, &cut)?, &search.namespace);
        let (name, at) = (query.name.clone().unwrap_or_default(), time::show(cut.at));
        say(&format!(
            "reading cut {} of {at}, of cluster {:?}",
            cut.number, cut.name
        ));
        let (mut fold, only) = (Fold::of_namespace(namespace), name.clone());
        // Actors of any type may have sent, or received.
        if !self.sends {
            fold = fold.only(move |actor| hosted::shown_name(&actor.actor_type) == hosted::shown_name(&only));
        }
        past.fold = past::read(Archive::new(&*target), &cut, namespace, fold)
            .await?
            .into();
        let known = Vec::from_iter(past.fold.types.iter().map(|stored| hosted::shown_name(stored)));
        if own.get(&name).is_none() && !known.contains(&hosted::shown_name(&name)) {
            return Err(Failure::failed(visible(&format!(
                "at this cut, namespace {namespace:?} has no actor type {name:?}; its types are: {}",
                known.join(", ")
            ))));
        }
        search.show(Searched::Cut(&mut past), query, actors::rows).await?;
        if self.sends {
            print_sends(&past, search.json)?;
        }
        past::gap(&cut, namespace)?.map_or(Ok(()), |gap| {
            let text = format!("the result may be incomplete: {gap}. --at chooses another cut");
            Err(Failure::failed(text))
        })
    }
}

fn print_sends(past: &Past, is_json: bool) -> Outcome {
    let (mut tables, mut has_any) = (Tables::default(), false);
    past.sends(|send| {
        has_any = true;
        let send = json!(send);
        if is_json {
            return print(&json!({ "send": send }).to_string());
        }
        let texts = ["id", "status", "source", "target", "action"].map(|name| super::text_of(&send[name]));
        tables.add(
            &SENDS_HEAD,
            vec![[&texts[..], &[value_cell(&send["args"])]].concat()],
        )
    })?;
    if !has_any {
        say("no send was under way");
    }
    tables.flush()
}
