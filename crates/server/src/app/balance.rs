//! Closes some sockets while this node has more than its share. [`tickwire_cluster::balance`] has the rule.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use tickwire_cluster::balance::{Settling, SocketLoad};
use tickwire_config::BalanceConfig;
use tickwire_pubsub::{NodeId, View};
use tickwire_runtime::metrics;

use crate::app::Server;

/// How long a node may take to report its load.
const DEADLINE: Duration = Duration::from_secs(2);

/// How soon a node notices that a reload has turned the balance on.
const DISABLED_INTERVAL: Duration = Duration::from_secs(5);

impl Server {
    pub(super) fn start_balance(self: &Arc<Self>) {
        if !self.mode.is_in_cluster() {
            return;
        }
        self.supervise("balance", self, async |node, cancel| {
            cancel.run_until_cancelled(node.balance_periodically()).await;
        });
    }

    async fn balance_periodically(&self) {
        let mut settling = Settling::default();
        loop {
            let Some(config) = self.settings.load().config.balance else {
                settling = Settling::default();
                tokio::time::sleep(DISABLED_INTERVAL).await;
                continue;
            };
            let view = self.peers.view();
            if settling.is_settled(&view, &config.rule, Instant::now()) && !self.lifecycle.health.is_draining() {
                self.close_excess(&view, config).await;
            }
            tokio::time::sleep(config.interval).await;
        }
    }

    async fn close_excess(&self, view: &View, config: BalanceConfig) {
        let asked_at = Instant::now();
        let Some(excess) = config.rule.excess(view, &self.socket_loads().await, asked_at) else { return };
        // The second half of the interval lets the clients reconnect before the nodes count again.
        let sockets = self.workers.pool().retire(excess.sockets, excess.opened_before, config.interval / 2).await;
        if sockets > 0 {
            ::metrics::counter!(metrics::BALANCE_CLOSED).increment(sockets as u64);
            tracing::info!(
                sockets,
                "this node has more than its share of sockets; some clients are asked to reconnect"
            );
        }
    }

    /// The loads of the nodes that answer.
    async fn socket_loads(&self) -> BTreeMap<NodeId, SocketLoad> {
        let answers = self.observer.loads(DEADLINE).await.into_iter();
        let loads = answers.filter_map(|answer| Some((answer.node, answer.answer.ok()?)));
        loads.map(|(node, load)| (node, SocketLoad { sockets: load.connections, uptime_s: load.uptime_s })).collect()
    }
}
