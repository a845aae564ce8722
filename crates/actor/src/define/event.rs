//! Events: messages from an actor to its connections.

use crate::Error;

/// An event that actors send to connections. Derive it with `#[derive(Event)]`.
pub trait Event: Send + Sync + Sized + 'static {
    /// The name on the wire.
    const NAME: &'static str;
    /// The number of positional arguments: the fields of a tuple struct. A struct with named fields is one argument.
    const ARITY: usize = 1;

    /// Encodes the event as a CBOR array of positional arguments.
    ///
    /// # Errors
    /// When a field cannot be serialized, or the event exceeds its limit.
    fn encode_args(&self) -> Result<Vec<u8>, Error>;

    /// Decodes what [`Event::encode_args`] wrote.
    ///
    /// # Errors
    /// `actor.invalid_request` naming the field that does not fit.
    fn decode_args(bytes: &[u8]) -> Result<Self, Error>;
}

/// Declares that an actor type sends the event `E`. An actor can only send declared events.
#[diagnostic::on_unimplemented(
    message = "actor `{Self}` does not declare the event `{E}`",
    label = "not declared by the actor",
    note = "declare it: `#[clinch::actor(name = \"..\", events({E}))]`"
)]
pub trait Emits<E: Event> {}

/// The inverse of [`Emits`], implemented by the event. The compiler checks it once the event type is known, so the
/// error can name the event.
pub trait EmittedBy<A>: Event {}

impl<A: Emits<E>, E: Event> EmittedBy<A> for E {}
