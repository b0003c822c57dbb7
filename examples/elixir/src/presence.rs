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
use tickwire::{App, AsyncChannel, Client, Error, Event, Joined, Node, Payload, Reply, json};

struct Visitor(Arc<Node>);

async fn join(node: Arc<Node>, client: Client, _params: Payload) -> Result<Joined, Error> {
    let floor: Value = client.subscribe(&format!("app-state:{}", client.topic())).await?.parse()?;
    Ok(Joined::new_async(Visitor(node)).reply(json!({"notice": floor["state"]["notice"]})))
}

impl AsyncChannel for Visitor {
    async fn handle_in(&mut self, event: &str, payload: &Payload, client: &Client) -> Result<Reply, Error> {
        match event {
            "who" => {
                let users: BTreeMap<String, Value> = self.0.presence(client.topic()).parse()?;
                Ok(Reply::ok(json!({"users": users.keys().collect::<Vec<_>>()})))
            }
            "notice" => {
                let notice: Value = payload.parse()?;
                self.0.change_state(client.topic(), json!({"put": {"notice": notice}})).await?;
                Ok(Reply::ok(json!({})))
            }
            _ => Err(Error::refused("unknown event")),
        }
    }

    async fn handle_info(&mut self, _change: &Event, client: &Client) -> Result<(), Error> {
        let floor: Value = self.0.read_state(client.topic()).await?.parse()?;
        client.push("notice", floor["state"]["notice"].clone())
    }
}

/// The program.
pub fn app() -> App<Node> {
    App::new(async |node| Ok(node)).channel("floor:*", join)
}
