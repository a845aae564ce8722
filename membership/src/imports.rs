//! The namespaces that are being imported. Their owners accept the records of the image, and no calls.
//!
//! Invariant: such a namespace has no copy, and is not being removed.
//! Not here: the check that it has no actors (`clinch`), its records (`clinch-shard`).

use bincode::{Decode, Encode};
use clinch_types::{RegionId, Version, WallMs};

use crate::{ClusterState, Rejected};

/// The import of a namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Import {
    /// The checksum of the image. Only the same image continues an interrupted import.
    pub image: u128,
    /// A version that none of its actors has had. It also tells the import from an earlier one of the image.
    pub version: Version,
}

/// Creates a namespace unless it exists, and closes it for an import. That takes the place of an import under way.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct BeginImport {
    /// The namespace.
    pub namespace: String,
    /// The region of its actors, unless it exists and spans regions.
    pub region: RegionId,
    /// The time.
    pub now: WallMs,
    /// The version of the state in which the namespace had no actors. In any other, nothing happens: a late copy of this command must
    /// not close the imported namespace.
    pub base: u64,
    /// The import.
    pub import: Import,
}

impl ClusterState {
    /// Whether a namespace exists, and may have actors in several regions.
    pub fn spans_regions(&self, namespace: &str) -> bool {
        self.has_regions() && self.serves_namespace(namespace) && self.pinned_to(namespace).is_none()
    }

    pub(crate) fn begin_import(&mut self, begin: BeginImport) -> Result<(), Rejected> {
        let BeginImport {
            namespace: name,
            region,
            now,
            base,
            import,
        } = begin;
        if base != self.version {
            return Ok(());
        }
        if self.is_given_up(region) {
            let reason = format!("its region {} was given up", self.name_of(region));
            return Err(Rejected::CannotImport { name, reason });
        }
        if !self.spans_regions(&name) {
            self.create_namespace_in(name.clone(), region, now)?;
        }
        // A copy of half an import must not be promoted.
        if let Some(copy) = self.copies.to.remove(&name) {
            self.copies_after_import.insert(name.clone(), copy);
        }
        self.imports.insert(name, import);
        Ok(())
    }

    /// Ends the import with this version. `None` ends any, for a removal.
    pub(crate) fn end_import(&mut self, name: &str, only: Option<Version>) {
        if only.is_none() || only == self.imports.get(name).map(|import| import.version) {
            self.imports.remove(name);
            let copy = self.copies_after_import.remove(name);
            if copy.is_some_and(|copy| !self.is_given_up(copy)) && only.is_some() {
                // The namespace opens even if a region was given up meanwhile, so that there can be no such copy.
                drop(self.set_copy(name.to_owned(), copy));
            }
        }
    }
}
