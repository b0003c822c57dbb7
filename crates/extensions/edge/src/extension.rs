//! Plugs the extension into a node: starts the links to the core cluster, and shows all links to operators.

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

use super::{EdgeLinks, EdgeNode, EdgeParts, grpc, metrics};

const SITES: View = View {
    name: "sites",
    sort_columns: &["site", "state", "round_trip_ms", "topics", "updates_per_second", "sockets", "queued", "node"],
    columns: &[
        column("site", "Site", Unit::Text),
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
    edge: Option<Arc<EdgeNode>>,
    links: Arc<EdgeLinks>,
}

/// Adds the gRPC method for the links of edge nodes, the view `sites` and the metrics. At an edge node, it also connects
/// the shared states and the MQTT broker to the core cluster.
pub fn register(edge: Option<Arc<EdgeNode>>, parts: EdgeParts, registry: &mut Registry) {
    metrics::describe();

    if let Some(edge) = &edge {
        let following = Arc::clone(edge);
        parts.states.mirror_core(move |topic| following.follow(topic));
        edge.restore(&parts.states);
        parts.devices.broker.set_core_queue(edge.outgoing());
    }
    let links = EdgeLinks::new(parts.clone());
    registry.grpc.push(grpc::routes(&links));
    registry.extensions.push(Arc::new(Edge { parts, edge, links }));
}

impl Extension for Edge {
    fn enter<'a>(&'a self, phase: Phase<'a>, node: &'a Arc<Node>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(edge) = self.edge.clone() else { return };
            match phase {
                Phase::Loaded => {
                    let states = Arc::clone(&self.parts.states);
                    node.supervise("edge files", &edge, move |edge, cancel| edge.save(Arc::clone(&states), cancel));
                    let parts = self.parts.clone();
                    node.supervise("uplinks", &edge, move |edge, cancel| edge.run(parts.clone(), cancel));
                }
                Phase::Ended => drop(spawn_blocking(move || edge.close()).await),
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
        self.edge.iter().flat_map(|edge| edge.checks()).collect()
    }

    fn metrics(&self, out: &mut String) {
        self.edge.iter().for_each(|edge| edge.sample());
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
                .chain(self.edge.as_ref().map(|edge| edge.row()))
                .map(row)
                .collect()
        })
    }

    /// Adds a row for each edge location that has no link.
    fn complete(&self, view: &str, rows: &mut Vec<Row>) {
        if view != SITES.name {
            return;
        }
        let linked: HashSet<_> = rows.iter().filter_map(|row| row.get("site")?.as_str().map(str::to_owned)).collect();
        let settings = self.parts.node.settings.load();
        let absent = settings.config.edge_keys.keys().filter(|name| !linked.contains(*name));
        rows.extend(absent.map(|name| row(json!({"site": name, "state": "absent"}))));
    }
}
