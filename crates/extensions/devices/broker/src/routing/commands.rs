//! Commands to devices.
//!
//! A device is a client whose credential has a name. A command arrives on `device/ID/commands/NUMBER`, at the newest
//! connection that has subscribed to it. The device replies on the response topic of the message, which is
//! `device/ID/replies/NUMBER`.

use std::{cmp::Reverse, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_channel::oneshot;
use futures_util::future::join_all;
use hashbrown::HashMap;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tickwire_faults::mutated;
use tickwire_pubsub::NodeId;

use super::{Origin, Published};
use crate::{
    Broker, BrokerMutation, DeviceEvent, Event, Message, Qos, Queued,
    broker::millis,
    clients::{ClientSession, SessionState},
    cluster::{Answer, Request},
    frame::reply_properties,
    wait::Pending,
};

/// How long another node may take to respond to a query, and how much later than a command's deadline it may report the
/// timeout.
const GRACE: Duration = Duration::from_secs(1);

/// Whether a device can have this name. It is one level of a topic.
#[must_use]
pub fn is_device_name(name: &str) -> bool {
    !name.is_empty() && !name.contains(['/', '+', '#'])
}

impl Message {
    /// When a command expires. `None` for other messages, because MQTT completes a delivery that has begun even after
    /// its expiry.
    #[inline]
    #[must_use]
    pub fn command_end(&self) -> Option<u64> {
        self.expires_at.filter(|_| number_in(&self.topic, "commands").is_some())
    }
}

/// What is left of the deadline of a command from another node. A slow link or a frozen node can delay a request for
/// any time.
#[must_use]
pub fn time_left(deadline: Duration, awaited_until_us: Option<i64>, unix_us: i64) -> Duration {
    let Some(until_us) = awaited_until_us.filter(|_| !mutated(BrokerMutation::DeadlineRestarted)) else {
        return deadline;
    };
    deadline.min(Duration::from_micros(until_us.saturating_sub(unix_us).try_into().unwrap_or(0)))
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandOutcome {
    /// It is on its way with QoS 0, so nobody knows whether it arrives.
    Sent,
    /// The device has it.
    Delivered,
    /// The device has replied.
    Replied(Bytes),
    /// The device has not answered. It may have the command.
    Timeout,
    /// No such device is connected and has subscribed to its commands.
    Offline,
    /// Too many messages wait for the device.
    QueueFull,
    /// A node of the cluster is missing. The device may be connected to it.
    Unreachable,
}

/// A command on its way to the node of its device.
#[derive(Debug, Clone)]
pub(crate) struct Command {
    pub(crate) device: String,
    pub(crate) payload: Bytes,
    pub(crate) wants_reply: bool,
    pub(crate) deadline: Duration,
    /// When the asking node gives up, in microseconds since the Unix epoch.
    pub(crate) awaited_until_us: Option<i64>,
}

/// The connected devices of this node.
#[derive(Debug, Default)]
pub(crate) struct Devices {
    connected: Mutex<HashMap<Arc<str>, Connected>>,
    /// Commands that wait for their device, by their number.
    pending: Mutex<HashMap<u64, PendingCommand>>,
}

/// The connected sessions of one device, the oldest connection first.
type Connected = SmallVec<Arc<ClientSession>, 1>;

#[derive(Debug)]
struct PendingCommand {
    device: String,
    wants_reply: bool,
    outcome: oneshot::Sender<CommandOutcome>,
}

/// Forgets a command when nobody waits for it any more.
struct PendingGuard<'a> {
    devices: &'a Devices,
    number: u64,
}

impl Drop for PendingGuard<'_> {
    fn drop(&mut self) {
        self.devices.pending.lock().remove(&self.number);
    }
}

/// The device and the number in a topic such as `device/7/commands/12`.
fn number_in<'t>(topic: &'t str, kind: &str) -> Option<(&'t str, u64)> {
    let (device, rest) = topic.strip_prefix("device/")?.split_once('/')?;
    let number = rest.strip_prefix(kind)?.strip_prefix('/')?.parse().ok()?;
    Some((device, number))
}

impl Devices {
    /// A device has acknowledged a message.
    pub(crate) fn acknowledged(&self, topic: &str) {
        if let Some((device, number)) = number_in(topic, "commands") {
            self.answer(device, number, None);
        }
    }

    /// Ends the command that a message replies to, if it waits at this node. Returns whether the message is a reply.
    pub(crate) fn replied(&self, message: &Message) -> bool {
        let reply = number_in(&message.topic, "replies");
        reply.map(|(device, number)| self.answer(device, number, Some(&message.payload))).is_some()
    }

