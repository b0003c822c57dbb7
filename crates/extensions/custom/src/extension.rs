//! Plugs custom code into a node: it opens the custom listeners, starts and drains the code, and shows it to operators.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use serde_json::json;
use tickwire_access::{
    permissions::Gate,
    settings::{ActiveSettings, Route},
};
use tickwire_channels::Kind;
use tickwire_config::{Config, custom_listeners::ListenerAddress};
use tickwire_node::{
    Node,
    extension::{Extension, Phase, Registry},
    operate::observe::{
        Observable, Row, View, ViewQuery,
        columns::{Unit, column},
        rows::{row, seconds},
    },
    protocols::listener::{BindError, Bound, Port, PortKind, bind},
};
use tickwire_pubsub::requests::Handlers;
use tickwire_runtime::tls::Alpn;

use super::{ConnectionReport, CustomCode, CustomKind, CustomListener, Program, admin, calls};

const TASKS: View = View {
    name: "tasks",
    sort_columns: &["task", "failures", "restarts", "running", "state"],
    columns: &[
        column("task", "Task", Unit::Text),
        column("kind", "Kind", Unit::Text),
        column("node", "Node", Unit::Text),
        column("state", "State", Unit::Text),
        column("running", "Running", Unit::Count),
        column("restarts", "Restarts", Unit::Count),
        column("failures", "Failures", Unit::Count),
        column("last_error", "Last error", Unit::Text),
    ],
};

/// A node without custom code has this extension too, because operators and other nodes may send it calls.
#[derive(Debug)]
struct CustomExtension(Option<Arc<CustomCode>>);

/// Binds the addresses of those configured listeners that the program has.
///
/// # Errors
/// If an address cannot be bound.
pub fn bind_listeners(program: &Program, config: &Config) -> Result<Vec<(ListenerAddress, Bound)>, BindError> {
    let used =
        config.listen.custom.iter().filter(|set| program.listeners.iter().any(|listener| listener.name == set.name));
    used.map(|set| Ok((set.clone(), bind(&set.key(), set.address)?))).collect()
}

/// Adds the listeners, routes, channels, metrics and views of custom code to a node. `code` is `None` if the program
/// adds nothing.
pub fn register(
    code: Option<Arc<CustomCode>>,
    listeners: Vec<(ListenerAddress, Bound)>,
    node: &Node,
    registry: &mut Registry,
) {
    if let Some(code) = &code {
        code.set_disconnects(&node.disconnects);
        if !code.program.routes.is_empty() {
            registry.http.before.push(Arc::clone(code) as _);
        }
        for (set, bound) in listeners {
            let kind = if set.has_tls { PortKind::with_tls("app_tls", Alpn::None) } else { PortKind::plain("app") };
            tracing::info!(port = set.key(), address = %bound.address, "listening for a custom protocol");
            let listener = CustomListener::find(code, &set.name);
            registry.ports.extend(listener.map(|listener| Port::of_protocol(kind, bound, Arc::new(listener), node)));
        }
    }
    registry.admin.push(admin::routes(code.clone()));
    registry.extensions.push(Arc::new(CustomExtension(code)));
}

impl Extension for CustomExtension {
    fn enter<'a>(&'a self, phase: Phase<'a>, node: &'a Arc<Node>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(code) = &self.0 else { return };
            match phase {
                Phase::Running => code.start(),
                // The singletons move to other nodes.
                Phase::Draining => code.draining.cancel(),
                Phase::EndingPrograms(deadline) => {
                    node.lifecycle.departure.step("custom code", code.drain(deadline.left())).await
                }
                Phase::Ended => code.end(),
                _ => {}
            }
        })
    }

    fn serve_peers(&self, handlers: &mut Handlers) {
        calls::register(self.0.clone(), handlers);
    }

    fn channel(&self, settings: &ActiveSettings, route: Route) -> Option<Arc<dyn Kind>> {
        let Route::Custom(index) = route else { return None };
        let code = self.0.as_ref().expect("a program with channels has custom code");
        Some(Arc::new(CustomKind::new(code, index, Gate::of_custom_channel(&settings.custom_channels[index]))))
    }
}

impl Observable for CustomExtension {
    fn metrics(&self, out: &mut String) {
        out.extend(self.0.as_ref().map(|code| code.render_metrics()));
    }

    fn connections(&self) -> usize {
        self.0.as_ref().map_or(0, |code| code.connection_count())
    }

    fn view(&self) -> Option<&'static View> {
        Some(&TASKS)
    }

    fn rows<'a>(&'a self, query: &'a ViewQuery) -> BoxFuture<'a, Vec<Row>> {
        Box::pin(async move {
            let Some(code) = &self.0 else { return Vec::new() };
            match query.view.as_str() {
                "tasks" => code.rows().into_iter().map(row).collect(),
                "sockets" => code.connection_reports(&query.for_sockets()).into_iter().map(connection_row).collect(),
                _ => Vec::new(),
            }
        })
    }
}

/// The row for a connection of a custom listener. No socket worker serves it, so it has no id by which it could be
/// disconnected.
fn connection_row(ConnectionReport { listener, peer, user, idle, age }: ConnectionReport) -> Row {
    let client = format!("app.{listener}");
    row(json!({"address": peer, "user": user, "client": client, "idle_s": seconds(idle), "age_s": seconds(age)}))
}
