//! Shared states and documents.

pub(crate) mod doc;
pub(crate) mod replication;
pub(crate) mod rows;
pub(crate) mod state;