    fn answer(&self, device: &str, number: u64, reply: Option<&Bytes>) {
        let mut pending = self.pending.lock();
        let is_enough =
            |command: &PendingCommand| command.device == device && (reply.is_some() || !command.wants_reply);
        if pending.get(&number).is_some_and(is_enough)
            && let Some(command) = pending.remove(&number)
        {
            let reply = reply.filter(|_| command.wants_reply).cloned();
            // The sender may have given up.
            let _ = command.outcome.send(reply.map_or(CommandOutcome::Delivered, CommandOutcome::Replied));
        }
    }
}

impl Broker {
    fn device_of(&self, state: &SessionState) -> Option<Arc<str>> {
        self.host.name_of(&state.credential).filter(|name| is_device_name(name))
    }

    pub(crate) fn device_connected(&self, session: &Arc<ClientSession>, state: &SessionState) {
        let Some(device) = self.device_of(state) else { return };
        self.devices.connected.lock().entry(Arc::clone(&device)).or_default().push(Arc::clone(session));
        self.report_device(DeviceEvent::Connected, &device, &session.id.client_id);
    }

    pub(crate) fn device_disconnected(&self, session: &Arc<ClientSession>, state: &SessionState) {
        let Some(device) = self.device_of(state) else { return };
        let mut connected = self.devices.connected.lock();
        let Some(sessions) = connected.get_mut(&device) else { return };
        sessions.retain(|known| !Arc::ptr_eq(known, session));
        if sessions.is_empty() {
            connected.remove(&device);
        }
        drop(connected);
        // A device that is already reconnecting here does not count as disconnected.
        if state.opening_us.is_none() {
            self.report_device(DeviceEvent::Disconnected, &device, &session.id.client_id);
        }
    }

    fn report_device(&self, event: DeviceEvent, device: &str, client_id: &str) {
        self.host.report(Event::Device { event, device, client_id });
    }

    /// Publishes a message of a client. A reply to a command has a receiver even without subscribers.
    pub(crate) fn publish_of_client(self: &Arc<Self>, message: Message, origin: Origin<'_>) -> Published {
        if !self.devices.replied(&message) {
            return self.publish_everywhere(Arc::new(message), origin);
        }
        match self.publish_everywhere(Arc::new(message), origin) {
            Published::Now(result) => Published::Now(result.map(|receivers| receivers + 1)),
            Published::Later(sending) => Published::Later(Box::pin(async move { Ok(sending.await? + 1) })),
        }
    }

    /// The names of the devices that are connected to this node.
    pub(crate) fn own_devices(&self) -> Vec<String> {
        self.devices.connected.lock().keys().map(|device| device.to_string()).collect()
    }

    /// The names of the devices that are connected to any node, sorted.
    pub async fn all_devices(&self) -> Vec<String> {
        let mut devices = self.own_devices();
        let asked = self.other_nodes().into_iter().map(|node| self.peers.ask(&node, &Request::Devices, GRACE));
        for answer in join_all(asked).await {
            if let Ok(Answer::Devices(others)) = answer {
                devices.extend(others);
            }
        }
        if let Some(edge_devices) = self.edge_devices() {
            devices.extend(edge_devices.list().await);
        }
        devices.sort_unstable();
        devices.dedup();
        devices
    }

    /// Sends a command to a device at any node.
    pub async fn send_command(
        self: &Arc<Self>,
        device: &str,
        payload: Bytes,
        wants_reply: bool,
        deadline: Duration,
    ) -> CommandOutcome {
        let command = Command { device: device.to_owned(), payload, wants_reply, deadline, awaited_until_us: None };
        let mut is_unknown = self.is_incomplete();
        for node in self.nodes_of_device(device).await {
            let answer = match node == *self.peers.local() {
                true => Ok(Answer::Command(self.command_here(command.clone()).await)),
                false => {
                    let wait = deadline + GRACE;
                    let until_us = self.host.unix_us().saturating_add_unsigned(millis(wait).saturating_mul(1_000));
                    let command = Command { awaited_until_us: Some(until_us), ..command.clone() };
                    self.peers.ask(&node, &Request::Command(command), wait).await
                }
            };
            match answer {
                Ok(Answer::Command(CommandOutcome::Offline)) => {}
                Ok(Answer::Command(outcome)) => return outcome,
                Err(error) if error.may_have_arrived() => return CommandOutcome::Timeout,
                Ok(_) | Err(_) => is_unknown = true,
            }
        }
        if let Some(edge_devices) = self.edge_devices() {
            match edge_devices.command(command.device, command.payload, wants_reply, deadline).await {
                CommandOutcome::Offline => {}
                CommandOutcome::Unreachable => is_unknown = true,
                outcome => return outcome,
            }
        }
        let (event, outcome) = match is_unknown {
            true => (DeviceEvent::Unreachable, CommandOutcome::Unreachable),
            false => (DeviceEvent::Missed, CommandOutcome::Offline),
        };
        self.report_device(event, device, "");
        outcome
    }

