//! What a market does only for peers of version 0.7.0. Delete this module when rolling upgrades from that version end.

use tickwire_pubsub::{Lane, NodeId, Part};

use super::Market;
use crate::{
    aggregator::commits::{Append, SentRun},
    ownership::wire::encode_replicas,
    trades::Keeper,
    wire::{encode_derived, is_derived_response},
};

impl Market {
    /// Such a node takes trades with one-way replicas. A lane keeps its order, so the response to an empty request
    /// after them confirms that they have arrived.
    pub(super) async fn append_to_last_release(
        &self,
        node: &NodeId,
        appends: &[Append],
        sent: &[SentRun],
    ) -> Vec<Option<u64>> {
        let publisher = &self.0.publisher;
        let replicas = encode_replicas(appends.iter().map(|append| &append.replica), publisher.clock.now());
        if publisher.send(node, Lane::Bulk, replicas).is_err() {
            return Vec::new();
        }

        let timeout = self.0.config.owner_timeout;
        let response = publisher.peers.request(node, Lane::Bulk, Part::Market, encode_derived(Vec::new()), timeout);
        if !response.await.is_ok_and(is_derived_response) {
            return Vec::new();
        }

        let keeper = Keeper::Node(node.clone());
        sent.iter().map(|run| self.shard(&run.symbol).lock().assumed_answer(&keeper, run)).collect()
    }
}
