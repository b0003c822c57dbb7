//! Selects the symbols that one node of a cluster owns.

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use tickwire_pubsub::{Member, MemberState, NodeId, View};

use crate::{
    BenchError,
    adapter::{DueQuote, MessageContext, PublishOutcome, Publisher, PublisherOptions, ServerAdapter},
    admin, payload,
};

/// Number of symbols to check. A node that owns too few of them is not ready.
const NUMBERS: usize = 100_000;

/// The numbers in the names of the selected symbols. During the run these symbols are numbered 0, 1, 2…
#[derive(Debug)]
pub(crate) struct OwnedSymbols(Vec<usize>);

impl OwnedSymbols {
    /// The first `symbols` symbols that the node with this admin port should own.
    pub(crate) async fn find(admin: &str, key: Option<&str>, symbols: usize) -> Result<Self, BenchError> {
        let refused = |problem: String| BenchError::Refused { address: admin.to_owned(), problem };
        let view = fetch_cluster(admin, key).await.map_err(|error| refused(error.without_url().to_string()))?;
        let view = parse_view(&view).ok_or_else(|| refused("the response has no cluster members".to_owned()))?;
        let is_owned = |number: &usize| view.preferred_owner(&payload::name(*number)) == Some(view.local());
        let numbers: Vec<_> = (0..NUMBERS).filter(is_owned).take(symbols).collect();
        if numbers.len() < symbols {
            return Err(refused(format!("the node owns only {} of {NUMBERS} symbols", numbers.len())));
        }
        Ok(Self(numbers))
    }

    /// A target with the same node that uses only these symbols.
    pub(crate) fn at(self: &Arc<Self>, node: Arc<dyn ServerAdapter>) -> SymbolSubset {
        SymbolSubset { node, owned: Arc::clone(self) }
    }
}

async fn fetch_cluster(admin: &str, key: Option<&str>) -> Result<serde_json::Value, reqwest::Error> {
    let client = admin::http_client(admin)?;
    let request = client.get(format!("{admin}/cluster")).bearer_auth(key.unwrap_or_default());
    let text = request.send().await?.error_for_status()?.text().await?;
    Ok(serde_json::from_str(&text).unwrap_or_default())
}

/// Parses the response of `GET /cluster`. The preferred owner of a symbol depends only on the names and states of the nodes.
fn parse_view(response: &serde_json::Value) -> Option<View> {
    let member = |member: &serde_json::Value| {
        let state = if member["state"] == "ready" { MemberState::Ready } else { MemberState::Joining };
        Some(Member { node: NodeId::new(member["node"].as_str()?, 0), state, zone: "".into(), linked: true })
    };
    let members: Option<Vec<_>> = response["members"].as_array()?.iter().map(member).collect();
    Some(View::new(NodeId::new(response["node"].as_str()?, 0), members?))
}

/// A node with a selection of its symbols.
#[derive(Debug)]
pub(crate) struct SymbolSubset {
    node: Arc<dyn ServerAdapter>,
    owned: Arc<OwnedSymbols>,
}

impl ServerAdapter for SymbolSubset {
    fn address(&self) -> SocketAddr {
        self.node.address()
    }

    fn upgrade(&self) -> Vec<u8> {
        self.node.upgrade()
    }

    fn subscribe(&self, symbols: &mut dyn Iterator<Item = usize>, out: &mut Vec<u8>) {
        self.node.subscribe(&mut symbols.map(|symbol| self.owned.0[symbol]), out);
    }

    fn message(&self, payload: &[u8], context: &mut MessageContext<'_>) {
        let MessageContext { topics, layout, socket, now_us, tally, carry, outgoing, answered, .. } = context;
        let (layout, socket, now_us) = (*layout, *socket, *now_us);
        let numbers = Some(self.owned.0.as_slice());
        let mut context = MessageContext { topics, layout, numbers, socket, now_us, tally, carry, outgoing, answered };
        self.node.message(payload, &mut context);
    }

    fn heartbeat(&self, out: &mut Vec<u8>) {
        self.node.heartbeat(out);
    }

    fn publisher(&self, options: &PublisherOptions) -> Result<Box<dyn Publisher>, BenchError> {
        let (publisher, owned) = (self.node.publisher(options)?, Arc::clone(&self.owned));
        Ok(Box::new(SubsetPublisher { publisher, owned, batch: Vec::new() }))
    }
}

struct SubsetPublisher {
    publisher: Box<dyn Publisher>,
    owned: Arc<OwnedSymbols>,
    batch: Vec<DueQuote>,
}

impl Publisher for SubsetPublisher {
    fn send(&mut self, batch: &[DueQuote]) -> Result<(), BenchError> {
        self.batch.clear();
        self.batch.extend(batch.iter().map(|due| DueQuote { symbol: self.owned.0[due.symbol], ..*due }));
        self.publisher.send(&self.batch)
    }

    fn wait_until(&mut self, time: Instant) -> Result<(), BenchError> {
        self.publisher.wait_until(time)
    }

    fn finish(self: Box<Self>, timeout: Duration) -> Result<PublishOutcome, BenchError> {
        self.publisher.finish(timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_symbol_has_one_owner() {
        let view = |node: &str| {
            let members = ["a", "b"].map(|node| serde_json::json!({"node": node, "state": "ready"}));
            parse_view(&serde_json::json!({"node": node, "members": members})).unwrap()
        };
        let [a, b] = ["a", "b"].map(view);
        for number in 0..100 {
            let is_home = [&a, &b].map(|view| view.preferred_owner(&payload::name(number)) == Some(view.local()));
            assert_ne!(is_home[0], is_home[1]);
        }
        assert!(parse_view(&serde_json::json!({})).is_none());
    }
}
