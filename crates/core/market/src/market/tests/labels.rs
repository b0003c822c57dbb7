//! A publisher's name and a record's id identify duplicates, and mean nothing else.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use proptest::{collection::vec, option, prelude::*};
use serde_json::json;
use tickwire_pubsub::{LoneNode, NodeId, PubSub};

use crate::{
    Batch, Clock, Market, MarketConfig, MarketSeams, OutOfOrder, Tick, TickRecorder,
    decode::decode_json,
    fixtures::{json_field, symbol},
    ownership::forward_wire,
    rename_reserved_publishers,
};

/// What a record has besides its labels. The last two are refused, and become notices.
const CONTENTS: [&str; 8] = [
    r#"{"bid":1}"#,
    r#"{"bid":2,"last":2}"#,
    r#"{"bid":3,"status":"trading"}"#,
    r#"{"last":4,"trade":"t1"}"#,
    r#"{"status":"halted"}"#,
    r#"{"book":"snapshot","bids":[[5,1]]}"#,
    r#"{"bid":"none"}"#,
    r#"{"last":"none"}"#,
];

/// Labels that are reserved, nearly reserved, as long as possible, or arbitrary.
fn label() -> impl Strategy<Value = String> {
    prop_oneof![
        "stream/[0-9a-f]{15,17}",
        "\u{1}delay/(desk|[0-9a-f]{16}|x{121})",
        "tickwire-inputs/(ok|stale|causes|x{112})",
        "tickwire-inputs/[0-2]/(0|99000000)/(true|false)/(true|false)/a",
        "tickwire(-app-|-logic-|/)[0-9a-f]{1,16}",
        "(tickwire-refused/)?a",
        "(?s).{1,20}",
    ]
}

#[derive(Debug, Clone)]
enum Step {
    /// The name and the id are indexes of labels.
    Publish {
        content: usize,
        name: usize,
        pseq: u64,
        id: Option<usize>,
        is_old: bool,
    },
    Wait,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    let publish = (0..CONTENTS.len(), 0..3_usize, 1..6_u64, option::of(0..3_usize), any::<bool>())
        .prop_map(|(content, name, pseq, id, is_old)| Step::Publish { content, name, pseq, id, is_old });
    prop_oneof![8 => publish, 1 => Just(Step::Wait), 1 => Just(Step::Restart)]
}

/// Everything that publishers, readers and sinks learn, without the labels.
#[derive(Debug, Default)]
struct Effects(Mutex<Vec<String>>);

impl TickRecorder for Effects {
    fn record(&self, ticks: Vec<Tick>) {
        let describe = |tick: &Tick| format!("{:?}", (tick.origin(), tick.stamp.seq, tick.id.is_some(), tick.kind));
        self.0.lock().extend(ticks.iter().map(describe));
    }

    fn recorded(&self) -> u64 {
        0
    }

    fn synced(&self) -> u64 {
        0
    }

    fn wait_synced(&self, _: u64) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    fn is_lossless(&self) -> bool {
        false
    }
}

impl Effects {
    fn publish(&self, market: &Market, batch: Batch) {
        let report = market.offer_from_client(batch.clone()).wait().now_or_never().unwrap();
        let codes = Vec::from_iter(report.rejected.iter().map(|it| it.rejection.code()));
        self.0.lock().push(format!("{:?}", (report.accepted, report.duplicates, codes)));

        // An owner on another node gets the same record.
        let sent = rename_reserved_publishers(batch);
        let request = forward_wire::encode(sent.quotes(), market.0.publisher.clock.now());
        let received = forward_wire::decode(&request.packed, request.quotes).unwrap();
        let describe = |batch: &Batch| format!("{:?}", Vec::from_iter(batch.quotes()));
        assert_eq!(describe(&received), describe(&sent));
    }

    fn read(&self, market: &Market) {
        let latest = market.latest(&symbol("A")).wait().now_or_never().unwrap();
        let shown =
            latest.map(|it| (["bid", "last", "seq"].map(|key| json_field(&it.quote, key)), it.status.state, it.age));
        self.0.lock().push(format!("{shown:?}"));
    }
}

fn effects_of(steps: &[Step], labels: &[String], out_of_order: OutOfOrder) -> Vec<String> {
    let clock = Clock::manual();
    let effects = Arc::new(Effects::default());
    let start = || {
        let node = Arc::new(LoneNode::new(NodeId::new("lone", 1)));
        let pubsub = PubSub::new(node.clone());
        let seams = MarketSeams {
            members: node.clone(),
            peers: node,
            pubsub,
            clock: clock.clone(),
            bars: None,
            taps: Vec::new(),
            recorder: Some(effects.clone()),
        };
        let config = MarketConfig { out_of_order, shards: 1, ..MarketConfig::default() };
        Market::new(config, seams)
    };

    let mut market = start();
    for step in steps {
        match *step {
            Step::Publish { content, name, pseq, id, is_old } => {
                let mut record: serde_json::Value = serde_json::from_str(CONTENTS[content]).unwrap();
                record["symbol"] = json!("A");
                record["publisher"] = json!(labels[name]);
                record["pseq"] = json!(pseq);
                record["id"] = json!(id.map(|id| &labels[id]));
                record["ts"] = json!(clock.now().unix_us - if is_old { 3_600_000_000 } else { 0 });
                effects.publish(&market, decode_json(record.to_string().as_bytes(), 1).unwrap());
            }
            Step::Wait => {
                clock.advance(Duration::from_secs(10));
                market.sweep();
            }
            Step::Restart => {
                let saved = market.all_values().encode();
                market = start();
                assert_eq!(market.restore(saved.into_iter().filter_map(|it| it.value), false), 0);
            }
        }
        effects.read(&market);
    }

    effects.0.lock().clone()
}

proptest! {
    #[test]
    fn any_labels_have_the_effects_of_ordinary_ones(
        steps in vec(step(), 1..24),
        labels in prop::collection::btree_set(label(), 3),
        out_of_order in prop_oneof![Just(OutOfOrder::Reject), Just(OutOfOrder::Accept)],
    ) {
        let expected = effects_of(&steps, &["one", "two", "three"].map(String::from), out_of_order);
        prop_assert_eq!(effects_of(&steps, &Vec::from_iter(labels), out_of_order), expected);
    }
}
