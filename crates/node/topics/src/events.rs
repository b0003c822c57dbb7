//! The events of a cluster: refusals, crashes, slow clients, and nodes that come and go. They are the messages of a
//! room, so each node has the recent ones, and applications can follow them.
//!
//! Every few seconds, a node compares its metrics with their previous values. So a flood of refusals is one event with
//! their number, and a new kind of event needs only a line in [`COUNTED`].

use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
    panic::AssertUnwindSafe,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::FutureExt as _;
use serde_json::json;
use tickwire_access::{settings::EVENTS_ROOM, topic_names::CLUSTER_EVENTS};
use tickwire_channels::{Workers, metrics as channels};
use tickwire_faults::{Unit, point};
use tickwire_feeds::metrics as feeds;
use tickwire_market::Moment;
use tickwire_pubsub::{Member, MemberState, NodeId, Payload, Topic, ticks_every};
use tickwire_rooms::RoomEntry;
use tickwire_runtime::{cluster::ClusterMode, metrics, telemetry, telemetry::Counters};
use tickwire_workers::survey::ClosedSocket;
use tokio_util::sync::CancellationToken;

use crate::room::{PublishError, RoomMessage, Rooms};

/// How many events are kept.
const HISTORY: usize = EVENTS_ROOM.history;

const INTERVAL: Duration = Duration::from_secs(1);

/// Reading all metrics costs about a millisecond, so this happens only at every fifth check.
const COUNTERS_EACH: u32 = 5;

/// The pause after a panic.
const RESTART: Duration = Duration::from_secs(10);

/// How many events can wait while the node is at capacity. The oldest ones are dropped first.
const UNSENT_MAX: usize = 200;

/// How long a node remembers the changes that another node reports. If that node has crashed too, this becomes known
/// within this time.
const CRASH_NOTICED: Duration = Duration::from_secs(15);

/// How often a cause that continues is reported again.
const REPEAT: Duration = Duration::from_mins(1);

/// A counter whose increase is an event, and the name of that event. The labels of the counter are its detail.
pub type CountedEvent = (&'static str, &'static str);

const COUNTED: [CountedEvent; 11] = [
    (channels::JOINS_REFUSED, "join_refused"),
    (channels::MESSAGES_REFUSED, "message_refused"),
    (metrics::REFUSED, "refused"),
    (channels::DISCONNECTS, "slow_client"),
    (tickwire_pubsub::metrics::DROPPED, "messages_dropped"),
    (metrics::PANICS, "crashed"),
    (metrics::UNITS, "task_ended"),
    (metrics::RELOADS, "config_reloaded"),
    (metrics::TLS_RELOADS, "certificate_reloaded"),
    (metrics::STORE_ERRORS, "store_failed"),
    (feeds::RECONNECTS, "feed_reconnected"),
];

/// Of the closed sockets, only those of slow clients are events.
const SLOW: [&str; 2] = ["slow_consumer", "write_timeout"];

/// How many slow clients of a node get an event with their address within [`REPEAT`]. Further ones are only counted.
const NAMED_MAX: usize = 10;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Event {
    name: &'static str,
    node: String,
    detail: String,
    count: u64,
    client: Option<EventClient>,
}

/// The client that an event is about.
#[derive(Debug, Clone, PartialEq, Eq)]
struct EventClient {
    address: SocketAddr,
    user: Option<String>,
}

impl Event {
    fn message(&self) -> RoomMessage {
        let mut payload =
            json!({"at": Moment::now().unix_us, "node": self.node, "detail": self.detail, "count": self.count});
        if let Some(EventClient { address, user }) = &self.client {
            payload["address"] = json!(address);
            payload["user"] = json!(user);
        }
        RoomMessage { event: self.name.into(), payload: Payload::Json(payload.to_string().into()) }
    }
}

