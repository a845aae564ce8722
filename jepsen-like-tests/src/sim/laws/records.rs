//! The law for what the replicas store.
//!
//! A27: at rest, each actor has its key, and each key, state, KV entry, schedule and message has its actor. The same holds in the copies of
//! other regions. So nothing of a destroyed actor is left, and nothing of one that a split has moved.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use clinch::simulate::Simulation;
use clinch_types::ActorId;

use crate::sim::Broken;
use crate::sim::nemesis::Nemesis;

/// Timeout for deletions and first copies that are under way, in simulated time.
const TIDY_MAX: Duration = Duration::from_secs(90);
/// The letter before the keys of copied records (`crates/shard/src/store/kinds.rs` has all letters).
const COPIED: &[u8] = b"Y";

/// The kind of a record that must go with its actor, and the id of the actor.
fn owner<'a>(key: &'a [u8], value: &'a [u8]) -> Option<(u8, &'a [u8])> {
    let id = match key.first()? {
        b'K' => value,
        b'T' => key.get(9..25)?,
        b'A' | b'B' | b'H' | b'I' | b'Q' | b'S' | b'V' | b'W' | b'X' => key.get(1..17)?,
        _ => return None,
    };
    Some((key[0], id))
}

/// What is wrong with the records of one replica whose keys begin with `prefix`.
fn mismatch(rows: &[(Bytes, Bytes)], prefix: &[u8]) -> Option<String> {
    let owned = rows
        .iter()
        .filter_map(|(key, value)| owner(key.strip_prefix(prefix)?, value));
    let owned: BTreeSet<(u8, &[u8])> = owned.collect();
    let what = if prefix.is_empty() {
        "actor"
    } else {
        "copied actor"
    };
    owned.iter().find_map(|&(kind, id)| {
        let needed = if kind == b'A' { b'K' } else { b'A' };
        (!owned.contains(&(needed, id))).then(|| {
            let id: String = id.iter().map(|byte| format!("{byte:02x}")).collect();
            let (kind, needed) = (char::from(kind), char::from(needed));
            format!("{what} {id} has a record {kind}, and no record {needed}")
        })
    })
}

/// The first problem that `check` finds in the records of a replica.
fn search(sim: &Simulation, check: impl Fn(&[(Bytes, Bytes)]) -> Option<String>) -> Option<String> {
    (0..sim.len()).find_map(|node| {
        let mut shards = sim.node(node)?.records().into_iter();
        shards.find_map(|(shard, rows)| {
            Some(format!(
                "in shard {shard} on node {}, {}",
                node + 1,
                check(&rows)?
            ))
        })
    })
}

/// A record that a replica has of one of these actors.
pub(in crate::sim) fn any_of(sim: &Simulation, ids: &[ActorId]) -> Option<String> {
    search(sim, |rows| {
        let mut owned = rows.iter().filter_map(|(key, value)| owner(key, value));
        owned.find_map(|(kind, owner)| {
            let id = ids.iter().find(|id| id.as_bytes() == owner)?;
            Some(format!("actor {id} has a record {}", char::from(kind)))
        })
    })
}

/// A27.
pub(in crate::sim) fn belong_together(sim: &mut Simulation, nemesis: &mut Nemesis, broken: &mut Vec<Broken>) {
    let check = |rows: &[(Bytes, Bytes)]| mismatch(rows, &[]).or_else(|| mismatch(rows, COPIED));
    let problem = nemesis.wait(sim, TIDY_MAX, |sim| search(sim, check));
    broken.extend(problem.map(|problem| Broken {
        law: "A27 records and actors belong together (G1, G9)".into(),
        text: format!("{TIDY_MAX:?} after the last call, {problem}"),
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_actor_without_its_key_and_a_record_without_its_actor_are_found() {
        let id = [7; 16];
        let row = |kind: &[u8], rest: &[u8], value: &[u8]| {
            (Bytes::from([kind, rest].concat()), Bytes::copy_from_slice(value))
        };
        let (actor, key, entry) = (row(b"A", &id, b""), row(b"K", b"hash", &id), row(b"V", &id, b"x"));
        assert_eq!(mismatch(&[actor.clone(), key.clone(), entry.clone()], &[]), None);
        assert!(mismatch(&[actor], &[]).is_some_and(|text| text.ends_with("no record K")));
        assert!(mismatch(&[entry], &[]).is_some_and(|text| text.ends_with("V, and no record A")));
        assert!(mismatch(&[row(b"YA", &id, b""), key], COPIED).is_some());
    }
}
