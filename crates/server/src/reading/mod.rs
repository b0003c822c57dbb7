//! The one way in which all doors read topics.
//!
//! A door asks the [`Catalog`] for a [`ReadPermit`], subscribes to the permit's topic, opens it, sends the first value, and starts the subscription
//! at the floor. The [`Family`] of the topic does everything that depends on its kind.

mod catalog;
mod error;
mod family;
pub(crate) mod params;
pub(crate) mod progress;
mod reload;
pub(crate) mod streams;
mod versions;
mod wire;

pub(crate) use self::{
    catalog::{Catalog, EntryFamilies, ReadPermit},
    error::{ReadError, TOPICS_COUNTED, TOPICS_MAX, refuse},
    family::{
        Family, Form, Hold, Interrupt, OpenRequest, Opened, Opening, Subject, Updates, is_quote, wait_for, with_delay,
    },
    params::ReadParams,
    reload::Reload,
    versions::{ALLOW_DELAYED, SymbolRefusal, Version},
    wire::GrpcMessage,
};
