//! Custom listeners, on which custom code implements its own protocol for devices.
//!
//! The node accepts connections as it does for MQTT. A [`CustomListener`] passes each [`Connection`] to the program's
//! function, and watches its timeouts from the node's runtime. After the login, a [`Session`] connects the client to
//! the same message broker as MQTT clients.

mod connection;
mod followed;
mod list;
mod listener;
mod message;
mod session;

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tickwire_access::admission::LimitExceeded;
use tickwire_broker::{CommandOutcome, Message as BrokerMessage, Refusal};
use tickwire_devices::{
    effects,
    effects::message,
    messages::{COMMAND_DEADLINE_MAX, Devices},
};
use tickwire_node::Core;

use self::session::Login;
pub use self::{connection::Connection, listener::ListenerEntry, message::Message, session::Session};
pub(super) use self::{list::ConnectionList, listener::address_warnings};
pub(crate) use self::{list::ConnectionReport, listener::CustomListener};
use super::{Error, Node, Payload, error::INVALID_PAYLOAD, lifecycle, node_runtime::NodeRuntime};

/// The parts of the node that connections and sessions use.
#[derive(Debug)]
pub(crate) struct DeviceGateway {
    core: Arc<Core>,
    pub(crate) devices: Arc<Devices>,
    node_runtime: NodeRuntime,
}

impl Node {
    /// Sends a command to a device on any node, and waits for its reply. The device can use MQTT or one of your
    /// listeners. If it has several connections, the newest gets the command. The deadline is at most five minutes.
    ///
    /// # Errors
    /// `timeout` if the device may have the command. It does not have it after `device_offline`, `device_unreachable`,
    /// `queue_full`, `message_too_big` or `invalid_topic`.
    pub async fn command(&self, device: &str, payload: &[u8], deadline: Duration) -> Result<Vec<u8>, Error> {
        lifecycle::needs_cluster("Node::command")?;
        let gateway = &self.0.gateway;
        let payload = effects::command_payload(&gateway.devices, device, payload).map_err(Error::of_effect)?;
        let broker = Arc::clone(&gateway.devices.broker);
        let name = device.to_owned();
        let deadline = deadline.min(COMMAND_DEADLINE_MAX);
        let outcome =
            gateway.node_runtime.run(async move { broker.send_command(&name, payload, true, deadline).await }).await;
        match outcome.unwrap_or(CommandOutcome::Timeout) {
            CommandOutcome::Replied(reply) => Ok(reply.into()),
            outcome => Err(Error::of_receiver(effects::command_error(device, &outcome))),
        }
    }

    /// Sends JSON to all connections of a user, on all nodes and with any protocol. It arrives on the user's topic as
    /// `{"from": null, "payload": …}`.
    ///
    /// # Errors
    /// `offline` if the user has no connection, and `offline_messages` is 0. Also `queue_full`, `busy`, `shutdown`,
    /// `message_too_big`, `invalid_payload` for bytes, and `invalid_topic` for a name with `/`.
    pub async fn send_to_user(&self, user: &str, payload: impl Into<Payload>) -> Result<(), Error> {
        lifecycle::warn_before_join("Node::send_to_user");
        let gateway = &self.0.gateway;
        let tickwire_pubsub::Payload::Json(json) = payload.into().0 else {
            return Err(Error::reported(INVALID_PAYLOAD, "a message to a user must be JSON"));
        };
        gateway.send_to_user(effects::user_message(&gateway.devices, user, &json).map_err(Error::of_effect)?).await
    }

    /// Publishes a message on a topic of the kind `topic`, such as `plant/paris/minute`. An edge node forwards the
    /// topics in `edge.send` to the core cluster, and for these, this returns when the message is in the queue on disk.
    ///
    /// # Errors
    /// `unmatched_topic`, also for the topics of devices and users; `message_too_big`, `queue_full`, `busy` or
    /// `shutdown`.
    pub async fn send_message(&self, topic: &str, payload: &[u8]) -> Result<(), Error> {
        lifecycle::warn_before_join("Node::send_message");
        let gateway = &self.0.gateway;
        let message = effects::topic_message(&gateway.devices, topic, payload).map_err(Error::of_effect)?;
        let broker = Arc::clone(&gateway.devices.broker);
        let published = gateway.node_runtime.run(async move { broker.publish(message).result().await }).await?;
        published.map(drop).map_err(not_sent)
    }

    /// Logs in a client on a socket that you have opened yourself, for example with UDP. The session counts as a
    /// connection from `peer`.
    ///
    /// The node does not see this client's packets, so drop the session when the client falls silent.
    ///
    /// # Errors
    /// As for [`Connection::login`], and `too_many_connections` or `connections_per_address`.
    pub async fn login(&self, token: &str, peer: SocketAddr) -> Result<Session, Error> {
        if !self.0.core.peers.is_single_node() {
            lifecycle::needs_cluster("Node::login")?;
        }
        let gateway = &self.0.gateway;
        let admitted = gateway.core.limiter.admit_connection(peer, Instant::now());
        let connection = admitted.map_err(|exceeded| over_limit(exceeded, peer))?;
        let inbox = Arc::default();
        let login = Login { listener: "app", token: token.to_owned(), certificate: None, connection, inbox };
        let mut session = gateway.node_runtime.run(Session::open(Arc::clone(gateway), login)).await??;
        session.drain = Some(Box::pin(gateway.core.lifecycle.frontend.cancelled().clone().cancelled_owned()));
        Ok(session)
    }
}

impl DeviceGateway {
    pub(crate) fn new(core: &Arc<Core>, devices: &Arc<Devices>, node_runtime: NodeRuntime) -> Self {
        Self { core: Arc::clone(core), devices: Arc::clone(devices), node_runtime }
    }

    /// The longest silence that is allowed, which is the same as for an MQTT client.
    fn idle_timeout_max(&self) -> Duration {
        self.devices.limits.keep_alive_max * 3 / 2
    }

    async fn send_to_user(&self, message: BrokerMessage) -> Result<(), Error> {
        let delivery = self.node_runtime.run(self.devices.broker.send_to_user(message)).await?.map_err(not_sent)?;
        effects::delivered(delivery).map_err(Error::of_receiver)
    }
}

fn within(payload: &[u8], bytes_max: usize) -> Result<Bytes, Error> {
    effects::within(payload, bytes_max).map_err(Error::of_effect)
}

fn not_sent(refusal: Refusal) -> Error {
    Error::of_effect(refusal.into())
}

fn over_limit(exceeded: LimitExceeded, peer: SocketAddr) -> Error {
    exceeded.report(peer);
    Error::new(exceeded.code(), exceeded.detail())
}
