//! A gateway for simulated clients. Like a real one, it only turns packets into calls of the broker and back.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use tickwire_broker::{
    Address, Broker, Connecting, Connection, Destination, Flushed, Gateway, Message, Outlet, Qos, Queued, Receiving,
    Refusal, Route, Signal, Subscribed,
};
use tokio::sync::mpsc;

use super::{
    ledger::{Accepted, Run},
    links::{Activity, Process},
};

/// The packets of both directions, as in MQTT.
#[derive(Debug, Clone)]
pub(super) enum Packet {
    Accepted {
        is_present: bool,
    },
    Subscribe(Vec<Subscribed>),
    Subscribed,
    Publish(Publish),
    Ack(u16),
    Received(u16),
    Release(u16),
    Complete(u16),
    /// Ends the connection without the will, and the session too.
    Goodbye,
}

#[derive(Debug, Clone)]
pub(super) struct Publish {
    pub(super) packet_id: Option<u16>,
    pub(super) qos: Qos,
    pub(super) retain: bool,
    pub(super) topic: String,
    pub(super) payload: String,
}

/// Something that the gateway of a connection must handle.
#[derive(Debug)]
pub(super) enum Input {
    Packet(Packet),
    Signal(Signal),
    Confirmed(Vec<Subscribed>),
    /// The node notices that the client is gone.
    End,
}

/// The node's end of a connection.
pub(super) struct Socket {
    pub(super) run: Arc<Run>,
    pub(super) process: Arc<Process>,
    /// The name of the client and the number of its attempt.
    pub(super) name: (String, u64),
    pub(super) inputs: Inputs,
    pub(super) to_client: mpsc::Sender<Packet>,
    /// The packets that the node has not read are lost.
    pub(super) is_broken: Arc<AtomicBool>,
}

#[derive(Debug, Clone)]
pub(super) struct Inputs(pub(super) mpsc::Sender<Input>);

impl Inputs {
    pub(super) fn send(&self, input: Input) {
        assert!(!matches!(self.0.try_send(input), Err(mpsc::error::TrySendError::Full(_))), "a socket is full");
    }
}

impl Gateway for Inputs {
    fn signal(&self, _: Address, signal: Signal) {
        self.send(Input::Signal(signal));
    }
}

impl Outlet for Socket {
    fn has_room(&mut self) -> bool {
        true
    }

    fn send(&mut self, queued: &Queued, packet_id: Option<u16>, _: bool, _: u64) -> bool {
        let topic = queued.message.topic.to_string();
        let payload = String::from_utf8(queued.message.payload.to_vec()).unwrap();
        self.write(Packet::Publish(Publish { packet_id, qos: queued.qos, retain: queued.retain, topic, payload }));
        true
    }

    fn release(&mut self, packet_id: u16) {
        self.write(Packet::Release(packet_id));
    }
}

/// The messages of a client that are not acknowledged yet.
type Unanswered = Vec<(u16, Qos)>;

impl Socket {
    fn write(&self, packet: Packet) {
        if self.process.activity() != Activity::Dead {
            // The client may be gone.
            let _ = self.to_client.try_send(packet);
        }
    }

    pub(super) async fn serve(mut self, broker: Arc<Broker>, client: Connecting, mut inputs: mpsc::Receiver<Input>) {
        self.run.pause(0..3).await;
        let Ok((connection, is_present)) = broker.connect(client).await else { return };
        if !connection.open(Arc::new(self.inputs.clone()), 0) {
            return;
        }
        self.run.tell(format_args!("{:?} is accepted, with a session: {is_present}", self.name));
        let step = self.run.ledger().next_step();
        self.run.ledger().connections.insert(self.name.clone(), Accepted { step, active_step: step, is_open: true });
        self.write(Packet::Accepted { is_present });
        assert_eq!(connection.flush(&mut self), Flushed::Done);
        let mut unanswered = Unanswered::new();
        let mut is_closing = false;
        while let Some(input) = inputs.recv().await {
            if inputs.is_empty() {
                self.run.pause(0..2).await;
            }
            let goes_on = match input {
                // The packets that have arrived are handled first.
                Input::Signal(Signal::Close(_)) if !std::mem::replace(&mut is_closing, true) => {
                    self.inputs.send(Input::End);
                    true
                }
                input => self.handle(&connection, input, &mut unanswered),
            };
            if !goes_on {
                return;
            }
        }
    }

