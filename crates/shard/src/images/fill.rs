//! Writes the actors of a namespace that is closed for its import.
//!
//! Invariant: a step may be repeated at any time, because no actor of the namespace runs. The ownership that follows the import loads
//! the records, so nothing here changes what the shard has in memory.
//! Not here: refusing the calls (`regions::copies`).

use std::io;
use std::ops::Bound;

use clinch_types::{ActorId, CallError, Grant, RegionId, Slot, Version};

use super::imports::has_room;
use super::records::{self, Last};
use super::sends::{self, SendRow};
use super::stage::{Answer, check_room, check_type, key_taken};
use super::{Code, Fill, Identity, Name, Part, Reply, refused, rows, versions};
use crate::Context;
use crate::regions::copies::Copies;
use crate::regions::homes::{put_grant, read_grant};
use crate::regions::moves::Moves;
use crate::sends::admin::actor_record;
use crate::store::commit::Commit;
use crate::store::{keyed, keys};

/// Old records that one step deletes for an actor.
const CLEAR_MAX: usize = 64;

pub(crate) fn answer(
    shard: &mut Copies<'_>,
    moves: &mut Moves,
    slot: Slot,
    step: Fill,
) -> io::Result<Answer> {
    let (version, parts) = match step {
        Fill::Check(name, code) => return Ok(check_type(shard.context, &name, code).map(|()| Reply::Ready)),
        Fill::Highest => return Ok(Ok(Reply::Version(versions::highest_deleted(shard.commit)?))),
        Fill::Code(name) => {
            return Ok(Ok(
                code_of(shard.context, &name).map_or(Reply::Missing, Reply::Code)
            ));
        }
        Fill::Decode(name, row) => return Ok(decode(shard.context, &name, &row)),
        _ if !has_room(shard.commit) => return Ok(Ok(Reply::Wait)),
        Fill::Stop(namespace, version) => {
            let answer = stop(shard, &namespace, version);
            if matches!(answer, Ok(Reply::Ready)) {
                use_up(shard.commit, version)?;
            }
            return Ok(answer);
        }
        Fill::Clear(mut step, version) => {
            return match stop(shard, &step.namespace, version) {
                Ok(Reply::Ready) => shard.clear(&mut step, moves).map(|()| Ok(Reply::Cleared(step))),
                other => Ok(other),
            };
        }
        Fill::Forward((namespace, version), region, ids) => {
            return Ok(admit(shard, &namespace, version)
                .map(|()| forward(shard, region, ids.into_iter().filter(|id| id.slot() == slot))));
        }
        Fill::ReadGrants(version, names) => return read_grants(shard, version, &names),
        Fill::WriteGrants(version, grants) => return Ok(write_grants(shard, slot, version, &grants)),
        Fill::Write(version, parts) => (version, parts),
    };
    for part in parts {
        if let Err(error) = check(shard, slot, version, &part) {
            return Ok(Err(error));
        }
        use_up(shard.commit, version)?;
        match prepare(shard.commit, &part.actor, version)? {
            Ok(Reply::Ready) => write(shard, part, version)?,
            other => return Ok(other),
        }
    }
    Ok(Ok(Reply::Ready))
}

/// Gives each later import a higher version, whatever the clock of its node shows. So it refuses the late steps of this one, and deletes its sends.
fn use_up(commit: &mut Commit, version: Version) -> io::Result<()> {
    let last = Version(version.0 + sends::VERSIONS);
    if versions::highest_deleted(commit)? < last {
        versions::note_deleted(commit, last)?;
        commit.end(ActorId::default());
    }
    Ok(())
}

fn code_of(context: &Context, name: &str) -> Option<Code> {
    let actor_type = context.registry.get(name)?;
    let migrations = actor_type.schema().map_or(&[][..], |schema| schema.migrations());
    Some(Code {
        version: actor_type.version(),
        schema: actor_type.schema().map(|schema| schema.hash()),
        migrations: migrations
            .iter()
            .map(|&(text, hash)| (text.to_owned(), hash))
            .collect(),
    })
}

fn decode(context: &Context, name: &Name, row: &[u8]) -> Answer {
    let Some((actor_type, (head, state))) = context.registry.get(&name.actor_type).zip(rows::state_in(row))
    else {
        return Ok(Reply::Missing);
    };
    let decode = std::panic::AssertUnwindSafe(|| actor_type.decode(head.code, &state));
    let why = match std::panic::catch_unwind(decode) {
        Ok(Ok(_)) => return Ok(Reply::Ready),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "its code has panicked".to_owned(),
    };
    Err(refused(format!(
        "{name} would not wake, because the migration of its state fails: {why}. Deploy a `migrate` hook for version {}",
        head.code
    )))
}

fn stop(shard: &mut Copies<'_>, namespace: &str, version: Version) -> Answer {
    admit(shard, namespace, version)?;
    Ok(if shard.stop_namespace(namespace, version) {
        Reply::Ready
    } else {
        Reply::Wait
    })
}

fn admit(shard: &mut Copies<'_>, namespace: &str, version: Version) -> Result<(), CallError> {
    shard
        .admit_import(namespace, version)
        .then_some(())
        .ok_or_else(|| CallError::Unavailable {
            shard: shard.context.id,
            reason: format!("its owner knows no such import of namespace {namespace:?}"),
        })
}

