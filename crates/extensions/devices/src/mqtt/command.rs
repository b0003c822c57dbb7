//! Commands from other threads to the connection of a client.

use bytes::Bytes;
use tickwire_broker::{Address, Signal};
use tickwire_market::Symbol;
use tickwire_mqtt::Reason;
use tickwire_topics::reading::{Opened, ReadError};
use tickwire_workers::CommandQueue;

use super::{live_topics::LiveSubscription, subscribe::NewSubscription};

/// The commands of one worker, each with its connection.
#[derive(Debug)]
pub(super) struct WorkerQueue(pub(super) CommandQueue<(Address, Command)>);

/// A command to a connection.
pub(super) enum Command {
    /// From the broker.
    Signal(Signal),
    /// Close the connection and tell the client why.
    Close(Reason),
    /// All nodes know the client's new subscriptions, so its SUBACK can be sent.
    Subscribed { answer: Bytes, added: Vec<NewSubscription> },
    /// These symbols exist. Wildcards of the client may select them.
    Symbols(Vec<Symbol>),
    /// Follow the next ones of these symbols.
    FollowSymbols,
    /// For all connections: the settings have changed, so a room may have a new guard.
    Reloaded,
    /// The first value of a topic has arrived, or could not be read.
    Opened { slot: u32, opened: Box<(LiveSubscription, Result<Opened, ReadError>)> },
    /// A topic was interrupted, or could not be read.
    OpenAgain { slot: u32, subscription: Box<LiveSubscription> },
}

impl WorkerQueue {
    pub(super) fn send(&self, address: Address, command: Command) {
        self.0.send((address, command));
    }
}

impl tickwire_broker::Gateway for WorkerQueue {
    fn signal(&self, address: Address, signal: Signal) {
        self.send(address, Command::Signal(signal));
    }
}
