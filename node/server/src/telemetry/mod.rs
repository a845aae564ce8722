//! What a node reports about its work: metrics, spans, and the stage of its start.

pub mod events;
pub mod log;
mod log_actor;
mod log_fields;
pub mod log_filter;
mod log_queue;
pub(crate) mod metric_names;
#[cfg(feature = "otlp")]
pub mod otlp;
#[cfg(feature = "otlp")]
mod rejections;
pub(crate) mod scrape;
pub(crate) mod start_stage;
#[cfg(feature = "otlp")]
pub(crate) mod tracer;
