//! Topics that several clients change at the same time.
//!
//! [`SharedTopics`] runs the [`Log`](tickwire_state::Log)s of this node: it sends their requests to other nodes, and news to the clients of this node.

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
    content::{Content, Job, News, Row, SharedKind},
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
