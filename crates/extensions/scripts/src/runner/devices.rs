//! Passes the messages of devices to the hook `device`. A node accepts messages before it has loaded its scripts, so
//! the first ones are queued here.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use parking_lot::Mutex;
use tickwire_broker::Message;
use tickwire_devices::messages::MessageTap;
use tickwire_logic::{Call, Hook};
use tickwire_pubsub::Payload;
use tickwire_runtime::telemetry;

use super::{
    Caller, Runner,
    job::{BYTES_MAX, CALLS_MAX},
    metrics::QUEUE,
};

/// The messages from before the first load of the scripts. They have the limits of a script's waiting calls; further
/// ones are dropped.
#[derive(Default)]
pub(super) struct EarlyMessages {
    /// It is set while `backlog` is locked, so no message overtakes an earlier one.
    are_released: AtomicBool,
    backlog: Mutex<Backlog>,
}

#[derive(Default)]
struct Backlog {
    messages: Vec<DeviceMessage>,
    bytes: usize,
    dropped: u64,
}

struct DeviceMessage {
    topic: Arc<str>,
    payload: Payload,
    is_from_edge: bool,
}

impl DeviceMessage {
    fn of(message: &Message) -> Self {
        let payload = Payload::Binary(message.payload.clone());
        Self { topic: Arc::clone(&message.topic), payload, is_from_edge: message.is_from_edge() }
    }
}

impl EarlyMessages {
    /// `false` if the scripts are loaded.
    fn keep(&self, message: &Message) -> bool {
        if self.are_released.load(Ordering::Acquire) {
            return false;
        }
        let mut backlog = self.backlog.lock();
        if self.are_released.load(Ordering::Acquire) {
            return false;
        }
        if backlog.messages.len() < CALLS_MAX && backlog.bytes < BYTES_MAX {
            backlog.bytes += message.topic.len() + message.payload.len();
            backlog.messages.push(DeviceMessage::of(message));
        } else {
            backlog.dropped += 1;
        }
        true
    }
}

impl MessageTap for Runner {
    /// Calls the hook `device` of each script that wants the messages on this MQTT topic.
    fn offer(&self, message: &Message) {
        if device_and_path(&message.topic).is_some() && !self.early.keep(message) && self.threads.get().is_some() {
            self.call_device_hooks(&DeviceMessage::of(message));
        }
    }
}

impl Runner {
    /// The number of messages that wait for the first load of the scripts.
    pub(crate) fn early_messages(&self) -> usize {
        self.early.backlog.lock().messages.len()
    }

    /// Calls the hooks for the queued messages. Later messages go to the hooks directly.
    pub(crate) fn release_early_messages(&self) {
        let mut backlog = self.early.backlog.lock();
        let Backlog { messages, dropped, .. } = std::mem::take(&mut *backlog);
        for message in &messages {
            self.call_device_hooks(message);
        }
        self.early.are_released.store(true, Ordering::Release);
        drop(backlog);
        if dropped > 0 && self.all().values().any(|script| script.running().has(Hook::Device)) {
            tickwire_pubsub::metrics::dropped(QUEUE, dropped);
            let reason = format!("{dropped} messages of devices had no room while the node loaded its scripts");
            telemetry::warn("logic_busy", "calls of a script are refused or dropped", &reason);
        }
    }

    /// Scripts with `edge = true` skip messages from edge nodes, because they have already seen them there.
    fn call_device_hooks(&self, message: &DeviceMessage) {
        let Some((device, path)) = device_and_path(&message.topic) else { return };
        for script in self.by_name.load().values() {
            let version = script.version_for(device);
            let manifest = version.as_ref().map(|version| version.manifest());
            if manifest.is_some_and(|it| it.follows_device(device) && !(it.is_for_edge && message.is_from_edge)) {
                let payload = message.payload.clone();
                self.call(script, Call::Device { device: device.into(), path: path.into(), payload }, Caller::Nobody);
            }
        }
    }
}

/// `None` for other topics, and for commands, because scripts send them.
fn device_and_path(topic: &str) -> Option<(&str, &str)> {
    let rest = topic.strip_prefix("device/")?;
    let (device, path) = rest.split_once('/').unwrap_or((rest, ""));
    (path.split('/').next() != Some("commands")).then_some((device, path))
}
