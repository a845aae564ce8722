//! The namespaces that are being imported. Their owners accept the records of the image, and no calls.
//!
//! Invariant: such a namespace has no copy, and is not being removed. Before layout 8 it lives in one region.
//! Not here: the check that it has no actors (`clinch`), its records (`clinch-shard`).

use bincode::{Decode, Encode};
use clinch_types::{Capability, RegionId, Version, WallMs};

use crate::{ClusterState, Rejected};

/// With the name of a namespace: the fields of its [`Import`], in 16 and 8 bytes, lowest first.
const NOTE: &str = "import/";
/// With the name of a namespace: the region that gets its copy back after the import, in 2 bytes, lowest first.
pub(crate) const COPY_NOTE: &str = "copy-after-import/";

/// The import of a namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Import {
    /// The checksum of the image. Only the same image continues an interrupted import.
    pub image: u128,
    /// A version that none of its actors has had. It also tells the import from an earlier one of the image.
    pub version: Version,
}

/// Creates a namespace unless it exists, and closes it for an import. With layout 8, that takes the place of an import under way.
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
    /// The namespaces that are being imported.
    pub fn imports(&self) -> impl Iterator<Item = (&str, Import)> {
        self.notes.iter().filter_map(|(name, value)| {
            let import = Import {
                image: u128::from_le_bytes(*value.first_chunk()?),
                version: Version(u64::from_le_bytes(*value.last_chunk()?)),
            };
            Some((name.strip_prefix(NOTE)?, import))
        })
    }

    /// The import of a namespace, if one is under way.
    pub fn import_of(&self, namespace: &str) -> Option<Import> {
        self.imports()
            .find_map(|(name, import)| (name == namespace).then_some(import))
    }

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
        if !self.supports(Capability::Imports) {
            return Err(Rejected::NeedsLayout7);
        }
        if base != self.version
            || self.import_of(&name).is_some() && !self.supports(Capability::NamespaceRestores)
        {
            return Ok(());
        }
        let refuse = |reason| {
            Err(Rejected::CannotImport {
                name: name.clone(),
                reason,
            })
        };
        if self.copies.to.contains_key(&name) && !self.supports(Capability::NamespaceRestores) {
            return refuse(format!(
                "it has a copy, which `clinch namespaces set {name} --no-copy` drops"
            ));
        }
        if self.is_given_up(region) {
            return refuse(format!("its region {} was given up", self.name_of(region)));
        }
        if !self.spans_regions(&name) {
            self.create_namespace_in(name.clone(), region, now)?;
        } else if !self.supports(Capability::NamespaceRestores) {
            return refuse("it spans regions. Run `clinch set layout 8`, or remove it".to_owned());
        }
        // A copy of half an import must not be promoted.
        if let Some(copy) = self.copies.to.remove(&name) {
            self.notes
                .insert(format!("{COPY_NOTE}{name}"), copy.0.to_le_bytes().to_vec());
        }
        let value = [&import.image.to_le_bytes()[..], &import.version.0.to_le_bytes()].concat();
        self.notes.insert(format!("{NOTE}{name}"), value);
        Ok(())
    }

    /// Ends the import with this version. `None` ends any, for a removal.
    pub(crate) fn end_import(&mut self, name: &str, only: Option<Version>) {
        if only.is_none() || only == self.import_of(name).map(|import| import.version) {
            self.notes.remove(&format!("{NOTE}{name}"));
            let copy = self.notes.remove(&format!("{COPY_NOTE}{name}"));
            let copy = copy.and_then(|copy| Some(RegionId(u16::from_le_bytes(*copy.first_chunk()?))));
            if copy.is_some_and(|copy| !self.is_given_up(copy)) && only.is_some() {
                // The namespace opens even if a region was given up meanwhile, so that there can be no such copy.
                drop(self.set_copy(name.to_owned(), copy));
            }
        }
    }
}
