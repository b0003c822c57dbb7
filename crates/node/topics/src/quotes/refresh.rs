//! Makes nodes read a symbol again from its owner.

use std::time::Duration;

use futures_util::{FutureExt as _, future::BoxFuture};
use serde::Deserialize as _;
use tickwire_market::{LatestError, Market, Symbol};
use tickwire_pubsub::{Stamp, requests::NodeAnswer};

use super::{Quotes, wire::Refresh};

/// The stream position of a symbol on a node before and after a refresh.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Refreshed {
    pub before: Option<StreamPosition>,
    pub after: Option<StreamPosition>,
    /// A stable code.
    pub error: Option<String>,
}

/// A position in the updates of a symbol, as clients see it.
#[derive(Debug, Clone, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
pub struct StreamPosition {
    pub epoch: String,
    pub seq: u64,
}

impl Quotes {
    /// Refreshes a symbol on all nodes. The deadline applies to each node.
    pub async fn refresh_everywhere(&self, symbol: &Symbol, deadline: Duration) -> Vec<NodeAnswer<Refreshed>> {
        self.peers.ask_all(&Refresh(symbol.clone()), self.refresh_here(symbol.clone()), deadline).await
    }

    pub(super) fn refresh_here(&self, symbol: Symbol) -> BoxFuture<'static, Refreshed> {
        let market = self.market.clone();
        async move { refresh(&market, &symbol).await }.boxed()
    }
}

/// Gets missing updates of a symbol from its owner. A node without subscribers of the symbol stores nothing, and
/// reports the position that the owner has.
async fn refresh(market: &Market, symbol: &Symbol) -> Refreshed {
    let position = |stamp: Stamp| StreamPosition { epoch: stamp.epoch.tag().as_str().to_owned(), seq: stamp.seq };
    let (before, after) = market.refresh(symbol).await;
    let before = before.map(position);
    let after = after.map(position);
    let error = match market.latest(symbol).wait().await {
        Ok(latest) => {
            let of_owner =
                || StreamPosition::deserialize(&mut serde_json::Deserializer::from_slice(&latest.quote)).ok();
            return Refreshed { before, after: after.or_else(of_owner), error: None };
        }
        Err(LatestError::UnknownSymbol) => "unknown_symbol",
        Err(LatestError::OwnerUnreachable) => "owner_unreachable",
    };
    Refreshed { before, after, error: Some(error.to_owned()) }
}
