//! `clinch actors find --from`: a search in one cut of a backup, and the sends of that cut.

use clinch_actor::Registry;
use clinch_backup::{Archive, Manifest, time};
use clinch_seams::NodeRng;
use clinch_server::internal::images::past;
use clinch_shard::images::Fold;
use clinch_shard::{Past, ShownSend};
use clinch_types::find::Query;
use clinch_types::text::visible;
use clinch_types::{WallMs, hosted};
use serde_json::{Value, json};

use super::{Search, TABLE_ROWS, cell};
use crate::backup::restore::Source;
use crate::exit::{Failure, Outcome};
use crate::terminal::{print, say, table};

const SENDS_HEAD: [&str; 6] = ["SEND", "STATUS", "FROM", "TO", "ACTION", "ARGUMENTS"];

#[derive(Debug, clap::Args)]
pub(super) struct InBackup {
    /// Backup to read instead of the cluster: a folder, or s3://bucket/prefix
    #[arg(long, value_name = "BACKUP")]
    from: Option<String>,
    /// Read the last cut at or before this time; default: the newest cut
    #[arg(long, value_name = "TIME", value_parser = time::parse, requires = "from")]
    at: Option<WallMs>,
    /// Also print the sends from and to these actors that had not arrived at the cut
    #[arg(long, requires = "from", conflicts_with_all = ["count", "limit"])]
    sends: bool,
}

/// A cut that was read.
pub(super) struct SearchedCut {
    pub(super) past: Past,
    /// Whether this program has the type of the query.
    is_own_type: bool,
    /// Why the cut may lack actors.
    gap: Option<String>,
}

/// Checks a query, and prepares its search.
pub(super) fn search_of(query: Query, cut: &Manifest) -> Outcome<Past> {
    let registry = Registry::new().data(clinch_runner::READER);
    Past::new(query, registry, cut.at, NodeRng::new(None)).map_err(|error| Failure::usage(error.message))
}

impl InBackup {
    /// `None` for a live search.
    pub(super) async fn read(
        &self,
        search: &Search,
        query: &Query,
        registry: &Registry,
    ) -> Outcome<Option<SearchedCut>> {
        let Some(backup) = &self.from else {
            return Ok(None);
        };
        let Source { target, cut } = Source::find(backup, self.at).await?;
        let past = search_of(query.clone(), &cut)?;
        let name = query.name.clone().unwrap_or_default();
        let (is_own_type, at) = (registry.get(&name).is_some(), time::show(cut.at));
        say(&format!(
            "reading cut {} of {at}, of cluster {:?}",
            cut.number, cut.name
        ));
        let mut fold = Fold::of_namespace(&search.namespace);
        // Actors of any type may have sent, or received.
        if !self.sends {
            fold = fold
                .only(move |actor| actor.actor_type == name || hosted::shown_name(&actor.actor_type) == name);
        }
        let fold = past::read(Archive::new(&*target), &cut, &search.namespace, fold).await?;
        past.with_fold(|empty| *empty = fold);
        Ok(Some(SearchedCut {
            past,
            is_own_type,
            gap: past::gap(&cut, &search.namespace)?,
        }))
    }

    /// Prints the sends after the matches. Fails if the cut may lack actors.
    pub(super) fn end(&self, cut: &SearchedCut, is_json: bool) -> Outcome {
        if self.sends {
            print_sends(&cut.past, is_json)?;
        }
        cut.gap.as_ref().map_or(Ok(()), |gap| {
            Err(Failure::failed(format!(
                "the result may be incomplete: {gap}. --at chooses another cut"
            )))
        })
    }
}

fn print_sends(past: &Past, is_json: bool) -> Outcome {
    let (mut rows, mut has_any) = (Vec::new(), false);
    let flush =
        |rows: &mut Vec<Vec<String>>| print(&format!("\n{}", table(&SENDS_HEAD, &std::mem::take(rows))));
    past.sends(|send: ShownSend<Value>| -> Outcome {
        has_any = true;
        if is_json {
            return print(&json!({ "send": send }).to_string());
        }
        let (id, args) = (send.id.to_string(), cell(&send.args.to_string()));
        rows.push(vec![id, send.status, send.source, send.target, send.action, args]);
        if rows.len() >= TABLE_ROWS {
            flush(&mut rows)?;
        }
        Ok(())
    })?;
    if !has_any {
        say("no send was under way");
    }
    if rows.is_empty() { Ok(()) } else { flush(&mut rows) }
}

impl SearchedCut {
    /// Tells a misspelt type from one without actors, as far as a backup can.
    pub(super) fn check_type(&self, namespace: &str, name: &str) -> Outcome {
        let types = self.past.with_fold(|fold| fold.types.clone());
        let known = Vec::from_iter(types.iter().map(|stored| hosted::shown_name(stored)));
        if self.is_own_type || known.contains(&name) {
            return Ok(());
        }
        Err(Failure::failed(visible(&format!(
            "at this cut, namespace {namespace:?} has no actor type {name:?}; its types are: {}",
            known.join(", ")
        ))))
    }
}
