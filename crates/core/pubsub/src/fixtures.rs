//! Batches for the tests of other crates.

use std::{
    sync::{Arc, OnceLock},
    time::Instant,
};

use crate::{
    BatchSink, Broadcast, KeyedUpdate, LoneNode, NodeId, PubSub, PublicationList, Recipients, Sink, Stamp, Topic,
    UpdateBatch,
};

#[derive(Debug, Default)]
struct FirstBatch(OnceLock<Arc<UpdateBatch>>);

impl Sink for FirstBatch {
    fn deliver(&self, _: &[Arc<Broadcast>]) {}
}

impl BatchSink for FirstBatch {
    fn deliver_updates(&self, batch: &Arc<UpdateBatch>, _: &[KeyedUpdate]) {
        self.0.get_or_init(|| Arc::clone(batch));
    }
}

/// The batch that a subscriber gets for these stamps and payloads. `None` without any.
pub fn batch_of(topic: &Topic, updates: impl IntoIterator<Item = (Stamp, String)>) -> Option<Arc<UpdateBatch>> {
    let pubsub = PubSub::new(Arc::new(LoneNode::new(NodeId::new("a", 1))));
    let sink = Arc::new(FirstBatch::default());
    let _subscription = pubsub.subscribe(topic, pubsub.attach_batch_sink(Arc::clone(&sink) as _));
    let mut list = PublicationList::new(&pubsub, Instant::now(), 0);
    let mut recipients = Recipients::default();
    for (stamp, payload) in updates {
        list.push_update(topic, &mut recipients, stamp, |out| out.extend(payload.bytes()));
    }
    list.publish();
    sink.0.get().cloned()
}
