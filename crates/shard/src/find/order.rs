//! Puts the records of actors into the order of a search. The store has them by origin first, and a search wants them by slot first.
//!
//! Invariant: one step reads once for each origin, however many slots it covers.

use std::cmp::Ordering;
use std::io;
use std::ops::Bound;

use clinch_types::feed::{Records, Span, Spot};
use clinch_types::{ActorId, RegionId};

/// Records that are read at once. No entry is applied meanwhile.
pub(super) const ROWS_AT_ONCE: usize = 64;

type Ids = (Bound<ActorId>, Bound<ActorId>);

/// The first records of a span. `scan` reads the first [`ROWS_AT_ONCE`] records of a range.
pub(super) fn first_in<R>(
    span: Span,
    origins: &[RegionId],
    mut scan: impl FnMut(Ids) -> io::Result<Vec<(Spot, R)>>,
) -> io::Result<Records<R>> {
    let mut found = Vec::new();
    for origin in origins {
        found.extend(scan(ids_in(span, *origin))?);
    }
    found.sort_by_key(|(spot, _)| *spot);
    found.truncate(ROWS_AT_ONCE);
    let upto = found.get(ROWS_AT_ONCE - 1).map_or(span.last, |(spot, _)| *spot);
    Ok((found, upto))
}

/// The ids of one origin whose spots are in a span.
fn ids_in(span: Span, origin: RegionId) -> Ids {
    let (first, last) = (span.first.id(), span.last.id());
    let in_slot_of = |other: ActorId, unique| ActorId::new(origin, other.slot(), unique);
    let start = match origin.cmp(&first.region()) {
        Ordering::Less => Bound::Excluded(in_slot_of(first, u128::MAX)),
        Ordering::Equal => Bound::Included(first),
        Ordering::Greater => Bound::Included(in_slot_of(first, 0)),
    };
    let end = match origin.cmp(&last.region()) {
        Ordering::Less => Bound::Included(in_slot_of(last, u128::MAX)),
        Ordering::Equal => Bound::Included(last),
        Ordering::Greater => Bound::Excluded(in_slot_of(last, 0)),
    };
    (start, end)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::ops::RangeBounds as _;

    use clinch_types::Slot;

    use super::*;

    const ORIGINS: [RegionId; 3] = [RegionId(0), RegionId(2), RegionId(5)];

    /// All spots of a span, and the number of scans.
    fn walk(ids: &BTreeSet<ActorId>, span: Span) -> (Vec<Spot>, usize) {
        let (mut spots, mut scans, mut first) = (Vec::new(), 0, span.first);
        while first <= span.last {
            let scan = |range: Ids| {
                scans += 1;
                let found = ids.iter().filter(|id| range.contains(*id)).take(ROWS_AT_ONCE);
                Ok(Vec::from_iter(found.map(|id| (Spot::of(*id), ()))))
            };
            let (found, upto) = first_in(Span { first, ..span }, &ORIGINS, scan).unwrap();
            spots.extend(found.into_iter().map(|(spot, ())| spot));
            first = upto.next();
        }
        (spots, scans)
    }

    #[test]
    fn a_span_has_its_actors_in_order_and_needs_no_scan_for_each_slot() {
        let mut ids = BTreeSet::new();
        for (origin, step) in ORIGINS.into_iter().zip([7, 21, 210]) {
            for slot in (0..Slot::COUNT).step_by(step).map(Slot) {
                ids.extend([0, 9, u128::MAX].map(|unique| ActorId::new(origin, slot, unique)));
            }
        }
        let mut all = Vec::from_iter(ids.iter().copied().map(Spot::of));
        all.sort_unstable();
        let (spots, scans) = walk(&ids, Span::of_slots(&(0..Slot::COUNT)));
        assert_eq!(spots, all);
        assert_eq!(scans, ORIGINS.len() * (all.len() / ROWS_AT_ONCE + 1));
        // Slot 0 has nine actors, of all origins.
        for (from, to) in (0..12).flat_map(|from| (from..140).map(move |to| (from, to))) {
            let (first, last) = (all[from], all[to]);
            assert_eq!(walk(&ids, Span { first, last }).0, all[from..=to]);
        }
    }
}
