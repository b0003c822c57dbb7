//! Batches for the tests.

use std::{
    sync::{Arc, OnceLock},
    time::Instant,
};

use tickwire_pubsub::{
    Broadcast, LoneNode, NodeId, PubSub, Sink, Stamp, Topic,
    unstable::{BatchSink, KeyedUpdate, PublicationList, Recipients, UpdateBatch, attach_batch_sink},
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

/// Updates with the payload `{"q":SEQ}`.
pub(crate) fn batch(topic: &str, stamps: impl IntoIterator<Item = Stamp>) -> Arc<UpdateBatch> {
    let pubsub = PubSub::new(Arc::new(LoneNode::new(NodeId::new("a", 1))));
    let topic = Topic::new(topic).unwrap();
    let sink = Arc::new(FirstBatch::default());
    let _subscription = pubsub.subscribe(&topic, attach_batch_sink(&pubsub, Arc::clone(&sink) as _));
    let mut list = PublicationList::new(&pubsub, Instant::now(), 0);
    let mut recipients = Recipients::default();
    for stamp in stamps {
        list.push_update(&topic, &mut recipients, stamp, |out| out.extend(format!("{{\"q\":{}}}", stamp.seq).bytes()));
    }
    list.publish();
    Arc::clone(sink.0.get().unwrap())
}
