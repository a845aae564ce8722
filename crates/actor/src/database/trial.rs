//! What a trial of migrations on a stored database takes and gives. It runs outside of any node.

/// The pages of a database at one moment.
pub trait TrialPages: Send + Sync {
    /// Their number.
    fn count(&self) -> u32;
    /// One page.
    ///
    /// # Errors
    /// Why it cannot be read.
    fn page(&self, number: u32) -> Result<Vec<u8>, String>;
    /// Whether the migrations have time left.
    fn goes_on(&self) -> bool;
}

/// Why a trial has not ended well.
#[derive(Debug)]
pub enum TrialError {
    /// The actor would not wake.
    Refused(String),
    /// A page or a temporary file was not available, so the outcome is unknown.
    Unread(String),
}
