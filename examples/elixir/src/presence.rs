//! A trading floor that knows who is there, and keeps its notice in a shared state. It needs this configuration:
//!
//! ```toml
//! [[channel]]
//! pattern = "floor:*"
//! kind = "app"
//! presence = true
//! ```

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;
use tickwire::{App, Channel, Client, Error, Joined, Node, Payload, Reply, json};

struct Visitor(Arc<Node>);

async fn join(node: Arc<Node>, client: Client, _params: Payload) -> Result<Joined, Error> {
    let floor: Value = node.read_state(client.topic()).await?.parse()?;
    Ok(Joined::new(Visitor(node)).reply(json!({"notice": floor["state"]["notice"]})))
}

impl Channel for Visitor {
    fn handle(&mut self, event: &str, payload: &Payload, client: &Client) -> Result<Reply, Error> {
        match event {
            "who" => {
                let users: BTreeMap<String, Value> = self.0.presence(client.topic()).parse()?;
                Ok(Reply::ok(json!({"users": users.keys().collect::<Vec<_>>()})))
            }
            "notice" => Ok(Reply::later(pin(Arc::clone(&self.0), client.clone(), payload.parse()?))),
            _ => Err(Error::refused("unknown event")),
        }
    }
}

async fn pin(node: Arc<Node>, client: Client, notice: Value) -> Result<Reply, Error> {
    node.change_state(client.topic(), json!({"put": {"notice": notice}})).await?;
    client.broadcast("notice", notice)?;
    Ok(Reply::ok(json!({})))
}

/// The program.
pub fn app() -> App<Node> {
    App::new(async |node| Ok(node)).channel("floor:*", join)
}
