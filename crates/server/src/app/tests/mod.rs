//! Reads each kind of topic through each protocol, in a cluster and at a site.

mod clients;
mod counter;
mod nodes;

use std::{collections::BTreeMap, fs, path::Path, time::Duration};

use futures_util::{StreamExt as _, future::join_all};
use serde_json::json;
use tickwire_broker::{Message, Qos};
use tokio::time::timeout;

use self::{
    clients::{Protocol, Received, device_name},
    nodes::{Nodes, READER_KEY, RunningNode},
};
use crate::tests::cluster::{PATIENCE, eventually};

const HOUR: Duration = Duration::from_hours(1);

/// The values before and after the readers have opened their topics.
const FIRST: &str = "11.25";
const LATER: &str = "77.25";

struct Kind {
    name: &'static str,
    /// A name that looks alike, but does not exist.
    unknown: &'static str,
    /// Texts in its first value and in a later message.
    first: &'static str,
    later: &'static str,
    /// The protocols that begin without a first value.
    only_later: &'static [Protocol],
}

const fn kind(name: &'static str, unknown: &'static str) -> Kind {
    Kind { name, unknown, first: FIRST, later: LATER, only_later: &[] }
}

const STREAMS: &[Protocol] = &[Protocol::EventStream, Protocol::Grpc];

const KINDS: [Kind; 12] = [
    kind("ticker:A", "ticker:"),
    kind("trades:A", "trades:"),
    kind("book:A", "book:"),
    kind("bars:A:1d", "bars:A:7m"),
    kind("stats:A", "stats:"),
    kind("top:movers", "top:other"),
    kind("top:active", "top:other"),
    kind("state:a", "states:a"),
    Kind {
        only_later: &[Protocol::EventStream, Protocol::Grpc, Protocol::Mqtt, Protocol::CoapObserve, Protocol::OwnPort],
        ..kind("room:a", "rooms:a")
    },
    Kind { first: "{}", only_later: STREAMS, ..kind("occupancy:hall:*", "occupancies:a") },
    Kind { only_later: STREAMS, ..kind("plant:a", "plants:a") },
    // At the site too, the count must come from the core.
    Kind { first: r#""node":"core-"#, later: "counted", ..kind("count:a", "count:7") },
];

/// One kind through one protocol of one node.
#[derive(Clone, Copy)]
struct Case<'a> {
    node: &'a RunningNode,
    protocol: Protocol,
    kind: &'static Kind,
}

impl Case<'_> {
    fn all(nodes: &Nodes) -> Vec<Case<'_>> {
        let protocols =
            [&nodes.core[2], &nodes.site].into_iter().flat_map(|node| Protocol::ALL.map(|protocol| (node, protocol)));
        protocols.flat_map(|(node, protocol)| KINDS.iter().map(move |kind| Case { node, protocol, kind })).collect()
    }

    fn label(self) -> String {
        format!("{} through {:?} at {}", self.kind.name, self.protocol, self.node.node.peers.local().name)
    }

    /// On a busy machine, an owner may not answer in time.
    async fn open(self, secret: &str) -> (Self, Received) {
        let deadline = tokio::time::Instant::now() + PATIENCE;
        loop {
            match self.protocol.read(self.node, secret, self.kind.name).await {
                Ok(received) => return (self, received),
                Err(refusal) => {
                    let is_temporary = ["unreachable", "not answer", "not respond", "timeout", "busy"]
                        .iter()
                        .any(|text| refusal.contains(text));
                    assert!(is_temporary && deadline.elapsed().is_zero(), "{}: {refusal}", self.label());
                }
            }
        }
    }

    async fn refusal(self, secret: &str, name: &str) -> (Self, String) {
        let refusal = self.protocol.read(self.node, secret, name).await.err();
        let refusal = refusal.unwrap_or_else(|| panic!("{}: {name} is not refused", self.label()));
        (
            self,
            refusal.replace(&format!("\"{name}"), "\"TOPIC").replace(&format!("{:?}", device_name(name)), "\"TOPIC\""),
        )
    }

    /// Skips other texts. The error is the end of the reader.
    async fn find(self, received: &mut Received, wanted: &str) -> Result<(), String> {
        let mut last = String::new();
        let found = timeout(PATIENCE, async {
            while !last.contains(wanted) {
                last = received.next().await.unwrap_or_else(|| Err(format!("nothing after {last}")))?;
            }
            Ok(())
        });
        let found = found.await;
        found.unwrap_or_else(|_| panic!("{}: expected {wanted}, and the last text was {last}", self.label()))
    }

    async fn expect(self, received: &mut Received, wanted: &str) {
        self.find(received, wanted)
            .await
            .unwrap_or_else(|end| panic!("{}: expected {wanted}, seen {end}", self.label()));
    }
}

