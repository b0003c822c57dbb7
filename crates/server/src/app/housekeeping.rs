//! Periodic tasks of a running node.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::FutureExt as _;
use tickwire_faults::{Unit, point};
use tickwire_pubsub::{Topic, unstable::ticks_every};
use tickwire_workers::unstable::deliver_on_runtime;
use tokio_util::sync::CancellationToken;

use super::Node;
use crate::{
    auth::update_token_keys,
    extensions::scripts::keep_of_receipts,
    runtime::{
        cluster::{ClusterHealthMonitor, HealthChange},
        layout::Layout,
        memory_budget::{Histories, MemoryBudget},
        metrics, telemetry,
    },
    topics::events,
};

const INTERVAL: Duration = Duration::from_secs(5);

impl Node {
    pub(super) fn start_housekeeping(self: &Arc<Self>) {
        let presence = self.presence.clone();
        self.supervise("presence", move |cancel| presence.clone().run(cancel));
        let market = self.market.clone();
        self.supervise("market sweep", move |cancel| market.clone().run(cancel));
        let disconnects = Arc::clone(&self.disconnects);
        self.supervise("disconnects", move |cancel| Arc::clone(&disconnects).run(cancel));
        let derived = Arc::clone(&self.derived);
        let source = Arc::clone(&self.derived_source);
        self.supervise("derived topics", move |cancel| Arc::clone(&derived).run(Arc::clone(&source), cancel));
        let persistence = Arc::clone(&self.persistence);
        self.supervise("store", move |cancel| Arc::clone(&persistence).run(cancel));
        let persistence = Arc::clone(&self.persistence);
        self.supervise("store cache", move |cancel| Arc::clone(&persistence).run_cache(cancel));
        let persistence = Arc::clone(&self.persistence);
        self.supervise("folders", move |cancel| Arc::clone(&persistence).watch_folders(cancel));
        if let Some(budget) = MemoryBudget::of(&self.settings.load().extra) {
            let histories = Histories {
                market: self.market.clone(),
                bars: self.quotes.bars.clone(),
                trade_bars: self.quotes.trade_bars.clone(),
            };
            self.supervise("memory budget", move |cancel| budget.run(histories.clone(), cancel));
        }
        let tasks = &self.lifecycle.backend;
        let cancel = tasks.cancelled().clone();
        tasks.spawn("memory", Arc::clone(&self.observer).watch_memory(cancel.clone()));
        tasks
            .spawn("events", events::publish(self.mode.clone(), self.workers.clone(), Arc::clone(&self.rooms), cancel));
        let (states, settings) = (Arc::clone(&self.states), self.settings.clone());
        self.supervise("states", move |_| {
            let settings = settings.clone();
            Arc::clone(&states)
                .run(move |topic| keep_of_receipts(topic).or_else(|| Some(settings.load().state_rule(topic)?.keep)))
        });
        let (documents, settings) = (Arc::clone(&self.documents), self.settings.clone());
        self.supervise("documents", move |_| {
            let settings = settings.clone();
            Arc::clone(&documents).run(move |topic| settings.load().doc_rule(topic)?.keep)
        });
        self.supervise("heartbeat", measure_delay);
        self.start_balance();
        if self.mqtt.devices.has_gateways {
            let mqtt = Arc::clone(&self.mqtt);
            self.supervise("mqtt", move |cancel| {
                let mqtt = Arc::clone(&mqtt);
                async move {
                    let broker = Arc::clone(&mqtt.devices.broker).run(Box::pin(cancel.clone().cancelled_owned()));
                    tokio::join!(broker, mqtt.tickers.run(&mqtt.devices, &cancel));
                }
            });
        }
        let settings = self.settings.clone();
        self.supervise("token keys", move |cancel| {
            let settings = settings.clone();
            update_token_keys(move || Arc::clone(&settings.load().auth), cancel)
        });
        if Layout::of(&self.settings.load().config.runtime).is_single_core() {
            let pool = self.workers.pool().clone();
            self.supervise("delivery", move |cancel| {
                cancel.run_until_cancelled_owned(deliver_on_runtime(pool.clone())).map(drop)
            });
        }
        let node = Arc::clone(self);
        self.supervise("housekeeping", move |cancel| Arc::clone(&node).sweep_periodically(cancel));
        if let Some(tls) = self.tls.clone() {
            self.supervise("certificate", move |cancel| Arc::clone(&tls).watch(INTERVAL, cancel));
        }
    }

    async fn sweep_periodically(self: Arc<Self>, cancel: CancellationToken) {
        let mut ticks = ticks_every(INTERVAL);
        let mut monitor = ClusterHealthMonitor::default();
        while cancel.run_until_cancelled(ticks.tick()).await.is_some() {
            point(Unit::Upkeep, || "housekeeping");
            // Histograms keep every observation until this call.
            telemetry::recorder().run_upkeep();
            let now = Instant::now();
            let settings = self.settings.load();
            let keep = |topic: &Topic| Some(settings.room_rule(topic)?.history_keep);
            self.rooms.rules.sweep(now, keep);
            self.idempotency.sweep(now);
            let health = &self.lifecycle.health;
            if health.is_started() && !health.is_draining() {
                let expected = settings.config.cluster.expect;
                log_change(monitor.update(&self.mode.health(expected), now));
            }
        }
    }
}

fn log_change(change: Option<HealthChange>) {
    match change {
        Some(HealthChange::Degraded(warning)) => {
            tracing::warn!("{warning}; see /cluster on the admin port, and docs/runbook.md");
        }
        Some(HealthChange::Recovered) => tracing::info!("all expected nodes are visible again"),
        None => {}
    }
}

/// Measures how late a timer fires. A long delay means that the node lacks processor time, or that something blocks its threads.
async fn measure_delay(cancel: CancellationToken) {
    const EVERY: Duration = Duration::from_millis(100);
    let delay = ::metrics::histogram!(metrics::HEARTBEAT_DELAY);
    let mut ticks = ticks_every(EVERY);
    ticks.tick().await;
    while let Some(due) = cancel.run_until_cancelled(ticks.tick()).await {
        delay.record(due.elapsed());
    }
}
