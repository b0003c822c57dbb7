//! Handles events and commands for channels, and performs the actions that channels request.

use std::sync::{Arc, atomic::Ordering};

use metrics::counter;
use smallvec::SmallVec;
use tickwire_faults::{Unit, point};
use tickwire_pubsub::{Payload, Topic};

use tickwire_workers::catch_panic;
use tokio::sync::oneshot;

use super::phoenix::{ChannelEntry, Turn};
use crate::{
    channel::{Context, Effect, Flow, Left, Stop, reason_payload},
    close::CloseReason,
    encoding::shared_frame,
    handle::{ChannelAddress, ChannelCommand, ChannelHandle, Resumed},
    message::{Message, Ref},
    metrics as names,
    panics::CatchPanic,
    serializer::{Reply, Status, WireFormat, broadcast_frame},
    session::{Action, ControlReply, Session, SessionLimits},
};

/// A flush does not wait while a socket has at most this much data to write.
const FLUSHED_BYTES: usize = 16 * 1024;

impl Turn<'_> {
    /// Handles a message from a client.
    pub(super) fn handle_message(&mut self, key: usize, message: Message) {
        let (pending_messages_max, pending_bytes_max) =
            (self.phoenix.config.pending_messages_max, self.phoenix.config.pending_bytes_max);
        let mut actions = std::mem::take(&mut self.phoenix.actions);
        let Some((socket, router)) = self.phoenix.socket_and_router(key) else { return };
        let channels_max = socket.info.limits.channels_max;
        let limits = SessionLimits { channels_max, pending_messages_max, pending_bytes_max };
        socket.session.handle(message, &router, &limits, &mut actions);
        self.perform_actions(key, &mut actions);
        self.phoenix.actions = actions;
    }

    pub(super) fn perform_actions(&mut self, key: usize, actions: &mut Vec<Action>) {
        for action in actions.drain(..) {
            self.perform_action(key, action);
        }
    }

    fn perform_action(&mut self, key: usize, action: Action) {
        let Some(socket) = self.socket(key) else { return };
        let format = socket.info.format;
        match action {
            Action::Reply(ControlReply { join_ref, msg_ref, topic, status, response }) => {
                let (join_ref, msg_ref) = (join_ref.as_ref(), msg_ref.as_ref());
                let reply = Reply { join_ref, msg_ref, topic: &topic, status, response: &response };
                match format.reply(&reply) {
                    Ok(encoded) => self.push(key, encoded),
                    // The replies of accepted joins were checked before. The kind has refused this join with a binary payload that cannot be
                    // encoded. The client receives an error with a generic reason instead.
                    Err(_) => {
                        let response = reason_payload("join crashed");
                        if let Ok(encoded) = format.reply(&Reply { response: &response, ..reply }) {
                            self.push(key, encoded);
                        }
                    }
                }
            }
            Action::Close { join_ref, topic } => {
                self.push(key, format.close(join_ref.as_ref(), &topic));
            }
            Action::Error { join_ref, topic } => {
                self.push(key, format.error(join_ref.as_ref(), &topic));
            }
            Action::Join { slot, topic, params, kind } => self.start_join(key, slot, topic, params, &kind),
            Action::Event { slot, event, payload, msg_ref } => self.handle_event(key, slot, &event, &payload, msg_ref),
            Action::End { slot, left } => self.end_channel(key, slot, Some(left)),
            Action::Refused(reason) => self.message_refused(key, reason),
        }
    }

    fn message_refused(&mut self, key: usize, reason: &'static str) {
        names::message_refused(reason);
        self.worker.log_refusal(key, reason, "a message is refused");
    }

    /// Passes an event to a channel, then performs the actions that the channel requested, in order.
    fn handle_event(&mut self, key: usize, slot: u32, event: &str, payload: &Payload, msg_ref: Option<Ref>) {
        let Some((socket, router)) = self.phoenix.socket_and_router(key) else { return };
        let Some(entry) = socket.channels.get_mut(slot as usize).and_then(Option::as_mut) else { return };
        let Some(channel) = entry.channel.as_mut() else { return };
        let handle = entry.handle.clone();
        let mut context = Context::new(&handle, &socket.info, msg_ref);
        let common = router.common_handler();
        let flow = catch_panic(|| {
            point(Unit::Channel, || handle.topic());
            match common.and_then(|common| common.handle(event, payload, &mut context)) {
                Some(flow) => flow,
                None => channel.handle(event, payload, &mut context),
            }
        });
        let (effects, msg_ref) = (std::mem::take(&mut context.effects), context.msg_ref.take());
        self.finish_event(&handle, msg_ref.as_ref(), effects, flow);
    }

    /// Continues with a postponed event. Its channel may have ended.
    fn resume_event(&mut self, handle: &ChannelHandle, Resumed { socket, msg_ref, handler }: Resumed) {
        let mut context = Context::new(handle, &socket, msg_ref);
        let flow = catch_panic(|| handler(&mut context));
        let Context { effects, msg_ref, .. } = context;
        if self.is_current(handle) {
            return self.finish_event(handle, msg_ref.as_ref(), effects, flow);
        }
        for effect in effects {
            match effect {
                Effect::Broadcast(message) => self.phoenix.shared.pubsub().broadcast(&[message]),
                Effect::Defer(answer) => self.phoenix.shared.spawn(async move { drop(answer.await) }),
                Effect::Reply(..) | Effect::Push(..) | Effect::Renew(_) => {}
            }
        }
    }

    #[inline]
    fn finish_event(
        &mut self,
        handle: &ChannelHandle,
        msg_ref: Option<&Ref>,
        effects: SmallVec<Effect, 2>,
        flow: Result<Flow, String>,
    ) {
        let ChannelAddress { socket: key, slot, .. } = handle.address();
        let failed = !matches!(flow, Ok(Flow::Continue | Flow::Stop(Stop::Normal | Stop::Shutdown)));
        for effect in effects {
            // If the channel fails, its earlier pushes and broadcasts are still sent, but no reply.
            if !failed || matches!(effect, Effect::Push(..) | Effect::Broadcast(_)) {
                self.apply_effect(key, slot, handle, msg_ref, effect);
            }
        }
        if !self.is_current(handle) {
            return;
        }
        match flow {
            Ok(Flow::Continue) => {}
            Ok(Flow::Stop(stop)) => self.stop_channel(key, slot, &stop),
            Err(panic) => self.crash_channel(key, slot, &panic),
        }
    }

    fn apply_effect(&mut self, key: usize, slot: u32, handle: &ChannelHandle, msg_ref: Option<&Ref>, effect: Effect) {
        match effect {
            Effect::Reply(status, response) => self.reply(key, slot, msg_ref, status, &response),
            Effect::Push(event, payload) => self.push_to_channel(key, slot, &event, &payload),
            Effect::Broadcast(message) => {
                // A broadcast that cannot be encoded crashes the channel that sent it, not its receivers. A frame that can be encoded is
                // kept in the message.
                if matches!(message.payload, Payload::Binary(_))
                    && shared_frame(WireFormat::V2.into(), &message).is_none()
                    && let Err(error) =
                        broadcast_frame(WireFormat::V2.into(), &message.topic, &message.event, &message.payload)
                {
                    return self.crash_unencodable(key, slot, &error);
                }
                self.phoenix.shared.pubsub().broadcast(&[message]);
                // The channel's own copy is in the inbox now. Delivering it here sends it before the channel's next actions.
                self.worker.deliver_published();
            }
            Effect::Defer(answer) => self.defer(key, slot, handle, msg_ref, answer),
            Effect::Renew(renewal) => self.renew(key, &renewal),
        }
    }

    fn defer(
        &mut self,
        key: usize,
        slot: u32,
        handle: &ChannelHandle,
        msg_ref: Option<&Ref>,
        answer: CatchPanic<(Status, Payload)>,
    ) {
        if !handle.begin_deferred() {
            self.message_refused(key, "deferred");
            return self.reply(key, slot, msg_ref, Status::Error, &reason_payload("busy"));
        }
        let (handle, msg_ref) = (handle.clone(), msg_ref.cloned());
        let task = async move {
            let command = match answer.await {
                Ok((status, response)) => ChannelCommand::Reply(msg_ref, status, response),
                Err(panic) => ChannelCommand::Crash(panic),
            };
            handle.finish_deferred(command);
        };
        self.phoenix.shared.spawn(task);
    }

    fn reply(&mut self, key: usize, slot: u32, msg_ref: Option<&Ref>, status: Status, response: &Payload) {
        let Some(socket) = self.socket(key) else { return };
        let Some(entry) = socket.channels.get(slot as usize).and_then(Option::as_ref) else { return };
        let join_ref = socket.session.push_ref(slot);
        let reply = Reply { join_ref, msg_ref, topic: entry.handle.topic(), status, response };
        let wire = socket.info.wire();
        match socket.info.format.reply(&reply) {
            Ok(encoded) => self.worker.push_reply(key, slot, encoded.into_frame_for(wire)),
            Err(error) => self.crash_unencodable(key, slot, &error),
        }
    }

    /// Handles a command from a task to a channel. Commands to ended channels are dropped, except for their postponed events.
    pub(super) fn channel_command(&mut self, handle: &ChannelHandle, command: ChannelCommand) {
        let ChannelAddress { socket: key, slot, .. } = handle.address();
        if !self.is_current(handle) {
            handle.command_taken();
            if let ChannelCommand::Resume(resumed) = command {
                self.resume_event(handle, *resumed);
            }
            return;
        }
        let Some(socket) = self.socket(key) else { return };
        let Some(entry) = socket.channel_entry(slot) else { return };
        if entry.channel.is_none() {
            // The command is executed after the join's reply. It still counts towards the limit of queued commands.
            return entry.queued_commands.push(command);
        }
        self.execute_channel_command(key, slot, handle, command);
    }

    pub(super) fn execute_channel_command(
        &mut self,
        key: usize,
        slot: u32,
        handle: &ChannelHandle,
        command: ChannelCommand,
    ) {
        handle.command_taken();
        if !self.is_current(handle) {
            return;
        }
        match command {
            ChannelCommand::Push(event, payload) => {
                self.push_to_channel(key, slot, &event, &payload);
                handle.behind().store(self.worker.waiting_bytes(key) > FLUSHED_BYTES, Ordering::Relaxed);
            }
            ChannelCommand::Reply(msg_ref, status, response) => {
                self.reply(key, slot, msg_ref.as_ref(), status, &response);
            }
            ChannelCommand::Renew(renewal) => self.renew(key, &renewal),
            ChannelCommand::Stop(stop) => self.stop_channel(key, slot, &stop),
            ChannelCommand::Interrupt => self.interrupt_channel(key, slot),
            ChannelCommand::Ping(answered) => self.ping(key, answered),
            ChannelCommand::Flush(flushed) => self.flush(key, flushed),
            ChannelCommand::Resume(resumed) => self.resume_event(handle, *resumed),
            ChannelCommand::Crash(panic) => self.crash_channel(key, slot, &panic),
        }
    }

    fn flush(&mut self, key: usize, flushed: oneshot::Sender<()>) {
        if self.worker.waiting_bytes(key) > FLUSHED_BYTES {
            let flushes = self.phoenix.flushes.entry(key).or_default();
            flushes.retain(|earlier| !earlier.is_closed());
            flushes.push(flushed);
            self.worker.report_written(key);
        }
    }

    /// Ends all channels of a socket.
    pub(super) fn end_channels(&mut self, key: usize, reason: CloseReason) {
        let count = self.socket(key).map_or(0, |socket| socket.channels.len());
        for slot in 0..u32::try_from(count).unwrap_or(u32::MAX) {
            self.end_channel(key, slot, Some(Left::Socket(reason)));
        }
        if let Some(socket) = self.socket(key) {
            socket.channels = Vec::new();
            socket.session = Session::default();
        }
    }

    /// Ends a channel or a pending join. `left` is `None` after a panic, because the channel's code must not be called again.
    pub(super) fn end_channel(&mut self, key: usize, slot: u32, left: Option<Left>) {
        let Some(socket) = self.socket(key) else { return };
        let Some(ChannelEntry { handle, channel, queued_commands }) =
            socket.channels.get_mut(slot as usize).and_then(Option::take)
        else {
            return;
        };
        self.worker.unsubscribe(key, slot);
        handle.mark_ended();
        drop(queued_commands);
        let Some(mut channel) = channel else { return };
        self.phoenix.shared.joins.fetch_sub(1, Ordering::Relaxed);
        self.phoenix.joins.decrement(1.0);
        let ended = catch_panic(|| {
            if let Some(left) = left {
                channel.left(left);
            }
        });
        if let Err(panic) = ended.and_then(|()| catch_panic(|| drop(channel))) {
            self.channel_crashed(key, handle.topic(), &panic);
        }
    }

    pub(super) fn interrupt_channel(&mut self, key: usize, slot: u32) {
        self.end_channel(key, slot, Some(Left::Stopped));
        self.send_stopped(key, slot, &Stop::Failed(String::new()));
    }

    pub(super) fn stop_channel(&mut self, key: usize, slot: u32, stop: &Stop) {
        if let Stop::Failed(reason) = stop
            && let Some(topic) = self.topic_of(key, slot)
        {
            self.channel_crashed(key, &topic, reason);
        }
        self.end_channel(key, slot, Some(Left::Stopped));
        self.send_stopped(key, slot, stop);
    }

    /// Ends a channel whose code has panicked, or which sent a message that cannot be encoded.
    pub(super) fn crash_channel(&mut self, key: usize, slot: u32, panic: &str) {
        let Some(topic) = self.topic_of(key, slot) else { return };
        self.channel_crashed(key, &topic, panic);
        self.end_channel(key, slot, None);
        self.send_stopped(key, slot, &Stop::Failed(String::new()));
    }

    fn send_stopped(&mut self, key: usize, slot: u32, stop: &Stop) {
        let Some(socket) = self.socket(key) else { return };
        if !socket.session.is_joined(slot) {
            return;
        }
        let mut actions = Vec::new();
        socket.session.stopped(slot, stop, &mut actions);
        self.perform_actions(key, &mut actions);
    }

    fn topic_of(&mut self, key: usize, slot: u32) -> Option<Topic> {
        Some(self.socket(key)?.channel_entry(slot)?.handle.topic().clone())
    }

    /// Counts and logs a failure of application code.
    pub(super) fn channel_crashed(&mut self, key: usize, topic: &Topic, panic: &str) {
        counter!(names::CHANNEL_CRASHES).increment(1);
        if self.worker.may_log() {
            let info = self.socket(key).map(|socket| Arc::clone(&socket.info));
            let peer = info.as_ref().map(|info| tracing::field::display(info.peer));
            let user = info.as_ref().and_then(|info| info.user.as_deref());
            tracing::error!(%topic, peer, user, panic, "a channel crashed");
        }
    }
}
