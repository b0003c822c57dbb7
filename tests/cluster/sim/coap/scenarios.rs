//! Runs in which the seed decides the store, the faults, and the actions of the clients.

use std::{collections::BTreeSet, pin::pin, sync::Arc, time::Duration};

use futures_util::future::{join3, select};
use tickwire_coap::packet::Code;
use tokio::time::sleep;

use super::{client::Client, cluster::Cluster, paths::LATE_MS};
use crate::broker::{ledger::Run, world::NODES};

const FILTERS: [&str; 3] = ["hall/#", "door", "camera/large"];
const TOPICS: [&str; 5] = ["hall/a", "hall/b", "hall/large", "door", "camera/large"];

/// How the nodes of a run end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    Drain,
    Crash,
}

/// Nodes are drained and started again.
pub(super) fn drains(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| exchange_messages(cluster, Ending::Drain).await)
}

/// Nodes crash and are started again.
pub(super) fn crashes(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| exchange_messages(cluster, Ending::Crash).await)
}

async fn exchange_messages(cluster: &mut Cluster<'_>, ending: Ending) {
    let run = Arc::clone(&cluster.run);
    let reader = cluster.client("reader", run.index(NODES)).await;
    let writer = cluster.client("writer", run.index(NODES)).await;
    observe_all(&reader).await;
    cluster.paths.set_faults(run.number(0..16));
    let clients = [&reader, &writer];
    select(
        pin!(end_nodes(cluster, ending)),
        pin!(join3(write(&run, &writer), read(&run, &reader), roam(&run, clients))),
    )
    .await;
    cluster.paths.set_faults(0);
    reader.state().is_deaf = false;
    cluster.wait(LATE_MS).await;
    // A download from a former holder keeps the reader deaf until it gives up.
    while reader.state().is_fetching {
        cluster.wait(100).await;
    }
    cluster.wait(6_000).await;
    observe_all(&reader).await;
    if ending == Ending::Crash && cluster.world.setup.store.is_none() {
        // The session may be lost with its messages.
        writer.state().confirmed.clear();
    }
    for topic in TOPICS {
        writer.publish(topic).await;
    }
    check_arrival(cluster, &reader, &writer).await;
    if ending == Ending::Drain {
        check_order(&reader, &writer);
    }
    assert_eq!(cluster.holders(&reader).len(), 1, "one node lists the reader");
}

async fn observe_all(reader: &Client) {
    for filter in FILTERS {
        let code = reader.register(filter).await.map(|response| response.code);
        // If the last observation times out during this request, the node asks the client to try again in a second.
        if code == Some(Code::UNAVAILABLE) {
            sleep(Duration::from_secs(1)).await;
            reader.observe(filter).await;
        } else {
            assert_eq!(code, Some(Code::CONTENT), "reader cannot observe {filter}");
        }
    }
}

async fn end_nodes(cluster: &mut Cluster<'_>, ending: Ending) {
    for _ in 0..2 {
        cluster.run.pause(3_000..10_000).await;
        let node = cluster.run.index(NODES);
        match ending {
            Ending::Drain => cluster.stop(node).await,
            Ending::Crash => cluster.world.kill(node).await,
        }
        cluster.run.pause(1..5_000).await;
        cluster.start(node).await;
    }
    cluster.run.pause(0..3_000).await;
}

/// Each message follows the answer to the one before.
async fn write(run: &Run, writer: &Client) {
    loop {
        writer.try_to_publish(TOPICS[run.index(TOPICS.len())]).await;
        run.pause(0..if run.chance(50) { 10 } else { 1_000 }).await;
    }
}

async fn read(run: &Run, reader: &Client) {
    loop {
        match run.index(10) {
            0 => {
                reader.state().is_deaf = true;
                run.pause(0..12_000).await;
                reader.state().is_deaf = false;
            }
            1 => reader.state().observations.clear(),
            2..5 => {
                reader.probe().await;
            }
            _ => {
                reader.try_to_observe(FILTERS[run.index(FILTERS.len())]).await;
            }
        }
        run.pause(0..1_000).await;
    }
}

/// Clients get other addresses and nodes, also between the repeats of a request.
async fn roam(run: &Run, clients: [&Arc<Client>; 2]) {
    loop {
        run.pause(0..2_000).await;
        let client = clients[run.index(clients.len())];
        if run.chance(50) {
            client.change_address();
        }
        if run.chance(50) {
            client.at(run.index(NODES));
        }
    }
}

/// Each confirmed message arrives. A request for a block does not name its message, so a late first block can make a client ask for and acknowledge
/// the last block of the next one.
async fn check_arrival(cluster: &Cluster<'_>, reader: &Client, writer: &Client) {
    let missing = || {
        let reader = reader.state();
        let mut had = BTreeSet::from_iter(reader.numbers());
        had.extend(&reader.mixed_up);
        writer.state().confirmed.iter().map(|(_, number)| *number).filter(|it| !had.contains(it)).collect::<Vec<_>>()
    };
    // A download that has broken off holds up the next messages for 50 s.
    for _ in 0..200 {
        if missing().is_empty() {
            return;
        }
        cluster.wait(1_000).await;
    }
    panic!("the reader has not got the confirmed messages {:?}", missing());
}

/// The confirmed messages of a topic first arrive in their order. Any of them may arrive again.
fn check_order(reader: &Client, writer: &Client) {
    let mut unseen: BTreeSet<_> = writer.state().confirmed.iter().cloned().collect();
    let first: Vec<_> = reader.state().received.iter().filter(|message| unseen.remove(*message)).cloned().collect();
    for topic in TOPICS {
        let numbers: Vec<_> = first.iter().filter(|(its, _)| its == topic).map(|(_, number)| *number).collect();
        assert!(numbers.is_sorted(), "the messages of {topic} arrive as {numbers:?}");
    }
}
