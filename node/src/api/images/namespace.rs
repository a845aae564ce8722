//! Closes a namespace for its import, passes its records to the owners, and opens it.
//!
//! Invariant: a namespace had no actors just before it was closed. Its owners refuse a key that has got one since.

use clinch_gateway::ListQuery;
use clinch_membership::{AccessCommand, BeginImport, ClusterState, Command, Import, Rejected};
use clinch_shard::images::{Fill, Reply, unused_version};
use clinch_types::{ActorId, CallError, CallOp, Version, codec, hosted};

use super::STEP_MAX;
use crate::api::{NodeBackend, invalid};
use crate::images::{Closing, malformed};

fn refusal(namespace: &str, reason: &str) -> CallError {
    let (name, reason) = (namespace.to_owned(), reason.to_owned());
    invalid(Rejected::CannotImport { name, reason }.to_string()).into()
}

fn has_ended(namespace: &str) -> CallError {
    refusal(namespace, "another command has removed or opened it")
}

pub(super) async fn close(node: &NodeBackend, closing: &Closing) -> Result<Reply, CallError> {
    let (state, name, now) = (node.recent_state()?, &closing.namespace, node.clock.wall());
    match state.import_of(name) {
        Some(import) if import.image == closing.image => {
            node.spread().await;
            return Ok(Reply::Version(import.version));
        }
        Some(_) => {
            return Err(refusal(
                name,
                "the import of another image has begun. Finish that, or run `clinch namespaces rm`",
            ));
        }
        None if !state.has_layout_7() => return Err(invalid(Rejected::NeedsLayout7.to_string()).into()),
        None => {}
    }
    // Programs may use a namespace without creating it, unless it was removed.
    let may_be_used = !state.access.removed.contains_key(name);
    if may_be_used && has_actors(node, name).await? {
        return Err(refusal(
            name,
            "it has actors. `clinch namespaces rm` deletes them, and `clinch actors import --replace` replaces those of the image",
        ));
    }
    let ((routes, homes), mut highest) = (node.router.maps(), closing.highest);
    let shards = state
        .shards
        .keys()
        .filter(|shard| state.region_of(**shard) == closing.region);
    for slot in Vec::from_iter(shards.filter_map(|shard| homes.slots_of_shard(&routes, *shard).next())) {
        if let Reply::Version(deleted) =
            fill(node, ActorId::new(closing.region, slot, 0), &Fill::Highest).await?
        {
            highest = highest.max(deleted);
        }
    }
    let import = Import {
        image: closing.image,
        version: unused_version(highest, now),
    };
    let begin = BeginImport {
        namespace: name.clone(),
        region: closing.region,
        now,
        base: state.version,
        import,
    };
    node.enforce(Command::Access(AccessCommand::BeginImport(begin)), |next| {
        next.version > state.version
    })
    .await?;
    Ok(Reply::Wait)
}

async fn has_actors(node: &NodeBackend, namespace: &str) -> Result<bool, CallError> {
    let mut cursor = None;
    loop {
        let page = node
            .list_all(ListQuery {
                namespace: namespace.to_owned(),
                cursor,
                limit: 2,
                ..ListQuery::default()
            })
            .await?;
        let has_some = page.actors.iter().any(|actor| actor.info.name != hosted::POOLS);
        if has_some || page.cursor.is_none() {
            return Ok(has_some);
        }
        cursor = page.cursor;
    }
}

/// Sends a step to the owner of an id.
pub(super) async fn fill(node: &NodeBackend, id: ActorId, step: &Fill) -> Result<Reply, CallError> {
    let (state, mut region) = (node.recent_state()?, id.region());
    match step {
        Fill::Write(version, parts) => {
            let name = parts.first().map_or("", |part| &part.actor.name.namespace);
            if state.import_of(name).map(|import| import.version) != Some(*version) {
                return Err(has_ended(name));
            }
        }
        // The beginning of the import says what is wrong with the region.
        _ if !state.has_shards_in(region) || state.is_given_up(region) => region = state.directory(),
        _ => {}
    }
    let op = CallOp::Image {
        request: codec::encode(step).map_err(malformed)?,
    };
    let (id, home) = (
        ActorId::new(region, id.slot(), 0),
        state.has_regions().then_some(region),
    );
    let reply = Box::pin(node.router.ask_owner(id, op, home, STEP_MAX)).await?;
    Ok(codec::decode(&reply.output).map_err(malformed)?)
}

/// Ends the import with this version, or any.
pub(super) async fn open(
    node: &NodeBackend,
    name: &str,
    version: Option<Version>,
) -> Result<Reply, CallError> {
    let version_in = |state: &ClusterState| state.import_of(name).map(|import| import.version);
    let version = version.or(version_in(&*node.recent_state()?));
    let version = version.ok_or_else(|| invalid(format!("namespace {name:?} is not being imported")))?;
    let end = Command::Access(AccessCommand::EndImport(name.to_owned(), version));
    node.enforce(end, |state| version_in(state) != Some(version))
        .await?;
    let state = node.recent_state()?;
    match version_in(&state) {
        None if state.serves_namespace(name) => Ok(Reply::Ready),
        known if known == Some(version) => Ok(Reply::Wait),
        _ => Err(has_ended(name)),
    }
}
