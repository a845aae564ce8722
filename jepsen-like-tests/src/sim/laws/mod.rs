//! The laws that read the simulated cluster itself. The laws about histories are in `checkers`.

pub(crate) mod at_rest;
pub(crate) mod changes;
pub(crate) mod copies;
pub(crate) mod groups;
pub(crate) mod records;
