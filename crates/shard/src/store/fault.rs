//! Why the owner of a shard must give it up.

use std::{fmt, io};

/// The store or the records of a shard cannot be trusted. The next owner begins from what is committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault(String);

impl Fault {
    pub(crate) fn new(reason: impl Into<String>) -> Self {
        Self(reason.into())
    }

    pub(crate) fn unreadable(error: &io::Error) -> Self {
        Self(format!("the store cannot be read: {error}"))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Fault {}
