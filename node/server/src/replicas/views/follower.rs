//! Fills the table of one view from its feed.
//!
//! Invariant: a view counts as current from the beginning of a round, and only after the page of that round is stored.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clinch_actor::database::ViewFile;
use clinch_client::Feed;
use clinch_types::feed::{Change, Cursor};
use clinch_types::find::{Argument, BLOB_MARKER, Found, invalid};
use clinch_types::view::{Definition, Plan};
use clinch_types::{ActorError, CallError, planted};
use serde_json::Value;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::keeper::Keeper;
use super::{NodeViews, unavailable};

/// The time between two rounds that no query asks for. It doubles while nothing changes, and stays below that for which a log is kept.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// The pause after an error.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// A cursor without changes is stored after this time.
const STORE_EVERY: Duration = Duration::from_secs(10);

/// How far a view is.
pub(super) struct Progress {
    /// Ends the pause of its follower.
    pub(super) wake: Arc<Notify>,
    /// The ticket of the last current round.
    pub(super) current: Option<u64>,
    /// When that round began, or else the follower.
    pub(super) since: Instant,
    pub(super) read: u64,
    pub(super) unreadable: u64,
    /// What has stopped the last round.
    pub(super) problem: Option<ActorError>,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self {
            wake: Arc::default(),
            current: None,
            since: Instant::now(),
            read: 0,
            unreadable: 0,
            problem: None,
        }
    }
}

/// A list or a map becomes its JSON, and an integer that SQLite lacks its digits.
fn cell(value: &Value) -> Argument {
    match value {
        Value::Null => Argument::Null,
        Value::Bool(value) => Argument::Bool(*value),
        Value::String(text) => Argument::Text(text.clone()),
        other => {
            let real = other.as_f64().filter(|_| other.is_f64()).map(Argument::Real);
            let number = other.as_i64().map(Argument::Integer).or(real);
            number.unwrap_or_else(|| Argument::Text(other.to_string()))
        }
    }
}

/// The rows of an actor in a view, or why it has none.
fn rows_of(plan: &Plan, actor: &Found<Value>) -> Result<Vec<Vec<Argument>>, String> {
    if let Some(error) = &actor.error {
        return Err(error.clone());
    }
    if let Some(path) = actor.too_large.first() {
        return Err(format!(
            "the field `{path}` is too large: give the view its parts"
        ));
    }
    let field = |path: &String| actor.fields.get(path).map_or(Argument::Null, cell);
    let fields = Vec::from_iter(plan.query.fields.iter().map(field));
    if plan.query.sql.is_none() {
        return Ok(vec![fields]);
    }
    if fields.len() + actor.columns.len() != plan.columns.len() {
        return Err("its SQL has other columns than the view: name each with AS".to_owned());
    }
    let of_sql = |value: &Value| match value[1].as_str().filter(|_| value[0] == BLOB_MARKER) {
        Some(text) => Argument::Blob(STANDARD.decode(text).unwrap_or_default()),
        None => cell(value),
    };
    let row = |row: &Value| {
        let cells = actor.columns.iter().map(|name| of_sql(&row[name.as_str()]));
        Vec::from_iter(fields.iter().cloned().chain(cells))
    };
    Ok(actor.rows.iter().map(row).collect())
}

pub(super) struct Follower {
    pub(super) node: Arc<NodeViews>,
    pub(super) keeper: Arc<Keeper>,
    pub(super) file: Arc<ViewFile>,
    pub(super) name: String,
}

impl Follower {
    fn note(&self, change: impl FnOnce(&mut Progress)) {
        self.keeper.kept.send_modify(|kept| {
            if let Some(view) = kept.views.get_mut(&self.name) {
                change(view);
            }
        });
    }

    /// Returns after `stop`, when no write of it is under way.
    pub(super) async fn run(self, definition: String, stop: CancellationToken) {
        while !stop.is_cancelled() {
            if let Err(error) = self.follow(&definition, &stop).await {
                if error.is("feed", "other_cluster") {
                    self.file.give_up();
                }
                self.note(|view| view.problem = Some(error));
                stop.run_until_cancelled(sleep(RETRY_AFTER)).await;
            }
        }
    }

    async fn follow(&self, text: &str, stop: &CancellationToken) -> Result<(), ActorError> {
        let unreadable = |error| invalid(format!("its definition cannot be read: {error}"));
        let definition: Definition = serde_json::from_str(text).map_err(unreadable)?;
        let plan = Arc::new(definition.plan(&self.name)?);
        let router = self.node.parts.router.clone();
        let feed = Feed::new(router, &self.keeper.namespace, plan.query.clone())?;
        let (file, same, text) = (self.file.clone(), plan.clone(), text.to_owned());
        let (mut cursor, unreadable) = self.node.on_thread(move || file.define(&same, &text)).await?;
        if cursor.iter().any(|text| text.parse::<Cursor>().is_err()) {
            self.file.give_up();
        }
        let (mut wake, mut pause, mut stored) = (Arc::<Notify>::default(), PAUSE_MIN, Instant::now());
        self.note(|view| (wake, view.unreadable) = (view.wake.clone(), unreadable));
        loop {
            self.node.check_disk()?;
            let (mut ticket, began) = (self.node.ticket(), Instant::now());
            let round = stop.run_until_cancelled(Box::pin(feed.round(cursor.as_deref())));
            let Some(page) = round.await else {
                return Ok(());
            };
            let page = page.map_err(CallError::into_actor_error)?;
            let page = page.try_map(|actor| -> Result<_, ActorError> {
                Ok((
                    actor.actor_id.to_string(),
                    actor.key.clone(),
                    rows_of(&plan, &actor),
                ))
            })?;
            let edits = page.changes;
            let puts = edits.iter().filter(|edit| matches!(edit, Change::Put { .. }));
            let read = puts.count() as u64;
            let (has_changes, mut unreadable) = (!edits.is_empty(), None);
            if has_changes || stored.elapsed() >= STORE_EVERY && cursor.as_ref() != Some(&page.cursor) {
                let (file, plan, cursor) = (self.file.clone(), plan.clone(), page.cursor.clone());
                let may_cache = self.keeper.may_cache(&self.node.caches);
                let apply = move || {
                    let applied = file.apply(&plan, &edits, &cursor);
                    if !may_cache {
                        file.free_cache();
                    }
                    applied
                };
                unreadable = Some(self.node.on_thread(apply).await?);
                stored = Instant::now();
            }
            cursor = Some(page.cursor);
            let away = page.unavailable.into_iter().next();
            let problem =
                away.map(|away| unavailable(format!("shard {} is away: {}", away.shard, away.reason)));
            let (is_current, is_held_up) = (page.current, problem.is_some() && !has_changes);
            if planted!("joins-running-round") {
                ticket = self.node.ticket();
            }
            self.note(|view| {
                (view.read, view.problem) = (view.read + read, problem);
                view.unreadable = unreadable.unwrap_or(view.unreadable);
                if is_current {
                    (view.current, view.since) = (Some(ticket), began);
                }
            });
            pause = if has_changes { PAUSE_MIN } else { pause * 2 }.min(PAUSE_MAX);
            if is_current {
                let _woken = stop.run_until_cancelled(timeout(pause, wake.notified())).await;
            } else if is_held_up {
                stop.run_until_cancelled(sleep(PAUSE_MIN)).await;
            }
        }
    }
}
