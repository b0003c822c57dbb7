//! A client that behaves like a library of MQTT: it connects again when its connection ends, and repeats what is not acknowledged.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tickwire_broker::{Connecting, Filter, Message, Qos, RetainHandling, SessionId, Subscribed, Will};
use tokio::sync::mpsc;

use super::{
    gateway::{Input, Inputs, Packet, Publish, Socket},
    ledger::{Run, Sent},
    world::Balancer,
};

/// How many packets may be on their way in one direction.
const PACKETS_MAX: usize = 100_000;

/// What a client asks for.
#[derive(Debug, Clone)]
pub(super) struct Profile {
    pub(super) name: String,
    /// The name in its credential.
    pub(super) owner: String,
    pub(super) subscriptions: Vec<Subscribed>,
    pub(super) is_clean: bool,
    pub(super) expiry: u32,
    /// With a delay of its will, it retains `online` on `status/NAME` after each connect, and has the will `offline`.
    pub(super) will_delay: Option<u32>,
    pub(super) window: u16,
}

impl Profile {
    /// A client with a lasting session.
    pub(super) fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            owner: name.to_owned(),
            subscriptions: Vec::new(),
            is_clean: false,
            expiry: 86_400,
            will_delay: None,
            window: 20,
        }
    }

    pub(super) fn subscribing(mut self, filter: &str, qos: Qos) -> Self {
        self.subscriptions.push(Subscribed {
            filter: Filter::new(filter).unwrap(),
            qos,
            no_local: true,
            retain_as_published: false,
            retain_handling: RetainHandling::Never,
            number: None,
        });
        self
    }
}

/// How a client leaves its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Leaving {
    /// The node reads its last packets, and then the end.
    Closing,
    /// Its last packets are lost.
    Breaking,
    /// The node notices nothing for some seconds.
    Vanishing,
}

pub(super) struct Client {
    run: Arc<Run>,
    balancer: Arc<Balancer>,
    state: Mutex<ClientState>,
}

pub(super) struct ClientState {
    pub(super) profile: Profile,
    /// The number of its last attempt to connect.
    pub(super) attempt: u64,
    link: Option<Link>,
    /// Its messages that are not finished, in their order, and whether they only need their release.
    outgoing: Vec<(Publish, bool)>,
    /// The messages with QoS 2 that the node has not released.
    incoming: BTreeMap<u16, String>,
    sent: u64,
    /// The messages that the application has got, each with the number of the attempt.
    pub(super) received: Vec<(Publish, u64)>,
    /// Since which step it relies on its subscriptions.
    pub(super) subscribed_step: Option<u64>,
    is_subscribing: bool,
    /// How many connections have begun without a session.
    pub(super) new_sessions: usize,
    /// It acknowledges nothing.
    pub(super) is_stalled: bool,
}

struct Link {
    node: usize,
    inputs: Inputs,
    is_broken: Arc<AtomicBool>,
    is_accepted: bool,
}

