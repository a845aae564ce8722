//! The versions of RivetKit's protocol, and what differs between them.

/// A version, oldest first. RivetKit 2.3 renamed the runner protocol to *envoy*, and began its numbers again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    /// RivetKit 2.0.33.
    Runner5,
    /// RivetKit 2.1.5.
    Runner6,
    /// RivetKit 2.2.1.
    Runner7,
    /// RivetKit 2.3.11.
    Envoy6,
    /// RivetKit 2.3.19 and 3.0.0.
    Envoy8,
    /// RivetKit 3.1.
    Envoy9,
}

impl Protocol {
    pub(super) const ALL: [Self; 6] = [
        Self::Runner5,
        Self::Runner6,
        Self::Runner7,
        Self::Envoy6,
        Self::Envoy8,
        Self::Envoy9,
    ];

    /// The version with this number. The error fits a close frame.
    pub(crate) fn find(is_envoy: bool, number: u64) -> Result<Self, String> {
        let fits = |known: &Self| known.is_envoy() == is_envoy && u64::from(known.number()) == number;
        Self::ALL.into_iter().find(fits).ok_or_else(|| {
            format!("protocol {number} is not served: use RivetKit 3.1, 3.0.0, 2.3.19, 2.3.11, 2.2.1, 2.1.5 or 2.0.33")
        })
    }

    pub(crate) fn number(self) -> u16 {
        match self {
            Self::Runner5 => 5,
            Self::Runner6 | Self::Envoy6 => 6,
            Self::Runner7 => 7,
            Self::Envoy8 => 8,
            Self::Envoy9 => 9,
        }
    }

    /// Whether the data are pages of SQLite, whose requests name their generation. Otherwise all are KV entries.
    pub(crate) fn is_envoy(self) -> bool {
        self >= Self::Envoy6
    }

    /// Whether tunnels name a generation, and stream bodies with windows.
    pub(crate) fn has_windows(self) -> bool {
        self >= Self::Envoy8
    }

    /// Whether the runner reads and writes markers in CBOR: `["$x", y]`. The earlier versions do not, nor does the crate for Rust, which has the last.
    pub(crate) fn has_markers(self) -> bool {
        matches!(self, Self::Envoy6 | Self::Envoy8)
    }

    /// The tag of the first request with SQL. Those for pages come before it, and version 6 has no staged commits.
    pub(super) fn first_sql_tag(self) -> u8 {
        if self == Self::Envoy6 { 9 } else { 12 }
    }
}
