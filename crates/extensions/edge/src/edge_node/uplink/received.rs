//! Handles the messages of the active link.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tickwire_broker::CommandOutcome;
use tickwire_config::edge::is_listed;
use tickwire_edge_rules::{Call, Confirmation, FromCore, FromEdge, Malformed, SymbolChanges};
use tickwire_market::{Moment, Upstream as _, symbol_of_internal_topic};
use tickwire_pubsub::{Role, Topic, requests::Handlers};
use tickwire_runtime::telemetry;
use tickwire_shared::replication::decode_update;

use super::Task;
use crate::{
    EdgeNode, EdgeParts,
    calls::UNANSWERED,
    metrics,
    relay::wire::TopicMessages,
    wire::{EdgeDeviceAnswer, EdgeDeviceRequest},
};

/// The requests that the core cluster can send. The clock of the heartbeats counts from `started_at`.
pub(super) fn handlers(edge: Arc<EdgeNode>, parts: &EdgeParts, started_at: Instant) -> Handlers {
    let mut handlers = Handlers::default();
    parts.node.disconnects.register(&mut handlers);
    handlers.serve(move |_, messages: TopicMessages| {
        edge.pubsub.dispatch(&edge.receive_relayed(messages));
        std::future::ready(())
    });
    let broker = Arc::clone(&parts.devices.broker);
    handlers.serve(move |_, request: EdgeDeviceRequest| {
        let broker = Arc::clone(&broker);
        async move {
            match request {
                EdgeDeviceRequest::Command { device, payload, wants_reply, deadline, expires_at, .. } => {
                    let outcome = match expires_at.map_or(Duration::MAX, |at| at.saturating_sub(started_at.elapsed())) {
                        Duration::ZERO => CommandOutcome::Timeout,
                        left => broker.send_command(&device, payload, wants_reply, deadline.min(left)).await,
                    };
                    EdgeDeviceAnswer { outcome: Some(outcome), ..EdgeDeviceAnswer::default() }
                }
                EdgeDeviceRequest::List => {
                    EdgeDeviceAnswer { devices: broker.all_devices().await, ..EdgeDeviceAnswer::default() }
                }
                EdgeDeviceRequest::Find(_) => EdgeDeviceAnswer::default(),
            }
        }
    });
    handlers
}

impl Task {
    pub(super) fn receive(&mut self, message: FromCore) -> Result<(), Malformed> {
        match message {
            FromCore::Frames(frames) => return self.receive_frames(frames),
            FromCore::State(topic, update) => return self.receive_state(&topic, update),
            FromCore::Heartbeat(_) | FromCore::Mark(_) => {}
            FromCore::Limits(limits) => {
                if self.edge.limits.send_replace(Some(limits.clone())).as_ref() != Some(&limits)
                    && let Some(saved) = &self.edge.saved
                {
                    saved.set_limits(limits);
                }
            }
            FromCore::Rules(rules) => {
                if self.edge.rules.borrow().as_deref() != Some(&rules) {
                    self.edge.saved.iter().for_each(|saved| saved.set_rules(rules.clone()));
                    self.edge.rules.send_replace(Some(Arc::new(rules)));
                }
            }
            FromCore::Symbols(changes) => self.receive_symbols(changes),
            FromCore::Refusal(id, code) => self.receive_refusal(id, &code),
            FromCore::Call(call) => self.answer(call),
            FromCore::Answer(answer) => self.edge.calls.answered(answer),
            FromCore::Confirmation(confirmation) => self.receive_confirmation(&confirmation),
        }
        Ok(())
    }

