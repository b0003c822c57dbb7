//! `/metrics`: the metrics of the process in the format of Prometheus.

use ::metrics::gauge;
use tickwire_market::Moment;
use tickwire_pubsub::MemberState;
use tickwire_runtime::{memory, memory::MemoryUsage, metrics, telemetry};

use super::{AdminState, is_ready};

impl AdminState {
    pub fn metrics(&self) -> String {
        self.sample();
        let mut added = String::new();
        self.extensions.iter().for_each(|extension| extension.metrics(&mut added));
        let mut out = telemetry::recorder().render();
        self.workers.lag().write_prometheus(&mut out);
        self.mode.report().write_prometheus(self.peers.local(), &mut out);
        out + &added
    }

    /// Sets the gauges that are measured only when metrics are read.
    fn sample(&self) {
        gauge!(metrics::READY).set(flag(is_ready(&self.checks())));
        gauge!(metrics::DRAINING).set(flag(self.lifecycle.health.is_draining()));
        if let Some(MemoryUsage { limit, used }) = memory::usage() {
            gauge!(metrics::MEMORY_LIMIT).set(limit as f64);
            gauge!(metrics::MEMORY_USED).set(used as f64);
        }
        if let Some(peak) = memory::peak() {
            gauge!(metrics::MEMORY_PEAK).set(peak as f64);
        }
        self.workers.sample();
        self.sample_late_clients();
        self.quotes.bars.sample();
        self.quotes.trade_bars.sample();
        self.quotes.acquisition.sample();
        gauge!(metrics::SYMBOLS_CLOSED).set(self.quotes.closed_symbols(Moment::now().unix_us) as f64);
        self.persistence.sample();
        self.history_health().sample();
        self.sample_cluster();
        metrics_process::Collector::default().collect();
    }

    fn sample_cluster(&self) {
        let view = self.peers.view();
        let health = self.cluster_health();
        for state in [MemberState::Joining, MemberState::Ready, MemberState::Draining] {
            let count = view.members().iter().filter(|member| member.state == state).count();
            gauge!(metrics::MEMBERS, "state" => state.as_str()).set(count as f64);
        }
        if let Some(missing) = health.missing() {
            gauge!(metrics::MEMBERS, "state" => "missing").set(f64::from(missing));
        }
        gauge!(metrics::ALONE).set(flag(health.is_isolated()));
    }
}

fn flag(is_set: bool) -> f64 {
    if is_set { 1.0 } else { 0.0 }
}