/// Publishes events until cancelled. The node works without them, so a panic only causes a pause.
pub async fn publish(
    mode: ClusterMode,
    workers: Workers,
    rooms: Arc<Rooms>,
    added: Vec<CountedEvent>,
    cancel: CancellationToken,
) {
    let attempt = || AssertUnwindSafe(publish_until_panic(&mode, &workers, &rooms, &added, &cancel)).catch_unwind();
    while attempt().await.is_err() && cancel.run_until_cancelled(tokio::time::sleep(RESTART)).await.is_some() {}
}

async fn publish_until_panic(
    mode: &ClusterMode,
    workers: &Workers,
    rooms: &Arc<Rooms>,
    added: &[CountedEvent],
    cancel: &CancellationToken,
) {
    let topic = Topic::new(CLUSTER_EVENTS).expect("the topic is valid");
    // The node keeps a copy of the recent events as long as it runs.
    let _guard = rooms.subscribe(HISTORY, &topic, Instant::now());
    let mut ticks = ticks_every(INTERVAL);
    let mut watch = Watch::new(mode.members().local().name.to_string());
    watch.counted.extend(added);
    let (mut unsent, mut looks) = (VecDeque::new(), 0_u32);
    while cancel.run_until_cancelled(ticks.tick()).await.is_some() {
        point(Unit::Upkeep, || "events");
        if looks.is_multiple_of(COUNTERS_EACH) {
            let counters = Counters::new(telemetry::recorder().render());
            // The list is read after the counters, so it has the sockets that they count.
            unsent.extend(watch.name_slow_clients(&workers.pool().closed_sockets(), Instant::now()));
            unsent.extend(watch.count(&counters, Instant::now()));
        }
        looks = looks.wrapping_add(1);
        unsent.extend(watch.follow(mode));
        while let Some(message) = unsent.front().map(Event::message) {
            let sent = rooms.publish(HISTORY, &topic, message, None, Moment::now()).wait().await;
            if sent == Err(PublishError::Busy) {
                break;
            }
            unsent.pop_front();
        }
        let excess = unsent.len().saturating_sub(UNSENT_MAX);
        if excess > 0 {
            unsent.drain(..excess);
            tickwire_pubsub::metrics::dropped("events", excess as u64);
        }
    }
}

/// Publishes one event now. It is dropped if the node is at capacity.
pub fn publish_one(
    rooms: Arc<Rooms>,
    name: &'static str,
    node: &str,
    detail: &str,
    count: u64,
) -> impl Future<Output = ()> + use<> {
    let message = Event { name, node: node.to_owned(), detail: detail.to_owned(), count, client: None }.message();
    async move {
        let topic = Topic::new(CLUSTER_EVENTS).expect("the topic is valid");
        if rooms.publish(HISTORY, &topic, message, None, Moment::now()).wait().await == Err(PublishError::Busy) {
            tickwire_pubsub::metrics::dropped("events", 1);
        }
    }
}

/// The recent events, oldest first.
pub async fn recent(rooms: &Arc<Rooms>) -> Vec<RoomEntry> {
    match Topic::new(CLUSTER_EVENTS) {
        Ok(topic) => rooms.rules.recent(HISTORY, &topic).await,
        Err(_) => Vec::new(),
    }
}

/// The counters and the nodes at the last check.
struct Watch {
    counted: Vec<CountedEvent>,
    local: String,
    counters: Option<BTreeMap<(&'static str, String), ReportedCounter>>,
    /// The start of each node, and its state.
    members: BTreeMap<String, (u64, MemberState)>,
    left_to_others: Vec<LeftToOther>,
    /// The time and address of the socket that was closed last.
    newest_closed: Option<(i64, SocketAddr)>,
    /// When slow clients were named, within the last [`REPEAT`].
    named_at: Vec<Instant>,
    /// How many slow clients were named, by the reason of the close. The events of the counters leave them out.
    named: BTreeMap<&'static str, f64>,
}

/// A change that another node reports, unless it has already crashed.
struct LeftToOther {
    at: Instant,
    reporter: String,
    event: Event,
}

/// A counter, and how much of it was reported.
struct ReportedCounter {
    reported: f64,
    /// No event before this time.
    next: Instant,
}

impl Watch {
    fn new(local: String) -> Self {
        Self {
            local,
            counted: COUNTED.into(),
            counters: None,
            members: BTreeMap::new(),
            left_to_others: Vec::new(),
            newest_closed: None,
            named_at: Vec::new(),
            named: BTreeMap::new(),
        }
    }

