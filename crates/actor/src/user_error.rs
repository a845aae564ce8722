//! Enums whose variants are errors of the application.
//!
//! Invariant: a variant is sent as an ordinary error of the group `user`, so clients need nothing new to read it.
//! Not here: the derive macro (`clinch-macros`), their descriptions (`define::typescript`, `define::openapi`).

use std::collections::BTreeMap;

use ciborium::Value;
use clinch_types::group;
use serde::de::DeserializeOwned;

use crate::cbor::Coerce;
use crate::{Any, Error};

/// An enum with `#[derive(UserError)]`. Callers get its variants back with [`Error::decode`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an error of the application",
    label = "put `#[derive(UserError)]` on the enum"
)]
pub trait UserError: Into<Error> {
    /// The variant with the code of this error, if the metadata fit its fields.
    #[doc(hidden)]
    fn from_error(error: &Error) -> Option<Self>;
}

impl Error {
    /// The variant of `E` that the action has returned. `None` for every other error.
    pub fn decode<E: UserError>(&self) -> Option<E> {
        (self.group() == group::USER).then(|| E::from_error(self))?
    }
}

/// One entry of the metadata. A missing one is `None` where `T` is an `Option`.
pub fn error_field<T: DeserializeOwned>(error: &Error, name: &str) -> Option<T> {
    let mut entries: BTreeMap<String, Any> = error.metadata().unwrap_or_default();
    let value = entries.remove(name).map_or(Value::Null, |value| value.0);
    T::deserialize(Coerce::new(value)).ok()
}
