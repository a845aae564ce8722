//! Where a key belongs, in a cluster whose namespaces span regions.
//!
//! Invariant: one region at a time may create a key. It gives the right away with a commit, before it says so, and the generation of
//! the right grows each time. So the newest grant that a region knows of is never wrong, only late.
//! Not here: the calls that ask (`shard::regions::homes`).

use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;

use bincode::{Decode, Encode};
use clinch_types::{ClusterId, Grant, Homes, RegionId, codec, planted};

use crate::Context;
use crate::store::commit::Commit;

/// A grant as stored. It counts in this cluster only: one that was recovered from the first region has no other regions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct GrantRecord {
    pub(crate) cluster: ClusterId,
    pub(crate) grant: Grant,
}

/// A grant in the store. It counts only in the cluster that has written it.
pub(crate) fn read_grant(commit: &Commit, context: &Context, key: &[u8]) -> io::Result<Option<Grant>> {
    let Some(bytes) = commit.get(key)? else {
        return Ok(None);
    };
    let record: GrantRecord = codec::decode(&bytes).map_err(io::Error::other)?;
    Ok((record.cluster == context.cluster).then_some(record.grant))
}

pub(crate) fn put_grant(commit: &mut Commit, context: &Context, key: Vec<u8>, grant: Grant) {
    let cluster = context.cluster;
    commit.put_encoded(
        key,
        codec::encode(&GrantRecord { cluster, grant }),
        "the region of a key",
    );
}

/// What a region knows about a key without an actor in it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Known {
    pub(crate) me: RegionId,
    /// The region that knows the region of each key.
    pub(crate) directory: RegionId,
    /// The grant in the store of the shard.
    pub(crate) stored: Option<Grant>,
    /// The generation of the grant for this region that the caller has brought.
    pub(crate) brought: Option<u64>,
}

/// Where the key belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// Here. `record` must be committed with the new actor, or before.
    Here { record: Option<Grant> },
    /// In another region. If the grant is new, it must be committed before the answer leaves.
    Elsewhere { grant: Grant, is_new: bool },
}

impl Known {
    /// Decides about a call. `wish` is the region in which it wants to create the actor, if it may create one.
    pub(crate) fn place(self, wish: Option<RegionId>) -> Place {
        let here = |generation| Grant {
            region: self.me,
            generation,
        };
        let is_directory = self.me == self.directory || planted!("create-without-grant");
        let brought = self.brought.map(here);
        // Of two equal ones the last counts: the stored one needs no record.
        let grants = [is_directory.then(|| here(0)), brought, self.stored];
        let newest = grants.into_iter().flatten().max_by_key(|grant| grant.generation);
        let directory = Grant {
            region: self.directory,
            generation: 0,
        };
        match (newest.unwrap_or(directory), wish) {
            (grant, _) if grant.region != self.me => Place::Elsewhere { grant, is_new: false },
            (grant, Some(region)) if region != self.me => Place::Elsewhere {
                grant: Grant {
                    region,
                    generation: grant.generation.saturating_add(1),
                },
                is_new: true,
            },
            (grant, wish) => {
                let must_record = wish.is_some() && grant.generation > 0 && self.stored != Some(grant);
                Place::Here {
                    record: must_record.then_some(grant),
                }
            }
        }
    }
}

/// The region to ask next for an actor whose id region `me` does not know. `born` is the region in the id.
///
/// Only namespaces whose copy was promoted have actors that a region lacks although their ids name it. So the region in the id asks the
/// homes of these, one after the other. `None` if `me` is the last one, or if the region in the id never lost a namespace.
pub(crate) fn next_home(homes: &Homes, me: RegionId, born: RegionId) -> Option<RegionId> {
    let left = homes.copies.left.iter().filter(|(_, from)| from.contains(&born));
    let left: Vec<&String> = left.map(|(namespace, _)| namespace).collect();
    let candidates = left.iter().filter_map(|namespace| homes.pinned.get(*namespace));
    let candidates: BTreeSet<RegionId> = candidates.copied().filter(|home| *home != born).collect();
    if me == born {
        candidates.first().copied()
    } else if candidates.contains(&me) {
        let next = candidates.range((Bound::Excluded(me), Bound::Unbounded)).next();
        next.copied()
    } else {
        // The caller has an old hint.
        (!left.is_empty()).then_some(born)
    }
}