    /// An event for each slow client that was closed since the last check. `closed` has the newest socket first.
    fn name_slow_clients(&mut self, closed: &[ClosedSocket], now: Instant) -> Vec<Event> {
        let identity = |socket: &ClosedSocket| (socket.at, socket.client.peer);
        let seen = std::mem::replace(&mut self.newest_closed, closed.first().map(identity));
        let new = closed.iter().take_while(|socket| Some(identity(socket)) != seen);
        let slow = new.filter(|socket| SLOW.contains(&socket.reason.as_str()));
        self.named_at.retain(|at| now.saturating_duration_since(*at) < REPEAT);
        let mut events = Vec::new();
        for ClosedSocket { client, reason, .. } in slow.take(NAMED_MAX - self.named_at.len()) {
            self.named_at.push(now);
            *self.named.entry(reason.as_str()).or_default() += 1.0;
            let client = Some(EventClient { address: client.peer, user: client.user.clone() });
            let detail = reason.as_str().to_owned();
            events.push(Event { name: "slow_client", node: self.local.clone(), detail, count: 1, client });
        }
        events
    }

    /// The events of this node.
    #[inline(never)] // `make guard` finds it by its name.
    fn count(&mut self, counters: &Counters, now: Instant) -> Vec<Event> {
        let is_first = self.counters.is_none();
        let known = self.counters.get_or_insert_default();
        let mut events = Vec::new();
        for &(metric, name) in &self.counted {
            for (labels, mut value) in counters.labelled(metric) {
                let detail = Counters::values(labels);
                if metric == channels::DISCONNECTS {
                    if !SLOW.contains(&detail.as_str()) {
                        continue;
                    }
                    value -= self.named.get(detail.as_str()).unwrap_or(&0.0);
                }
                let reported = if is_first { value.max(0.0) } else { 0.0 };
                let counted = known.entry((name, labels.to_owned())).or_insert(ReportedCounter { reported, next: now });
                if value > counted.reported && now >= counted.next {
                    let count = Counters::whole(value - counted.reported);
                    *counted = ReportedCounter { reported: value, next: now + REPEAT };
                    events.push(Event { name, node: self.local.clone(), detail, count, client: None });
                }
            }
        }
        events
    }

    /// The nodes that have come, gone or changed their state. Only one node of the cluster reports them: the first one
    /// that was ready before.
    #[inline(never)] // `make guard` finds it by its name.
    fn follow(&mut self, mode: &ClusterMode) -> Vec<Event> {
        let view = mode.members().view();
        // A node can drain and leave between two checks.
        for (name, (started, state)) in &mut self.members {
            if mode.has_said_goodbye(&NodeId::new(name, *started)) {
                *state = MemberState::Draining;
            }
        }
        let member = |member: &Member| (member.node.name.to_string(), (member.node.incarnation, member.state));
        self.compare(view.members().iter().map(member).collect(), Instant::now())
    }

