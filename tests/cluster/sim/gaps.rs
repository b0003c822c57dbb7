//! A node repairs a gap in the updates of another one.

use std::sync::{Arc, Mutex};

use tickwire_market::{Batch, JoinRequest, State};
use tickwire_pubsub::{Broadcast, Class, Lane, Role, Sink};

use crate::{any_seed::try_all, attraction::two_nodes, publisher::quote, world::World};

#[derive(Debug)]
struct ShownState(Mutex<State>);

impl Sink for ShownState {
    fn deliver(&self, messages: &[Arc<Broadcast>]) {
        if let Some(status) = messages.iter().rfind(|message| message.class == Class::Latest(Role::Status)) {
            *self.0.lock().unwrap() = if status.is_stale_status() { State::Stale } else { State::Ok };
        }
    }
}

/// The update that ends a silence is lost together with its status. The next update reveals the gap.
pub(crate) fn status_lost_with_its_update(seed: u64) -> u64 {
    World::run(4 * seed, async |world| {
        let [follower, owner] = two_nodes(world).await;
        let symbol = World::symbols().into_iter().find(|it| owner.market.owner_elsewhere(it).is_none()).unwrap();
        let publish = |number| owner.market.ingest(Batch::from(vec![quote(&symbol, number)]));
        publish(1).await;
        let shown = Arc::new(ShownState(Mutex::new(State::Ok)));
        let _subscription = follower.pubsub.subscribe(&symbol.ticker_topic(), follower.pubsub.attach(shown.clone()));
        let join = JoinRequest { symbol: symbol.clone(), since: None, merge_missed: false };
        follower.market.join(join).wait().await.unwrap();
        tokio::time::sleep(owner.market.config().stale_after * 2).await;
        assert_eq!(*shown.0.lock().unwrap(), State::Stale);
        for (number, is_lossy) in [(2, true), (3, false)] {
            world.network.set_lossy(&owner.id, &follower.id, Lane::Publish, is_lossy);
            publish(number).await;
        }
        world.advance(500..501).await;
        assert_eq!(*shown.0.lock().unwrap(), State::Ok, "the follower shows the wrong state");
    })
}

#[test]
fn any_seed_repaired_gap_includes_its_status() {
    try_all(status_lost_with_its_update);
}
