//! Runs the code of users: own code in Rust, and scripts.

pub(crate) mod effects;
pub(crate) mod logic;
pub(crate) mod own;
pub(crate) mod singletons;
