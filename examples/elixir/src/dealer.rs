//! A dealer's channel, in which each client sees something else: its own prices, and the names only in the deals of its own firm.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value;
use tickwire::{App, AsyncChannel, Client, Decimal, Error, Event, Joined, Payload, Quote, Reply, json};

/// The claims of a customer's token.
#[derive(Deserialize)]
struct Customer {
    firm: String,
    symbols: Vec<String>,
    markup: Decimal,
}

#[derive(Deserialize)]
struct Request {
    symbol: String,
}

#[derive(Deserialize)]
struct Snapshot {
    quote: Option<Quote>,
    status: Option<String>,
}

async fn join(_: Arc<()>, client: Client, _params: Payload) -> Result<Joined, Error> {
    let customer: Customer =
        serde_json::from_value(client.claims()).map_err(|_| Error::refused("only for customers"))?;
    client.track(&customer.firm, json!({"role": "customer"})).await?;
    Ok(Joined::new_async(customer))
}

impl Customer {
    fn show(&self, quote: Option<Quote>, client: &Client) -> Result<(), Error> {
        let Some(Quote { symbol, bid: Some(bid), ask: Some(ask), .. }) = quote else { return Ok(()) };
        client.push("price", json!({"symbol": symbol, "bid": bid - self.markup, "ask": ask + self.markup}))
    }
}

impl AsyncChannel for Customer {
    const INTERCEPT: &[&str] = &["deal"];

    async fn handle_in(&mut self, event: &str, payload: &Payload, client: &Client) -> Result<Reply, Error> {
        let Request { symbol } = payload.parse()?;
        match event {
            _ if !self.symbols.contains(&symbol) => return Err(Error::refused("not your symbol")),
            "watch" => {
                let snapshot: Snapshot = client.subscribe(&format!("ticker:{symbol}")).await?.parse()?;
                client.push("status", json!({"topic": format!("ticker:{symbol}"), "state": snapshot.status}))?;
                self.show(snapshot.quote, client)?;
            }
            "unwatch" => client.unsubscribe(&format!("ticker:{symbol}")),
            "buy" => client.broadcast("deal", json!({"symbol": symbol, "firm": self.firm, "user": client.user()}))?,
            _ => return Err(Error::refused("unknown event")),
        }
        Ok(Reply::ok(json!({})))
    }

    async fn handle_info(&mut self, event: &Event, client: &Client) -> Result<(), Error> {
        if matches!(event.name(), "status" | "snapshot") {
            let payload: Value = event.payload().parse()?;
            let state = payload.get("state").or(payload.get("status"));
            client.push("status", json!({"topic": event.topic(), "state": state}))?;
        }
        self.show(event.quote()?, client)
    }

    async fn handle_out(&mut self, event: &Event, client: &Client) -> Result<(), Error> {
        let deal: Value = event.payload().parse()?;
        client.push("deal", if deal["firm"] == self.firm { deal } else { json!({"symbol": deal["symbol"]}) })
    }
}

/// The program.
pub fn app() -> App<()> {
    App::new(async |_node| Ok(())).channel("dealer", join)
}