    fn compare(&mut self, members: BTreeMap<String, (u64, MemberState)>, now: Instant) -> Vec<Event> {
        let before = std::mem::replace(&mut self.members, members);
        let is_same = |node: &String, started| self.members.get(node).is_some_and(|(now, _)| *now == started);
        let was_ready = |(_, (_, state)): &(&String, &(u64, MemberState))| *state == MemberState::Ready;
        let mut were_ready = before.iter().filter(was_ready);
        let crashed: Vec<_> = were_ready.clone().filter(|(node, (started, _))| !is_same(node, *started)).collect();
        let reporter = were_ready.find(|(node, (started, _))| is_same(node, *started)).map(|(reporter, _)| reporter);
        let event = |name, node: &String, detail: &str| Event {
            name,
            node: node.clone(),
            detail: detail.to_owned(),
            count: 1,
            client: None,
        };
        let gone = before.iter().filter(|(node, _)| !self.members.contains_key(*node));
        let gone = gone.map(|(node, (_, state))| event("node_left", node, cause_of_leaving(*state)));
        let changed = self.members.iter().filter_map(|(node, (started, state))| match before.get(node) {
            Some((known, _)) if known != started => Some(event("node_restarted", node, state.as_str())),
            None => Some(event("node_joined", node, state.as_str())),
            Some((_, known)) if known != state => Some(event("node_changed", node, state.as_str())),
            Some(_) => None,
        });
        let new = gone.chain(changed).map(|event| (now, event));
        self.left_to_others.retain(|left| now.saturating_duration_since(left.at) < CRASH_NOTICED);
        let has_crashed = |left: &mut LeftToOther| crashed.iter().any(|(node, _)| **node == left.reporter);
        let unreported = self.left_to_others.extract_if(.., has_crashed).map(|left| (left.at, left.event));
        let events: Vec<_> = unreported.chain(new).collect();
        match reporter {
            Some(reporter) if *reporter == self.local => events.into_iter().map(|(_, event)| event).collect(),
            Some(reporter) => {
                let left = |(at, event)| LeftToOther { at, reporter: reporter.clone(), event };
                self.left_to_others.extend(events.into_iter().map(left));
                Vec::new()
            }
            None => Vec::new(),
        }
    }
}

/// `draining` for a node that was stopped on purpose, `lost` for one that has crashed, hangs or is cut off.
fn cause_of_leaving(last_state: MemberState) -> &'static str {
    if last_state == MemberState::Draining { last_state.as_str() } else { "lost" }
}

#[cfg(test)]
mod tests {
    use tickwire_workers::{CloseReason, survey::ClientReport};

    use super::*;

    #[test]
    fn flood_is_one_event_a_minute() {
        let mut watch = Watch::new("n1".to_owned());
        let start = Instant::now();
        let mut look = |seconds, refused: u32| {
            let text = format!("{}{{reason=\"unauthorized\"}} {refused}\n", channels::JOINS_REFUSED);
            let events = watch.count(&Counters::new(text), start + Duration::from_secs(seconds));
            events.into_iter().map(|event| (event.name, event.detail, event.count)).collect::<Vec<_>>()
        };
        let refused = |count| vec![("join_refused", "unauthorized".to_owned(), count)];
        assert_eq!(look(0, 5), [], "before the first look");
        assert_eq!(look(1, 7), refused(2));
        assert_eq!(look(2, 1_000), []);
        assert_eq!(look(61, 2_000), refused(1_993));
        assert_eq!(look(200, 2_000), []);
    }

