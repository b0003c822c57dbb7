//! Binds the ports of devices, starts their gateways, and moves their sessions in a drain.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    sync::Arc,
};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tickwire_access::settings::{ActiveSettings, Route};
use tickwire_channels::Kind;
use tickwire_config::{ChannelKind, Config};
use tickwire_node::{
    Node,
    extension::{Extension, Phase, Registry},
    protocols::listener::{BindError, Bound, Port, PortKind, bind, bind_datagrams},
};
use tickwire_pubsub::requests::Handlers;
use tickwire_runtime::tls::Alpn;
use tickwire_workers::{Protocol, WorkerHandle};

use super::{
    coap::{CoapGateway, CoapTask},
    grpc, http,
    messages::{BrokerRows, Devices, MessagesKind},
    mqtt::{AllTickers, Gateway, MqttWorker},
    settings::DeviceSettings,
};

const MQTT_PORTS: [PortKind; 2] = [PortKind::plain("mqtt"), PortKind::with_tls("mqtts", Alpn::None)];
const COAP_PORTS: [PortKind; 2] = [PortKind::plain("coap"), PortKind::with_tls("coaps", Alpn::Named("coap"))];

/// The ports of devices before they are served. Each pair has the plain port first, and then the encrypted one.
#[derive(Debug)]
pub struct DevicePorts {
    mqtt: [Option<Bound>; 2],
    coap_udp: [Option<UdpSocket>; 2],
    coap_tcp: [Option<Bound>; 2],
}

impl DevicePorts {
    pub fn bind(config: &Config) -> Result<Self, BindError> {
        let listen = &config.listen;
        let bind_mqtt = |key, address: Option<_>| address.map(|address| bind(key, address)).transpose();
        let mqtt = [bind_mqtt("listen.mqtt", listen.mqtt)?, bind_mqtt("listen.mqtts", listen.mqtts)?];

        let bind_coap =
            |key, address: Option<_>, has_tcp| address.map(|it| bind_datagrams(key, it, has_tcp)).transpose();
        let (udp, tcp) = bind_coap("listen.coap", listen.coap, true)?.unzip();
        let (dtls, tls) = bind_coap("listen.coaps", listen.coaps, listen.tls.is_some())?.unzip();

        Ok(Self { mqtt, coap_udp: [udp, dtls], coap_tcp: [tcp.flatten(), tls.flatten()] })
    }

    pub fn mqtt_addresses(&self) -> [Option<SocketAddr>; 2] {
        self.mqtt.each_ref().map(|bound| Some(bound.as_ref()?.address))
    }

    pub fn coap_addresses(&self) -> [Option<SocketAddr>; 2] {
        self.coap_udp.each_ref().map(|socket| socket.as_ref()?.local_addr().ok())
    }
}

/// The extension for devices on a running node.
#[derive(Debug)]
pub struct Gateways {
    pub(super) devices: Arc<Devices>,
    tickers: Arc<AllTickers>,
    /// `None` without `listen.coap` and `listen.coaps`.
    pub(super) coap: Option<CoapGateway>,
    /// The task is built with the node, but starts only when the node has joined its cluster.
    coap_task: Mutex<Option<Box<CoapTask>>>,
}

impl Gateways {
    pub fn new(devices: Arc<Devices>) -> Self {
        let coap_config = devices.settings().config.extension::<DeviceSettings>().coap.clone();
        let coap = coap_config.map(|config| CoapGateway::new(Arc::clone(&devices), config));
        Self { devices, tickers: Arc::default(), coap, coap_task: Mutex::default() }
    }

    /// MQTT runs on the socket workers, beside Phoenix Channels.
    pub fn worker_protocols(&self, worker: &WorkerHandle) -> Vec<Box<dyn Protocol>> {
        let mqtt = || Box::new(MqttWorker::new(Arc::clone(&self.devices), Arc::clone(&self.tickers), worker)) as _;
        Vec::from_iter(self.devices.settings().config.has_mqtt.then(mqtt))
    }

