//! Replicates states and documents between nodes.
//!
//! [`SharedTopics`] does the I/O for the [`Log`](tickwire_state::Log)s of this node. It sends their requests to other
//! nodes, and their changes to the local clients.

mod content;
mod gathering;
mod mirror;
mod pauses;
mod requests;
mod saved;
mod topic;
mod topics;
mod upkeep;
pub mod wire;

pub(crate) use self::{
    content::{ClientUpdates, Content, Job, Row, SharedKind},
    requests::register,
    saved::{SavedTopic, UnsavedTopic},
    topic::{SharedTopic, TopicGuard},
    topics::SharedTopics,
    wire::encode_position,
};
pub use self::{
    topics::SubmitError,
    wire::{decode_update, encode_update},
};
