//! The rules for sessions and messages in a cluster.
//!
//! This crate is internal. It has no sockets, no runtime and no clock: `server` and the simulator give it events and the time.
//!
//! A [`Broker`] has the sessions, subscriptions and retained messages of one node. A [`Gateway`] turns the packets of one protocol into calls of a
//! [`Connection`]. The [`Host`] provides the time, timers, tasks and rights, and a [`Storage`] keeps rows. Other nodes are reached through `Peers`.
//!
//! Locks are taken in this order: the tree of subscribers, one session, and then any other.

mod broker;
mod clients;
mod cluster;
mod edge;
mod filter;
pub mod frame;
mod host;
mod message;
mod mutation;
mod retained;
mod routing;
mod session;
mod store;
mod tree;
mod unstable;
pub use self::unstable::*;
mod wait;

pub use broker::{Broker, BrokerParts, Limits, Usage};
pub use clients::{
    Added, Address, CloseCause, ConnectRefusal, Connecting, Connection, Destination, Flushed, Gateway, Outlet,
    Receiving, RetainHandling, SessionId, Signal, SubscribeRefusal, Subscribed,
};
pub use edge::{CoreQueue, SiteDevices};
pub use filter::{Filter, FilterError, LEVELS_MAX, has_too_many_levels, is_valid_topic};
pub use frame::Version;
pub use host::{Credential, DeviceEvent, DropReason, Event, Host, Route, SavedRights};
pub use message::{Message, MessageId, Qos, Will, fingerprint};
pub use mutation::{BrokerMutation, GatewayMutation};
pub use retained::{Found, Retained};
pub use routing::{CommandOutcome, Published, Refusal, UserDelivery, is_device_name};
pub use session::{Delivery, Queued, SavedSession, Session, SessionLimits};
pub use store::{ROWS, Row, RowChange, Storage, StorageError, StoreKind, is_readable_row};
#[doc(inline)]
pub use tickwire_rooms as rooms;
pub use tree::FilterTree;
