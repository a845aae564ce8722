//! Finds the actor with a key in the store.
//!
//! Not here: the keys of awake actors (`runtime::actors`), the region of a key (`regions::homes`).

use clinch_types::ActorId;

use super::commit::Commit;
use super::keys::{self, KeyHash};

impl Commit {
    /// The actor with this key, awake or not.
    pub(crate) fn id_of(&self, hash: KeyHash) -> std::io::Result<Option<ActorId>> {
        let Some(bytes) = self.get(&keys::directory(hash))? else {
            return Ok(None);
        };
        let id = <[u8; 16]>::try_from(&bytes[..]).ok();
        match id.and_then(|bytes| ActorId::from_bytes(bytes).ok()) {
            Some(id) => Ok(Some(id)),
            None => Err(std::io::Error::new(
                std::io::ErrorKind::InvalidData,
                "a directory record is no actor id",
            )),
        }
    }
}
