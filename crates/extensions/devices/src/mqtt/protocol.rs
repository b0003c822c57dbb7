//! MQTT as a protocol of the socket workers: reads packets and answers them.

use std::{collections::VecDeque, sync::Arc};

use ::metrics::{Gauge, gauge};
use bytes::Bytes;
use tickwire_access::{
    revocations::Revocation,
    sessions::{SessionOrigin, UserSession},
};
use tickwire_broker::{Address, CloseCause, Signal};
use tickwire_channels::websocket::{Decoder, Incoming, close_frame, pong_frame};
use tickwire_mqtt::{Ack, DecodeError, Disconnect, Packet, PacketLength, Reason, Version, write};
use tickwire_workers::{CloseReason, Protocol, Worker, WorkerHandle, catch_panic};

use super::{
    all_tickers::AllTickers,
    client::{MqttClient, reason_of},
    command::{Command, WorkerQueue},
    live_topics::FollowedTopics,
    publish::{PendingAck, SentTopic},
    websocket,
};
use crate::{
    messages::{Devices, ShownTopic},
    metrics,
};

/// The MQTT connections of one worker.
pub(crate) struct MqttWorker {
    pub(super) devices: Arc<Devices>,
    pub(super) tickers: Arc<AllTickers>,
    pub(super) handle: WorkerHandle,
    pub(super) queue: Arc<WorkerQueue>,
    commands: VecDeque<(Address, Command)>,
    sockets: Vec<Option<Box<Socket>>>,
    connections: Gauge,
}

/// The protocol's state of one connection.
pub(super) struct Socket {
    pub(super) client: Arc<MqttClient>,
    /// The WebSocket decoder, for MQTT over WebSocket.
    messages: Option<Box<Decoder>>,
    /// The beginning of a packet whose end has not arrived.
    buffer: Vec<u8>,
    /// The last topic that the client has published on.
    pub(super) sent_topic: Option<Box<SentTopic>>,
    /// The topic aliases that the client has defined.
    pub(super) aliases: Vec<Option<Box<str>>>,
    /// Messages of the client that are not acknowledged yet, in their order.
    pub(super) acks: VecDeque<PendingAck>,
    /// The topic aliases that the server has defined. The first one is 1.
    pub(super) own_aliases: Vec<Arc<str>>,
    pub(super) followed: FollowedTopics,
    /// The MQTT reason code for closing the connection, if it is more precise than the worker's `CloseReason`.
    end: Option<Reason>,
    user_session: Option<Box<UserSession>>,
}

/// The memory of the protocol's state of one connection.
pub(super) fn socket_memory() -> usize {
    size_of::<Socket>()
}

impl MqttWorker {
    pub(crate) fn new(devices: Arc<Devices>, tickers: Arc<AllTickers>, handle: &WorkerHandle) -> Self {
        let queue = Arc::new(WorkerQueue(handle.command_queue()));
        let mut reloads = devices.core.settings.reloads();
        let commands = Arc::clone(&queue);
        let ended = devices.core.lifecycle.backend.cancelled().clone();
        handle.spawn(async move {
            while let Some(Ok(())) = ended.run_until_cancelled(reloads.changed()).await {
                commands.send(Address { key: 0, number: 0 }, Command::Reloaded);
            }
        });
        Self {
            devices,
            tickers,
            handle: handle.clone(),
            queue,
            commands: VecDeque::new(),
            sockets: Vec::new(),
            connections: gauge!(metrics::CONNECTIONS),
        }
    }

    pub(super) fn socket(&mut self, key: usize) -> Option<&mut Socket> {
        self.sockets.get_mut(key)?.as_deref_mut()
    }
}

/// The MQTT state together with its worker, borrowed for handling one event.
pub(super) struct Turn<'a> {
    pub(super) worker: &'a mut Worker,
    pub(super) mqtt: &'a mut MqttWorker,
}

