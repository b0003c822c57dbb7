//! A singleton that reads each trade of a symbol, and announces the large ones in a room.

use std::sync::Arc;

use tickwire::{App, Decimal, Error, Node, json};

async fn announce(node: Arc<Node>) -> Result<(), Error> {
    let mut subscriber = node.subscriber();
    subscriber.subscribe("trades:ACME").await?;
    loop {
        let event = subscriber.next().await?;
        if event.is_missed() {
            node.broadcast_to_room("room:large", "incomplete", event.payload()).await?;
        }
        for trade in event.trades()? {
            let value = trade.price.saturating_mul(trade.size.unwrap_or_default());
            if value >= Decimal::from(1_000_000) {
                let message = json!({"trade": trade.id, "action": trade.action, "value": value});
                node.broadcast_to_room("room:large", "trade", message).await?;
            }
        }
    }
}

/// The program.
pub fn app() -> App<Node> {
    App::new(async |node| Ok(node)).singleton("announce", announce)
}