    /// Adds the ports, routes and stored rows of devices to a node.
    pub fn register(self, ports: DevicePorts, node: &Arc<Node>, registry: &mut Registry) -> io::Result<()> {
        let mqtt = Arc::new(Gateway { devices: Arc::clone(&self.devices), workers: node.workers.clone() });
        for (kind, bound) in MQTT_PORTS.into_iter().zip(ports.mqtt) {
            registry.ports.extend(bound.map(|bound| Port::of_protocol(kind, bound, Arc::clone(&mqtt) as _, node)));
        }
        if self.devices.limits.websocket {
            registry.http.after.push(mqtt);
        }

        if let Some(coap) = &self.coap {
            for (kind, bound) in COAP_PORTS.into_iter().zip(ports.coap_tcp) {
                registry.ports.extend(bound.map(|bound| Port::of_protocol(kind, bound, Arc::new(coap.clone()), node)));
            }
            let [udp, dtls] = ports.coap_udp;
            *self.coap_task.lock() = Some(Box::new(CoapTask::new(coap, udp, dtls)?));
        }

        registry.http.routers.push(http::routes(Arc::clone(&self.devices)));
        registry.http.openapi.push(include_str!("../openapi.json"));
        registry.grpc.push(grpc::routes(&self.devices));
        registry.grpc_services.push(grpc::SERVICE);
        registry.rows.push(Box::new(BrokerRows(Arc::clone(&self.devices.broker))));
        registry.extensions.push(Arc::new(self));
        Ok(())
    }
}

impl Extension for Gateways {
    fn enter<'a>(&'a self, phase: Phase<'a>, node: &'a Arc<Node>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            match phase {
                // The broker also runs without MQTT and CoAP, because it queues the messages for offline users.
                Phase::Serving => {
                    let parts = (Arc::clone(&self.devices), Arc::clone(&self.tickers));
                    node.supervise("mqtt", &parts, async |(devices, tickers), cancel| {
                        let broker = Arc::clone(&devices.broker).run(Box::pin(cancel.clone().cancelled_owned()));
                        let reloads = cancel.run_until_cancelled(devices.reauthorize_after_reloads());
                        let symbols = async {
                            if devices.settings().config.has_mqtt {
                                tickers.run(&devices, &cancel).await;
                            }
                        };
                        tokio::join!(broker, symbols, reloads);
                    });
                }
                Phase::Joined => {
                    // This is not skipped if a drain has begun: connecting devices wait for it, and it takes only one
                    // round trip.
                    self.devices.broker.join().await;
                    // CoAP starts only now, because it needs the logins that the other nodes have.
                    if let Some(coap) = self.coap_task.lock().take() {
                        let tasks = &node.lifecycle.frontend;
                        tasks.spawn("coap", coap.run(tasks.cancelled().clone()));
                    }
                }
                Phase::MovingSessions => {
                    let lost =
                        node.lifecycle.departure.step("sessions", self.devices.broker.hand_over_sessions()).await;
                    if lost > 0 {
                        tracing::warn!(lost, "no other node could take these sessions of devices and queues of users");
                    }
                }
                _ => {}
            }
        })
    }

    fn serve_peers(&self, handlers: &mut Handlers) {
        self.devices.broker.register(handlers);
    }

    fn channel(&self, settings: &ActiveSettings, route: Route) -> Option<Arc<dyn Kind>> {
        let is_topic = matches!(settings.channel_on(route)?.rule.kind, ChannelKind::Topic);
        is_topic.then(|| Arc::new(MessagesKind { devices: Arc::clone(&self.devices) }) as _)
    }
}

/// Whether a stored row belongs to the sessions, and cannot be read.
pub fn is_damaged(row: &tickwire_store::Entry) -> bool {
    row.key.starts_with(tickwire_broker::ROWS) && !tickwire_broker::is_readable_row(&row.key, &row.value)
}
