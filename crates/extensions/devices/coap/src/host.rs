//! The services that the gateway needs from the program that runs it.

use std::{
    any::Any,
    net::SocketAddr,
    num::NonZeroU32,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tickwire_broker::{Credential, Filter, Message, Route, SessionId};

use crate::{Peer, Refusal};

/// Counts a client for the limits of its address and its user until it is dropped.
pub type Permit = Box<dyn Any + Send + Sync>;

/// A ticker or a room that a client follows.
pub trait LiveTopic: Send {
    /// Takes the next payload. The updates of a ticker are conflated until then.
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, Refusal>>;
}

/// The beginning of a subscription to a ticker or a room.
#[expect(missing_debug_implementations, reason = "the topic belongs to the host")]
pub struct Followed {
    /// The newest quote of a ticker.
    pub first: Option<Bytes>,
    /// Whether a later message replaces the earlier ones, so that none must be confirmed.
    pub is_ticker: bool,
    /// The messages that follow.
    pub topic: Box<dyn LiveTopic>,
}

/// The program that runs the gateway: the server, or the simulator.
pub trait Host: Send + Sync {
    /// Fills a buffer with bytes that nobody can predict.
    fn fill_random(&self, bytes: &mut [u8]);

    /// The time in microseconds since the Unix epoch.
    fn unix_us(&self) -> i64;

    /// Stands for this run of this node. It is not 0.
    fn node(&self) -> u64;

    /// Whether another node runs, can be reached, and does not drain.
    fn is_serving(&self, node: u64) -> bool;

    /// Checks an API key or a token.
    fn identify(&self, secret: &str, from: SocketAddr) -> BoxFuture<'static, Result<Credential, Refusal>>;

    /// The credential of a client that has not logged in. `None` if such clients have no permissions.
    fn anonymous(&self) -> Option<Credential>;

    /// The session of a client with this credential and identifier.
    fn session_id(&self, credential: &Credential, client_id: &str) -> SessionId;

    /// The name of the device or user.
    fn name_of<'a>(&self, credential: &'a Credential) -> Option<&'a str>;

    /// The time until a credential expires.
    fn valid_for(&self, credential: &Credential) -> Option<Duration>;

    /// A credential as bytes for other nodes and the store. Nobody can log in with them.
    fn save(&self, credential: &Credential) -> Vec<u8>;

    /// Reads a saved credential. `None` if it is no longer valid.
    fn restore(&self, saved: &[u8]) -> Option<Credential>;

    /// Counts an attempt to log in.
    ///
    /// # Errors
    /// If the address logs in too often.
    fn pace_login(&self, address: SocketAddr) -> Result<(), Refusal>;

    /// Counts a client that gets a session. There is no permit if no limit is set.
    ///
    /// # Errors
    /// If the address or the user has too many.
    fn admit(&self, credential: &Credential, peer: Peer) -> Result<Option<Permit>, Refusal>;

    /// How many requests a client may send in a second.
    fn requests_per_second(&self) -> Option<NonZeroU32>;

    /// How the messages of a filter reach a client. [`Route::Gateway`] means that they come from
    /// [`follow`](Self::follow).
    ///
    /// # Errors
    /// If the client may not read them.
    fn route(&self, credential: &Credential, filter: &Filter) -> Result<Route, Refusal>;

    /// The newest quote of a ticker, or the last message of a room. The client may read the topic.
    fn newest(&self, credential: &Credential, filter: &Filter) -> BoxFuture<'static, Result<Option<Bytes>, Refusal>>;

    /// Subscribes to a ticker or a room.
    fn follow(&self, credential: &Credential, filter: &Filter) -> BoxFuture<'static, Result<Followed, Refusal>>;

    /// Checks the permission to publish, before the blocks of a message are kept.
    ///
    /// # Errors
    /// If the client may not publish on the topic.
    fn may_publish(&self, credential: &Credential, topic: &str) -> Result<(), Refusal>;

    /// Publishes a message if the client may. `event` is for rooms. The order of the calls is the order of the
    /// messages.
    fn publish(
        &self,
        credential: &Credential,
        message: Message,
        event: Option<&str>,
        from: SocketAddr,
    ) -> BoxFuture<'static, Result<(), Refusal>>;

    /// Counts and logs a refusal.
    fn refused(&self, address: SocketAddr, refusal: &Refusal);

    /// Logs a loss that concerns a client. The gateway has counted it.
    fn warn(&self, address: SocketAddr, reason: &'static str, what: &'static str);
}
