//! Commands to devices, and the events of devices.
//!
//! A device is a client whose credential has a name. A command arrives on `device/ID/commands/NUMBER`. The device replies on the response topic of the message,
//! or in version 3.1.1 on `device/ID/replies/NUMBER`, which is the same.

use std::{sync::Arc, time::Duration};

use bytes::{BufMut as _, Bytes, BytesMut};
use futures_util::future::join_all;
use hashbrown::HashMap;
use parking_lot::Mutex;
use serde_json::json;
use smallvec::SmallVec;
use tickwire_market::Moment;
use tickwire_mqtt::{Message, Qos, Queued};
use tickwire_pubsub::{Payload, Topic};
use tokio::sync::mpsc;

use super::{
    hub::Hub,
    saver::AllSaved,
    session::ClientSession,
    wire::{MqttAnswer, MqttRequest},
};
use crate::{topic_names::DEVICE_EVENTS, topics::room::RoomMessage};

/// How long a command may take, if the sender says nothing else.
pub(crate) const COMMAND_DEADLINE: Duration = Duration::from_secs(10);
pub(crate) const COMMAND_DEADLINE_MAX: Duration = Duration::from_secs(300);

/// Whether a device can have this name. It is one level of a topic.
pub(crate) fn is_device_name(name: &str) -> bool {
    !name.is_empty() && !name.contains(['/', '+', '#'])
}

/// How much longer than its deadline the node of a device may take to report a timeout.
const GRACE: Duration = Duration::from_secs(1);

