//! A quote channel: the join returns the newest quote, and `ping` gets a reply.

use std::sync::Arc;

use tickwire::{App, Channel, Client, Error, Joined, Node, Payload, Reply, json};

/// One client on `quote:SYMBOL`.
struct Ticker {
    node: Node,
    symbol: String,
    pings: u64,
}

async fn join(node: Arc<Node>, client: Client, _params: Payload) -> Result<Joined, Error> {
    let symbol = client.topic().trim_start_matches("quote:").to_owned();
    let quote = latest(&node, &symbol).await?;
    Ok(Joined::new(Ticker { node: Node::clone(&node), symbol, pings: 0 }).reply(quote))
}

impl Channel for Ticker {
    fn handle(&mut self, event: &str, _payload: &Payload, _client: &Client) -> Result<Reply, Error> {
        match event {
            "ping" => {
                self.pings += 1;
                Ok(Reply::ok(json!({"pong": self.pings})))
            }
            "latest" => {
                let node = self.node.clone();
                let symbol = self.symbol.clone();
                Ok(Reply::later(async move { latest(&node, &symbol).await.map(Reply::ok) }))
            }
            _ => Err(Error::refused("unknown event")),
        }
    }
}

async fn latest(node: &Node, symbol: &str) -> Result<Payload, Error> {
    node.latest(symbol).await?.ok_or_else(|| Error::refused("unknown symbol"))
}

/// The program.
pub fn app() -> App<Node> {
    App::new(async |node| Ok(node)).channel("quote:*", join)
}
