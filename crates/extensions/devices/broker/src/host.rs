//! The services that a broker needs from the program that runs it.

use std::{any::Any, fmt::Debug, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tickwire_pubsub::Topic;

use crate::{Filter, Message};

/// The owner of a session, with its permissions. Only the [`Host`] knows its type.
pub type Credential = Arc<dyn Any + Send + Sync>;

/// The permissions that another node must know to deliver messages to a client that is offline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SavedPermissions {
    /// Whether it may read the topics of all devices.
    pub may_use_devices: bool,
    /// The topics that it may read, as patterns.
    pub allow: Vec<String>,
}

/// How the messages of a subscription reach its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// Through the session.
    Session,
    /// Through the session, if the client may read their topic. The filter may select topics of others.
    Checked,
    /// The gateway delivers them, as with tickers and rooms. The session only remembers the subscription.
    Gateway,
}

/// Why messages were not delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DropReason {
    /// The queue of the client was full.
    QueueFull,
    /// The node could not take a will.
    Refused,
    /// The queue to another node was full.
    NodeBusy,
    /// Another node did not answer, or was away for too many messages.
    NodeUnreachable,
    /// The user has no connection and no session.
    Offline,
    /// The expiry time has passed.
    Expired,
    /// The session of a lost node did not fit.
    TooManySessions,
}

/// News about a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeviceEvent {
    /// It has a new connection.
    Connected,
    /// One of its connections has ended.
    Disconnected,
    /// A command did not find it.
    Missed,
    /// A command did not find it, but a node is missing.
    Unreachable,
}

/// Something that operators can see.
#[derive(Debug, Clone, Copy)]
pub enum Event<'a> {
    /// Messages were not delivered.
    Dropped {
        /// The cause.
        reason: DropReason,
        /// How many.
        messages: usize,
        /// The client, the topic or the node that is concerned.
        subject: &'a str,
    },
    /// News about a device.
    Device {
        /// The news.
        event: DeviceEvent,
        /// The name of the device.
        device: &'a str,
        /// Empty if no connection is concerned.
        client_id: &'a str,
    },
    /// A row stays in the store, because too many wait to be deleted.
    DeletionDropped,
}

/// The program that runs a broker: the server, or the simulator.
///
/// The broker may hold locks while it calls these methods, so they must not call the broker.
pub trait Host: Send + Sync + Debug {
    /// The time since the start in milliseconds. It never goes back. Expiry times of messages refer to it.
    fn now_ms(&self) -> u64;

    /// The time in microseconds since the Unix epoch.
    fn unix_us(&self) -> i64;

    /// A random number.
    fn random(&self) -> u64;

    /// A timer.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;

    /// Runs a task until it ends or the node stops.
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>);

    /// How many nodes the cluster should have. 0 if that is not known.
    fn expected_nodes(&self) -> usize;

    /// The name in a credential. Clients with a name are devices.
    fn name_of(&self, credential: &Credential) -> Option<Arc<str>>;

    /// How the messages of a subscription reach a client. `None` if it may not subscribe.
    fn route(&self, credential: &Credential, filter: &Filter) -> Option<Route>;

    /// Whether a client may receive the messages of a topic.
    fn may_read(&self, credential: &Credential, topic: &str) -> bool;

    /// The permissions of a client, for another node or the store.
    fn save_permissions(&self, credential: &Credential) -> SavedPermissions;

    /// The credential of a client that is offline. `owner` is that of its [`SessionId`](crate::SessionId).
    fn restore_permissions(&self, owner: &str, permissions: SavedPermissions) -> Credential;

    /// How many messages on a topic are kept for a user who is not connected.
    fn offline_messages(&self, topic: &str) -> usize;

    /// Sends a message to the clients without sessions, on all nodes. `channel` is its topic there, if the caller knows
    /// it. Returns whether there may be any.
    fn broadcast(&self, message: &Message, channel: Option<&Topic>) -> bool;

    /// The symbols that this node owns, for the wildcards of other nodes. Empty if `known` is the fingerprint of their
    /// list.
    fn symbols(&self, known: u64) -> Vec<String>;

    /// Counts, logs or publishes an event.
    fn report(&self, event: Event<'_>);
}
