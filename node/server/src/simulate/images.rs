//! The commands for images, on the machine of a simulated node. Only for the tests of Clinch itself.

use std::io::Cursor;

use anyhow::Result;
use clinch_backup::{Archive, Manifest};
use clinch_shard::images::Name;
use clinch_types::Key;
use parking_lot::Mutex;

use crate::Node;
use crate::images::export::{self, Export, Wanted};
use crate::images::import::{Image, Options};
use crate::images::namespace::{NamespaceCut, NamespaceImage};

#[doc(hidden)]
impl Node {
    /// The image of an actor.
    pub async fn export_actor(&self, namespace: &str, actor_type: &str, key: &str) -> Result<Vec<u8>> {
        let name = Name {
            namespace: namespace.to_owned(),
            actor_type: actor_type.to_owned(),
            key: Key::parse(key)?,
        };
        let mut image = Vec::new();
        export::live(
            self.owners_of_images(),
            &[Wanted::exactly(name)],
            usize::MAX,
            &mut image,
        )
        .await?;
        Ok(image)
    }

    /// Sets the actors of an image back. Returns the image that undoes that.
    pub async fn restore_actors(&self, image: &[u8]) -> Result<Vec<u8>> {
        let (options, mut file) = (
            Options {
                fork_as: None,
                replaces: true,
                pauses: false,
            },
            Vec::new(),
        );
        let (mut image, undo) = (
            Image::open(Cursor::new(image))?,
            Mutex::new(Export::new(&mut file)?),
        );
        image
            .import(self.owners_of_images(), &options, Some(&undo), &mut Vec::new())
            .await?;
        undo.into_inner().finish()?;
        Ok(file)
    }

    /// Exports a namespace from a cut, and imports it.
    pub async fn import_namespace(&self, archive: Archive<'_>, cut: &Manifest, name: &str) -> Result<()> {
        let mut file = Cursor::new(Vec::new());
        NamespaceCut::read(archive, cut, name, None)
            .await?
            .write(&mut file)?;
        let mut image = NamespaceImage::open(file, |_| {})?;
        let version = image.close(self.owners_of_images()).await?;
        image.fill(self.owners_of_images(), version, |_| {}).await
    }
}
