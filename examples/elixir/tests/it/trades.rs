//! Trades that own code publishes, on three nodes.

use std::sync::{Arc, Mutex};

use tickwire::{App, Node, Update, json};
use tickwire_testing::{eventually, start};

#[tokio::test]
async fn own_trades_count_once_and_cause_no_call() {
    let calls = Arc::<Mutex<Vec<u64>>>::default();
    let app = || {
        let calls = Arc::clone(&calls);
        App::new(async |node| Ok(node)).quotes("calls", "*", move |_: &Node, (): &mut (), update: &Update| {
            calls.lock().unwrap().push(update.n());
            Ok(())
        })
    };
    let cluster = start(3, app).await;
    for node in 0..3 {
        for (id, size) in [(7, "1.5"), (8 + node, "2")] {
            cluster
                .value(node)
                .publish(json!({"symbol": "ACME", "trade": id, "last": "10", "last_size": size}))
                .unwrap();
        }
    }
    eventually("four trades", async || {
        let statistics = cluster.join(0, "stats:ACME").await;
        let traded = &statistics.response()["traded"];
        traded["trades"] == 4 && traded["volume"] == "7.5"
    })
    .await;
    cluster.publish(0, json!({"symbol": "ACME", "trade": 99, "last": "11"})).await;
    eventually("the call for the other trade", async || !calls.lock().unwrap().is_empty()).await;
    assert_eq!(*calls.lock().unwrap(), [1]);
    cluster.stop().await;
}