impl Client {
    pub(super) fn new(run: &Arc<Run>, balancer: &Arc<Balancer>, profile: Profile) -> Arc<Self> {
        let state = ClientState {
            profile,
            attempt: 0,
            link: None,
            outgoing: Vec::new(),
            incoming: BTreeMap::new(),
            sent: 0,
            received: Vec::new(),
            subscribed_step: None,
            is_subscribing: false,
            new_sessions: 0,
            is_stalled: false,
        };
        Arc::new(Self { run: Arc::clone(run), balancer: Arc::clone(balancer), state: Mutex::new(state) })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, ClientState> {
        self.state.lock()
    }

    /// Leaves the present connection, and connects to a node.
    pub(super) fn move_to(self: &Arc<Self>, index: usize, leaving: Leaving) {
        self.leave(leaving);
        let node = self.balancer.node(index);
        let mut state = self.state();
        state.attempt += 1;
        let name = (state.profile.name.clone(), state.attempt);
        self.run.tell(format_args!("{name:?} connects to {}, {leaving:?}", node.id));
        let (inputs, unread) = mpsc::channel(PACKETS_MAX);
        let (to_client, from_node) = mpsc::channel(PACKETS_MAX);
        let inputs = Inputs(inputs);
        let is_broken = Arc::<AtomicBool>::default();
        state.link =
            Some(Link { node: index, inputs: inputs.clone(), is_broken: Arc::clone(&is_broken), is_accepted: false });
        let socket = Socket {
            run: Arc::clone(&self.run),
            process: Arc::clone(&node.process),
            name,
            inputs,
            to_client,
            is_broken,
        };
        node.process.spawn(Box::pin(socket.serve(Arc::clone(&node.broker), state.connecting(), unread)));
        tokio::spawn(Arc::clone(self).listen(state.attempt, from_node));
    }

    /// Goes offline.
    pub(super) fn leave(&self, leaving: Leaving) {
        let Some(link) = self.state().link.take() else { return };
        link.is_broken.store(leaving == Leaving::Breaking, Ordering::Relaxed);
        let run = Arc::clone(&self.run);
        tokio::spawn(async move {
            run.pause(if leaving == Leaving::Vanishing { 2_000..3_000 } else { 0..2 }).await;
            link.inputs.send(Input::End);
        });
    }

    /// Ends the connection and the session.
    pub(super) fn say_goodbye(&self) {
        let mut state = self.state();
        state.write(Packet::Goodbye);
        state.link = None;
    }

    /// Publishes a message now, or on the next connection. Returns its payload.
    pub(super) fn publish(&self, topic: &str, qos: Qos, retain: bool) -> String {
        let mut state = self.state();
        state.sent += 1;
        let payload = format!("{} {}", state.profile.name, state.sent);
        self.send(
            &mut state,
            Publish { packet_id: None, qos, retain, topic: topic.to_owned(), payload: payload.clone() },
        );
        payload
    }

    fn send(&self, state: &mut ClientState, mut publish: Publish) {
        // Small libraries use the lowest identifier that is free.
        publish.packet_id = (1..).find(|id| state.outgoing.iter().all(|(known, _)| known.packet_id != Some(*id)));
        self.run.tell(format_args!("{} sends {publish:?}", state.profile.name));
        let mut ledger = self.run.ledger();
        let is_exactly_once = publish.qos == Qos::ExactlyOnce;
        let sent =
            Sent { topic: publish.topic.clone(), is_exactly_once, step: ledger.next_step(), is_acknowledged: false };
        ledger.messages.insert(publish.payload.clone(), sent);
        state.write(Packet::Publish(publish.clone()));
        state.outgoing.push((publish, false));
    }

    async fn listen(self: Arc<Self>, attempt: u64, mut from_node: mpsc::Receiver<Packet>) {
        let is_current = |state: &ClientState| state.attempt == attempt && state.link.is_some();
        while let Some(packet) = from_node.recv().await {
            if from_node.is_empty() {
                self.run.pause(0..2).await;
            }
            let mut state = self.state();
            if !is_current(&state) {
                return;
            }
            self.read(&mut state, packet);
        }
        self.run.pause(1..60).await;
        if is_current(&self.state()) {
            self.move_to(self.balancer.choose(), Leaving::Closing);
        }
    }

    fn read(&self, state: &mut ClientState, packet: Packet) {
        self.run.tell(format_args!("{} gets {packet:?}", state.profile.name));
        match packet {
            Packet::Accepted { is_present } => self.begin(state, is_present),
            Packet::Subscribed => {
                state.is_subscribing = false;
                state.subscribed_step.get_or_insert_with(|| self.run.ledger().next_step());
            }
            Packet::Publish(publish) => state.receive(publish),
            Packet::Ack(packet_id) | Packet::Received(packet_id) => {
                let index = state.outgoing.iter().position(|(known, _)| known.packet_id == Some(packet_id)).unwrap();
                let (publish, is_received) = &mut state.outgoing[index];
                self.run.ledger().messages.get_mut(&publish.payload).unwrap().is_acknowledged = true;
                *is_received = true;
                match publish.qos {
                    Qos::ExactlyOnce => state.write(Packet::Release(packet_id)),
                    _ => drop(state.outgoing.remove(index)),
                }
            }
            Packet::Complete(packet_id) => state.outgoing.retain(|(known, _)| known.packet_id != Some(packet_id)),
            Packet::Release(packet_id) => {
                state.incoming.remove(&packet_id);
                state.write(Packet::Complete(packet_id));
            }
            Packet::Subscribe(_) | Packet::Goodbye => panic!("nodes do not send {packet:?}"),
        }
    }

    fn begin(&self, state: &mut ClientState, is_present: bool) {
        state.link.iter_mut().for_each(|link| link.is_accepted = true);
        if !is_present {
            state.new_sessions += 1;
            state.incoming.clear();
        }
        state.is_subscribing |= !is_present || state.subscribed_step.is_none();
        if state.is_subscribing {
            state.write(Packet::Subscribe(state.profile.subscriptions.clone()));
        }
        if state.profile.will_delay.is_some() {
            state.outgoing.clear();
            let (topic, payload) = state.status("online");
            return self.send(state, Publish { packet_id: None, qos: Qos::AtLeastOnce, retain: true, topic, payload });
        }
        for (publish, is_received) in &state.outgoing {
            let release = publish.packet_id.filter(|_| *is_received).map(Packet::Release);
            state.write(release.unwrap_or_else(|| Packet::Publish(publish.clone())));
        }
    }
}

impl ClientState {
    /// The node that it is connected or connecting to.
    pub(super) fn node(&self) -> Option<usize> {
        self.link.as_ref().map(|link| link.node)
    }

