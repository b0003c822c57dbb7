//! This program adds a chat channel to a node.

use tickwire::{App, Channel, Client, Error, Joined, Payload, Reply, json};

/// One client on one topic.
struct Chat;

impl Channel for Chat {
    fn handle(&mut self, _event: &str, message: &Payload, client: &Client) -> Result<Reply, Error> {
        client.broadcast("message", message)?;
        Ok(Reply::ok(json!({})))
    }
}

/// The program. Tests call this once for each node.
pub(crate) fn app() -> App<()> {
    App::new(async |_node| Ok(()))
        .version(env!("CARGO_PKG_VERSION"))
        .channel("chat:*", async |_, _, _| Ok(Joined::new(Chat)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn message_reaches_the_clients_of_other_nodes() {
        let cluster = tickwire_testing::start(3, app).await;
        let ann = cluster.join(0, "chat:lobby").await;
        let mut bob = cluster.join(2, "chat:lobby").await;
        ann.push("message", json!({"text": "hello"})).await.unwrap();
        assert_eq!(bob.receive("message").await, json!({"text": "hello"}));
        cluster.stop().await;
    }
}