    fn receive_frames(&mut self, mut bytes: Bytes) -> Result<(), Malformed> {
        let Some(active) = &mut self.active else { return Ok(()) };
        let Some(link) = self.links.get(&active.number) else { return Ok(()) };
        let now = Moment::now();
        let delay = link.lag.delay(now.instant);
        let confirmation = active.received.add(bytes.len()).map(|total| FromEdge::Received(total).into_packet());
        if let Some(Err(full)) = confirmation.map(|packet| link.outgoing.try_send(packet)) {
            // The core node waits for this confirmation, so it must not be dropped. Its window limits the number of
            // these tasks.
            let outgoing = link.outgoing.clone();
            self.spawn(&link.ended, async move { _ = outgoing.send(full.into_inner()).await });
        }
        let Some(active) = &mut self.active else { return Ok(()) };
        let mut messages = Vec::new();
        let mut followed = self.edge.followed.lock();
        let mut read = || {
            while !bytes.is_empty() {
                let Some(frame) = active.codec.read(&mut bytes, |id| followed.mirror.topic(id).is_some())? else {
                    continue;
                };
                if frame.role == Role::Snapshot {
                    followed.awaited.remove(&frame.id);
                }
                followed.mirror.receive(frame, delay, now, &mut messages);
            }
            Ok(())
        };
        let result = read();
        drop(followed);
        self.publish(&messages);
        result
    }

    fn receive_state(&mut self, topic: &Topic, update: Bytes) -> Result<(), Malformed> {
        if !self.edge.followed.lock().mirror.accept(topic) {
            return Ok(());
        }
        if self.parts.states.copy(topic, decode_update(update).ok_or(Malformed)?) {
            if self.active.as_mut().is_some_and(|active| active.states.insert(topic.clone())) {
                let is_late = self.edge.link_status.lock().is_late;
                self.parts.states.mark_copy(topic, is_late);
            }
            self.edge.saved.iter().for_each(|saved| saved.add_state(topic));
            return Ok(());
        }
        // The next sweep asks for the state again.
        let mut followed = self.edge.followed.lock();
        let id = self.edge.follow_topic(&mut followed, topic);
        followed.unsent.extend(id);
        Ok(())
    }

    fn receive_symbols(&self, SymbolChanges { is_reset, added, removed }: SymbolChanges) {
        let topics = added.iter().map(|symbol| symbol.ticker_topic());
        topics.filter(|topic| is_listed(&self.edge.config.follow, topic)).for_each(|topic| self.edge.follow(&topic));
        let mut followed = self.edge.followed.lock();
        if is_reset {
            followed.symbols.clear();
        }
        followed.symbols.extend(added);
        removed.iter().for_each(|symbol| _ = followed.symbols.remove(symbol));
    }

    fn receive_refusal(&mut self, id: u64, code: &str) {
        let mut messages = Vec::new();
        let topic = {
            let mut followed = self.edge.followed.lock();
            followed.mirror.refuse(id, Moment::now(), &mut messages);
            followed.awaited.remove(&id);
            followed.mirror.topic(id).cloned()
        };
        self.publish(&messages);
        let Some(topic) = topic else { return };
        self.end_topic(&topic);
        let shown = symbol_of_internal_topic(&topic).map_or(topic, |symbol| symbol.ticker_topic());
        let hint = match code {
            "forbidden" => "; see the list `allow` of the edge location's key",
            "unmatched_topic" => "; the core cluster has no [[channel]] of the kind state for it",
            _ => "",
        };
        let cause = format_args!("{:?}: {code:?}{hint}", shown.as_str());
        telemetry::refused("refused_by_core", "the core cluster does not send a topic", &cause);
    }

    fn answer(&self, call: Call) {
        let Some(link) = self.active.as_ref().and_then(|active| self.links.get(&active.number)) else { return };
        let answer = self.handlers.request(self.edge.node(), call.body.clone());
        // The handlers of such calls have done their work when they return.
        if call.number == UNANSWERED {
            return;
        }
        let outgoing = link.outgoing.clone();
        self.spawn(&link.ended, async move {
            let _ = outgoing.send(FromEdge::Answer(Call { body: answer.await, ..call }).into_packet()).await;
        });
    }

    fn receive_confirmation(&self, Confirmation { next, refused, code, topic }: &Confirmation) {
        let (Some(queue), Some(active)) = (&self.edge.queue, &self.active) else { return };
        metrics::count_messages("sent", queue.remove_before(*next).saturating_sub(*refused));
        active.confirmed.send_replace(*next);
        if *refused > 0 {
            metrics::count_messages("refused_by_core", *refused);
            let cause = format_args!("{refused} messages, the last one on {topic:?} with {code:?}");
            telemetry::refused("refused_by_core", "the core cluster has refused messages; they are lost", &cause);
        }
    }
}
