//! All metrics of this crate.

/// Calls sent again, by `reason`: moved | unavailable | overloaded | perhaps | not_sent.
pub(crate) const CALL_RETRIES: &str = "clinch_call_retries_total";
