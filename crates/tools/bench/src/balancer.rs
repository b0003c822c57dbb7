//! Sends batches to the nodes of a cluster in turn, like a load balancer.

use std::{net::SocketAddr, time::Duration};

use crate::{
    BenchError,
    adapter::{DueQuote, PublishOutcome, Publisher, PublisherOptions, ServerAdapter},
    publisher::ACK_TIMEOUT,
};

/// A publisher with a connection to each node.
///
/// A batch waits until the earlier quotes of its symbols are acknowledged. Otherwise it could overtake them, and they would be rejected for their `ts`.
pub(crate) struct Balancer {
    nodes: Vec<Node>,
    rotation: Rotation,
    /// For each symbol: the batch with its newest quote.
    newest: Vec<SentBatch>,
}

struct Node {
    publisher: Box<dyn Publisher>,
    /// The number of batches that were sent.
    sent: usize,
    /// The number of batches that are known to be acknowledged.
    acknowledged: usize,
}

#[derive(Debug, Clone, Copy, Default)]
struct SentBatch {
    node: usize,
    /// Its number at that node, from 1.
    number: usize,
}

impl Balancer {
    /// Connects to the node of the adapter and to the further ones.
    pub(crate) fn connect(
        adapter: &dyn ServerAdapter,
        further: &[SocketAddr],
        options: &PublisherOptions,
        symbols: usize,
    ) -> Result<Self, BenchError> {
        let options = PublisherOptions { acknowledged: true, ..*options };
        let mut publishers = vec![adapter.publisher(&options)?];
        for address in further {
            publishers.push(adapter.publisher_at(*address, &options)?);
        }
        let nodes = publishers.into_iter().map(|publisher| Node { publisher, sent: 0, acknowledged: 0 }).collect();
        Ok(Self { nodes, rotation: Rotation::default(), newest: vec![SentBatch::default(); symbols] })
    }
}

impl Publisher for Balancer {
    fn send(&mut self, batch: &[DueQuote]) -> Result<(), BenchError> {
        let Some(first) = batch.first() else { return Ok(()) };
        let node = self.rotation.turn(first.seq) % self.nodes.len();
        let number = self.nodes[node].sent + 1;
        for due in batch {
            let earlier = std::mem::replace(&mut self.newest[due.symbol], SentBatch { node, number });
            if earlier.node != node {
                self.nodes[earlier.node].wait_for_batch(earlier.number)?;
            }
        }
        self.nodes[node].sent = number;
        self.nodes[node].publisher.send(batch)
    }

    fn finish(self: Box<Self>, timeout: Duration) -> Result<PublishOutcome, BenchError> {
        // The times of the acknowledgements are left out, because a connection is only read at its turn.
        let mut sum = PublishOutcome::new();
        for node in self.nodes {
            let outcome = node.publisher.finish(timeout)?;
            sum.accepted += outcome.accepted;
            sum.rejected += outcome.rejected;
            sum.reason = sum.reason.or(outcome.reason);
        }
        Ok(sum)
    }
}

impl Node {
    fn wait_for_batch(&mut self, number: usize) -> Result<(), BenchError> {
        if number > self.acknowledged {
            self.publisher.wait_for_acks(self.sent - number, ACK_TIMEOUT)?;
            self.acknowledged = number;
        }
        Ok(())
    }
}

/// Counts turns. Each round through the symbols starts one node further, so no size of a batch ties a symbol to a node.
#[derive(Debug, Default)]
struct Rotation {
    seq: u64,
    rounds: usize,
    turn: usize,
}

impl Rotation {
    /// The turn of the next batch, whose first quote has this `seq`.
    fn turn(&mut self, seq: u64) -> usize {
        if seq != self.seq {
            self.seq = seq;
            self.rounds += 1;
            self.turn = self.rounds;
        }
        self.turn += 1;
        self.turn
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symbols_change_their_node_if_a_round_has_a_batch_for_each_node() {
        let mut rotation = Rotation::default();
        let nodes = [1, 1, 1, 2, 2, 2, 3, 3, 3].map(|seq| rotation.turn(seq) % 3);
        assert_eq!(nodes, [2, 0, 1, 0, 1, 2, 1, 2, 0]);
    }
}
