//! Where the quotes of clients and feeds enter the market.

use http::HeaderMap;
use tickwire_auth::Principal;
use tickwire_market::{Batch, IngestReport, Market};
use tickwire_runtime::traces::{TracedRequest, Traces};
use tracing::Instrument as _;

/// How many rejections a response lists. The rest is only counted.
pub(super) const REJECTIONS_MAX: usize = 1_000;

/// [Offers](offer) quotes in the name of a client that may publish. The headers can ask for a trace.
pub(super) fn publish(
    market: &Market,
    traces: Option<&Traces>,
    client: &Principal,
    headers: &HeaderMap,
    mut batch: Batch,
) -> impl Future<Output = IngestReport> + use<> {
    if let Some(name) = client.name() {
        batch = batch.published_by(name);
    }
    offer(market, batch, traces.and_then(|traces| traces.request("publish", headers, client)))
}

/// Publishes quotes. If their request is traced, so is the way of the first one.
///
/// The quotes are offered at once, in the order of the calls. The future only waits for their owners.
pub(super) fn offer(
    market: &Market,
    batch: Batch,
    traced: Option<TracedRequest>,
) -> impl Future<Output = IngestReport> + use<> {
    let quotes = batch.len();
    let answer = match &traced {
        Some(traced) => traced.log().in_scope(|| market.offer_from_client(batch.traced(traced.cause()))),
        None => market.offer_from_client(batch),
    };
    async move {
        let Some(traced) = traced else { return answer.wait().await };
        let report = answer.wait().instrument(traced.log()).await;
        traced.end(quotes, report.accepted);
        report
    }
}
