//! Reads from another cluster, for a node that owns no symbols.

use std::fmt::Debug;

use futures_util::future::BoxFuture;
use tickwire_history::charts::{BarHistory, wire::ReadBars};
use tickwire_pubsub::requests::CallError;

use crate::aggregates::{DerivedAnswer, wire::ReadDerived};

/// The bars, statistics and rankings of the cluster whose prices are in the market's
/// [`Upstream`](tickwire_market::Upstream).
pub trait UpstreamReads: Debug + Send + Sync {
    /// The newest bars in a range of time.
    fn bar_history(&self, request: ReadBars) -> BoxFuture<'_, Result<BarHistory, CallError>>;

    /// The result has an entry for each query, which is `None` if its answer is not known.
    fn derived<'a>(&'a self, request: &'a ReadDerived) -> BoxFuture<'a, Vec<Option<DerivedAnswer>>>;
}
