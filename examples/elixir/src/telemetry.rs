//! Measures each request with a histogram, a counter and a span, and reports unknown symbols as events.

use std::{sync::Arc, time::Instant};

use serde::Deserialize;
use tickwire::{App, AsyncChannel, Client, Counter, Error, Histogram, Joined, Node, Payload, Reply};

/// The value of one node.
pub struct Prices {
    node: Node,
    requests: Counter,
    durations: Histogram,
}

#[derive(Deserialize)]
struct Request {
    symbol: String,
}

struct Asker(Arc<Prices>);

impl AsyncChannel for Asker {
    async fn handle_in(&mut self, _event: &str, payload: &Payload, _client: &Client) -> Result<Reply, Error> {
        look_up(&self.0, payload.parse()?).await
    }
}

async fn look_up(prices: &Prices, Request { symbol }: Request) -> Result<Reply, Error> {
    let began = Instant::now();
    let quote = prices.node.span("look up", prices.node.latest(&symbol)).await?;
    prices.durations.record(began.elapsed().as_secs_f64());
    prices.requests.label("found", quote.is_some().to_string()).add(1);
    quote.map(Reply::ok).ok_or_else(|| {
        tracing::debug!(symbol, "no quote");
        prices.node.event("price_unknown", &symbol);
        Error::refused("unknown symbol")
    })
}

async fn create(node: Node) -> Result<Prices, Error> {
    let requests = node.counter("prices_requests_total");
    let durations = node.histogram("prices_request_seconds");
    Ok(Prices { node, requests, durations })
}

/// The program.
pub fn app() -> App<Prices> {
    App::new(create).channel("prices", async |prices, _, _| Ok(Joined::new_async(Asker(prices))))
}
