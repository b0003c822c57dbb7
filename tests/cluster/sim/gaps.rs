//! A node repairs a gap in the updates of another one.

use std::sync::{Arc, Mutex};

use tickwire_market::{Batch, JoinRequest, State, Symbol};
use tickwire_pubsub::{Broadcast, Class, Lane, Role, Sink};

use crate::{any_seed::try_all, attraction::two_nodes, node::Node, publisher::quote, world::World};

#[derive(Debug)]
struct ShownState(Mutex<State>);

impl Sink for ShownState {
    fn deliver(&self, messages: &[Arc<Broadcast>]) {
        if let Some(status) = messages.iter().rfind(|message| message.class == Class::Latest(Role::Status)) {
            *self.0.lock().unwrap() = if status.is_stale_status() { State::Stale } else { State::Ok };
        }
    }
}

/// The update that ends a silence is lost together with its status. `reveal` gets the follower and the owner.
fn status_lost(seed: u64, reveal: impl AsyncFnOnce(&mut World, [&Node; 2], &Symbol)) -> u64 {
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

        world.network.set_lossy(&owner.id, &follower.id, Lane::Publish, true);
        publish(2).await;
        reveal(world, [&follower, &owner], &symbol).await;
        world.advance(500..501).await;
        assert_eq!(*shown.0.lock().unwrap(), State::Ok, "the follower shows the wrong state");
    })
}

/// The next update reveals the gap.
pub(crate) fn status_lost_with_its_update(seed: u64) -> u64 {
    status_lost(seed, async |world, [follower, owner], symbol| {
        world.network.set_lossy(&owner.id, &follower.id, Lane::Publish, false);
        owner.market.ingest(Batch::from(vec![quote(symbol, 3)])).await;
    })
}

/// The follower becomes the owner.
pub(crate) fn status_lost_before_a_handover(seed: u64) -> u64 {
    status_lost(seed, async |world, [_, owner], _| world.drain(&owner.id.name).await)
}

#[test]
fn any_seed_repaired_gap_includes_its_status() {
    try_all(status_lost_with_its_update);
}

#[test]
fn any_seed_new_owner_shows_the_status_that_it_has_missed() {
    try_all(status_lost_before_a_handover);
}