/// A command is delivered, and then has a reply.
const PROGRESS_MAX: usize = 2;

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CommandOutcome {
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

/// The connected devices of this node.
#[derive(Debug, Default)]
pub(super) struct Devices {
    connected: Mutex<HashMap<Arc<str>, Connected>>,
    /// Commands that wait for their device, by their number.
    pending: Mutex<HashMap<u64, Pending>>,
}

/// The connected sessions of one device.
type Connected = SmallVec<[Arc<ClientSession>; 1]>;

#[derive(Debug)]
struct Pending {
    device: Arc<str>,
    progress: mpsc::Sender<Progress>,
}

#[derive(Debug)]
enum Progress {
    Delivered,
    Replied(Bytes),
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

/// The number in a topic such as `device/7/commands/12`.
fn number_in(topic: &str, kind: &str) -> Option<(Arc<str>, u64)> {
    let (device, rest) = topic.strip_prefix("device/")?.split_once('/')?;
    let number = rest.strip_prefix(kind)?.strip_prefix('/')?.parse().ok()?;
    Some((device.into(), number))
}

impl Devices {
    fn report(&self, topic: &str, kind: &str, progress: Progress) {
        let Some((device, number)) = number_in(topic, kind) else { return };
        if let Some(pending) = self.pending.lock().get(&number).filter(|pending| pending.device == device) {
            // Nobody may be waiting any more, and only the first reply counts.
            let _ = pending.progress.try_send(progress);
        }
    }

    /// A device has acknowledged a message.
    pub(super) fn acknowledged(&self, topic: &str) {
        self.report(topic, "commands", Progress::Delivered);
    }

    /// A device has published a message. Returns whether it is a reply.
    pub(super) fn published(&self, topic: &str, payload: &[u8]) -> bool {
        let is_reply = number_in(topic, "replies").is_some();
        if is_reply {
            self.report(topic, "replies", Progress::Replied(Bytes::copy_from_slice(payload)));
        }
        is_reply
    }
}

/// The response topic and the correlation data of a command, as properties.
fn reply_properties(device: &str, number: u64) -> Bytes {
    let (topic, number) = (format!("device/{device}/replies/{number}"), number.to_string());
    let mut properties = BytesMut::new();
    for (id, value) in [(0x08, &topic), (0x09, &number)] {
        properties.put_u8(id);
        properties.put_u16(u16::try_from(value.len()).unwrap_or(u16::MAX));
        properties.put_slice(value.as_bytes());
    }
    properties.freeze()
}

impl Hub {
    pub(super) fn device_connected(self: &Arc<Self>, session: &Arc<ClientSession>) {
        let Some(device) = session.principal.load().name().cloned() else { return };
        if !is_device_name(&device) {
            return;
        }
        let mut connected = self.devices.connected.lock();
        let sessions = connected.entry(Arc::clone(&device)).or_default();
        if !sessions.iter().any(|known| Arc::ptr_eq(known, session)) {
            sessions.push(Arc::clone(session));
        }
        drop(connected);
        self.report_device("connected", &device, &session.id.client_id);
    }

    pub(super) fn device_disconnected(self: &Arc<Self>, session: &Arc<ClientSession>, number: u64) {
        if session.state.lock().connection != number {
            // A newer connection of the device has replaced this one.
            return;
        }
        let Some(device) = session.principal.load().name().cloned() else { return };
        let mut connected = self.devices.connected.lock();
        let Some(sessions) = connected.get_mut(&device) else { return };
        sessions.retain(|known| !Arc::ptr_eq(known, session));
        if sessions.is_empty() {
            connected.remove(&device);
        }
        drop(connected);
        self.report_device("disconnected", &device, &session.id.client_id);
    }

    /// Publishes an event of a device. Operators can resume the topic after a pause.
    fn report_device(self: &Arc<Self>, event: &str, device: &str, client_id: &str) {
        let Ok(topic) = Topic::new(DEVICE_EVENTS) else { return };
        let history = self.live().room_rule(DEVICE_EVENTS).map_or(0, |rule| rule.history);
        let payload = json!({"device": device, "client_id": client_id, "at": Moment::now().unix_us}).to_string();
        let message = RoomMessage { event: event.into(), payload: Payload::Json(payload.into()) };
        // It is sent already, or waits for the node that keeps the history.
        drop(self.parts.rooms.publish(history, &topic, message, None, Moment::now()));
    }

    /// The names of the devices that are connected to this node.
    pub(super) fn own_devices(&self) -> Vec<String> {
        self.devices.connected.lock().keys().map(|device| device.to_string()).collect()
    }

    /// The names of the devices that are connected to any node, sorted.
    pub(crate) async fn all_devices(&self) -> Vec<String> {
        let mut devices = self.own_devices();
        let nodes = self.nodes();
        for answer in join_all(nodes.iter().map(|node| self.ask(node, MqttRequest::Devices, GRACE))).await {
            if let Ok(MqttAnswer::Devices(others)) = answer {
                devices.extend(others);
            }
        }
        devices.sort_unstable();
        devices.dedup();
        devices
    }

    /// Sends a command to a device at any node.
    pub(crate) async fn send_command(
        self: &Arc<Self>,
        device: &str,
        payload: Bytes,
        wants_reply: bool,
        deadline: Duration,
    ) -> CommandOutcome {
        let outcome = self.command_here(device, payload.clone(), wants_reply, deadline).await;
        if outcome != CommandOutcome::Offline {
            return outcome;
        }
        let mut is_unknown = self.is_incomplete();
        for node in self.nodes_of_device(device) {
            let request =
                MqttRequest::Command { device: device.to_owned(), payload: payload.clone(), wants_reply, deadline };
            match self.ask(&node, request, deadline + GRACE).await {
                Ok(MqttAnswer::Command(CommandOutcome::Offline)) => {}
                Ok(MqttAnswer::Command(outcome)) => return outcome,
                Ok(_) => is_unknown = true,
                Err(error) if error.may_have_arrived() => return CommandOutcome::Timeout,
                Err(_) => is_unknown = true,
            }
        }
        let (event, outcome) = match is_unknown {
            true => ("unreachable", CommandOutcome::Unreachable),
            false => ("missed", CommandOutcome::Offline),
        };
        self.report_device(event, device, "");
        outcome
    }

    /// Sends a command to a device at this node.
    pub(super) async fn command_here(
        &self,
        device: &str,
        payload: Bytes,
        wants_reply: bool,
        deadline: Duration,
    ) -> CommandOutcome {
        let number = fastrand::u64(..);
        let topic: Arc<str> = format!("device/{device}/commands/{number}").into();
        let Some((session, qos)) = self.command_subscriber(device, &topic) else { return CommandOutcome::Offline };
        if session.state.lock().messages.waiting_messages() >= self.limits.session_messages {
            return CommandOutcome::QueueFull;
        }
        let (progress, mut progressed) = mpsc::channel(PROGRESS_MAX);
        self.devices.pending.lock().insert(number, Pending { device: device.into(), progress });
        let _guard = PendingGuard { devices: &self.devices, number };
        let message = Message::new(topic, payload, reply_properties(device, number), qos, false);
        let deadline_ms = u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX);
        let message =
            message.published_at(Moment::now().unix_us).expiring(Some(self.now().saturating_add(deadline_ms)));
        let message = Arc::new(message);
        let queued = Queued { message, qos, retain: false, subscription_ids: SmallVec::new() };
        self.deliver(&session, queued, &mut AllSaved::default());
        if qos == Qos::AtMostOnce && !wants_reply {
            return CommandOutcome::Sent;
        }
        let answered = async {
            while let Some(progress) = progressed.recv().await {
                match progress {
                    Progress::Replied(reply) if wants_reply => return CommandOutcome::Replied(reply),
                    Progress::Delivered if wants_reply => {}
                    Progress::Delivered | Progress::Replied(_) => return CommandOutcome::Delivered,
                }
            }
            CommandOutcome::Timeout
        };
        tokio::time::timeout(deadline, answered).await.unwrap_or(CommandOutcome::Timeout)
    }

    /// The connection of a device that has subscribed to its commands, and the QoS of its subscription.
    fn command_subscriber(&self, device: &str, topic: &str) -> Option<(Arc<ClientSession>, Qos)> {
        let sessions = self.devices.connected.lock().get(device)?.clone();
        sessions.into_iter().find_map(|session| {
            let qos = {
                let state = session.state.lock();
                let subscribed = state.subscriptions.iter().map(|subscription| &subscription.subscribed);
                let matching = subscribed.filter(|subscribed| subscribed.filter.matches(topic));
                matching.map(|subscribed| subscribed.options.qos.min(Qos::AtLeastOnce)).max()
            };
            qos.map(|qos| (session, qos))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_of_a_command_is_in_its_topic() {
        assert_eq!(number_in("device/7/commands/12", "commands"), Some(("7".into(), 12)));
        for other in ["device/7/replies/12", "device/7/commands", "device/7/commands/x", "room/7/commands/12"] {
            assert_eq!(number_in(other, "commands"), None, "{other}");
        }
    }
}
