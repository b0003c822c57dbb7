//! Builds a node with its extensions. A new extension adds its lines here.

use std::sync::{Arc, Once};

use tickwire_config::{Extension, custom_listeners::ListenerAddress};
use tickwire_custom as custom;
use tickwire_custom::{CustomCode, QuoteTap, settings::CustomSettings};
use tickwire_delayed as delayed;
use tickwire_devices as devices;
use tickwire_devices::{
    extension::{DevicePorts, Gateways},
    messages::{Devices, MessagesTopicType},
    settings::DeviceSettings,
};
use tickwire_edge as edge;
use tickwire_edge::{EdgeNode, EdgeParts, settings::EdgeSettings};
use tickwire_market::UpdateTap;
use tickwire_node::{Node, extension::Registry, protocols::listener::Bound};
use tickwire_pipelines as pipelines;
use tickwire_pipelines::settings::PipelineSettings;
use tickwire_runtime::{compute::Compute, telemetry};
use tickwire_scripts as scripts;
use tickwire_scripts::{Runner, Scripts, keep_of_receipts, settings::LogicConfig};
use tickwire_shared as shared;
use tickwire_shared::{
    doc::Documents,
    extension::Shared,
    settings::SharedSettings,
    state::{StateTopicType, States},
};
use tickwire_store::Entry;

use super::{
    BuildError, Server,
    build::{
        lower::{Hooks, Plan, Runtime},
        upper::build_node,
    },
    edge::ScriptsForEdge,
};

/// The settings of all extensions. The default file has their parts in this order, which is that of their folders.
pub const EXTENSIONS: &[Extension] = &[
    Extension::of::<CustomSettings>(),
    Extension::of::<DeviceSettings>(),
    Extension::of::<EdgeSettings>(),
    Extension::of::<PipelineSettings>(),
    Extension::of::<LogicConfig>(),
    Extension::of::<SharedSettings>(),
];

/// An extension that is not part of the product, in the same two steps: it adds its hooks, and registers itself when the node exists.
pub(crate) type Addition = fn(&Runtime, &mut Hooks) -> Registration;
pub(crate) type Registration = Box<dyn FnOnce(&Arc<Node>, &mut Registry)>;

/// Returns the server, and the ports and routes that its extensions have added.
pub(super) fn build(
    plan: &Plan<'_>,
    device_ports: DevicePorts,
    custom_listeners: Vec<(ListenerAddress, Bound)>,
) -> Result<(Server, Registry), BuildError> {
    let Plan { config, program, .. } = plan;
    let runtime = Runtime::build(plan)?;
    let Runtime { pubsub, peers, .. } = &runtime;

    // The parts that the market, the catalog and the permissions call.
    let logs = pipelines::Logs::open(config, pubsub);
    let logs = logs.map_err(|error| BuildError::of(error.log)(std::io::Error::other(error.cause)))?;
    let edge_node = EdgeNode::open(config, peers.local().clone(), pubsub.clone());
    let edge_node = edge_node.map_err(BuildError::of("the queue in edge.path"))?;
    let shared = shared_topics(&runtime, config.store.place.is_some() && edge_node.is_none())?;
    let states = Arc::clone(&shared.states);
    let messages = Arc::<MessagesTopicType>::default();
    let runner = Arc::new(Runner::new(config));
    let quote_taps = QuoteTap::all(program, &config.delays);
    let taps = quote_taps.iter().map(|tap| Arc::clone(tap) as Arc<dyn UpdateTap>);
    let mut hooks = Hooks {
        taps: taps.chain(runner.tap()).collect(),
        recorder: logs.recorder(),
        edge_node: edge_node.clone(),
        states: Arc::new(StateTopicType(Arc::clone(&states))),
        messages: Arc::clone(&messages) as _,
        topic_types: Vec::new(),
        authorizer: Arc::clone(&runner) as _,
    };
    let additions: Vec<_> = plan.additions.iter().map(|add| add(&runtime, &mut hooks)).collect();
    let (core, bars_workers) = runtime.into_core(plan, &hooks)?;

    // The parts that the sockets call.
    let has_gateways =
        config.has_mqtt || config.listen.coap.or(config.listen.coaps).is_some() || program.has_custom_code();
    let devices = Arc::new(Devices::new(Arc::clone(&core), has_gateways, Arc::clone(&runner) as _));
    messages.read_from(&devices.broker);
    let gateways = Gateways::new(Arc::clone(&devices));
    let scripts = Arc::new(Scripts::new(runner, &core, &devices, &states));
    let code = CustomCode::new(program, quote_taps, &core, &devices, &states).map_err(BuildError::of("custom code"))?;
    let connect_hook = code.as_ref().and_then(CustomCode::connect_hook);
    let node = build_node(core, Arc::clone(&devices) as _, connect_hook, |worker| gateways.worker_protocols(worker))?;

    // Extensions load their rows, start, and learn of other nodes in this order.
    let mut registry = Registry::default();
    shared.register(&node, &mut registry);
    gateways.register(device_ports, &node, &mut registry).map_err(BuildError::of("CoAP"))?;
    custom::register(code.clone(), custom_listeners, &node, &mut registry);
    scripts::register(Arc::clone(&scripts), &mut registry);
    let scripts = Arc::new(ScriptsForEdge(scripts));
    edge::register(edge_node, EdgeParts { node: Arc::clone(&node), devices, states, scripts }, &mut registry);
    delayed::register(logs.ticks.as_ref(), &node, &mut registry).map_err(BuildError::of("market.delay"))?;
    pipelines::register(logs, plan.root, &node, &mut registry);
    additions.into_iter().for_each(|register| register(&node, &mut registry));
    Ok((Server::new(plan, &hooks, node, &mut registry, bars_workers, code), registry))
}

fn shared_topics(
    Runtime { pubsub, peers, lifecycle, layout, .. }: &Runtime,
    is_saved: bool,
) -> Result<Shared, BuildError> {
    let compute = Compute::start(layout.compute_threads()).map_err(BuildError::of("computations"))?;
    let tasks = &lifecycle.backend;
    Ok(Shared {
        states: Arc::new(States::new(pubsub.clone(), peers.clone(), tasks.clone(), compute.clone(), is_saved)),
        documents: Arc::new(Documents::new(pubsub.clone(), peers.clone(), tasks.clone(), compute, is_saved)),
        keep_internal: keep_of_receipts,
    })
}

/// Installs the recorder, and describes the metrics of the extensions. This resets gauges, so it happens once in a process.
pub(super) fn describe_metrics() {
    static DESCRIBED: Once = Once::new();
    telemetry::recorder();
    DESCRIBED.call_once(|| {
        devices::metrics::describe();
        shared::metrics::describe();
    });
}

/// Whether a stored row belongs to an extension that cannot read it.
pub fn is_damaged_row(row: &Entry) -> bool {
    shared::extension::is_damaged(row) || devices::extension::is_damaged(row)
}
