//! Commands from other threads to the connection of a client.

use bytes::Bytes;
use tickwire_broker::{Address, Signal};
use tickwire_market::{JoinRefusal, JoinSnapshot, Symbol};
use tickwire_mqtt::Reason;
use tickwire_workers::CommandQueue;

use super::{
    live_topics::{JoinedTradesOf, LiveSubscription},
    subscribe::NewSubscription,
};

/// The commands of one worker, each with its connection.
#[derive(Debug)]
pub(super) struct WorkerQueue(pub(super) CommandQueue<(Address, Command)>);

/// A command to a connection.
pub(super) enum Command {
    /// From the broker.
    Signal(Signal),
    /// Close the connection and tell the client why.
    Close(Reason),
    /// All nodes know the new subscriptions of the client.
    Subscribed { answer: Bytes, added: Vec<NewSubscription> },
    /// These symbols exist. Wildcards of the client may select them.
    Symbols(Vec<Symbol>),
    /// Follow the next ones of these symbols.
    FollowSymbols,
    /// For all connections: the settings have changed, so a room may have a new guard.
    Reloaded,
    /// A ticker has answered.
    Joined { slot: u32, joined: Box<(LiveSubscription, Result<JoinSnapshot, JoinRefusal>)> },
    /// The owner of a symbol has answered a subscription to its trades.
    TradesJoined { slot: u32, joined: Box<JoinedTradesOf> },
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
