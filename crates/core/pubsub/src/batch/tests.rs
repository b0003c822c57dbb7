use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use proptest::prelude::*;

use super::{Update, UpdateBatch, frame, wire};
use crate::{
    Broadcast, Lane, LoneNode, NodeId, Payload, PubSub, PublicationList, Recipients, Role, Sink, Stamp, Subscription,
    Topic, wire::ReceivedBroadcast,
};

fn at(seq: u64) -> Stamp {
    Stamp { seq, ..Stamp::default() }
}

/// Each update is a topic, its `seq` and the length of its payload.
fn batch(updates: &[(&str, u64, usize)]) -> UpdateBatch {
    let mut bytes = Vec::new();
    let update = |&(topic, seq, len)| Update {
        stamp: at(seq),
        frame: frame::write(&mut bytes, topic, |out| out.extend(std::iter::repeat_n(b'7', len))),
    };
    let updates = updates.iter().map(update).collect();
    UpdateBatch::new(bytes.into(), updates, Instant::now())
}

fn encode(batch: &UpdateBatch) -> Bytes {
    wire::encode(batch, &Vec::from_iter(0..batch.len()), batch.accepted_at())
}

fn decode(bytes: &Bytes) -> Option<UpdateBatch> {
    ReceivedBroadcast::decode(bytes).ok()?.to_batch(Instant::now()).ok()
}

#[derive(Debug, Default)]
struct Seen(Mutex<Vec<String>>);

impl Sink for Seen {
    fn deliver(&self, batch: &[Arc<Broadcast>]) {
        self.0.lock().extend(batch.iter().map(|it| format!("{} {}", it.event, it.stamp.unwrap().seq)));
    }
}

fn hub() -> PubSub {
    PubSub::new(Arc::new(LoneNode::new(NodeId::new("a", 1))))
}

fn subscribe(pubsub: &PubSub, topic: &str) -> (Arc<Seen>, Subscription) {
    let seen = Arc::new(Seen::default());
    let sink = pubsub.attach(Arc::clone(&seen) as _);
    (seen, pubsub.subscribe(&Topic::new(topic).unwrap(), sink))
}

#[test]
fn frames_have_the_shortest_header_at_both_ends_of_a_link() {
    for (len, header) in [(100, &[0x81, 125][..]), (101, &[0x81, 126, 0, 126]), (231, &[0x81, 126, 1, 0])] {
        let sent = batch(&[("other", 1, 3), ("t", 9, len)]);
        let text = format!(r#"[null,null,"t","update",{}]"#, "7".repeat(len));
        for batch in [decode(&encode(&sent)).unwrap(), sent] {
            assert_eq!(batch.frame(1), [header, text.as_bytes()].concat());
            assert_eq!((batch.topic(1), batch.stamp(1), batch.payload(1).len()), ("t", at(9), len));
        }
    }
}

#[test]
fn batch_is_the_message_of_the_schema() {
    use prost::Message as _;
    let batch = batch(&[("t", 9, 1)]);
    let updates = [[0, 0, 0, 9].map(u64::to_le_bytes).as_flattened(), batch.frame(0)].concat().into();
    let expected = tickwire_proto::mesh::v1::BatchedUpdates { residence_us: 7, updates }.encode_to_vec();
    assert_eq!(wire::encode(&batch, &[0], batch.accepted_at() + std::time::Duration::from_micros(7)), expected);
}

#[test]
fn copy_keeps_no_batch_alive() {
    let batch = batch(&[("t", 1, 5)]);
    let (bytes, copy) = (batch.bytes.clone(), Arc::clone(batch.broadcast(0)));
    drop(batch);
    assert!(bytes.is_unique());
    assert_eq!(copy.payload.bytes(), "77777");
}

#[test]
fn follower_restores_the_order_and_skips_a_malformed_batch() {
    let pubsub = hub();
    let (seen, _subscription) = subscribe(&pubsub, "t");
    let of =
        |seqs: &[u64]| encode(&batch(&Vec::from_iter(seqs.iter().flat_map(|&seq| [("t", seq, 1), ("u", seq, 1)]))));
    let mut malformed = of(&[7]).to_vec();
    *malformed.last_mut().unwrap() = b'}';
    let messages = [of(&[1, 2, 4, 3, 5]), malformed.into(), of(&[5, 6])];
    pubsub.receive_messages(&NodeId::new("b", 1), Lane::Publish, &messages);
    assert_eq!(*seen.0.lock(), Vec::from_iter((1..=6).map(|seq| format!("update {seq}"))));
}

#[test]
fn list_keeps_its_order_and_notices_a_new_subscriber() {
    let (pubsub, topic, mut recipients) = (hub(), Topic::new("t").unwrap(), Recipients::default());
    let mut list = PublicationList::new(&pubsub, Instant::now(), 4);
    list.push_update(&topic, &mut recipients, at(1), |_| panic!("nobody has subscribed"));
    let (seen, _subscription) = subscribe(&pubsub, "t");
    let mut push = |list: &mut PublicationList<'_>, seq| {
        list.push_update(&topic, &mut recipients, at(seq), |out| out.push(b'1'));
        list.push(&topic, |now| {
            Broadcast::latest(topic.clone(), "status".into(), Payload::empty(), Role::Status, at(seq), now)
        });
    };
    push(&mut list, 2);
    let checkpoint = list.checkpoint();
    push(&mut list, 3);
    list.truncate(checkpoint);
    push(&mut list, 4);
    list.publish();
    assert_eq!(*seen.0.lock(), ["update 2", "status 2", "update 4", "status 4"]);
}

proptest! {
    #[test]
    fn damaged_batch_is_refused_or_has_whole_frames(changes in prop::collection::vec(any::<(usize, u8)>(), 1..4)) {
        let mut bytes = encode(&batch(&[("a", 1, 2), ("b", 2, 110), ("c", 3, 0)])).to_vec();
        let len = bytes.len();
        changes.into_iter().for_each(|(place, byte)| bytes[place % len] = byte);
        let Some(batch) = decode(&bytes.into()) else { return Ok(()) };
        for index in 0..batch.len() {
            let (copy, mut again) = (batch.broadcast(index), Vec::new());
            let frame = frame::write(&mut again, &copy.topic, |out| out.extend_from_slice(copy.payload.bytes()));
            prop_assert_eq!(batch.frame(index), &again[frame.whole()]);
        }
    }
}
