//! The data layouts of this release. A layout is a permission to write formats: data of an earlier one are valid in each later one.
//!
//! Not here: the layout of a cluster (`clinch-membership`), the mark in a data directory (`clinch-storage`).

/// The oldest layout at which a node serves. Older data are raised to it at the start.
pub const LAYOUT_OLDEST: u8 = 9;

/// The layout of new clusters, to which all others rise.
pub const LAYOUT_NEWEST: u8 = 10;

/// The features that are off until a cluster has [`LAYOUT_NEWEST`], in words for operators.
pub const OFF_BEFORE_NEWEST: &[&str] = &[
    "protection of awaited calls and updates against reruns",
    "keys of steps from all their inputs",
    "answers of steps beyond 24 hours",
    "refusal of used ids of runs",
    "destructions that go on after a failover during their hook",
    "scoped tokens that name actions or are read-only",
    "stored subjects of connections",
    "erasing of overwritten values from backups",
    "undoing of the losers of races",
    "refusal of plain runners",
    "views",
    "switches and promotions whose pause does not grow with the data",
    "listing of failed schedules",
    "expiry of failed sends",
];
