//! Deliberate panics and bugs, for tests.
//!
//! Each kind of unit that must be able to crash alone calls [`point`]. A test arms the point of one unit, by its kind and its
//! place (a topic, a symbol, a client's address), and checks that the other units keep working when it panics.
//!
//! A [`Mutation`] is a bug that a developer could introduce into the protocols between nodes. A test activates it to prove that the simulator
//! finds it. A crate lists further ones with [`mutations!`].
//!
//! Without the feature `inject`, points and mutations compile to nothing. Only development dependencies enable it. A test of the manifests and
//! `make dist` check this.

#[cfg(feature = "inject")]
mod active;
#[cfg(feature = "inject")]
mod armed;
mod mutation;
mod panic_message;

#[cfg(feature = "inject")]
pub use active::{ActiveMutation, mutate, mutated};
#[cfg(feature = "inject")]
pub use armed::{Armed, MESSAGE, arm, point, silence_panics};

pub use mutation::{AttractionMutation, MeshMutation, Mutation, MutationKind};
pub use panic_message::panic_message;

/// The kinds of units that can crash without affecting others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Unit {
    /// A socket while it is read. Its place is the client's address.
    Connection,
    /// A long-polling session while it handles a message of its client. Its place is the client's address.
    Poll,
    /// A channel while it handles an event. Its place is the topic.
    Channel,
    /// A join while it is decided on the worker's thread. Its place is the topic.
    Join,
    /// A socket while it is written to. Its place is the client's address.
    Write,
    /// An iteration of a worker's loop, outside of any socket. Its place is `start` or `end`.
    Turn,
    /// The delivery of a message to the subscribers of a topic. Its place is the topic.
    Delivery,
    /// A shard while it applies a quote. Its place is the symbol.
    Shard,
    /// A shard while it publishes. Its place is the topic of the first message.
    Publish,
    /// The aggregation of bars while it handles an update. Its place is the symbol.
    Bars,
    /// A feed. Its place is the name of the feed.
    Feed,
    /// A handler of an HTTP request. Its place is the path.
    Request,
    /// An open event stream. Its place is the transport: `sse` or `grpc`.
    Stream,
    /// A gRPC call. Its place is the method.
    Call,
    /// A periodic maintenance task. Its place is the task's name.
    Upkeep,
    /// An accept loop. Its place is the port's name.
    Accept,
}

/// Panics if a test has armed this place. `place` is only called while a point of this kind is armed.
#[cfg(not(feature = "inject"))]
#[inline(always)]
pub fn point<P: ToString>(unit: Unit, place: impl FnOnce() -> P) {
    let _ = (unit, place);
}

/// Whether a mutation is active. Without the feature `inject`, none ever is.
#[cfg(not(feature = "inject"))]
#[inline(always)]
#[must_use]
pub const fn mutated<M: MutationKind>(mutation: M) -> bool {
    let _ = mutation;
    false
}
