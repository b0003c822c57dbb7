//! Traders send orders, and one node adds up the orders of all nodes. It shows settings, claims, a singleton and a call.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tickwire::{App, Call, Channel, Client, Error, Joined, Live, Node, Payload, Reply, json};

/// The table `[app]`.
#[derive(Deserialize)]
#[serde(default)]
struct Settings {
    amount_max: u64,
    sum_every: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self { amount_max: 1_000, sum_every: Duration::from_secs(1) }
    }
}

/// The value of one node.
pub struct Desk {
    node: Node,
    settings: Live<Settings>,
    orders: AtomicU64,
}

#[derive(Deserialize)]
struct Order {
    amount: u64,
}

struct Trader(Arc<Desk>);

async fn join(desk: Arc<Desk>, client: Client, _params: Payload) -> Result<Joined, Error> {
    if client.claims()["role"] != "trader" {
        return Err(Error::refused("only for traders"));
    }
    Ok(Joined::new(Trader(desk)))
}

impl Channel for Trader {
    fn handle(&mut self, _event: &str, payload: &Payload, client: &Client) -> Result<Reply, Error> {
        let Order { amount } = payload.parse()?;
        if amount > self.0.settings.get().amount_max {
            return Err(Error::refused("too large"));
        }
        client.broadcast_from("order", json!({"user": client.user(), "amount": amount}))?;
        self.0.orders.fetch_add(1, Relaxed);
        Ok(Reply::ok(json!({})))
    }
}

/// Asks a node for the number of its orders.
#[derive(Serialize, Deserialize)]
struct Count;

impl Call for Count {
    const NAME: &'static str = "count";
    const OPERATORS: bool = true;
    type Answer = u64;
}

async fn log_limits(desk: Arc<Desk>) -> Result<(), Error> {
    let mut live = desk.settings.clone();
    loop {
        let settings = live.reloaded().await;
        tracing::info!(amount_max = settings.amount_max, "limits in force");
    }
}

async fn add_up(desk: Arc<Desk>) -> Result<(), Error> {
    loop {
        let counts = desk.node.call_all(&Count, Duration::from_secs(1)).await;
        let orders: u64 = counts.into_iter().filter_map(|count| count.result.ok()).sum();
        desk.node.broadcast("orders:all", "sum", json!({"orders": orders, "by": desk.node.name()}))?;
        tokio::time::sleep(desk.settings.get().sum_every).await;
    }
}

/// The program.
pub fn app() -> App<Desk> {
    App::with_settings(async |node, settings| Ok(Desk { node, settings, orders: AtomicU64::new(0) }))
        .version(env!("CARGO_PKG_VERSION"))
        .channel("orders:*", join)
        .task("log limits", log_limits)
        .singleton("add up", add_up)
        .call(async |desk, Count| Ok(desk.orders.load(Relaxed)))
}
