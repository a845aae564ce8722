//! Verifies the state store at a start, before any replica is opened.
//!
//! Invariant: afterwards the store has no group that differs from its stored digest. The others get their state from the log or from
//! another replica.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Digest, add_page};
use crate::machine::applied::Applied;
use crate::machine::keys;
use crate::storage::Core;
use crate::store::{Engine, StateStore, delete_group};
use crate::{Driver, GroupId};

/// Groups that are read at the same time.
const THREADS: usize = 8;
const PAGE_PAIRS: usize = 1024;
const PAGE_BYTES: usize = 1 << 20;
/// Time between two lines about the progress of a group.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// A group without damage, as far as that can be known.
pub(crate) struct Sound {
    pub(crate) digest: Digest,
    has_applied_index: bool,
    has_stored_digest: bool,
}

/// Verifies all groups, removes the damaged ones, and returns the digests of the others.
pub(crate) fn verify(core: &Core) -> io::Result<BTreeMap<GroupId, Digest>> {
    let store = &*core.store;
    let mut groups: BTreeSet<GroupId> = core.log.groups().into_iter().collect();
    let mut is_damaged = add_stored_groups(store, &mut groups).is_err() || store.is_damaged();
    let mut sound = BTreeMap::new();
    for (group, found) in read_groups(core, groups, &|| true) {
        match found {
            Ok(found) => drop(sound.insert(group, found)),
            Err(error) => {
                tracing::error!(%group, %error, "the state of a group is damaged: rebuilding it from the log and from peers");
                is_damaged = true;
            }
        }
    }
    if is_damaged {
        sound.retain(|_, found| found.has_stored_digest);
        store.keep_only(&sound.keys().copied().collect())?;
        for group in sound.keys() {
            read_group(store, *group)?;
        }
    }
    metrics::counter!(crate::metric_names::REPAIRS).increment(is_damaged.into());
    let mut digests = BTreeMap::new();
    for (group, found) in sound {
        // The whole log will be applied, and it assumes that the group begins empty.
        if !found.has_applied_index && found.digest.records > 0 && core.log.purged(group).is_none() {
            delete_group(store, group)?;
        } else {
            digests.insert(group, found.digest);
        }
    }
    Ok(digests)
}

/// Reads groups side by side, for as long as the result `is_wanted`.
pub(super) fn read_groups(
    core: &Core,
    groups: BTreeSet<GroupId>,
    is_wanted: &(dyn Fn() -> bool + Sync),
) -> BTreeMap<GroupId, io::Result<Sound>> {
    let threads = groups.len().min(THREADS);
    let (left, found) = (Mutex::new(groups), Mutex::new(BTreeMap::new()));
    let read = || {
        for group in std::iter::from_fn(|| left.lock().pop_first()) {
            let result = read_while(&*core.store, group, is_wanted);
            found.lock().insert(group, result);
        }
    };
    match core.options.driver {
        Driver::Task => read(),
        Driver::Thread => std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(read)))),
    }
    found.into_inner()
}

/// Reads all records of a group. Any error counts as damage.
pub(crate) fn read_group(store: &dyn StateStore, group: GroupId) -> io::Result<Sound> {
    read_while(store, group, &|| true)
}

fn read_while(store: &dyn StateStore, group: GroupId, is_wanted: &dyn Fn() -> bool) -> io::Result<Sound> {
    let applied = store.get(&keys::applied(group))?;
    let applied = applied
        .map(|bytes| Applied::decode_with(&bytes))
        .transpose()
        .map_err(io::Error::other)?;
    let (mut start, end) = keys::data_range(group, Bound::Unbounded, Bound::Unbounded);
    let (mut digest, mut last, mut logged) = (Digest::default(), Bytes::new(), Instant::now());
    loop {
        if !is_wanted() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let page = read_page(store, (&start, &end), PAGE_PAIRS)?;
        if page.is_empty() {
            break;
        }
        if !add_page(&mut digest, &mut last, &page) {
            return Err(io::Error::other("its keys are out of order"));
        }
        start = Bound::Excluded(last.clone());
        if logged.elapsed() >= PROGRESS_EVERY {
            tracing::info!(%group, mib = digest.bytes >> 20, "verifying the state store");
            logged = Instant::now();
        }
    }
    let stored = applied.as_ref().and_then(|(_, stored)| stored.as_ref());
    if stored.is_some_and(|stored| !stored.matches(digest)) {
        return Err(io::Error::other("its records do not match their digest"));
    }
    Ok(Sound {
        digest,
        has_applied_index: applied.is_some(),
        has_stored_digest: stored.is_some(),
    })
}

/// Reads the first pairs of a range. A scan of redb does not use the keys in its inner pages, so there each key is also looked up.
pub(crate) fn read_page(
    store: &dyn StateStore,
    (start, end): (&Bound<Bytes>, &Bound<Bytes>),
    pairs: usize,
) -> io::Result<Vec<(Bytes, Bytes)>> {
    let page = store.scan_bytes(
        (keys::as_slice(start), keys::as_slice(end)),
        pairs,
        PAGE_BYTES,
        false,
    )?;
    if store.engine() == Some(Engine::Redb) {
        for (key, value) in &page {
            if store.get(key)?.as_ref() != Some(value) {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "a record is not found by its key",
                ));
            }
        }
    }
    Ok(page)
}

/// Adds the groups in the state store, found by jumping from one group to the next.
pub(crate) fn add_stored_groups<S: StateStore + ?Sized>(
    store: &S,
    groups: &mut BTreeSet<GroupId>,
) -> io::Result<()> {
    let mut next = Some(0);
    while let Some(from) = next {
        let found = store.scan(
            Bound::Included(&keys::applied(GroupId(from))),
            Bound::Unbounded,
            1,
            false,
        )?;
        let group = found.first().and_then(|(key, _)| keys::group_of(key));
        if group.is_some_and(|group| group.0 < from) {
            return Err(io::Error::other("the keys of the state store are out of order"));
        }
        groups.extend(group);
        next = group.and_then(|group| group.0.checked_add(1));
    }
    Ok(())
}
