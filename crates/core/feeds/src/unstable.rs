//! Items that only the crates of Tickwire use. They may change in any release.

pub use tickwire_quotes::describe_file;

pub use crate::{
    books::{BookFault, BookOptions, FeedBookMutation, FeedBooks, Numbering, Refusal},
    connection::LiveOptions,
    health::FeedHealth,
    profile::{BUILT_IN, Event, Limits, Ping, Profile, ProfileError, Reader, Scaled, Secrets},
    proxy::{Proxy, ProxyError},
    replay::warnings::Warnings,
    websocket::{Activity, IsOpen, RuleActivity, Venue, VenueError, WebSocketFeed, listen},
};
