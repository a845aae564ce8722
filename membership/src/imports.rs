//! The namespaces that are being imported. Their owners accept the records of the image, and no calls.
//!
//! Invariant: such a namespace lives in one region, has no copy, and is not being removed.
//! Not here: the check that it has no actors (`clinch`), its records (`clinch-shard`).

use bincode::{Decode, Encode};
use clinch_types::{RegionId, Version, WallMs};

use crate::{ClusterState, Rejected};

/// With the name of a namespace: the fields of its [`Import`], in 16 and 8 bytes, lowest first.
const NOTE: &str = "import/";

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
    /// The region of its actors.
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

    pub(crate) fn begin_import(&mut self, begin: BeginImport) -> Result<(), Rejected> {
        let BeginImport {
            namespace: name,
            region,
            now,
            base,
            import,
        } = begin;
        if !self.has_layout_7() {
            return Err(Rejected::NeedsLayout7);
        }
        if base != self.version || self.import_of(&name).is_some() && !self.has_layout_8() {
            return Ok(());
        }
        let refuse = |reason| {
            Err(Rejected::CannotImport {
                name: name.clone(),
                reason,
            })
        };
        if self.copies.to.contains_key(&name) {
            return refuse(format!(
                "it has a copy, which `clinch namespaces set {name} --no-copy` drops"
            ));
        }
        if self.is_given_up(region) {
            return refuse(format!("its region {} was given up", self.name_of(region)));
        }
        if self.has_regions() && self.serves_namespace(&name) && self.pinned_to(&name).is_none() {
            return refuse("it spans regions. Remove it, or create it with --region".to_owned());
        }
        self.create_namespace_in(name.clone(), region, now)?;
        let value = [&import.image.to_le_bytes()[..], &import.version.0.to_le_bytes()].concat();
        self.notes.insert(format!("{NOTE}{name}"), value);
        Ok(())
    }

    /// Ends the import with this version, or any.
    pub(crate) fn end_import(&mut self, name: &str, only: Option<Version>) {
        if only.is_none() || only == self.import_of(name).map(|import| import.version) {
            self.notes.remove(&format!("{NOTE}{name}"));
        }
    }
}
