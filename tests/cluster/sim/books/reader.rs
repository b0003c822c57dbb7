//! A client that follows a book, and checks each view.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use tickwire_market::{BookFollower, StaleReason, Symbol, ViewShape};
use tokio::time::{Instant, sleep};

use super::venue;
use crate::world::{Nodes, Shared, World};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The step of the venue that a view shows, and why it is stale.
pub(super) type Shown = (u64, Option<StaleReason>);

/// All views that a client has got.
#[derive(Clone, Default)]
pub(super) struct Reader(Arc<Mutex<Vec<Shown>>>);

impl Reader {
    /// The client uses one of these nodes, and joins again when it ends.
    pub(super) fn start(world: &mut World, symbol: &Symbol, nodes: &[&'static str]) -> Self {
        let reader = Self::default();
        world.tasks.spawn(reader.clone().follow(
            Arc::clone(&world.shared),
            symbol.clone(),
            nodes.into(),
            world.random.fork(),
        ));
        reader
    }

    async fn follow(self, shared: Arc<Shared>, symbol: Symbol, nodes: Nodes, mut random: fastrand::Rng) {
        loop {
            sleep(POLL_INTERVAL).await;
            let Some(node) = shared.random_node(&nodes, &mut random) else { continue };
            let shape = ViewShape { depth: 20, step: None };
            let mut follower = BookFollower::new(symbol.clone(), shape, Instant::now().into_std());
            while !node.disconnected.is_cancelled() {
                let asked = Instant::now().into_std();
                let owner = node.market.owner_elsewhere(&symbol);
                let answer = node.market.read_books(owner.as_ref(), &[follower.query()]).await.remove(0);
                if follower.apply(answer, asked) {
                    let step = venue::step_of(&serde_json::from_slice(&follower.to_json()).unwrap());
                    self.0.lock().unwrap().push((step, follower.stale_reason()));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    pub(super) fn views(&self) -> Vec<Shown> {
        self.0.lock().unwrap().clone()
    }

    pub(super) fn last(&self) -> Shown {
        *self.0.lock().unwrap().last().unwrap()
    }
}
