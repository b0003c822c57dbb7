//! Derives the state of a feed from the states of its connections.

use parking_lot::Mutex;

use crate::supervisor::{FeedState, Reporter};

/// The states of all connections of a feed. The feed is up if one of them delivers and none has ended.
pub(super) struct ConnectionStates<'a> {
    reporter: &'a Reporter,
    states: Mutex<Vec<ConnectionState>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConnectionState {
    /// There was no quote yet.
    Starting,
    Delivering,
    Disconnected,
}

impl<'a> ConnectionStates<'a> {
    pub(super) fn new(reporter: &'a Reporter) -> Self {
        Self { reporter, states: Mutex::default() }
    }

    /// Adds a connection, and returns its index.
    pub(super) fn add(&self) -> usize {
        let mut states = self.states.lock();
        states.push(ConnectionState::Starting);
        states.len() - 1
    }

    pub(super) fn set_delivering(&self, index: usize) {
        let mut states = self.states.lock();
        let before = std::mem::replace(&mut states[index], ConnectionState::Delivering);
        if before != ConnectionState::Delivering && !states.contains(&ConnectionState::Disconnected) {
            self.reporter.set_state(FeedState::Up, None);
        }
    }

    /// A connection with quiet symbols must not keep the whole feed down.
    pub(super) fn set_connected(&self, index: usize) {
        let mut states = self.states.lock();
        if states[index] != ConnectionState::Disconnected {
            return;
        }
        states[index] = ConnectionState::Starting;
        if !states.contains(&ConnectionState::Disconnected) {
            let delivers = states.contains(&ConnectionState::Delivering);
            self.reporter.set_state(if delivers { FeedState::Up } else { FeedState::Starting }, None);
        }
    }

    pub(super) fn set_disconnected(&self, index: usize, reason: String) {
        self.states.lock()[index] = ConnectionState::Disconnected;
        self.reporter.set_state(FeedState::Reconnecting, Some(reason));
    }
}
