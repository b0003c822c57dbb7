//! The cost of presence: `cargo bench -p tickwire-presence`.
#![allow(clippy::unwrap_used, reason = "a benchmark fails by panicking")]

use std::sync::Arc;

use divan::{Bencher, black_box, counter::ItemsCount};
use serde_json::json;
use tickwire_presence::{Presence, PresenceConfig};
use tickwire_pubsub::{LoneNode, NodeId, PubSub, Topic};

#[global_allocator]
static ALLOCATIONS: divan::AllocProfiler = divan::AllocProfiler::system();

fn main() {
    divan::main();
}

fn presence() -> Presence {
    let node = Arc::new(LoneNode::new(NodeId::new("a", 1)));
    Presence::new(node.clone(), node.clone(), PubSub::new(node), PresenceConfig::default())
}

/// Users join and leave, on one topic or spread over many.
#[divan::bench(args = [1, 100, 100_000], sample_count = 5)]
fn track_100_000(bencher: Bencher<'_, '_>, topics: usize) {
    let topics: Vec<_> = (0..topics).map(|topic| Topic::new(&format!("room:{topic}")).unwrap()).collect();
    bencher.counter(ItemsCount::new(100_000_usize)).with_inputs(presence).bench_values(|presence| {
        let meta = json!({"device": "web", "online_at": 1_767_225_600});
        let track = |user: usize| presence.track(&topics[user % topics.len()], &format!("user:{user}"), &meta).unwrap();
        (0..100_000).map(track).collect::<Vec<_>>()
    });
}

#[divan::bench(sample_count = 20)]
fn list_100_000(bencher: Bencher<'_, '_>) {
    let (presence, topic) = (presence(), Topic::new("room:1").unwrap());
    let track = |user: usize| presence.track(&topic, &format!("user:{user}"), &json!({"device": "web"})).unwrap();
    let _guards: Vec<_> = (0..100_000).map(track).collect();
    bencher.bench_local(|| black_box(presence.roster(&topic)).to_state());
}

#[divan::bench]
fn count_of_100_000(bencher: Bencher<'_, '_>) {
    let (presence, topic) = (presence(), Topic::new("room:1").unwrap());
    let track = |user: usize| presence.track(&topic, &format!("user:{user}"), &json!({"device": "web"})).unwrap();
    let _guards: Vec<_> = (0..100_000).map(track).collect();
    bencher.bench_local(|| presence.count(black_box(&topic)));
}
