//! The optional systems of a node.

pub(crate) mod devices;
pub(crate) mod edge;
pub(crate) mod effects;
pub(crate) mod pipelines;
pub(crate) mod scripts;
pub(crate) mod shared;
pub(crate) mod user_code;
