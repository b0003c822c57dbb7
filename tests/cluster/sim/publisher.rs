//! Publishes rising numbers as the bids of one symbol, through any node that accepts them.

use std::{sync::Arc, time::Duration};

use tickwire_market::{Batch, PublisherMark, Quote, QuoteFields, Symbol};
use tokio::task::JoinSet;

use crate::world::{Nodes, Shared};

/// Publishes through these nodes until the end of the run. Sometimes several quotes are sent to one node without waiting, and the node must keep
/// their order.
pub(crate) async fn publish(shared: Arc<Shared>, symbol: Symbol, seed: u64, nodes: Nodes) {
    let mut random = fastrand::Rng::with_seed(seed);
    let (mut number, mut pending, mut newest) = (0, JoinSet::new(), 0);
    let has_id = random.bool();
    while !shared.has_stopped_publishing() {
        tokio::time::sleep(Duration::from_micros(random.u64(2_000..100_000))).await;
        let Some(node) = shared.entrance().or_else(|| shared.random_node(&nodes, &mut random)) else { continue };
        if newest > 0 && random.u8(..6) == 0 {
            // The publisher did not get the answer to its last quote and repeats it at another node.
            node.market.ingest(Batch::from(vec![identified(&symbol, newest, has_id)])).await;
            continue;
        }
        let quotes = if random.u8(..12) == 0 { 12 } else { 1 };
        for _ in 0..quotes {
            number += 1;
            let (number, answer) = (number, node.market.offer(Batch::from(vec![identified(&symbol, number, has_id)])));
            pending.spawn(async move { (number, answer.wait().await) });
            tokio::time::sleep(Duration::from_micros(random.u64(..3_000))).await;
        }
        // All answers must arrive before the publisher uses another node. Otherwise the order of its quotes would be undefined.
        while let Some(answered) = pending.join_next().await {
            let (number, report) = answered.unwrap();
            if report.accepted == 1 {
                newest = number.max(newest);
                shared.acknowledge(&symbol, number, &node.id);
            } else {
                assert!(report.rejected[0].rejection.retryable(), "{symbol} {number}: {:?}", report.rejected);
            }
        }
    }
}

/// A quote with this number as its bid and time.
pub(crate) fn quote(symbol: &Symbol, number: u64) -> Quote {
    Quote::new(fields(symbol, number)).unwrap()
}

/// The same quote with an id, or with the publisher's sequence number, so that a repetition is detected.
fn identified(symbol: &Symbol, number: u64, has_id: bool) -> Quote {
    let mut fields = fields(symbol, number);
    if has_id {
        fields.id = Some(number.to_string().into());
    } else {
        fields.mark = Some(PublisherMark { publisher: "p".into(), pseq: number });
    }
    Quote::new(fields).unwrap()
}

fn fields(symbol: &Symbol, number: u64) -> QuoteFields {
    let mut fields = QuoteFields::new(symbol.clone());
    fields.bid = Some(number.to_string().parse().unwrap());
    fields.ts = Some(i64::try_from(number).unwrap());
    fields
}