/// The answers by their occasion and protocol, each with its kinds.
#[derive(Default)]
struct Answers(BTreeMap<(&'static str, Protocol, String), Vec<&'static str>>);

impl Answers {
    fn add(&mut self, occasion: &'static str, answers: Vec<(Case<'_>, String)>) {
        for (case, answer) in answers {
            self.0.entry((occasion, case.protocol, answer)).or_default().push(case.kind.name);
        }
    }

    async fn add_ends(&mut self, occasion: &'static str, readers: Vec<(Case<'_>, Received)>) {
        let ends = readers.into_iter().map(async |(case, mut received)| {
            let end = case.find(&mut received, "the end").await.unwrap_err();
            // The login and the observation end at the same time, and each has its own text.
            (case, if case.protocol == Protocol::CoapObserve { end[..4].to_owned() } else { end })
        });
        self.add(occasion, join_all(ends).await);
    }

    fn into_text(self) -> String {
        let line = |((occasion, protocol, answer), kinds): ((&str, Protocol, String), Vec<&str>)| {
            let (in_core, at_edge) = kinds.split_at(kinds.len() / 2);
            assert_eq!(in_core, at_edge, "{occasion}, {protocol:?}: the site answers differently: {answer}");
            let kinds = if in_core.len() == KINDS.len() { "all".to_owned() } else { in_core.join(" ") };
            format!("{occasion} | {protocol:?} | {kinds}\n    {answer}\n")
        };
        self.0.into_iter().map(line).collect()
    }
}

/// Changes all topics. The returned socket occupies a hall.
async fn publish(nodes: &Nodes, value: &'static str) -> Received {
    let quote = json!({"symbol": "A", "bid": value, "ask": value, "last": value, "last_size": "1", "trade": true});
    let book = json!({"symbol": "A", "book": "snapshot", "bids": [[value, "1"]], "asks": []});
    nodes.send("POST", "/v1/quotes", json!([quote, book])).await;
    nodes.send("PATCH", "/v1/state/a", json!({"put": {"value": [value, fastrand::u32(..)]}})).await;
    nodes.send("POST", "/v1/topics/room:a/broadcast", json!({"event": "shout", "payload": {"value": value}})).await;
    // The messages of devices do not go from the core to a site.
    for node in [&nodes.core[0], &nodes.site] {
        let message = Message::new("plant/a".into(), value.into(), "".into(), Qos::AtLeastOnce, true);
        node.broker().publish(message).result().await.unwrap();
    }
    let hall = format!("hall:{value}-{}", fastrand::u32(..));
    Protocol::WebSocket.read(&nodes.core[0], READER_KEY, &hall).await.unwrap()
}