impl Turn<'_> {
    /// Handles data from a client: packets, or WebSocket messages with packets.
    fn handle_bytes(&mut self, key: usize, mut bytes: &[u8]) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        let Some(mut decoder) = socket.messages.take() else { return self.handle_packets(key, bytes) };
        while self.worker.is_open(key) {
            match websocket::decode(&mut decoder, &mut bytes) {
                Ok(None) => break,
                Ok(Some(Incoming::Binary(packets))) => self.handle_packets(key, &packets),
                // MQTT-6.0.0-1
                Ok(Some(Incoming::Text(_))) => self.worker.close(key, CloseReason::InvalidUtf8),
                Ok(Some(Incoming::Ping(payload))) => self.worker.push_control(key, pong_frame(&payload)),
                Ok(Some(Incoming::Pong(_))) => {}
                Ok(Some(Incoming::Close(_))) => self.worker.close_by_client(key),
                Err(error) => self.worker.close(key, error.reason()),
            }
        }
        if let Some(socket) = self.mqtt.socket(key) {
            socket.messages = Some(decoder);
        }
    }

    /// Handles all complete packets, and keeps the rest.
    fn handle_packets(&mut self, key: usize, bytes: &[u8]) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        let mut buffer = std::mem::take(&mut socket.buffer);
        let is_buffered = !buffer.is_empty();
        if is_buffered {
            buffer.extend_from_slice(bytes);
        }
        let mut rest = if is_buffered { &buffer[..] } else { bytes };
        while self.worker.is_open(key) {
            let Some(client) = self.mqtt.socket(key).map(|socket| Arc::clone(&socket.client)) else { return };
            match PacketLength::read(rest, client.own_packet_max) {
                Ok(PacketLength::Known(len)) if len <= rest.len() => {
                    let (packet, after) = rest.split_at(len);
                    rest = after;
                    self.handle_packet(key, &client, packet);
                }
                Ok(_) => break,
                Err(error) => self.violation(key, error),
            }
        }
        let left = rest.len();
        if is_buffered {
            let handled = buffer.len() - left;
            buffer.drain(..handled);
            buffer.shrink_to(2 * left);
        } else {
            buffer = rest.to_vec();
        }
        if let Some(socket) = self.mqtt.socket(key) {
            socket.buffer = buffer;
        }
    }

    fn handle_packet(&mut self, key: usize, client: &Arc<MqttClient>, bytes: &[u8]) {
        if !self.worker.take_messages(key, 1) {
            return;
        }
        match Packet::read_dialect(client.dialect, bytes) {
            Ok(Packet::Publish(publish)) => self.publish(key, client, publish),
            Ok(Packet::PubAck(ack)) => self.finished(key, client, ack),
            Ok(Packet::PubRec(ack)) => self.received(key, client, ack),
            Ok(Packet::PubRel(ack)) => self.released(key, client, ack),
            Ok(Packet::PubComp(ack)) => self.finished(key, client, ack),
            Ok(Packet::Subscribe(subscribe)) => self.subscribe(key, client, &subscribe),
            Ok(Packet::Unsubscribe { packet_id, filters }) => self.unsubscribe(key, client, packet_id, &filters),
            Ok(Packet::PingReq) => self.worker.push_control(key, client.frame(write::PINGRESP)),
            Ok(Packet::Disconnect(disconnect)) => self.disconnected(key, client, disconnect),
            Ok(Packet::Connect(_) | Packet::Auth) => {
                self.violation(key, DecodeError::protocol("the packet is only allowed once, at the beginning"));
            }
            Err(error) => self.violation(key, error),
        }
    }

    /// Handles PUBACK and PUBCOMP, which complete a delivery.
    fn finished(&mut self, key: usize, client: &MqttClient, ack: Ack) {
        if client.connection.finish(ack.packet_id, ack.code < 0x80) {
            self.flush(key);
        }
    }

    /// Handles PUBREC, with which the client confirms a message with QoS 2.
    fn received(&mut self, key: usize, client: &MqttClient, ack: Ack) {
        if ack.code >= 0x80 {
            return self.finished(key, client, ack);
        }
        let Some(is_known) = client.connection.confirm(ack.packet_id) else { return };
        let reason = if is_known { Reason::Success } else { Reason::PacketIdNotFound };
        let release = write::ack(client.version, write::AckKind::PubRel, ack.packet_id, reason);
        self.worker.push(key, client.frame(release));
    }

    fn disconnected(&mut self, key: usize, client: &MqttClient, disconnect: Disconnect) {
        if disconnect.session_expiry.is_some_and(|expiry| !client.connection.set_expiry(expiry)) {
            return self.violation(key, DecodeError::protocol("the session cannot be kept any more"));
        }
        if disconnect.code == Reason::Success.code() {
            // MQTT-3.14.4-3
            client.connection.discard_will();
        }
        self.worker.close_by_client(key);
    }

    /// Closes a connection whose client has violated the protocol.
    pub(super) fn violation(&mut self, key: usize, error: DecodeError) {
        if let Some(socket) = self.mqtt.socket(key) {
            tracing::debug!(peer = %socket.client.peer, %error, "a client violated the MQTT protocol");
            socket.end = Some(error.reason());
        }
        let reason = match error.reason() {
            Reason::PacketTooLarge => CloseReason::MessageTooBig,
            Reason::MalformedPacket => CloseReason::UndecodableMessage,
            _ => CloseReason::ProtocolError,
        };
        self.worker.close(key, reason);
    }

    /// Closes a connection and tells the client why.
    pub(super) fn close(&mut self, key: usize, reason: Reason) {
        if let Some(socket) = self.mqtt.socket(key) {
            socket.end = Some(reason);
        }
        let reason = match reason {
            Reason::ProtocolError | Reason::ReceiveMaximumExceeded | Reason::InvalidTopicAlias => {
                CloseReason::ProtocolError
            }
            _ => CloseReason::Disconnected,
        };
        self.worker.close(key, reason);
    }

    /// Counts and logs that a client may not do something with a topic.
    pub(super) fn refused(&mut self, key: usize, reason: Reason, what: &'static str, topic: &str) {
        let Some(client) = self.mqtt.socket(key).map(|socket| Arc::clone(&socket.client)) else { return };
        let code = metrics::refused(reason);
        let client_id = &client.connection.id().client_id;
        let topic = ShownTopic(topic);
        tickwire_runtime::telemetry::refused(
            code,
            what,
            &format_args!("{topic} from {client_id:?} at {}", client.peer),
        );
    }

    fn run_command(&mut self, address: Address, command: Command) {
        let key = address.key;
        let is_current = self.mqtt.socket(key).is_some_and(|socket| socket.client.address(key) == address);
        match command {
            Command::Reloaded => (0..self.mqtt.sockets.len()).for_each(|key| self.reauthorize(key)),
            _ if !is_current || !self.worker.is_open(key) => {}
            Command::Signal(Signal::Flush) => self.flush(key),
            // Queuing the close lets the worker first read the packets that the client sent before it reconnected.
            Command::Signal(Signal::Close(CloseCause::TakenOver)) => {
                self.mqtt.queue.send(address, Command::Close(Reason::SessionTakenOver));
            }
            Command::Signal(Signal::Close(CloseCause::Operator)) => self.close(key, Reason::AdministrativeAction),
            Command::Signal(Signal::Published { packet_id, result }) => self.published_later(key, packet_id, result),
            Command::Signal(Signal::Subscribed) => self.follow_again(key),
            Command::Close(reason) => self.close(key, reason),
            Command::Subscribed { answer, added } => self.subscribed(key, answer, added),
            Command::Symbols(symbols) => self.add_symbols(key, symbols),
            Command::FollowSymbols => self.follow_symbols(key),
            Command::OpenAgain { slot, subscription } => self.open_again(key, slot, *subscription),
            Command::Opened { slot, opened } => {
                let (subscription, opened) = *opened;
                self.topic_opened(key, slot, subscription, opened);
                self.owner_answered(key);
            }
        }
    }
}

