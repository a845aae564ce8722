//! Storage errors, and the poison that stops a node after a failure.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

/// Why a node's storage cannot be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// Another process has the directory open: stop it, or use another directory.
    #[error("{dir} is in use by {owner}: two nodes cannot share a directory")]
    InUse {
        /// The directory.
        dir: String,
        /// The process that uses it, if known: `process 123`.
        owner: String,
    },
    /// Synced bytes differ from what was written. A vote or an acknowledged entry may be lost, and no repair was safe.
    #[error("{file} is damaged at byte {offset}: {reason}")]
    Damaged {
        /// The file, relative to the data directory.
        file: String,
        /// The offset, in bytes.
        offset: u64,
        /// The reason.
        reason: String,
    },
    /// Another version of Clinch has written the directory. Its content is unchanged.
    #[error(
        "{dir} has data of layout {found}, this version of Clinch reads the layouts {} to {}: start it with the release that has written it",
        crate::layout::FIRST,
        clinch_types::LAYOUT_NEWEST
    )]
    Layout {
        /// The directory.
        dir: String,
        /// The layout of the directory.
        found: String,
    },
    /// The options are invalid or contradict each other.
    #[error("storage options: {0}")]
    Options(String),
    /// The disk failed. Opening again may succeed.
    // The raw name keeps `thiserror` from naming the cause a second time, as the source of this error.
    #[error("{action}: {source}")]
    Io {
        /// The failed action.
        action: String,
        /// The disk's error.
        r#source: io::Error,
    },
}

impl OpenError {
    pub(crate) fn io(action: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let action = action.into();
        move |source| Self::Io { action, source }
    }

    /// Adds a sentence to a report of damage.
    pub(crate) fn with_advice(mut self, advice: &str) -> Self {
        if let Self::Damaged { reason, .. } = &mut self {
            *reason = format!("{reason}. {advice}");
        }
        self
    }

    pub(crate) fn damaged(file: impl Into<String>, offset: u64, reason: impl Into<String>) -> Self {
        Self::Damaged {
            file: file.into(),
            offset,
            reason: reason.into(),
        }
    }
}

/// The storage has failed permanently. The reason is the first failure.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("storage is poisoned: {reason}")]
pub struct Poisoned {
    /// The first failure.
    pub reason: Arc<str>,
}

/// Stores the first failure, after which no data may be trusted. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Poison {
    tx: Arc<watch::Sender<Option<Arc<str>>>>,
    // Makes check and set atomic. With the watch alone a second reason could replace the first.
    first: Arc<Mutex<Option<Arc<str>>>>,
}

impl Poison {
    pub(crate) fn new() -> Self {
        Self {
            tx: Arc::new(watch::Sender::new(None)),
            first: Arc::default(),
        }
    }

    /// Poisons the storage, unless it is poisoned already. Returns the error.
    pub(crate) fn set(&self, reason: impl Into<String>) -> io::Error {
        let mut first = self.first.lock();
        if first.is_none() {
            let reason: Arc<str> = reason.into().into();
            tracing::error!(%reason, "storage is poisoned: this node stops serving");
            metrics::counter!(crate::metric_names::POISONED).increment(1);
            *first = Some(Arc::clone(&reason));
            self.tx.send_replace(Some(reason));
        }
        drop(first);
        self.check().expect_err("it was just set")
    }

    /// Returns an error if the storage is poisoned.
    pub(crate) fn check(&self) -> io::Result<()> {
        match &*self.tx.borrow() {
            None => Ok(()),
            Some(reason) => Err(io::Error::other(Poisoned {
                reason: Arc::clone(reason),
            })),
        }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<Arc<str>>> {
        self.tx.subscribe()
    }
}
