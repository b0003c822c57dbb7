//! The optional systems of a node. Each folder explains itself in its `mod.rs`, and plugs into the node in its `extension.rs`.
//!
//! Only `app` imports these modules. They import the core, and each other without a cycle: scripts and user code build on devices and shared
//! states, with [`effects`] as their common way to publish, and edge nodes carry the data of devices, states and scripts.

pub(crate) mod delayed;
pub(crate) mod devices;
pub(crate) mod edge;
pub(crate) mod effects;
pub(crate) mod pipelines;
pub(crate) mod scripts;
pub(crate) mod shared;
pub(crate) mod user_code;