impl Protocol for MqttWorker {
    fn opened(&mut self, worker: &mut Worker, key: usize) {
        let Some(client) = worker.client::<MqttClient>(key) else { return };
        if self.sockets.len() <= key {
            self.sockets.resize_with(key + 1, || None);
        }
        let (messages, first) =
            client.framed.lock().take().map(|framed| (Box::new(framed.decoder), framed.packets)).unzip();
        let queue = Arc::clone(&self.queue);
        let address = client.address(key);
        let close = move || queue.send(address, Command::Close(Reason::QuotaExceeded));
        let origin = SessionOrigin::connection("mqtt", Some(client.peer.ip()));
        self.sockets[key] = Some(Box::new(Socket {
            client: Arc::clone(&client),
            messages,
            buffer: Vec::new(),
            sent_topic: None,
            aliases: Vec::new(),
            acks: VecDeque::new(),
            own_aliases: Vec::new(),
            followed: FollowedTopics::default(),
            end: None,
            user_session: self.devices.core.user_sessions.start_with(&client.principal, origin, close).map(Box::new),
        }));
        self.connections.increment(1.0);
        worker.push(key, client.frame(client.accepted.clone()));
        let is_current = client.connection.open(Arc::clone(&self.queue) as _, key);
        let mut turn = Turn { worker, mqtt: self };
        if !is_current {
            return turn.close(key, Reason::SessionTakenOver);
        }
        // The credential may have been revoked before the connection reached its worker.
        if turn.mqtt.devices.settings().end_of(&client.principal).is_some() {
            return turn.close(key, Reason::AdministrativeAction);
        }
        turn.follow_again(key);
        turn.flush(key);
        if let Some(packets) = first {
            turn.handle_packets(key, &packets);
        }
    }

