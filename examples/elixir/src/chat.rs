//! The shortest channel: each message goes to all clients of its topic, on all nodes.

use tickwire::{App, Channel, Client, Error, Joined, Payload, Reply, json};

struct Chat;

impl Channel for Chat {
    fn handle(&mut self, _event: &str, message: &Payload, client: &Client) -> Result<Reply, Error> {
        client.broadcast("message", message)?;
        Ok(Reply::ok(json!({})))
    }
}

/// The program.
pub fn app() -> App<()> {
    App::new(async |_node| Ok(())).channel("chat:*", async |_, _, _| Ok(Joined::new(Chat)))
}
