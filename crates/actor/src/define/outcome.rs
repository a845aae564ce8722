//! Return types of actions, for generated code.

use crate::{Error, IntoActionError};

/// A `Result`, also under an alias that is itself named `Result`.
pub trait Fallible {
    /// The success type.
    type Value;
    /// The error type, as written.
    type Error;

    /// The value, or the error as it leaves an action.
    ///
    /// # Errors
    /// The error of the `Result`.
    fn into_value(self) -> Result<Self::Value, Error>;
}

impl<T, E: IntoActionError> Fallible for Result<T, E> {
    type Value = T;
    type Error = E;

    fn into_value(self) -> Result<T, Error> {
        self.map_err(E::into_action_error)
    }
}

/// Prevents an alias with another name, such as `type Answer<T> = Result<T, E>`, from being treated as a plain value,
/// which would send errors as successes. For a `Result` the type parameter is ambiguous, so the code does not compile.
pub trait CallYourResultTypeResult<Marker> {
    /// Referenced by generated code, never called.
    fn checked(&self) {}
}

impl<T: ?Sized> CallYourResultTypeResult<()> for T {}
impl<T, E> CallYourResultTypeResult<u8> for Result<T, E> {}