/// Whether region `me` has lost namespaces to a promotion, and is the home of all of them again.
pub(crate) fn has_all_back(homes: &Homes, me: RegionId) -> bool {
    let mut left = homes
        .copies
        .left
        .iter()
        .filter(|(_, from)| from.contains(&me))
        .peekable();
    left.peek().is_some() && left.all(|(namespace, _)| homes.pinned.get(namespace) == Some(&me))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use clinch_seams::NodeRng;

    use super::*;

    const DIRECTORY: RegionId = RegionId(0);

    fn known(me: u16, stored: Option<(u16, u64)>, brought: Option<u64>) -> Known {
        Known {
            me: RegionId(me),
            directory: DIRECTORY,
            stored: stored.map(|(region, generation)| grant(region, generation)),
            brought,
        }
    }

    fn grant(region: u16, generation: u64) -> Grant {
        Grant {
            region: RegionId(region),
            generation,
        }
    }

    fn elsewhere(region: u16, generation: u64, is_new: bool) -> Place {
        Place::Elsewhere {
            grant: grant(region, generation),
            is_new,
        }
    }

    #[test]
    fn directory_region_creates_keys_and_grants_them() {
        let here = Place::Here { record: None };
        assert_eq!(known(0, None, None).place(Some(RegionId(0))), here);
        assert_eq!(
            known(0, None, None).place(None),
            here,
            "a missing key is missing here"
        );
        assert_eq!(
            known(0, None, None).place(Some(RegionId(1))),
            elsewhere(1, 1, true)
        );
        let given = known(0, Some((1, 1)), None);
        assert_eq!(given.place(Some(RegionId(2))), elsewhere(1, 1, false), "once");
    }

    #[test]
    fn grant_is_needed_and_stored_outside_the_directory_region() {
        let wish = Some(RegionId(1));
        assert_eq!(known(1, None, None).place(wish), elsewhere(0, 0, false));
        let record = Some(grant(1, 1));
        assert_eq!(known(1, None, Some(1)).place(wish), Place::Here { record });
        assert_eq!(known(1, None, Some(1)).place(None), Place::Here { record: None });
        assert_eq!(
            known(1, Some((1, 1)), None).place(wish),
            Place::Here { record: None }
        );
        assert_eq!(
            known(1, Some((0, 2)), Some(1)).place(wish),
            elsewhere(0, 2, false),
            "an old grant"
        );
        assert_eq!(
            known(1, Some((0, 2)), Some(3)).place(wish),
            Place::Here {
                record: Some(grant(1, 3))
            }
        );
    }

    /// Callers with answers of any age, in any order: a key never has two actors, and each caller finds the actor.
    #[test]
    fn key_has_one_actor_over_all_regions() {
        for seed in 0..300 {
            let rng = NodeRng::new(Some(seed));
            let below = |limit: usize| (rng.u128() % limit as u128) as usize;
            let region = || RegionId(below(3) as u16);
            let mut stored: BTreeMap<RegionId, Grant> = BTreeMap::new();
            let mut home: Option<RegionId> = None;
            let mut heard = vec![grant(0, 0)];
            for _ in 0..60 {
                if below(5) == 0 {
                    home = None;
                }
                // Asks first where any earlier answer led, and then follows the answers.
                let start = heard[below(heard.len())];
                let (mut at, mut brought) = (start.region, Some(start.generation));
                if below(3) == 0 {
                    (at, brought) = (region(), None);
                }
                let wish = (below(5) > 0).then(&region);
                let mut stops = 0;
                while home != Some(at) {
                    stops += 1;
                    assert!(stops < 10, "seed {seed}: the call goes in a circle");
                    let here = Known {
                        me: at,
                        stored: stored.get(&at).copied(),
                        ..known(0, None, brought)
                    };
                    match here.place(wish) {
                        Place::Here { record } => {
                            assert!(home.is_none(), "seed {seed}: a second actor in region {at}");
                            home = wish.map(|_| at);
                            stored.extend(record.map(|grant| (at, grant)));
                            break;
                        }
                        Place::Elsewhere { grant, is_new } => {
                            if is_new {
                                stored.insert(at, grant);
                            }
                            heard.push(grant);
                            (at, brought) = (grant.region, Some(grant.generation));
                            // Some callers go away before they have used the answer.
                            if below(10) == 0 {
                                break;
                            }
                        }
                    }
                }
            }
        }
    }

    #[test]
    fn unknown_id_is_looked_for_in_each_home_of_a_lost_namespace_once() {
        let [eu, us, asia] = [0, 1, 2].map(RegionId);
        let homes = |shop: RegionId, game: RegionId| {
            let mut homes = Homes::default();
            for (name, home) in [("shop", shop), ("game", game), ("other", asia)] {
                homes.pinned.insert(name.into(), home);
            }
            for name in ["shop", "game"] {
                homes.copies.left.insert(name.into(), [us].into());
            }
            homes
        };
        let way = |homes: &Homes, mut at: RegionId, born| {
            let mut way = Vec::new();
            while let Some(next) = next_home(homes, at, born) {
                way.push(next);
                assert!(way.len() < 9, "{way:?}");
                at = next;
            }
            way
        };
        assert_eq!(way(&homes(eu, asia), us, us), [eu, asia]);
        assert!(has_all_back(&homes(us, us), us) && !has_all_back(&homes(us, eu), us));
        // The namespaces are back, and a caller remembers where they were.
        assert_eq!(way(&homes(us, us), eu, us), [us]);
        assert_eq!(way(&homes(eu, asia), eu, eu), [], "nothing was lost with eu");
        assert_eq!(way(&homes(eu, asia), us, asia), [], "nor with asia");
    }
}