    /// Whether it is connected, and waits for no answer.
    pub(super) fn is_idle(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.is_accepted) && self.outgoing.is_empty() && !self.is_subscribing
    }

    /// Whether all its messages have their first acknowledgement.
    pub(super) fn is_acknowledged(&self) -> bool {
        self.outgoing.iter().all(|(_, is_received)| *is_received)
    }

    pub(super) fn payloads(&self) -> Vec<String> {
        self.received.iter().map(|(publish, _)| publish.payload.clone()).collect()
    }

    pub(super) fn status(&self, status: &str) -> (String, String) {
        (format!("status/{}", self.profile.name), format!("{status} {} {}", self.profile.name, self.attempt))
    }

    fn connecting(&self) -> Connecting {
        let Profile { name, owner, is_clean, expiry, will_delay, window, .. } = self.profile.clone();
        let will = will_delay.map(|delay| {
            let (topic, payload) = self.status("offline");
            let message = Message::new(topic.into(), payload.into(), Bytes::new(), Qos::AtLeastOnce, true);
            Will { message, expiry: None, delay }
        });
        let id = SessionId { owner: owner.as_str().into(), client_id: name.into() };
        Connecting { id, credential: Arc::new(owner), is_clean, expiry, will, window }
    }

    fn write(&self, packet: Packet) {
        if let Some(link) = self.link.as_ref().filter(|link| link.is_accepted) {
            link.inputs.send(Input::Packet(packet));
        }
    }

    fn receive(&mut self, publish: Publish) {
        let mut is_new = true;
        match publish.packet_id.filter(|_| !self.is_stalled) {
            Some(packet_id) if publish.qos == Qos::ExactlyOnce => {
                is_new = self.incoming.insert(packet_id, publish.payload.clone()).as_ref() != Some(&publish.payload);
                self.write(Packet::Received(packet_id));
            }
            Some(packet_id) => self.write(Packet::Ack(packet_id)),
            None => {}
        }
        if is_new {
            self.received.push((publish, self.attempt));
        }
    }
}