    fn received(&mut self, worker: &mut Worker, key: usize, bytes: &[u8]) {
        Turn { worker, mqtt: self }.handle_bytes(key, bytes);
    }

    fn written(&mut self, worker: &mut Worker, key: usize) {
        Turn { worker, mqtt: self }.flush(key);
    }

    fn closing(&mut self, _worker: &mut Worker, key: usize, reason: CloseReason) -> Option<Bytes> {
        let socket = self.sockets.get_mut(key)?.take()?;
        let client = &socket.client;
        if let Some(session) = &socket.user_session {
            session.end(reason.as_str());
        }
        if socket.end == Some(Reason::AdministrativeAction)
            && self.devices.settings().end_of(&client.principal) == Some(Revocation::KeyRevoked)
        {
            client.connection.discard_will();
        }
        client.connection.close();
        if socket.followed.is_used() {
            self.tickers.unwatch(client.connection.number());
        }
        let code = reason.code()?;
        let packet = match (reason, client.version) {
            // A client that sends text does not speak MQTT, and versions before 5 have no DISCONNECT from the server.
            (CloseReason::ClientClose | CloseReason::InvalidUtf8, _) | (_, Version::V3) => Bytes::new(),
            (reason, Version::V5) => {
                client.frame(write::disconnect(client.version, socket.end.unwrap_or(reason_of(reason))))
            }
        };
        Some(if client.is_websocket { [packet, close_frame(code, "")].concat().into() } else { packet })
    }

    fn removed(&mut self, key: usize) {
        if let Some(socket) = self.sockets.get_mut(key) {
            *socket = None;
        }
        self.connections.decrement(1.0);
    }

    fn take_commands(&mut self) {
        self.queue.0.take(&mut self.commands);
    }

    fn run_commands(&mut self, worker: &mut Worker) {
        while let Some((address, command)) = self.commands.pop_front() {
            let mut turn = Turn { worker, mqtt: self };
            if let Err(panic) = catch_panic(|| turn.run_command(address, command)) {
                worker.connection_crashed(address.key, &panic);
            }
        }
    }

    fn exit(&mut self) {
        self.queue.0.close();
        self.commands.clear();
    }
}
