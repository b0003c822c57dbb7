//! Decides which clients are admitted, and which rights they have.

pub(crate) mod admission;
pub(crate) mod authorizer;
pub(crate) mod disconnect;
pub(crate) mod event_source;
pub(crate) mod gate;
pub(crate) mod identity;
pub(crate) mod mount;
pub(crate) mod permissions;
pub(crate) mod revocations;
pub(crate) mod sessions;
pub(crate) mod settings;
pub(crate) mod singletons;
pub(crate) mod topic_names;