    /// The nodes at which a device may take commands, ordered by its newest connection. Nodes that do not respond come
    /// last.
    async fn nodes_of_device(&self, device: &str) -> Vec<NodeId> {
        let here = self.newest_connection(device).map(|connected_us| (connected_us, self.peers.local().clone()));
        let others = self.cluster.as_ref().map(|cluster| cluster.directory.subscribed(&format!("device/{device}")));
        let others = others.unwrap_or_default();
        let has_choice = others.len() + usize::from(here.is_some()) > 1;
        let asked = others.into_iter().map(|node| async move {
            if !has_choice {
                return (0, node);
            }
            match self.peers.ask(&node, &Request::NewestConnection(device.to_owned()), GRACE).await {
                Ok(Answer::ConnectedAt(connected_us)) => (connected_us, node),
                _ => (0, node),
            }
        });
        let mut nodes = join_all(asked).await;
        nodes.extend(here);
        let sign = if mutated(BrokerMutation::OldestConnectionCommanded) { -1 } else { 1 };
        nodes.sort_by_key(|(connected_us, _)| Reverse(sign * connected_us));
        nodes.into_iter().map(|(_, node)| node).collect()
    }

    /// When the newest connection began on which a device takes commands at this node.
    pub(crate) fn newest_connection(&self, device: &str) -> Option<i64> {
        let (session, _) = self.command_subscriber(device, &format!("device/{device}/commands/0"))?;
        Some(session.state.lock().lineage.connected_us)
    }

    /// Sends a command to a device at this node.
    pub(crate) async fn command_here(self: &Arc<Self>, command: Command) -> CommandOutcome {
        let Command { device, payload, wants_reply, deadline, .. } = command;
        let number = self.host.random();
        let topic: Arc<str> = format!("device/{device}/commands/{number}").into();
        let Some((session, qos)) = self.command_subscriber(&device, &topic) else { return CommandOutcome::Offline };
        if deadline.is_zero() {
            return CommandOutcome::Timeout;
        }
        if self.is_full(&session) {
            return CommandOutcome::QueueFull;
        }
        let properties = reply_properties(&format!("device/{device}/replies/{number}"), &number.to_string());
        let (outcome, answered) = oneshot::channel();
        self.devices.pending.lock().insert(number, PendingCommand { device, wants_reply, outcome });
        let _guard = PendingGuard { devices: &self.devices, number };
        let message = Message::new(topic, payload, properties, qos, false).published_at(self.host.unix_us());
        let message = Arc::new(message.expiring(Some(self.now().saturating_add(millis(deadline)))));
        let queued = Queued { message, qos, retain: false, subscription_ids: SmallVec::new() };
        self.deliver(&session, SmallVec::from([queued]), &mut Pending::default());
        if qos == Qos::AtMostOnce && !wants_reply {
            return CommandOutcome::Sent;
        }
        self.within(deadline, answered).await.and_then(Result::ok).unwrap_or(CommandOutcome::Timeout)
    }

    /// The newest connection of a device that has subscribed to its commands, and the QoS of its subscription. An older
    /// connection may be dead without anybody knowing it.
    fn command_subscriber(&self, device: &str, topic: &str) -> Option<(Arc<ClientSession>, Qos)> {
        let mut sessions = self.devices.connected.lock().get(device)?.clone();
        if !mutated(BrokerMutation::OldestConnectionCommanded) {
            sessions.reverse();
        }
        sessions.into_iter().find_map(|session| {
            let qos = session.state.lock().subscriptions.selecting(topic).map(|subscribed| subscribed.qos).max();
            Some((session, qos?.min(Qos::AtLeastOnce)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_of_a_command_is_in_its_topic() {
        assert_eq!(number_in("device/7/commands/12", "commands"), Some(("7", 12)));
        for other in ["device/7/replies/12", "device/7/commands", "device/7/commands/x", "room/7/commands/12"] {
            assert_eq!(number_in(other, "commands"), None, "{other}");
        }
    }
}
