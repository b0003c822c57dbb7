//! Starts the links between sites and the core cluster, and shows them to operators.

use std::{collections::HashSet, sync::Arc};

use futures_util::future::BoxFuture;
use serde_json::json;
use tickwire_market::Upstream as _;
use tickwire_node::{
    Node,
    extension::{Extension, Phase, Registry},
    operate::observe::{
        Observable, Row, View, ViewQuery,
        columns::{Unit, column},
        rates::WINDOW,
        rows::row,
    },
};
use tickwire_pubsub::requests::Handlers;
use tickwire_runtime::lifecycle::Check;
use tokio::task::spawn_blocking;

use super::{EdgeNode, EdgeParts, SiteLinks, grpc};

const SITES: View = View {
    name: "sites",
    sort_columns: &["site", "state", "round_trip_ms", "topics", "updates_per_second", "sockets", "queued", "node"],
    columns: &[
        column("site", "EdgeNode", Unit::Text),
        column("edge", "Edge node", Unit::Text),
        column("node", "Core node", Unit::Text),
        column("state", "State", Unit::Text),
        column("round_trip_ms", "Round trip", Unit::Millis),
        column("topics", "Topics", Unit::Count),
        column("updates_per_second", "Updates/s", Unit::Count),
        column("sockets", "Sockets", Unit::Count),
        column("queued", "Queued", Unit::Count),
        column("clock_ahead_ms", "Clock ahead", Unit::Millis),
        column("version", "Version", Unit::Text),
        column("address", "Address", Unit::Text),
        column("age_s", "Age", Unit::Seconds),
        column("last_error", "Last error", Unit::Text),
    ],
};

#[derive(Debug)]
struct Edge {
    parts: EdgeParts,
    /// `None` without `[edge]`.
    site: Option<Arc<EdgeNode>>,
    links: Arc<SiteLinks>,
}

pub fn register(site: Option<Arc<EdgeNode>>, parts: EdgeParts, registry: &mut Registry) {
    if let Some(site) = &site {
        let following = Arc::clone(site);
        parts.states.mirror_core(move |topic| following.follow(topic));
        site.restore(&parts.states);
        parts.devices.broker.set_core_queue(site.outgoing());
    }
    let links = SiteLinks::new(parts.clone());
    registry.grpc.push(grpc::routes(&links));
    registry.extensions.push(Arc::new(Edge { parts, site, links }));
}

impl Extension for Edge {
    fn enter<'a>(&'a self, phase: Phase<'a>, node: &'a Arc<Node>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(site) = self.site.clone() else { return };
            match phase {
                Phase::Loaded => {
                    let states = Arc::clone(&self.parts.states);
                    node.supervise("edge files", &site, move |site, cancel| site.save(Arc::clone(&states), cancel));
                    let parts = self.parts.clone();
                    node.supervise("uplinks", &site, move |site, cancel| site.run(parts.clone(), cancel));
                }
                Phase::Ended => drop(spawn_blocking(move || site.close()).await),
                _ => {}
            }
        })
    }

    fn serve_peers(&self, handlers: &mut Handlers) {
        self.links.register(handlers);
    }
}

impl Observable for Edge {
    fn checks(&self) -> Vec<Check> {
        self.site.iter().flat_map(|site| site.checks()).collect()
    }

    fn metrics(&self, out: &mut String) {
        self.site.iter().for_each(|site| site.sample());
        self.links.write_prometheus(out);
    }

    fn view(&self) -> Option<&'static View> {
        Some(&SITES)
    }

    fn rows<'a>(&'a self, query: &'a ViewQuery) -> BoxFuture<'a, Vec<Row>> {
        Box::pin(async move {
            if query.view != SITES.name {
                return Vec::new();
            }
            self.links
                .rows(WINDOW)
                .await
                .into_iter()
                .chain(self.site.as_ref().map(|site| site.row()))
                .map(row)
                .collect()
        })
    }

    /// Adds the keys of sites that have no link.
    fn complete(&self, view: &str, rows: &mut Vec<Row>) {
        if view != SITES.name {
            return;
        }
        let linked: HashSet<_> = rows.iter().filter_map(|row| row.get("site")?.as_str().map(str::to_owned)).collect();
        let settings = self.parts.node.settings.load();
        let absent = settings.extra.site_keys.keys().filter(|site| !linked.contains(*site));
        rows.extend(absent.map(|site| row(json!({"site": site, "state": "absent"}))));
    }
}
