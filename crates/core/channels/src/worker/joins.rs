//! Joins topics: asks the kind, starts the channel and replies.

use std::sync::{Arc, atomic::Ordering};

use futures_util::future::BoxFuture;
use tickwire_faults::{Unit, point};
use tickwire_pubsub::{OriginId, Payload, Topic};

use tickwire_workers::catch_panic;

use super::{
    Command, JoinFailure, JoinOutcome,
    phoenix::{ChannelEntry, Turn},
};
use crate::{
    channel::{JoinRequest, Joined, Joining, Kind, Refusal, reason_payload},
    handle::{ChannelAddress, ChannelHandle},
    metrics as names,
    panics::CatchPanic,
    redirect::Renaming,
    serializer::{EncodeError, Push, Reply, Status},
};

impl Turn<'_> {
    /// Subscribes the socket and asks the kind. Messages that are published from now on are kept for the join.
    pub(super) fn start_join(&mut self, key: usize, slot: u32, topic: Topic, params: Payload, kind: &Arc<dyn Kind>) {
        let id = OriginId(self.phoenix.shared.node.next_channel.fetch_add(1, Ordering::Relaxed));
        let address = ChannelAddress { socket: key, slot, id };
        let Some((socket, router)) = self.phoenix.socket_and_router(key) else { return };
        let wire = socket.info.wire();
        let source = router.source_of(&socket.info, &topic, &params);
        let other = source.as_ref().filter(|source| **source != topic);
        let other_kind = other.and_then(|source| router.find(source)).cloned();
        drop(router);

        let handle = ChannelHandle::new(Arc::clone(&self.phoenix.shared), address, topic.clone(), source);
        let topic = if other_kind.is_some() { handle.source().clone() } else { topic };
        let kind = other_kind.as_ref().unwrap_or(kind);
        self.worker.subscribe(key, slot, &topic, id);
        if other_kind.is_some() {
            let renaming = Renaming::new(wire, &topic, &handle);
            self.worker.rewrite_frames(key, slot, move |frame| renaming.apply(frame));
        }

        let Some(socket) = self.phoenix.socket(key) else { return };
        let index = slot as usize;
        tickwire_workers::ensure_slot(&mut socket.channels, index);
        socket.channels[index] =
            Some(ChannelEntry { handle: handle.clone(), channel: None, queued_commands: Vec::new() });
        let (info, now) = (Arc::clone(&socket.info), self.worker.now());
        let exceeded_limit = self.phoenix.config.join_limit.as_ref().and_then(|limit| limit(&info, now).err());
        let exceeded_limit = exceeded_limit.or_else(|| (!self.phoenix.shared.node.admits_join(now)).then_some("busy"));
        if let Some(label) = exceeded_limit {
            return self.finish_join(key, slot, Err(JoinFailure::Busy(label)));
        }
        let request = JoinRequest { topic, params, socket: info, handle: handle.clone() };
        let decision = catch_panic(|| {
            point(Unit::Join, || handle.topic());
            kind.join(request)
        });
        match decision {
            Ok(Joining::Ready(decision)) => self.finish_join(key, slot, decision.map_err(JoinFailure::Refused)),
            Ok(Joining::Pending(decision)) => self.await_join(handle, decision),
            Err(panic) => self.finish_join(key, slot, Err(JoinFailure::Crashed(panic))),
        }
    }

    fn await_join(&self, handle: ChannelHandle, decision: BoxFuture<'static, Result<Joined, Refusal>>) {
        let (shared, timeout) = (Arc::clone(&self.phoenix.shared), self.phoenix.config.join_timeout);
        let decision = CatchPanic::new(decision);
        let task = async move {
            let outcome = match tokio::time::timeout(timeout, decision).await {
                Ok(Ok(decision)) => decision.map_err(JoinFailure::Refused),
                Ok(Err(panic)) => Err(JoinFailure::Crashed(panic)),
                Err(_) => Err(JoinFailure::Timeout),
            };
            shared.send_command(Command::JoinDone(handle, outcome));
        };
        self.phoenix.shared.spawn(task);
    }

    /// Handles the result of a join that was decided later. It is dropped if the client has left in the meantime.
    pub(super) fn finish_pending_join(&mut self, handle: &ChannelHandle, outcome: JoinOutcome) {
        let ChannelAddress { socket: key, slot, .. } = handle.address();
        if self.is_current(handle) {
            return self.finish_join(key, slot, outcome);
        }
        if let Err(panic) = catch_panic(|| drop(outcome)) {
            self.channel_crashed(key, handle.topic(), &panic);
        }
    }

    /// Whether the channel of a handle is still running.
    pub(super) fn is_current(&mut self, handle: &ChannelHandle) -> bool {
        let ChannelAddress { socket, slot, id } = handle.address();
        let entry = self.phoenix.socket(socket).and_then(|socket| socket.channel_entry(slot));
        entry.is_some_and(|entry| entry.handle.origin() == id)
    }

    /// Replies to a join, then handles the client's later messages for the topic.
    fn finish_join(&mut self, key: usize, slot: u32, outcome: JoinOutcome) {
        let outcome = outcome.and_then(|joined| self.check_reply(key, slot, joined));
        let mut actions = std::mem::take(&mut self.phoenix.actions);
        let Some(socket) = self.phoenix.socket(key) else { return };
        let backlog = match outcome {
            Ok(joined) => {
                let backlog = socket.session.join_done(slot, Ok(joined.reply.clone()), &mut actions);
                self.perform_actions(key, &mut actions);
                self.phoenix.actions = actions;
                self.start_channel(key, slot, joined);
                backlog
            }
            Err(failure) => {
                let response = self.failure_response(key, slot, failure);
                self.end_channel(key, slot, None);
                let Some(socket) = self.socket(key) else { return };
                let backlog = socket.session.join_done(slot, Err(response), &mut actions);
                self.perform_actions(key, &mut actions);
                self.phoenix.actions = actions;
                backlog
            }
        };
        for message in backlog {
            if !self.worker.is_open(key) {
                return;
            }
            self.handle_message(key, message);
        }
    }

    /// Checks that the reply can be encoded. If not, the join fails before the client relies on it.
    fn check_reply(&mut self, key: usize, slot: u32, joined: Joined) -> JoinOutcome {
        let Some(socket) = self.socket(key) else { return Ok(joined) };
        let Some(entry) = socket.channels.get(slot as usize).and_then(Option::as_ref) else { return Ok(joined) };
        if matches!(joined.reply, Payload::Json(_)) {
            return Ok(joined);
        }
        let join_ref = socket.session.push_ref(slot);
        let reply = Reply {
            join_ref,
            msg_ref: join_ref,
            topic: entry.handle.topic(),
            status: Status::Ok,
            response: &joined.reply,
        };
        match socket.info.format.reply(&reply) {
            Ok(_) => Ok(joined),
            Err(error) => Err(JoinFailure::Crashed(error.to_string())),
        }
    }

    /// Counts and logs a failed join, and returns the response for its client.
    fn failure_response(&mut self, key: usize, slot: u32, failure: JoinFailure) -> Payload {
        let (label, response) = match failure {
            JoinFailure::Refused(refusal) => ("refused", refusal.0),
            JoinFailure::Timeout => ("timeout", reason_payload("join timeout")),
            JoinFailure::Busy(label) => (label, reason_payload("busy")),
            JoinFailure::Crashed(panic) => {
                let entry = self.socket(key).and_then(|socket| socket.channel_entry(slot));
                if let Some(topic) = entry.map(|entry| entry.handle.topic().clone()) {
                    self.channel_crashed(key, &topic, &panic);
                }
                ("crashed", reason_payload("join crashed"))
            }
        };
        names::join_refused(label);
        if label != "crashed" {
            self.worker.log_refusal(key, label, "a join is refused");
        }
        response
    }

    /// Starts the channel of an accepted join. Its own pushes are sent first, then the messages that were published in the meantime, then the
    /// commands from other tasks.
    fn start_channel(&mut self, key: usize, slot: u32, joined: Joined) {
        let Joined { channel, floor, min_interval, pushes, gets_broadcasts, .. } = joined;
        let Some(entry) = self.socket(key).and_then(|socket| socket.channel_entry(slot)) else { return };
        entry.channel = Some(channel);
        let queued_commands = std::mem::take(&mut entry.queued_commands);
        let handle = entry.handle.clone();
        self.phoenix.shared.joins.fetch_add(1, Ordering::Relaxed);
        self.phoenix.joins.increment(1.0);
        for (event, payload) in pushes {
            self.push_to_channel(key, slot, &event, &payload);
        }
        if gets_broadcasts {
            self.worker.start(key, slot, floor, min_interval);
        } else {
            self.worker.mute(key, slot);
        }
        for command in queued_commands {
            self.execute_channel_command(key, slot, &handle, command);
        }
    }

    /// Pushes an event to a channel's client. An event that cannot be encoded crashes the channel.
    pub(super) fn push_to_channel(&mut self, key: usize, slot: u32, event: &str, payload: &Payload) {
        let Some(socket) = self.socket(key) else { return };
        let Some(entry) = socket.channels.get(slot as usize).and_then(Option::as_ref) else { return };
        let push = Push { join_ref: socket.session.push_ref(slot), topic: entry.handle.topic(), event, payload };
        match socket.info.format.push(&push) {
            Ok(encoded) => self.push(key, encoded),
            Err(error) => self.crash_unencodable(key, slot, &error),
        }
    }

    pub(super) fn crash_unencodable(&mut self, key: usize, slot: u32, error: &EncodeError) {
        self.crash_channel(key, slot, &error.to_string());
    }
}
