//! Keeps zero and negative prices away from nodes and edge nodes up to 0.6.0, which cannot read them.
//!
//! Such prices are refused while an older reader is linked. From the first one on, older readers are refused instead.
//! Each node tells its peers of both facts.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tickwire_faults::mutated;
use tickwire_pubsub::NodeId;
use tickwire_quotes::{
    PriceRange,
    internal::{BatchParts, Indexed},
};
use tokio_util::sync::CancellationToken;

use super::{Market, Submitter, first_claims::is_joining};
use crate::{
    Rejected, Rejection, SignMutation, Symbol,
    ownership::wire::{SignReport, encode_sign_report},
};

#[derive(Debug, Default)]
pub(super) struct Signs {
    /// Cancelled once the cluster has had a signed price.
    used: CancellationToken,
    /// Its lock also keeps the order of the reports to peers.
    older_edges: Mutex<OlderEdges>,
}

/// The names of linked edge nodes that cannot read signs.
#[derive(Debug, Default)]
struct OlderEdges {
    /// One for each link to this node.
    own: Vec<String>,
    of_peers: BTreeMap<NodeId, String>,
}

/// The link of an older edge node. While it exists, the cluster refuses signed prices.
#[derive(Debug)]
pub struct OlderEdge {
    market: Market,
    name: String,
}

impl OlderEdge {
    /// Resolves if the link must end, because another node has taken a signed price before it knew of the link.
    pub async fn excluded(&self) {
        self.market.0.signs.used.cancelled().await;
    }
}

impl Drop for OlderEdge {
    fn drop(&mut self) {
        let mut edges = self.market.0.signs.older_edges.lock();
        if let Some(place) = edges.own.iter().position(|name| *name == self.name) {
            edges.own.remove(place);
        }
        self.market.report_signs(&edges, &self.market.0.publisher.peers.nodes());
    }
}

impl Market {
    /// Whether the cluster has had a price that is zero or negative.
    #[must_use]
    pub fn has_signs(&self) -> bool {
        self.0.signs.used.is_cancelled()
    }

    /// Call it before such a price is taken.
    ///
    /// # Errors
    /// If a node or an edge node could not read it.
    pub fn allow_signs(&self) -> Result<(), Rejection> {
        if !self.has_signs() {
            self.check_sign_readers()?;
            self.note_signs();
        }
        Ok(())
    }

    /// Notes that a store or a peer has such prices, and shuts older readers out.
    pub fn note_signs(&self) {
        let edges = self.0.signs.older_edges.lock();
        if self.has_signs() {
            return;
        }

        tracing::info!("the cluster has zero or negative prices, so nodes and edge nodes up to 0.6.0 are refused");
        self.0.publisher.peers.require_signs();
        self.0.signs.used.cancel();
        self.report_signs(&edges, &self.0.publisher.peers.nodes());
    }

    /// Registers the link of an edge node that cannot read signs. `None` if it must be refused.
    #[must_use]
    pub fn admit_older_edge(&self, name: &str) -> Option<OlderEdge> {
        let mut edges = self.0.signs.older_edges.lock();
        if self.has_signs() {
            return None;
        }

        edges.own.push(name.to_owned());
        self.report_signs(&edges, &self.0.publisher.peers.nodes());
        Some(OlderEdge { market: self.clone(), name: name.to_owned() })
    }

    /// Rejects the records with signed prices that the cluster cannot take.
    #[inline]
    pub(super) fn reject_signs(&self, batch: &mut BatchParts, submitter: Submitter) {
        if batch.quotes.iter().any(|record| record.quote.has_sign()) {
            self.check_signed_records(batch, submitter);
        }
    }

    #[inline(never)]
    fn check_signed_records(&self, batch: &mut BatchParts, submitter: Submitter) {
        let BatchParts { quotes, rejected, notices, .. } = batch;
        let mut allowed = None;
        let mut check = |symbol: &Symbol| {
            // The original of a delayed copy has been checked.
            let range = self.field_names().signed().range_of(symbol.as_str());
            if range == PriceRange::Positive && submitter != Submitter::TickLog {
                return Err(PriceRange::refusal(symbol));
            }
            allowed.get_or_insert_with(|| self.allow_signs()).clone()
        };

        quotes.retain(|Indexed { index, quote }| {
            let checked = if quote.has_sign() { check(quote.symbol()) } else { Ok(()) };
            let Err(rejection) = checked else { return true };
            rejected.push(Rejected { index: *index, rejection });
            notices.extend(quote.refusal().map(|quote| Indexed { index: *index, quote }));
            false
        });
    }

    /// Like [`allow_signs`](Self::allow_signs), but changes nothing.
    ///
    /// # Errors
    /// The same.
    pub fn check_sign_readers(&self) -> Result<(), Rejection> {
        if self.has_signs() {
            return Ok(());
        }

        let view = self.0.members.view();
        if is_joining(&view) {
            return Err(unsupported("the node does not know its peers yet", true));
        }

        for node in view.members().iter().map(|member| &member.node).filter(|node| *node != view.local()) {
            match self.0.publisher.peers.reads_signs(node) {
                Some(true) => {}
                Some(false) => return Err(unsupported(&format!("node {} is too old; upgrade it", node.name), false)),
                None => return Err(unsupported(&format!("node {} has no link to tell its version", node.name), true)),
            }
        }

        let edges = self.0.signs.older_edges.lock();
        let of_peers = edges.of_peers.values().filter(|_| !mutated(SignMutation::EdgesOfPeersIgnored));
        match edges.own.iter().chain(of_peers).next() {
            Some(name) => Err(unsupported(&format!("edge node {name} is too old; upgrade it"), false)),
            None => Ok(()),
        }
    }

    /// Tells a newly linked peer what it cannot assume.
    pub(super) fn introduce_signs(&self, peer: &NodeId) {
        let edges = self.0.signs.older_edges.lock();
        if (self.has_signs() && !mutated(SignMutation::NewPeerUntold)) || !edges.own.is_empty() {
            self.report_signs(&edges, std::slice::from_ref(peer));
        }
    }

    fn report_signs(&self, edges: &OlderEdges, peers: &[NodeId]) {
        let report =
            encode_sign_report(SignReport { is_used: self.has_signs(), older_edge: edges.own.first().cloned() });
        let publisher = &self.0.publisher;
        for peer in peers.iter().filter(|peer| publisher.peers.reads_signs(peer) == Some(true)) {
            publisher.send_claims(peer, report.clone());
        }
    }

    /// Takes the report of a peer. One without a link has the default report.
    pub(super) fn apply_sign_report(&self, peer: &NodeId, SignReport { is_used, older_edge }: SignReport) {
        if is_used {
            self.note_signs();
        }

        let of_peers = &mut self.0.signs.older_edges.lock().of_peers;
        match older_edge {
            Some(name) => of_peers.insert(peer.clone(), name),
            None => of_peers.remove(peer),
        };
    }
}

fn unsupported(reason: &str, retryable: bool) -> Rejection {
    let message = format!("zero and negative prices need version 0.7.0 on all nodes and edge nodes, but {reason}");
    Rejection::Remote { code: "signed_unsupported".to_owned(), message, retryable }
}
