//! Actors that an operator sets back.

use clinch::prelude::*;
use serde::{Deserialize, Serialize};

/// The KV entries of a book.
const SHEETS: usize = 5;

/// Has the same stamp in its state and in all its KV entries.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Book {
    stamp: u8,
}

#[clinch::actor(name = "book", sleep_after = "1s")]
impl Book {
    /// Also tells its witness. Returns the stamp before.
    #[action]
    fn write(&mut self, c: &Ctx<Self>, stamp: u8) -> Result<u8> {
        (0..SHEETS).try_for_each(|sheet| c.kv().put_bytes(format!("sheet {sheet}"), vec![stamp]))?;
        c.get::<Witness>(c.key().to_string()).note(stamp).send()?;
        Ok(std::mem::replace(&mut self.stamp, stamp))
    }

    /// `None` for a mixture, and before the first write.
    #[action]
    fn stamp(&self, c: &Ctx<Self>) -> Result<Option<u8>> {
        let stamps = Vec::from_iter(c.kv().list("sheet")?.iter().map(|sheet| sheet.value[0]));
        Ok((stamps == [self.stamp; SHEETS]).then_some(self.stamp))
    }
}

/// Gets the sends of the book with its key, and is never set back.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Witness {
    stamps: Vec<u8>,
}

#[clinch::actor(name = "witness", sleep_after = "1s")]
impl Witness {
    #[action]
    fn note(&mut self, stamp: u8) {
        self.stamps.push(stamp);
    }

    #[action]
    fn stamps(&self) -> Vec<u8> {
        self.stamps.clone()
    }
}
