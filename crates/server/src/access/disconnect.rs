//! Closes the connections that an operator selects, on any node.

#[cfg(test)]
mod tests;
mod wire;

use std::{fmt, sync::Arc, time::Duration};

use futures_util::future::ready;
use tickwire_channels::{CloseReason, SocketInfo, Workers, survey::SocketNumber};
use tickwire_pubsub::requests::{CallError, Handlers, NodeAnswer, PeerClient};
use tokio::sync::broadcast;

use crate::runtime::cluster::find_node;

/// The disconnected users that a busy socket may have to catch up with.
const DISCONNECTS_MAX: usize = 256;

/// Selects the sockets to close. It is also the request to another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SocketSelector {
    /// All sockets of a user, by the `sub` of their tokens.
    User(String),
    /// All sockets with an id such as `users_socket:ann`.
    Id(String),
    /// One socket of the node that gets the request.
    Number(SocketNumber),
}

/// Closes the sockets of this node, and asks other nodes to close theirs.
pub(crate) struct Disconnects {
    peers: PeerClient,
    workers: Workers,
    close_sessions: Box<dyn Fn(&SocketSelector) + Send + Sync>,
    /// For the sockets that no worker serves.
    pub(crate) selected: broadcast::Sender<SocketSelector>,
}

impl Disconnects {
    /// `close_sessions` closes the connections of other protocols than Phoenix Channels.
    pub(crate) fn new(
        peers: PeerClient,
        workers: Workers,
        close_sessions: impl Fn(&SocketSelector) + Send + Sync + 'static,
    ) -> Self {
        let selected = broadcast::Sender::new(DISCONNECTS_MAX);
        Self { peers, workers, close_sessions: Box::new(close_sessions), selected }
    }

    /// Answers the requests of other nodes.
    pub(crate) fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let disconnects = Arc::clone(self);
        handlers.serve(move |_, selector: SocketSelector| {
            disconnects.close_here(selector);
            ready(())
        });
    }

    /// Closes sockets on all nodes. The deadline applies to each node.
    pub(crate) async fn close_everywhere(&self, selector: SocketSelector, deadline: Duration) -> Vec<NodeAnswer<()>> {
        self.close_here(selector.clone());
        self.peers.ask_all(&selector, Box::pin(ready(())), deadline).await
    }

    /// Closes sockets on the node with this name. `None` if there is no such node.
    pub(crate) async fn close_on(
        &self,
        name: &str,
        selector: SocketSelector,
        deadline: Duration,
    ) -> Option<Result<(), CallError>> {
        let node = find_node(&self.peers, name)?;
        if node != *self.peers.local() {
            return Some(self.peers.ask(&node, &selector, deadline).await);
        }
        self.close_here(selector);
        Some(Ok(()))
    }

    fn close_here(&self, selector: SocketSelector) {
        (self.close_sessions)(&selector);
        // There may be no such sockets.
        let _ = self.selected.send(selector.clone());
        let selects: Box<dyn Fn(&SocketInfo) -> bool + Send + Sync> = match selector {
            SocketSelector::User(user) => Box::new(move |socket| socket.user.as_deref() == Some(&user)),
            SocketSelector::Number(socket) => {
                self.workers.disconnect(socket);
                return;
            }
            SocketSelector::Id(id) => Box::new(move |socket| socket.id.as_deref() == Some(&id)),
        };
        self.workers.close_where(selects, CloseReason::Disconnected);
    }
}

impl fmt::Debug for Disconnects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disconnects").finish_non_exhaustive()
    }
}
