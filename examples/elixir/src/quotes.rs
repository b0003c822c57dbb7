//! A channel that subscribes to a ticker, and pushes its updates.

use std::sync::Arc;
use tickwire::{App, AsyncChannel, Client, Error, Event, Joined, Payload, Reply, json};

struct Quotes;

async fn join(_: Arc<()>, client: Client, _params: Payload) -> Result<Joined, Error> {
    let snapshot = client.subscribe(&client.topic().replacen("quote:", "ticker:", 1)).await?;
    Ok(Joined::new_async(Quotes).reply(snapshot))
}

impl AsyncChannel for Quotes {
    async fn handle_in(&mut self, event: &str, _: &Payload, _: &Client) -> Result<Reply, Error> {
        if event == "ping" { Ok(Reply::ok(json!("pong"))) } else { Err(Error::refused("unknown event")) }
    }

    async fn handle_info(&mut self, event: &Event, client: &Client) -> Result<(), Error> {
        client.push(event.name(), event.payload()) // `update`, and sometimes `status` or `snapshot`
    }
}

/// The program.
pub fn app() -> App<()> {
    App::new(async |_node| Ok(())).channel("quote:*", join)
}