    #[test]
    fn one_node_reports_the_others() {
        use MemberState::{Draining, Joining, Ready};
        let start = Instant::now();
        let members = |members: &[(&str, u64, MemberState)]| {
            members
                .iter()
                .map(|&(name, started, state)| (name.to_owned(), (started, state)))
                .collect::<BTreeMap<_, _>>()
        };
        let reports = |names: &[&str], steps: &[&[(&str, u64, MemberState)]]| {
            let mut watches: Vec<_> = names.iter().map(|name| Watch::new((*name).to_owned())).collect();
            let mut events = Vec::new();
            for (second, step) in (0..).zip(steps) {
                let now = start + Duration::from_secs(second);
                let seen = watches.iter_mut().flat_map(|watch| watch.compare(members(step), now));
                events.extend(seen.map(|event| format!("{} {} {}", event.name, event.node, event.detail)));
            }
            events
        };
        let both: &[_] = &[("n1", 1, Ready), ("n2", 1, Ready)];
        // The first node by name restarts, and another node reports it.
        let restart =
            reports(&["n1", "n2"], &[both, &[("n2", 1, Ready)], &[("n1", 2, Joining), ("n2", 1, Ready)], both]);
        assert_eq!(restart, ["node_left n1 lost", "node_joined n1 joining", "node_restarted n1 ready"]);
        // Two of three nodes crash, and the first one is noticed first.
        let three: &[_] = &[("n1", 1, Ready), ("n2", 1, Ready), ("n3", 1, Ready)];
        let crash = reports(&["n3"], &[three, &[("n2", 1, Ready), ("n3", 1, Ready)], &[("n3", 1, Ready)]]);
        assert_eq!(crash, ["node_left n1 lost", "node_left n2 lost"]);
        // The node that reports leaves as intended, so it has reported everything.
        let leaving: &[_] = &[("n1", 1, Draining), ("n2", 1, Ready), ("n3", 1, Ready)];
        let rest: &[_] = &[("n2", 1, Ready), ("n3", 1, Ready)];
        assert_eq!(reports(&["n2"], &[three, leaving, rest]), ["node_left n1 draining"]);
        // It crashes long after its last report.
        let mut steps = vec![three, &three[..2]];
        steps.resize(20, &three[..2]);
        steps.push(&three[1..2]);
        assert_eq!(reports(&["n2"], &steps), ["node_left n1 lost"]);
        // A node that starts sees only itself at first.
        assert_eq!(reports(&["n1"], &[&[("n1", 1, Joining)], both]), [""; 0]);
    }

    #[test]
    fn only_sockets_of_slow_clients_are_events() {
        let mut watch = Watch::new("n1".to_owned());
        let now = Instant::now();
        watch.count(&Counters::new(String::new()), now);
        let closed = |reason, count| format!("{}{{reason=\"{reason}\"}} {count}\n", channels::DISCONNECTS);
        let events = watch.count(&Counters::new(closed("left", 9) + &closed("slow_consumer", 1)), now);
        assert_eq!(
            events,
            [Event {
                name: "slow_client",
                node: "n1".to_owned(),
                detail: "slow_consumer".to_owned(),
                count: 1,
                client: None
            }]
        );
    }

    #[test]
    fn first_slow_clients_are_named_and_the_others_counted() {
        let socket = |port: u16| ClosedSocket {
            client: ClientReport {
                peer: ([10, 0, 0, 7], port).into(),
                user: Some("ann".to_owned()),
                id: None,
                protocol: "mqtt",
                transport: "tcp",
            },
            reason: if port == 0 { CloseReason::ClientClose } else { CloseReason::SlowConsumer },
            at: port.into(),
            age: Duration::ZERO,
            joins: 0,
            waiting_bytes: 0,
            merged: 0,
        };
        let mut watch = Watch::new("n1".to_owned());
        let start = Instant::now();
        let mut look = |seconds, slow: u16| {
            let now = start + Duration::from_secs(seconds);
            let closed: Vec<_> = (0..=slow).rev().map(socket).collect();
            let counters = Counters::new(format!("{}{{reason=\"slow_consumer\"}} {slow}\n", channels::DISCONNECTS));
            let mut events = watch.name_slow_clients(&closed, now);
            events.extend(watch.count(&counters, now));
            let port = |event: &Event| event.client.as_ref().map(|client| client.address.port());
            events.iter().map(|event| (port(event), event.count)).collect::<Vec<_>>()
        };
        assert_eq!(look(0, 0), []);
        assert_eq!(look(5, 1), [(Some(1), 1)]);
        assert_eq!(look(10, 1), []);
        let flood = look(15, 500);
        assert_eq!(flood.len(), NAMED_MAX);
        assert_eq!(flood.last(), Some(&(None, 490)));
        assert_eq!(look(20, 600), []);
        assert_eq!(look(80, 601), [(Some(601), 1), (None, 100)]);
    }
}
