//! A node that has an old copy of a history must not bring back what the home has given up.

use std::{sync::Arc, time::Duration};

use tickwire_pubsub::Payload;
use tickwire_rooms::{Host as _, Retention, RoomBounds, RoomMessage};

use super::{
    node::{Node, NodeSettings},
    scenarios::simulate,
    world::{Setup, World},
};

const HISTORY: usize = 20;

/// A room without clients and with one message, of which another node has a copy.
struct RoomWithCopy {
    world: Arc<World>,
    home: Arc<Node>,
    other: Arc<Node>,
}

impl RoomWithCopy {
    /// `age` is the time since the message was sent.
    async fn new(age: Duration) -> Self {
        let settings = NodeSettings { bounds: RoomBounds::default(), has_relays: false };
        let setup = Setup { nodes: 2, settings, history: HISTORY, binary_percent: 0, has_residents: false, movers: 0 };
        let world = World::start(0, setup).await;
        let home = world.home();
        let other = world.open_nodes().into_iter().find(|node| node.id != home.id).unwrap();
        let room = Self { world, home, other };
        room.publish(1).await;
        let mut copy = room.home.rooms.recent(HISTORY, &room.world.ordered).await;
        copy[0].ts -= i64::try_from(age.as_micros()).unwrap();
        let retention = Retention { history: HISTORY, history_keep: Duration::MAX };
        room.other.rooms.restore(vec![(room.world.ordered.clone(), copy)], |_| Some(retention), room.other.host.now());
        room
    }

    async fn publish(&self, bytes: usize) {
        let message = RoomMessage { event: "said".into(), payload: Payload::Json("1".repeat(bytes).into()) };
        let sent = self.home.rooms.publish(HISTORY, &self.world.ordered, message, None, self.home.host.now());
        assert_eq!(sent.wait().await, Ok(()));
    }

    /// The number of messages that the home has after it has asked the other node.
    async fn completed(&self) -> usize {
        self.world.cut(&self.home.id, &self.other.id);
        self.world.link(&self.home.id, 1..2).await;
        self.world.sleep(20..21).await;
        self.home.rooms.recent(HISTORY, &self.world.ordered).await.len()
    }

    /// Whether the home keeps the history with this `history_keep`.
    async fn is_kept(&self, minutes: u64) -> bool {
        self.world.sleep(20..21).await;
        self.home.rooms.sweep(self.home.host.now().instant, |_| Some(Duration::from_mins(minutes)));
        self.home.rooms.memory() > 0
    }
}

#[test]
fn old_copy_of_a_room_leaves_no_gap() {
    simulate(async {
        let room = RoomWithCopy::new(Duration::ZERO).await;
        assert_eq!(room.completed().await, 1);
        room.publish(600_000).await;
        assert_eq!(room.completed().await, 0, "the history keeps neither the large message nor those before it");
    });
}

#[test]
fn copy_of_a_room_keeps_its_age() {
    simulate(async {
        let room = RoomWithCopy::new(Duration::from_mins(20)).await;
        assert!(!room.is_kept(0).await);
        assert_eq!(room.completed().await, 1);
        assert!(room.is_kept(25).await);
        assert!(!room.is_kept(15).await);
    });
}
