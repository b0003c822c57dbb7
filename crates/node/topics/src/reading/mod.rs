//! The one way in which all doors read topics.
//!
//! A door asks the [`Catalog`] for a [`ReadPermit`], subscribes to the permit's topic, opens it, sends the first value, and starts the subscription
//! at the floor. The [`TopicType`] of the topic does everything that depends on its kind.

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
    catalog::{Catalog, EntryTopicTypes, ReadPermit},
    error::{ReadError, TOPICS_COUNTED, refuse},
    params::ReadParams,
    reload::Reload,
    topic_type::{
        Form, Hold, Interrupt, OpenRequest, Opened, Opening, Subject, TopicType, Updates, is_quote, wait_for,
        with_delay,
    },
    versions::{ALLOW_DELAYED, SymbolRefusal, Version},
    wire::GrpcMessage,
};
