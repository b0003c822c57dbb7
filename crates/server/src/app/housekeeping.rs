//! Periodic tasks of a running node.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::FutureExt as _;
use tickwire_access::{disconnect::Disconnects, sessions::UserSessions};
use tickwire_auth::update_token_keys;
use tickwire_faults::{Unit, point};
use tickwire_market::{Market, Symbol};
use tickwire_presence::Presence;
use tickwire_pubsub::{Topic, ticks_every};
use tickwire_runtime::{
    cluster::{ClusterHealthMonitor, HealthChange},
    memory_budget::{Histories, MemoryBudget},
    metrics, telemetry,
};
use tickwire_storage::persistence::Persistence;
use tickwire_topics::events;
use tokio_util::sync::CancellationToken;

use crate::app::Server;

const INTERVAL: Duration = Duration::from_secs(5);

impl Server {
    pub(super) fn start_housekeeping(self: &Arc<Self>) {
        self.supervise("presence", &self.presence, Presence::run);
        self.supervise("market sweep", &self.market, Market::run);
        self.supervise("disconnects", &self.disconnects, Disconnects::run);
        self.supervise("session limit", &self.user_sessions, UserSessions::run);
        self.start_derived_values();
        self.supervise("store", &self.persistence, Persistence::run);
        self.supervise("store cache", &self.persistence, Persistence::run_cache);
        self.supervise("folders", &self.persistence, Persistence::watch_data_directories);
        if let Some(budget) = MemoryBudget::of(&self.settings.load().config) {
            let histories = Histories {
                market: self.market.clone(),
                bars: self.quotes.bars.clone(),
                trade_bars: self.quotes.trade_bars.clone(),
            };
            let rows = Arc::clone(&self.watchlists.budget);
            self.supervise("memory budget", &histories, move |histories, cancel| {
                budget.run(histories, Arc::clone(&rows), cancel)
            });
        }
        let tasks = &self.lifecycle.backend;
        let cancel = tasks.cancelled().clone();
        tasks.spawn("memory", Arc::clone(&self.observer).watch_memory(cancel.clone()));
        let counted = self.extensions.iter().flat_map(|extension| extension.events()).copied().collect();
        let events = events::publish(self.mode.clone(), self.workers.clone(), Arc::clone(&self.rooms), counted, cancel);
        tasks.spawn("events", events);
        self.supervise("heartbeat", &(), |(), cancel| measure_delay(cancel));
        self.start_balance();
        self.supervise("token keys", &self.settings, |settings, cancel| {
            let current = move || {
                let active = settings.load();
                (Arc::clone(&active.auth), active.config.jwks_tls.clone())
            };
            update_token_keys(current, cancel)
        });
        if self.layout.is_single_core() {
            self.supervise("delivery", self.workers.pool(), |pool, cancel| {
                cancel.run_until_cancelled_owned(pool.deliver_on_runtime()).map(drop)
            });
        }
        self.supervise("housekeeping", self, Self::sweep_periodically);
        if let Some(tls) = &self.tls {
            self.supervise("certificate", tls, |tls, cancel| tls.watch(INTERVAL, cancel));
        }
    }

    /// Starts the tasks behind days, rows, statistics and rankings.
    fn start_derived_values(self: &Arc<Self>) {
        self.supervise("derived topics", self, |node, cancel| {
            Arc::clone(&node.derived).run(Arc::clone(&node.derived_source), Arc::clone(&node.rows), cancel)
        });
        self.supervise("rows", self, |node, cancel| Arc::clone(&node.rows).run(node.settings.clone(), cancel));
        self.supervise("rankings", &self.derived_source, |source, cancel| async move {
            cancel.run_until_cancelled(source.rankings.run()).await;
        });
        self.supervise("changed symbols", self, |node, cancel| async move {
            let report = |symbols: &[Symbol]| {
                node.rows.note_changes(symbols);
                node.derived_source.rankings.note_changes(symbols);
            };
            cancel.run_until_cancelled(node.market.report_changes(report)).await;
        });
        self.supervise("days", &self.quotes, |quotes, cancel| async move {
            let has_bars = |symbol: &Symbol| quotes.charts.has_own_bars(symbol);
            cancel.run_until_cancelled(quotes.market.check_summaries(&quotes.bars, &quotes.trade_bars, has_bars)).await;
        });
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
