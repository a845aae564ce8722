//! Closes a namespace for its import, passes its records to the owners, and opens it.
//!
//! Invariant: a namespace had no actors just before its rows arrive. Its owners refuse a key that has got one since.

use clinch_gateway::ListQuery;
use clinch_membership::{AccessCommand, BeginImport, ClusterState, Command, Import, Rejected};
use clinch_shard::images::{Fill, Reply, is_state, unused_version};
use clinch_types::{ActorId, CallError, CallOp, RegionId, Slot, Version, codec, hosted};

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
    let (state, name) = (node.recent_state()?, &closing.namespace);
    match state.imports.get(name).copied() {
        Some(import) if import.image == closing.image => {
            node.spread().await;
            return Ok(Reply::Version(import.version));
        }
        Some(_) => {
            return Err(refusal(
                name,
                "the import of another image has begun. Finish that, or add --replace",
            ));
        }
        None => {}
    }
    // Programs may use a namespace without creating it, unless it was removed.
    let may_be_used = !state.access.removed.contains_key(name);
    if may_be_used && has_actors(node, name).await? {
        return Err(refusal(
            name,
            "it has actors. --replace deletes them, and keeps an image of them",
        ));
    }
    begin(node, &state, closing).await
}

/// Closes a namespace with its actors, or begins the stage that follows the import with the version `after`.
pub(super) async fn replace(
    node: &NodeBackend,
    closing: &Closing,
    after: Option<Version>,
) -> Result<Reply, CallError> {
    let (state, name) = (node.recent_state()?, &closing.namespace);
    match (state.imports.get(name).copied(), after) {
        (import, _) if import.map(|import| import.version) == after => begin(node, &state, closing).await,
        (Some(import), _) if import.image == closing.image => {
            node.spread().await;
            Ok(Reply::Version(import.version))
        }
        (Some(import), None) => Ok(Reply::Interrupted(import.version)),
        _ => Err(has_ended(name)),
    }
}

pub(super) fn shards(node: &NodeBackend, namespace: &str) -> Result<Reply, CallError> {
    let state = node.recent_state()?;
    if state.split.is_some() {
        return Ok(Reply::Wait);
    }
    let (routes, homes, home) = (
        state.route_map(&Default::default()),
        state.homes(),
        home_of(&state, namespace),
    );
    let shards = state.shards.keys().filter(|shard| {
        !state.is_shard_given_up(**shard) && home.is_none_or(|home| home == state.region_of(**shard))
    });
    Ok(Reply::Slots(
        shards
            .filter_map(|shard| {
                Some((
                    state.region_of(*shard),
                    homes.slots_of_shard(&routes, *shard).next()?,
                ))
            })
            .collect(),
    ))
}

async fn begin(node: &NodeBackend, state: &ClusterState, closing: &Closing) -> Result<Reply, CallError> {
    let (name, now) = (&closing.namespace, node.clock.wall());
    let born = closing
        .region
        .filter(|region| state.has_shards_in(*region) && !state.is_given_up(*region));
    let any = state.spans_regions(name).then(|| state.directory());
    let region = home_of(state, name).or(born).or(any).ok_or_else(|| {
        let command = format!("clinch namespaces create {name} --region NAME");
        refusal(
            name,
            &format!("its actors need one region. Choose it with `{command}`"),
        )
    })?;
    let before = state
        .imports
        .get(name)
        .copied()
        .map(|import| import.version)
        .unwrap_or_default();
    let highest = closing
        .highest
        .max(before)
        .max(highest_deleted(node, state).await?);
    let import = Import {
        image: closing.image,
        version: unused_version(highest, now),
    };
    let begin = BeginImport {
        namespace: name.clone(),
        region,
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

/// The highest version of the actors that any shard has deleted.
async fn highest_deleted(node: &NodeBackend, state: &ClusterState) -> Result<Version, CallError> {
    let ((routes, homes), mut highest) = (node.router.maps(), Version(0));
    for &shard in state.shards.keys() {
        let slot = homes.slots_of_shard(&routes, shard).next();
        if let Some(slot) = slot.filter(|_| !state.is_shard_given_up(shard))
            && let Reply::Version(deleted) = ask(node, (state.region_of(shard), slot), &Fill::Highest).await?
        {
            highest = highest.max(deleted);
        }
    }
    Ok(highest)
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
        let has_some = page
            .actors
            .iter()
            .any(|actor| !hosted::is_built_in(&actor.info.name));
        if has_some || page.cursor.is_none() {
            return Ok(has_some);
        }
        cursor = page.cursor;
    }
}

/// The only region that a namespace can have actors in.
fn home_of(state: &ClusterState, namespace: &str) -> Option<RegionId> {
    state
        .pinned_to(namespace)
        .or((!state.has_regions()).then(|| state.directory()))
}

fn check_import(state: &ClusterState, name: &str, version: Version) -> Result<(), CallError> {
    let is_under_way = state
        .imports
        .get(name)
        .copied()
        .is_some_and(|import| import.version == version);
    is_under_way.then_some(()).ok_or_else(|| has_ended(name))
}

/// Sends a step to the owner of a shard.
pub(super) async fn in_shard(
    node: &NodeBackend,
    shard: (RegionId, Slot),
    step: &Fill,
) -> Result<Reply, CallError> {
    if let Fill::Stop(namespace, version)
    | Fill::Clear(clinch_shard::DiscardStep { namespace, .. }, version) = step
    {
        check_import(&*node.recent_state()?, namespace, *version)?;
    }
    ask(node, shard, step).await
}

/// Sends a step to the owner of a slot. Tells the other regions where the actors are.
pub(super) async fn fill(node: &NodeBackend, slot: Slot, step: &Fill) -> Result<Reply, CallError> {
    let state = node.recent_state()?;
    let Fill::Write(version, parts) = step else {
        return ask(node, (state.directory(), slot), step).await;
    };
    let name = parts.first().map_or("", |part| &part.actor.name.namespace);
    check_import(&state, name, *version)?;
    let Some(home) = home_of(&state, name) else {
        return Box::pin(super::regions::write(node, &state, (slot, *version), parts)).await;
    };
    let whole = parts
        .iter()
        .filter(|part| part.rows.last().is_some_and(|(key, _)| is_state(key)));
    let ids = Vec::from_iter(whole.map(|part| part.actor.id));
    let others = Vec::from_iter(
        state
            .living_regions()
            .map(|region| region.id)
            .filter(|other| *other != home && !ids.is_empty()),
    );
    let forward = Fill::Forward((name.to_owned(), *version), home, ids);
    for other in others {
        if ask(node, (other, slot), &forward).await? == Reply::Wait {
            return Ok(Reply::Wait);
        }
    }
    ask(node, (home, slot), step).await
}

pub(super) async fn ask(
    node: &NodeBackend,
    (region, slot): (RegionId, Slot),
    step: &Fill,
) -> Result<Reply, CallError> {
    let op = CallOp::Image {
        request: codec::encode(step).map_err(malformed)?,
    };
    let (id, home) = (
        ActorId::new(region, slot, 0),
        node.router.maps().1.are_several().then_some(region),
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
    let version_in = |state: &ClusterState| state.imports.get(name).copied().map(|import| import.version);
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
