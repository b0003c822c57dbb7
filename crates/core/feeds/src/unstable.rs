//! Items that only the crates of Tickwire use. They may change in any release.

pub use tickwire_quotes::unstable::describe_file;

pub use crate::books::{BookFault, BookOptions, FeedBookMutation, FeedBooks, Numbering, Refusal};
pub use crate::connection::LiveOptions;
pub use crate::health::FeedHealth;
pub use crate::profile::{BUILT_IN, Event, Limits, Ping, Profile, ProfileError, Reader, Scaled, Secrets};
pub use crate::proxy::{Proxy, ProxyError};
pub use crate::replay::warnings::Warnings;
pub use crate::websocket::{Activity, IsOpen, RuleActivity, Venue, VenueError, WebSocketFeed, listen};
