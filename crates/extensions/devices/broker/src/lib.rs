//! The MQTT broker that MQTT, CoAP and custom listeners share: sessions, subscriptions and retained messages in a
//! cluster.
//!
//! It has no sockets, no runtime and no clock, so the simulator can run it under faults.
//!
//! A [`Broker`] has the sessions of one node. The node that has a session is its *holder*, and a session moves to the
//! node of its client's newest connection. A [`Gateway`] turns the packets of one protocol into calls of a
//! [`Connection`]. The [`Host`] provides the time, tasks and permissions, and a [`Storage`] keeps rows.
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
mod wait;

pub use broker::{Broker, BrokerParts, Limits, Usage};
pub use clients::{
    Added, Address, CloseCause, ConnectRefusal, Connecting, Connection, Destination, Flushed, Gateway, Outlet,
    Receiving, RetainHandling, SessionId, Signal, SubscribeRefusal, Subscribed,
};
pub use edge::{CoreQueue, EdgeDevices};
pub use filter::{Filter, FilterError, LEVELS_MAX, has_too_many_levels, is_valid_topic};
pub use frame::Version;
pub use host::{Credential, DeviceEvent, DropReason, Event, Host, Route, SavedPermissions};
pub use message::{Message, MessageId, Qos, Will, fingerprint};
pub use mutation::{BrokerMutation, GatewayMutation};
pub use routing::{CommandOutcome, Published, Refusal, UserDelivery, is_device_name, time_left};
pub use session::Queued;
pub use store::{ROWS, Row, RowChange, Storage, StorageError, StoreKind, is_readable_row};
pub use tree::FilterTree;

use self::{
    retained::{Found, Retained},
    session::{Delivery, SavedSession, Session, SessionLimits},
};