async fn check_first_values(nodes: &Nodes, cases: &[Case<'_>], token: &str) {
    drop(publish(nodes, "5").await);
    drop(publish(nodes, FIRST).await);
    for case in cases.iter().filter(|case| case.protocol == Protocol::Http) {
        let has_value = async || case.find(&mut case.open(token).await.1, case.kind.first).await.is_ok();
        eventually(&case.label(), has_value).await;
    }
    let cases = cases.iter().filter(|case| !case.kind.only_later.contains(&case.protocol));
    join_all(cases.map(async |case| case.expect(&mut case.open(token).await.1, case.kind.first).await)).await;
}

/// MQTT confirms a subscription before the other nodes know it, so this publishes until all readers have a message.
async fn check_later_messages(nodes: &Nodes, readers: &mut [(Case<'_>, Received)]) {
    let publishing = async {
        loop {
            let _in_hall = publish(nodes, LATER).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::select! {
        _ = join_all(readers.iter_mut().map(|(case, received)| case.expect(received, case.kind.later))) => {}
        () = publishing => {}
    }
}

/// Readers whose token expires soon. A busy machine needs a longer one.
async fn open_until_expiry<'a>(nodes: &Nodes, cases: &[Case<'a>]) -> Vec<(Case<'a>, Received)> {
    for seconds in [3, 8, 25] {
        let token = nodes.token("eve", "*", Duration::from_secs(seconds));
        let open =
            async |case: &Case<'a>| Some((*case, case.protocol.read(case.node, &token, case.kind.name).await.ok()?));
        if let Some(readers) = join_all(cases.iter().map(open)).await.into_iter().collect() {
            return readers;
        }
    }
    panic!("the readers did not open in time");
}

/// `answers.txt` has the bytes of all refusals and ends. Clients rely on them, so a line may only change for a new kind or protocol.
#[tokio::test(flavor = "multi_thread")]
async fn each_kind_reaches_each_protocol_as_long_as_the_permission_lasts() {
    let nodes = Nodes::start().await;
    let mut cases = Case::all(&nodes);
    let mut answers = Answers::default();
    let ann = nodes.token("ann", "*", HOUR);
    let narrow = nodes.token("bob", "other:*", HOUR);
    check_first_values(&nodes, &cases, &ann).await;
    answers.add("forbidden", join_all(cases.iter().map(|case| case.refusal(&narrow, case.kind.name))).await);
    answers.add("unknown", join_all(cases.iter().map(|case| case.refusal(&ann, case.kind.unknown))).await);

    cases.retain(|case| !case.protocol.reads_once());
    let of_ann = join_all(cases.iter().map(|case| case.open(&ann))).await;
    let mut of_key = join_all(cases.iter().map(|case| case.open(READER_KEY))).await;
    nodes.send("POST", "/v1/disconnect", json!({"user": "ann"})).await;
    answers.add_ends("disconnected", of_ann).await;
    check_later_messages(&nodes, &mut of_key).await;
    for node in [&nodes.core[2], &nodes.site] {
        node.reload(READER_KEY, "another-key-0123456789abc").await;
    }
    answers.add_ends("key withdrawn", of_key).await;
    answers.add_ends("expired", open_until_expiry(&nodes, &cases).await).await;

    let answers = answers.into_text();
    let expected = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("src/app/tests/answers.txt")).unwrap();
    assert!(answers == expected, "the answers differ from answers.txt:\n{answers}");
    nodes.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn edge_node_reads_only_the_rooms_that_its_key_names() {
    let nodes = Nodes::start().await;
    let refusal = async |name| Protocol::Http.read(&nodes.site, READER_KEY, name).await.err().unwrap_or_default();
    assert!(refusal("room:b").await.contains("not_at_edge"), "`*` names no room");
    let (case, mut received) =
        Case { node: &nodes.site, protocol: Protocol::EventStream, kind: &const { kind("room:a", "") } }
            .open(READER_KEY)
            .await;
    nodes.core[1].reload("'room:a', ", "").await;
    assert!(case.find(&mut received, "the end").await.unwrap_err().contains("messages_missed"));
    eventually("the site has the new rules", async || refusal("room:a").await.contains("not_at_edge")).await;
    nodes.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retained_message_of_a_device_is_hidden_under_both_of_its_names() {
    let nodes = Nodes::start().await;
    let node = &nodes.core[0];
    let message = Message::new("device/7/config".into(), FIRST.into(), "".into(), Qos::AtLeastOnce, true);
    node.broker().publish(message).result().await.unwrap();
    for (name, code) in [("device:7/config", "forbidden"), ("device/7/config", "unmatched_topic")] {
        assert!(Protocol::Http.read(node, READER_KEY, name).await.err().is_some_and(|it| it.contains(code)), "{name}");
    }
    let mut own = Protocol::Http.read(node, &nodes.token("7", "*", HOUR), "device:7/config").await.unwrap();
    assert_eq!(own.next().await, Some(Ok(format!("{{\"retained\":{FIRST}}}"))));
    nodes.end().await;
}
