//! Drains a node: moves its symbols to other nodes, closes its sockets slowly and then ends its tasks.

use std::time::Duration;

use tickwire_pubsub::MemberState;

use super::Node;
use crate::{config::DrainConfig, lifecycle::Tasks};

impl Node {
    /// Drains the node within `drain.deadline`, or until it is asked to stop at once.
    pub(super) async fn drain(&self, admin: &Tasks, root: &Tasks) {
        let config = self.live.load().config.drain.clone();
        let DrainConfig { delay, spread, deadline } = config;
        tracing::info!(sockets = self.workers.connections(), ?delay, ?spread, "draining");
        self.lifecycle.health.set_draining();
        self.logic.begin_drain();
        if let Some(own) = &self.own {
            own.begin_drain();
        }
        tokio::select! {
            () = self.drain_in_order(config) => {}
            () = tokio::time::sleep(deadline) => {
                tracing::warn!(?deadline, "drain deadline reached; stopping at once");
                self.leave_cluster().await;
            }
            () = self.lifecycle.stop.stop_requested() => {
                tracing::warn!("drain aborted; stopping at once");
                self.leave_cluster().await;
            }
        }
        self.join_threads().await;
        let _ = tokio::time::timeout(Duration::from_secs(1), async {
            admin.end().await;
            root.end().await;
        })
        .await;
        tracing::info!("ended");
    }

    async fn drain_in_order(&self, DrainConfig { delay, spread, deadline }: DrainConfig) {
        /// How much longer than the sockets open requests may take. A client that stops reading must not block the end.
        const LAST_REQUESTS: Duration = Duration::from_secs(10);
        let began = tokio::time::Instant::now();
        // During the delay load balancers notice that the node is no longer ready.
        tokio::time::sleep(delay).await;
        if self.mode.is_in_cluster() {
            self.hand_over(deadline.saturating_sub(delay + spread) / 2).await;
            self.presence.say_goodbye();
        }
        // Requests and sockets end at the same time, because they do not depend on each other.
        let requests = tokio::time::timeout(spread + LAST_REQUESTS, self.lifecycle.frontend.end());
        let ((), requests) = tokio::join!(self.workers.drain(spread), requests);
        if requests.is_err() {
            tracing::warn!("drain time for requests is over; open requests were aborted");
        }
        if let Some(own) = &self.own {
            own.drain(deadline / 4).await;
        }
        self.hand_over_sessions(deadline / 4).await;
        tokio::join!(self.hand_over_states(deadline / 4), self.rooms.hand_over(deadline / 4));
        self.feeds.end().await;
        self.leave_cluster().await;
        // The store needs the rest for its last changes.
        self.sinks.drain(deadline.saturating_sub(began.elapsed()) * 3 / 4).await;
        self.lifecycle.backend.end().await;
        if let Some(traces) = self.traces.clone() {
            traces.stop().await;
        }
    }

    /// Moves the symbols of this node to other nodes. Its sockets still receive the updates of the new owners.
    async fn hand_over(&self, timeout: Duration) {
        self.mode.announce(MemberState::Draining);
        if tokio::time::timeout(timeout, self.market.hand_over()).await.is_err() {
            tracing::warn!(
                ?timeout,
                "not all symbols and bars were handed over in time; their next owners continue from replicas"
            );
        }
    }

    /// Gives the sessions of MQTT and CoAP clients that are offline to other nodes.
    async fn hand_over_sessions(&self, timeout: Duration) {
        match tokio::time::timeout(timeout, self.mqtt.hub.broker.hand_over_sessions()).await {
            Ok(0) => {}
            Ok(lost) => tracing::warn!(lost, "no other node could take these sessions of MQTT and CoAP clients"),
            Err(_) => tracing::warn!(?timeout, "not all sessions of MQTT and CoAP clients were handed over in time"),
        }
    }

    /// Waits until the other nodes have the newest changes of all states and documents.
    async fn hand_over_states(&self, timeout: Duration) {
        let handed_over = async { tokio::join!(self.states.handed_over(), self.documents.handed_over()) };
        if tokio::time::timeout(timeout, handed_over).await.is_err() {
            tracing::warn!(?timeout, "other nodes may not have the newest changes of some states and documents");
        }
    }

    /// Tells the other nodes that this one leaves. Without this they notice after some seconds.
    async fn leave_cluster(&self) {
        const TIMEOUT: Duration = Duration::from_millis(500);
        let _ = tokio::time::timeout(TIMEOUT, self.mode.leave()).await;
    }

    /// Ends the threads of workers, bars, the tick log, the queue for the core and own code. A thread that hangs is abandoned.
    pub(super) async fn join_threads(&self) {
        const TIMEOUT: Duration = Duration::from_secs(5);
        let (workers, bars) = (self.workers.clone(), self.bars_workers.lock().take());
        let (tick_log, site) = (self.tick_log.clone(), self.site.clone());
        let joined = tokio::task::spawn_blocking(move || {
            workers.shutdown();
            if let Some(tick_log) = tick_log {
                tick_log.close();
            }
            site.iter().for_each(|site| site.close());
            drop(bars);
        });
        let _ = tokio::time::timeout(TIMEOUT, joined).await;
        if let Some(own) = &self.own {
            own.end();
        }
    }
}