/// A call by id goes to the region that has created the actor, or in which its caller has last found it.
fn forward(shard: &mut Copies<'_>, region: RegionId, ids: impl Iterator<Item = ActorId>) -> Reply {
    let grant = Grant {
        region,
        generation: 1,
    };
    for id in ids {
        put_grant(shard.commit, shard.context, keys::moved_to(id), grant);
    }
    shard.commit.end(ActorId::default());
    Reply::Ready
}

fn read_grants(shard: &mut Copies<'_>, version: Version, names: &[Name]) -> io::Result<Answer> {
    let mut grants = Vec::new();
    for name in names {
        if let Err(error) = admit(shard, &name.namespace, version) {
            return Ok(Err(error));
        }
        let stored = read_grant(
            shard.commit,
            shard.context,
            &keys::grant(name.slot(), name.hash()),
        )?;
        // The first region stores none for its own keys.
        let own = shard.commit.id_of(name.hash())?.map(|_| Grant {
            region: shard.context.region,
            generation: 0,
        });
        grants.push(stored.or(own));
    }
    Ok(Ok(Reply::Grants(grants)))
}

fn write_grants(
    shard: &mut Copies<'_>,
    slot: Slot,
    version: Version,
    grants: &[(Identity, Grant)],
) -> Answer {
    for (actor, grant) in grants {
        check_actor(shard, slot, version, actor)?;
        put_grant(
            shard.commit,
            shard.context,
            keys::grant(slot, actor.name.hash()),
            *grant,
        );
        if grant.region != shard.context.region {
            put_grant(shard.commit, shard.context, keys::moved_to(actor.id), *grant);
        }
        shard.commit.end(ActorId::default());
    }
    Ok(Reply::Ready)
}

fn check_actor(
    shard: &mut Copies<'_>,
    slot: Slot,
    version: Version,
    actor: &Identity,
) -> Result<(), CallError> {
    let Identity { id, name, .. } = actor;
    admit(shard, &name.namespace, version)?;
    if id.slot() != slot || actor.place().1 != slot || version.0 >= rows::VERSION_END {
        return Err(refused(format!(
            "the id {id} or the version does not belong to {name}"
        )));
    }
    Ok(())
}

fn check(shard: &mut Copies<'_>, slot: Slot, version: Version, part: &Part) -> Result<(), CallError> {
    let (name, context) = (&part.actor.name, shard.context);
    check_actor(shard, slot, version, &part.actor)?;
    for (key, value) in &part.rows {
        rows::check(name, &[], key, value).map_err(refused)?;
        if SendRow::read(key, value)
            .is_some_and(|send| send.number >= sends::first_number(Version(sends::VERSIONS)))
        {
            return Err(refused(format!("a send of {name} has too high a number")));
        }
    }
    // Only the disks count. The measured size of the namespace may still include its deleted actors, and a refusal would leave it closed.
    check_room(context, "", &part.rows)
}

/// Before the first rows of an actor: deletes what has outlived its destruction, and names it.
fn prepare(commit: &mut Commit, actor: &Identity, version: Version) -> io::Result<Answer> {
    let Identity { id, ref name, .. } = *actor;
    match (
        actor_record(commit, id)?.map(Name::of),
        commit.id_of(name.hash())?,
    ) {
        (Some(found), _) if found == *name => return Ok(Ok(Reply::Ready)),
        (Some(other), _) => return Ok(Err(refused(format!("the id {id} belongs to {other}")))),
        (None, Some(other)) => return Ok(Err(key_taken(name, other))),
        (None, None) => {}
    }
    let (calls, first) = (
        keyed::prefix(id.slot(), name.hash()),
        sends::first_number(version).to_be_bytes(),
    );
    let old_sends = sends::KINDS.map(|kind| (keys::with_id(kind, id, &[]), keys::with_id(kind, id, &first)));
    // A purge would also delete the imported records.
    let mut must_wait = commit.get(&keys::purge_mark(id))?.is_some();
    for (start, end) in old_sends
        .into_iter()
        .chain([(calls.clone(), keys::end_of(&calls))])
    {
        let old = commit.scan(Bound::Included(&start), Bound::Excluded(&end), CLEAR_MAX)?;
        must_wait |= old.len() == CLEAR_MAX;
        old.into_iter().for_each(|(key, _)| commit.delete(key.to_vec()));
    }
    if must_wait {
        commit.end(ActorId::default());
        return Ok(Ok(Reply::Wait));
    }
    if !actor.is_destroyed() {
        records::begin(commit, actor, version);
        if commit.get(&keys::moved_to(id))?.is_some() {
            commit.delete(keys::moved_to(id));
        }
    }
    Ok(Ok(Reply::Ready))
}

fn write(shard: &mut Copies<'_>, part: Part, version: Version) -> io::Result<()> {
    let Part {
        ref actor,
        rows,
        kv_bytes,
    } = part;
    let (now, hash) = (shard.context.clock.wall(), actor.name.hash());
    for (mut row, mut value) in rows {
        if let Some(mut send) = SendRow::read(&row, &value) {
            send.number += sends::first_number(version);
            row[1..].copy_from_slice(&send.number.to_be_bytes());
            value = send.imported(actor, now)?;
        }
        if rows::is_state(&row) {
            let version = Version(version.0 + sends::VERSIONS);
            Last {
                actor,
                version,
                generation: None,
                kv_bytes,
            }
            .write(shard.commit, &value)?;
        } else {
            records::put(
                shard.commit,
                rows::record_key(&row, actor.id, hash),
                value.into(),
                now,
            )?;
        }
    }
    shard.commit.end(ActorId::default());
    Ok(())
}
