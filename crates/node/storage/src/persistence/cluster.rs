//! Requests between nodes about their stores.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::BoxFuture};
use tickwire_pubsub::requests::{Handlers, NodeAnswer};

use super::{
    Persistence,
    wire::{AwaitSaved, ShareDirectories},
};

impl Persistence {
    /// Answers the requests of other nodes.
    pub fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let persistence = Arc::clone(self);
        handlers.serve(move |_, AwaitSaved { flush }| persistence.saved_here(flush));
        let persistence = Arc::clone(self);
        handlers.serve(move |_, request: ShareDirectories| Arc::clone(&persistence).answer_directories(request));
    }

    /// Waits until each node has all its earlier changes in its store. The deadline applies to each node.
    pub async fn saved_everywhere(self: &Arc<Self>, deadline: Duration) -> Vec<NodeAnswer<()>> {
        self.peers.ask_all(&AwaitSaved { flush: false }, self.saved_here(false), deadline).await
    }

    fn saved_here(self: &Arc<Self>, flush: bool) -> BoxFuture<'static, ()> {
        let persistence = Arc::clone(self);
        async move { if flush { persistence.flush().await } else { persistence.saved().await } }.boxed()
    }
}
