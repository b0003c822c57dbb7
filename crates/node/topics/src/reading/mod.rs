//! How all protocols read a topic.
//!
//! A protocol asks the [`Catalog`] for a [`ReadPermit`], subscribes to the permit's topic, and opens it. It sends the
//! first value, and then the messages after that value's stream position. Because it subscribed first, it misses
//! nothing. Everything that depends on the kind of topic is behind [`TopicType`].

mod catalog;
mod error;
pub mod params;
pub mod progress;
mod reload;
pub mod streams;
mod topic_type;
mod versions;
mod wire;

pub(crate) use self::error::TOPICS_MAX;
pub use self::{
    catalog::{Catalog, ChannelTopicTypes, ReadPermit},
    error::{ReadError, TOPICS_COUNTED, refuse},
    params::ReadParams,
    reload::Reload,
    topic_type::{
        Form, Interrupt, OpenRequest, Opened, Opening, Subject, TopicLease, TopicType, Updates, is_quote, wait_for,
        with_delay,
    },
    versions::{ALLOW_DELAYED, SymbolRefusal, Version},
    wire::GrpcMessage,
};
