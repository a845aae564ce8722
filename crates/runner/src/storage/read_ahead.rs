//! Chooses the pages for a runner that asks for one at a time, as RivetKit 3.0.0 does. A scan of a table gets its next pages, too.

/// Pages in one answer to a runner that reads in ascending or descending order.
const PAGES: u32 = 64;

/// The lowest and the highest page of the last answer.
#[derive(Default)]
pub(super) struct ReadAhead {
    low: u32,
    high: u32,
}

impl ReadAhead {
    /// The pages for a request, beginning with the one that it asks for. A scan may skip one page, which belongs to another part of the file.
    pub(super) fn pages(&mut self, page: u32) -> Vec<u32> {
        if matches!(page.checked_sub(self.high), Some(0..=2)) {
            (self.low, self.high) = (page, page.saturating_add(PAGES - 1));
            Vec::from_iter(self.low..=self.high)
        } else if page > 0 && matches!(self.low.checked_sub(page), Some(1..=2)) {
            (self.low, self.high) = (page.saturating_sub(PAGES - 1).max(1), page);
            Vec::from_iter((self.low..=self.high).rev())
        } else {
            (self.low, self.high) = (page, page);
            vec![page]
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The requests of a runner that reads these pages, and the pages that it gets.
    fn cost(wanted: impl Iterator<Item = u32>) -> (usize, usize) {
        let (mut ahead, mut cached, mut requests) = (ReadAhead::default(), BTreeSet::new(), 0);
        for page in wanted {
            if !cached.contains(&page) {
                let pages = ahead.pages(page);
                assert!(pages[0] == page && !pages.contains(&0));
                cached.extend(pages);
                requests += 1;
            }
        }
        (requests, cached.len())
    }

    #[test]
    fn scan_in_either_direction_takes_few_requests_and_lookups_get_single_pages() {
        assert_eq!(cost(1..=640), (10, 640));
        assert_eq!(cost((1..=640).rev()), (11, 640));
        assert_eq!(cost([900, 17, 400, 30].into_iter()), (4, 4));
    }
}
