//! The links of this node for operators: as rows, and as metrics.

use std::{collections::BTreeMap, fmt::Write as _, sync::atomic::Ordering::Relaxed, time::Duration};

use serde_json::{Value, json};

use super::{EdgeLinks, Link};
use crate::metrics;

impl Link {
    fn state(&self) -> &'static str {
        match self.active_since.get() {
            _ if self.is_silent() => "silent",
            Some(_) => "active",
            None => "standby",
        }
    }
}

impl EdgeLinks {
    /// One row for each link. Rates are measured for `window`.
    pub(crate) async fn rows(&self, window: Duration) -> Vec<Value> {
        let links: Vec<_> = self.all().into_iter().map(|link| (link.updates.sent(), link)).collect();
        if !links.is_empty() {
            tokio::time::sleep(window).await;
        }
        let row = |(before, link): &(u64, std::sync::Arc<Link>)| {
            let heartbeat = link.heartbeat.lock().map(|(heartbeat, _)| heartbeat);
            json!({
                "site": &*link.location,
                "edge": link.hello.node,
                "state": link.state(),
                "round_trip_ms": heartbeat.map(|it| it.round_trip.as_secs_f64() * 1e3),
                "topics": link.updates.topics.load(Relaxed),
                "updates_per_second": (link.updates.sent() - before) as f64 / window.as_secs_f64(),
                "sockets": heartbeat.map(|it| it.sockets),
                "queued": heartbeat.map(|it| it.queued),
                "clock_ahead_ms": heartbeat.map(|it| it.clock_ahead_us / 1_000),
                "version": link.hello.release,
                "address": link.address,
                "age_s": link.opened_at.elapsed().as_secs(),
            })
        };
        links.iter().map(row).collect()
    }

    /// Each edge location has a series, even without a link. The series ends when its key is removed.
    pub(crate) fn write_prometheus(&self, out: &mut String) {
        let settings = self.devices.settings();
        let mut locations: BTreeMap<&str, [u64; 3]> =
            settings.config.edge_keys.keys().map(|location| (&**location, [0; 3])).collect();
        for link in self.all().iter().filter(|link| link.state() == "active") {
            let Some([links, waiting, queued]) = locations.get_mut(&*link.location) else { continue };
            *links += 1;
            *waiting += link.updates.waiting() as u64;
            *queued = queued.saturating_add(link.heartbeat.lock().map_or(0, |(heartbeat, _)| heartbeat.queued));
        }
        let topic_types = [
            (metrics::LOCATION_LINKS, "Active links of edge nodes, by site"),
            (metrics::LOCATION_WAITING, "Updates that wait for the network link, by site"),
            (metrics::LOCATION_QUEUED, "Messages in the queues of linked edge nodes, by site"),
        ];
        for (index, (name, help)) in topic_types.into_iter().enumerate().filter(|_| !locations.is_empty()) {
            let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} gauge");
            for (location, values) in &locations {
                let location = location.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
                let _ = writeln!(out, "{name}{{site=\"{location}\"}} {}", values[index]);
            }
        }
    }
}
