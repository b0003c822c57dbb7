//! Builds a node with its extensions. A new extension adds its lines here.

use std::sync::{Arc, Once};

use tickwire_config::own_ports::OwnAddress;
use tickwire_custom as user_code;
use tickwire_custom::{QuoteTap, UserCode};
use tickwire_delayed as delayed;
use tickwire_devices as devices;
use tickwire_devices::{
    extension::{DevicePorts, Gateways},
    messages::{Devices, MessagesTopicType},
};
use tickwire_edge as edge;
use tickwire_edge::{EdgeNode, EdgeParts};
use tickwire_logic::NO_ENGINES;
use tickwire_market::UpdateTap;
use tickwire_node::{Node, extension::Registry, protocols::listener::Bound};
use tickwire_pipelines as pipelines;
use tickwire_runtime::{compute::Compute, telemetry};
use tickwire_scripts as scripts;
use tickwire_scripts::{Logic, ScriptTap, keep_of_receipts, runner::Scripts};
use tickwire_shared as shared;
use tickwire_shared::{
    doc::Documents,
    extension::Shared,
    state::{StateTopicType, States},
};
use tickwire_sinks::{SessionLog, log::TickLog};
use tickwire_store::Entry;

use super::{
    BuildError, Server,
    build::{
        lower::{Hooks, Plan, Runtime},
        upper::build_node,
    },
};

/// An extension that is not part of the product, in the same two steps: it adds its hooks, and registers itself when the node exists.
pub(crate) type Addition = fn(&Runtime, &mut Hooks) -> Registration;
pub(crate) type Registration = Box<dyn FnOnce(&Arc<Node>, &mut Registry)>;

/// Returns the server, and the ports and routes that its extensions have added.
pub(super) fn build(
    plan: &Plan<'_>,
    device_ports: DevicePorts,
    own_ports: Vec<(OwnAddress, Bound)>,
) -> Result<(Server, Registry), BuildError> {
    let Plan { config, settings, program, .. } = plan;
    let runtime = Runtime::build(plan)?;
    let Runtime { pubsub, peers, .. } = &runtime;

    // The parts that the market, the catalog and the permissions call.
    let tick_log = settings.tick_log.clone().map(|config| TickLog::open(config, pubsub.pressure())).transpose();
    let tick_log = tick_log.map_err(std::io::Error::other).map_err(BuildError::of("the tick log"))?;
    let session_log = settings.sessions.log.as_ref().map(SessionLog::open).transpose();
    let session_log =
        session_log.map_err(std::io::Error::other).map_err(BuildError::of("the records in sessions.path"))?;
    let open_site = |edge| EdgeNode::open(edge, &config.market, peers.local().clone(), pubsub.clone());
    let site = settings.edge.clone().map(open_site).transpose().map_err(BuildError::of("the queue in edge.path"))?;
    let shared = shared_topics(&runtime, config.store.place.is_some() && site.is_none())?;
    let states = Arc::clone(&shared.states);
    let messages = Arc::<MessagesTopicType>::default();
    let runner = Arc::new(Scripts::new(settings.logic, settings.field_names.signed().clone()));
    let script_tap = Arc::new(ScriptTap::new(settings.delays.clone()));
    let quote_taps = QuoteTap::all(program, &settings.delays);
    let taps = quote_taps.iter().map(|tap| Arc::clone(tap) as Arc<dyn UpdateTap>);
    let mut hooks = Hooks {
        taps: taps.chain(NO_ENGINES.is_none().then(|| Arc::clone(&script_tap) as _)).collect(),
        recorder: tick_log.clone().map(|log| Arc::new(log) as _),
        site: site.clone(),
        states: Arc::new(StateTopicType(Arc::clone(&states))),
        messages: Arc::clone(&messages) as _,
        topic_types: Vec::new(),
        authorizer: Arc::clone(&runner) as _,
    };
    let additions: Vec<_> = plan.additions.iter().map(|add| add(&runtime, &mut hooks)).collect();
    let (core, bars_workers) = runtime.into_core(plan, &hooks)?;

    // The parts that the sockets call.
    let has_gateways = config.has_mqtt() || settings.coap.is_some() || program.has_own_code();
    let devices = Arc::new(Devices::new(Arc::clone(&core), has_gateways, Arc::clone(&runner) as _));
    messages.read_from(&devices.broker);
    let gateways = Gateways::new(Arc::clone(&devices));
    let logic = Arc::new(Logic::new(runner, script_tap, Arc::clone(&devices), Arc::clone(&states)));
    let code = UserCode::new(program, quote_taps, &devices, &states).map_err(BuildError::of("own code"))?;
    let connect_hook = code.as_ref().and_then(UserCode::connect_hook);
    let node = build_node(core, Arc::clone(&devices) as _, connect_hook, |worker| gateways.worker_protocols(worker))?;

    // Extensions load their rows, start, and learn of other nodes in this order.
    let mut registry = Registry::default();
    shared.register(&node, &mut registry);
    gateways.register(device_ports, &node, &mut registry).map_err(BuildError::of("CoAP"))?;
    user_code::extension::register(code.clone(), own_ports, &node, &mut registry);
    scripts::extension::register(Arc::clone(&logic), &mut registry);
    edge::extension::register(site, EdgeParts { node: Arc::clone(&node), devices, states, logic }, &mut registry);
    delayed::register(tick_log.as_ref(), &node, &mut registry).map_err(BuildError::of("market.delay"))?;
    pipelines::extension::register(tick_log, session_log, plan.root, &node, &mut registry);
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
        devices::messages::metrics::describe();
        tickwire_coap::metrics::describe();
        edge::metrics::describe();
        delayed::metrics::describe();
        tickwire_sources::metrics::describe();
        tickwire_sinks::sink::metrics::describe();
    });
}

/// Whether a stored row belongs to an extension that cannot read it.
pub fn is_damaged_row(row: &Entry) -> bool {
    shared::extension::is_damaged(row) || devices::extension::is_damaged(row)
}