    /// Returns whether the connection continues.
    fn handle(&mut self, connection: &Connection, input: Input, unanswered: &mut Unanswered) -> bool {
        match input {
            Input::Packet(_) if self.is_broken.load(Ordering::Relaxed) => {}
            Input::Packet(packet) => return self.read(connection, packet, unanswered),
            Input::Signal(Signal::Flush) => assert_eq!(connection.flush(self), Flushed::Done),
            Input::Signal(Signal::Published { packet_id, result }) => {
                return self.answer(packet_id, result, unanswered);
            }
            Input::Signal(Signal::Subscribed | Signal::Close(_)) => {}
            Input::Confirmed(subscriptions) => {
                self.write(Packet::Subscribed);
                subscriptions.into_iter().for_each(|subscribed| connection.start(subscribed, true));
            }
            Input::End => return false,
        }
        true
    }

    fn read(&mut self, connection: &Connection, packet: Packet, unanswered: &mut Unanswered) -> bool {
        match packet {
            Packet::Subscribe(subscriptions) => return self.subscribe(connection, subscriptions),
            Packet::Publish(publish) => return self.publish(connection, publish, unanswered),
            Packet::Ack(packet_id) | Packet::Complete(packet_id) => {
                if connection.finish(packet_id, true) {
                    assert_eq!(connection.flush(self), Flushed::Done);
                }
            }
            Packet::Received(packet_id) => connection.confirm(packet_id).iter().for_each(|_| self.release(packet_id)),
            Packet::Release(packet_id) => {
                connection.release(packet_id).iter().for_each(|_| self.write(Packet::Complete(packet_id)));
            }
            Packet::Goodbye => {
                assert!(connection.set_expiry(0));
                connection.discard_will();
                return false;
            }
            Packet::Accepted { .. } | Packet::Subscribed => panic!("clients do not send {packet:?}"),
        }
        true
    }

    fn subscribe(&self, connection: &Connection, subscriptions: Vec<Subscribed>) -> bool {
        let mut is_unknown = false;
        for subscribed in &subscriptions {
            let Ok(added) = connection.subscribe(subscribed.clone(), Route::Session) else { return false };
            is_unknown |= added.is_unknown;
        }
        let confirmed = connection.subscriptions_confirmed(is_unknown);
        let inputs = self.inputs.clone();
        self.process.spawn(Box::pin(async move {
            if let Some(confirmed) = confirmed {
                confirmed.await;
            }
            inputs.send(Input::Confirmed(subscriptions));
        }));
        true
    }

    fn publish(&self, connection: &Connection, publish: Publish, unanswered: &mut Unanswered) -> bool {
        let Publish { packet_id, qos, retain, topic, payload } = publish;
        if retain {
            let mut ledger = self.run.ledger();
            let step = ledger.next_step();
            ledger.connections.entry(self.name.clone()).and_modify(|accepted| accepted.active_step = step);
        }
        unanswered.extend(packet_id.map(|packet_id| (packet_id, qos)));
        let destination = if topic.starts_with("user/") { Destination::User } else { Destination::Subscribers(None) };
        let message = Message::new(topic.into(), payload.into(), Bytes::new(), qos, retain);
        match connection.publish(message, packet_id, destination) {
            Receiving::Done(result) => {
                return packet_id.is_none_or(|packet_id| self.answer(packet_id, result, unanswered));
            }
            Receiving::Running(sending) => self.process.spawn(Box::pin(sending)),
            Receiving::Repeated | Receiving::Closed => {}
        }
        true
    }

    /// A refusal ends the connection, as in MQTT 3.1.1. The client then repeats its message.
    fn answer(&self, packet_id: u16, result: Result<usize, Refusal>, unanswered: &mut Unanswered) -> bool {
        let Some(index) = unanswered.iter().position(|(known, _)| *known == packet_id) else { return true };
        let (_, qos) = unanswered.remove(index);
        match result {
            Ok(_) if qos == Qos::ExactlyOnce => self.write(Packet::Received(packet_id)),
            Ok(_) => self.write(Packet::Ack(packet_id)),
            Err(refusal) => self.run.tell(format_args!("a message of {:?} is refused: {refusal}", self.name)),
        }
        result.is_ok()
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.run.ledger().connections.entry(self.name.clone()).and_modify(|accepted| accepted.is_open = false);
    }
}
