//! Starts a cluster of your Tickwire program inside a test.
//!
//! The nodes run in the process of the test, on free ports of the loopback address. A simulated network links them.
//! Each one has its own value and its own metrics.
//!
//! ```text
//! #[tokio::test]
//! async fn message_reaches_other_nodes() {
//!     let cluster = tickwire_testing::start(3, app).await;
//!     let ann = cluster.join(0, "chat:lobby").await;
//!     let mut bob = cluster.join(2, "chat:lobby").await;
//!     ann.push("message", json!({"text": "hello"})).await.unwrap();
//!     assert_eq!(bob.receive("message").await, json!({"text": "hello"}));
//!     cluster.stop().await;
//! }
//! ```
//!
//! All functions panic if something unexpected happens, or if nothing happens for 30 seconds.
#![expect(clippy::panic, reason = "a panic fails the test that has called")]

mod client;
mod cluster;
mod token;

use std::time::Duration;

use tickwire::App;

pub use self::{client::Client, cluster::Cluster};

/// The API key of all nodes. It has the scopes `publish`, `admin` and `devices`.
pub const KEY: &str = "key-of-the-test-cluster";

/// How long a test waits for anything.
const PATIENCE: Duration = Duration::from_secs(30);

/// Starts this number of nodes, and waits until all are ready. `app` is called once for each node. Their names are
/// `n0`, `n1` and so on.
pub async fn start<T: Send + Sync + 'static>(nodes: usize, app: impl Fn() -> App<T>) -> Cluster<T> {
    start_with(nodes, &[], app).await
}

/// The same with further settings in the form of `--set`, such as `app.order_max=100`.
pub async fn start_with<T: Send + Sync + 'static>(
    nodes: usize,
    settings: &[&str],
    app: impl Fn() -> App<T>,
) -> Cluster<T> {
    let mut cluster = Cluster::new(settings);
    for _ in 0..nodes {
        cluster.add(app()).await;
    }
    cluster
}

/// Waits until a condition holds. `what` describes it for the case that it never does.
pub async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let waited = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    in_time(what, waited).await;
}

async fn in_time<T>(what: &str, work: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, work).await.unwrap_or_else(|_| panic!("not within {PATIENCE:?}: {what}"))
}
