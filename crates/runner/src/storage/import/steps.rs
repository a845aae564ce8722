//! The steps of an import, and their answers. Programs of different releases exchange them: add cases only at the end.
//!
//! The *origin* of an actor is its id at the other engine.

use bincode::{Decode, Encode};
use clinch_types::{ActorId, WallMs, hash_128};

/// A request of `clinch import`. `writer` is drawn for each attempt at an actor, and only the one that has begun last may write.
#[derive(Debug, Encode, Decode)]
#[expect(missing_docs, reason = "each case describes its fields")]
pub enum Step {
    /// → the hosted names of the namespace.
    Names,
    /// → [`Reservation`].
    Reserve(Reserve),
    /// Empties an actor that is unfinished, or has the checksum `replaces` and has never started. → whether it did.
    Begin {
        id: ActorId,
        writer: u64,
        replaces: Option<u64>,
    },
    /// → [`Piece::checksum`] of what is stored.
    Write { id: ActorId, writer: u64, piece: Piece },
    /// Lets the actor start.
    Finish {
        id: ActorId,
        writer: u64,
        finish: Finish,
    },
    /// → [`Unlisted`], from the origins after this one.
    Unlisted { run: u64, after: String },
}

/// Takes the key of an actor, so that no caller creates an empty actor with it.
#[derive(Debug, Encode, Decode)]
pub struct Reserve {
    /// Its id at the other engine.
    pub origin: String,
    /// Its name.
    pub name: String,
    /// Its key, serialized.
    pub key: String,
    /// Its pool.
    pub pool: String,
    /// Drawn for each run of the command.
    pub run: u64,
    /// Whether to create it although it was imported before, and then destroyed.
    pub even_if_destroyed: bool,
}

/// What has the key of an actor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Reservation {
    /// The actor of this origin.
    Ours {
        /// Its id here.
        id: ActorId,
        /// That of its import, if one has finished.
        checksum: Option<u64>,
    },
    /// Another actor.
    Taken(ActorId),
    /// The actor of this origin had it, until it was destroyed here.
    Destroyed(ActorId),
}

/// A part of an actor's data.
#[derive(Debug, Encode, Decode)]
pub enum Piece {
    /// The part of the input with this number. All but the last have the size of the largest KV value.
    Input(u32, Vec<u8>),
    /// KV entries.
    Entries(Vec<(Vec<u8>, Vec<u8>)>),
    /// The next pages of the database, with their numbers.
    Pages(Vec<(u32, Vec<u8>)>),
}

impl Piece {
    /// The wrapping sum of the hashes of its items, so that the sum for an actor does not depend on the size of pieces. Sums are stored.
    pub fn checksum(&self) -> u64 {
        let add = |sum: u64, item: [&[u8]; 3]| sum.wrapping_add(hash_128(&item) as u64);
        match self {
            Self::Input(number, bytes) => add(0, [b"i", &number.to_be_bytes(), bytes]),
            Self::Entries(pairs) => pairs
                .iter()
                .fold(0, |sum, (key, value)| add(sum, [b"e", key, value])),
            Self::Pages(pages) => pages.iter().fold(0, |sum, (number, page)| {
                add(sum, [b"p", &number.to_be_bytes(), page])
            }),
        }
    }
}

/// What is known about an actor when all its pieces are written.
#[derive(Debug, Default, Encode, Decode)]
pub struct Finish {
    /// The sum of [`Piece::checksum`] over them.
    pub checksum: u64,
    /// The size of its input, if it has one.
    pub input_bytes: Option<u32>,
    /// The alarm that RivetKit last sent to Rivet's engine. RivetKit does not send it again.
    pub alarm: Option<WallMs>,
}

/// Actors that an earlier run has reserved, and this one has not.
#[derive(Debug, Default, Encode, Decode)]
pub struct Unlisted {
    /// Their origins and ids.
    pub actors: Vec<(String, ActorId)>,
    /// The origin after which more may follow.
    pub next: Option<String>,
}
