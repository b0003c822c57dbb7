//! Keeps subscriptions open while no symbol changes. Proxies end a call without data after one to five minutes, and
//! clients do not retry the status that they get then.

use std::time::Duration;

use tickwire_market::{Halt, Moment, State, Status};
use tickwire_pubsub::{Class, Delivery, Role, Topic};

use super::encode::{EncodedResponse, SnapshotJson, StatusJson};

/// After how much silence a status is repeated. Common proxies wait for at least a minute.
pub(super) const INTERVAL: Duration = Duration::from_secs(30);

/// The status of one topic, as the client knows it. Repeating it changes nothing for the client, and needs no message
/// type of its own.
pub(super) struct RepeatedStatus {
    topic: Topic,
    status: StatusJson,
}

impl RepeatedStatus {
    /// Begins with the status in the snapshot of the topic.
    pub(super) fn new(topic: Topic, Status { state, since_us }: Status) -> Self {
        Self { topic, status: StatusJson { state: state.as_str().to_owned(), since_us, halt: None } }
    }

    /// Adds the trading halt in the snapshot of a ticker.
    pub(super) fn with_halt_of(mut self, snapshot: Option<&[u8]>) -> Self {
        self.status.halt = snapshot.and_then(Halt::in_payload);
        self
    }

    /// Takes over the status from a message for the client.
    pub(super) fn observe(&mut self, delivery: &Delivery) {
        let message = &delivery.message;
        let Class::Latest(role) = message.class else { return };
        if message.topic != self.topic {
            return;
        }
        let payload = message.payload.bytes();
        match role {
            Role::Update if self.status.halt.is_some() => {}
            // An update makes a stale value live. Its status may have been sent before this call began.
            Role::Update => self.set_state(State::Ok.as_str().to_owned()),
            Role::Snapshot => {
                if let Ok(SnapshotJson { status }) = serde_json::from_slice(payload) {
                    self.set_state(status);
                    self.status.halt = Halt::in_payload(payload);
                }
            }
            Role::Status => {
                if let Ok(status) = serde_json::from_slice(payload) {
                    self.status = status;
                }
            }
        }
    }

    /// Sets the state from a message that does not say since when it applies.
    fn set_state(&mut self, state: String) {
        if state != self.status.state {
            self.status = StatusJson { state, since_us: Moment::now().unix_us, halt: None };
        }
    }

    /// The status as a message.
    pub(super) fn message(&self) -> EncodedResponse {
        EncodedResponse::Complete(self.status.encode(&self.topic))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use prost::Message as _;
    use tickwire_proto::{v1 as pb, v1::subscribe_response::Message};
    use tickwire_pubsub::{Broadcast, Epoch, Payload, Stamp};

    use super::*;

    fn delivery(topic: &str, role: Role, json: &'static str) -> Delivery {
        let stamp = Stamp { epoch: Epoch { clock: 1, incarnation: 2, node: 3 }, seq: 7 };
        let payload = Payload::Json(json.as_bytes().into());
        let message = Broadcast::latest(Topic::new(topic).unwrap(), "x".into(), payload, role, stamp, Instant::now());
        Delivery { message: message.into(), n: 1 }
    }

    fn read(repeated: &RepeatedStatus) -> (String, String, i64) {
        let EncodedResponse::Complete(message) = repeated.message() else { panic!("an update") };
        let pb::SubscribeResponse { topic, message } = pb::SubscribeResponse::decode(message).unwrap();
        let Some(Message::Status(status)) = message else { panic!("{message:?}") };
        (topic, status.state, status.since_us)
    }

    #[test]
    fn repeated_status_is_the_newest_one_of_its_topic() {
        let ok = Status { state: State::Ok, since_us: 5 };
        let mut repeated = RepeatedStatus::new(Topic::new("ticker:A").unwrap(), ok);
        let expected = |state: &str, since_us| ("ticker:A".to_owned(), state.to_owned(), since_us);
        assert_eq!(read(&repeated), expected("ok", 5));
        repeated.observe(&delivery("ticker:B", Role::Status, r#"{"state":"stale","since_us":6}"#));
        repeated.observe(&delivery("ticker:A", Role::Update, r#"{"bid":"1"}"#));
        let snapshot = r#"{"quote":null,"epoch":"AAAAAAAAAAA","seq":0,"recovered":false,"missed":[],"status":"ok"}"#;
        repeated.observe(&delivery("ticker:A", Role::Snapshot, snapshot));
        assert_eq!(read(&repeated), expected("ok", 5));
        repeated.observe(&delivery("ticker:A", Role::Status, r#"{"state":"stale","since_us":7}"#));
        assert_eq!(read(&repeated), expected("stale", 7));
        repeated.observe(&delivery("ticker:A", Role::Snapshot, snapshot));
        assert_eq!(read(&repeated).1, "ok");
        repeated.observe(&delivery("ticker:A", Role::Status, r#"{"state":"stale","since_us":8}"#));
        repeated.observe(&delivery("ticker:A", Role::Update, r#"{"bid":"2"}"#));
        assert_eq!(read(&repeated).1, "ok");
    }
}
