//! The invariants that hold at the end of each run.

use std::{collections::BTreeMap, time::Duration};

use tickwire_broker::{DropReason, Qos, Usage};

use super::{
    client::{ClientState, Leaving},
    world::{NODES, World},
};

/// The worst that has happened in a run. Each level promises less than the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Weather {
    /// Nodes were slow, but no subscriber or publisher has moved.
    Still,
    /// Clients have moved, and nodes were slow or have restarted in order. No link has broken.
    Linked,
    /// Nodes have crashed, were frozen for long, or were cut off.
    Broken,
}

/// Longer than nodes keep anything for one that is away.
const LONG_AFTER: Duration = Duration::from_secs(12 * 60);

/// The client and its attempt in a payload such as `online meter 7`.
fn connection_of(status: &str) -> (String, u64) {
    let words: Vec<_> = status.split(' ').collect();
    (words[1].to_owned(), words[2].parse().unwrap())
}

impl World {
    /// Lets everything come to rest, and checks all invariants.
    pub(super) async fn conclude(&mut self, weather: Weather) {
        self.habits.clear();
        for client in self.clients.iter().filter(|client| client.state().node().is_none()) {
            client.move_to(self.balancer.choose(), Leaving::Closing);
        }
        self.run.pause(12_000..12_001).await;
        for client in &self.clients {
            self.until_idle(client).await;
        }
        assert!(
            self.run.ledger().dropped.iter().all(|(reason, _)| *reason != DropReason::QueueFull),
            "a queue was full"
        );
        self.check_deliveries(weather);
        self.check_groups(weather);
        self.check_retained();
        if weather <= Weather::Linked {
            self.check_wills();
        }
        self.check_holders().await;
        self.check_memory(weather).await;
    }

    fn check_deliveries(&self, weather: Weather) {
        let ledger = self.run.ledger();
        for client in &self.clients {
            let state = client.state();
            let name = &state.profile.name;
            let counts = counts(&state);
            for subscribed in state.profile.subscriptions.iter().filter(|one| one.filter.group().is_none()) {
                for (payload, sent) in ledger.messages.iter().filter(|(_, sent)| subscribed.filter.matches(&sent.topic))
                {
                    let count = counts.get(payload).copied().unwrap_or(0);
                    let is_own = payload.split(' ').next() == Some(name);
                    let is_due =
                        sent.is_acknowledged && !is_own && state.subscribed_step.is_some_and(|step| step < sent.step);
                    assert!(count > 0 || !is_due, "{name} has not got the acknowledged message {payload:?}");
                    if weather <= Weather::Linked {
                        let is_exact = sent.is_exactly_once && subscribed.qos == Qos::ExactlyOnce;
                        assert!(count <= 1 || !is_exact, "{name} has got {payload:?} {count} times with QoS 2");
                    }
                }
            }
            if weather <= Weather::Linked && !state.profile.is_clean && state.profile.expiry > 0 {
                assert!(state.new_sessions <= 1, "{name} has lost its session");
            }
            if weather == Weather::Still {
                check_order(&state);
            }
        }
    }

    /// The clients whose names begin with `worker` share the topics below `jobs`.
    fn check_groups(&self, weather: Weather) {
        let workers: Vec<_> =
            self.clients.iter().filter(|client| client.state().profile.name.starts_with("worker")).collect();
        let Some(since) = workers.iter().map(|worker| worker.state().subscribed_step.unwrap()).max() else { return };
        let done: Vec<_> = workers.iter().flat_map(|worker| worker.state().payloads()).collect();
        for (payload, sent) in self.run.ledger().messages.iter().filter(|(_, sent)| sent.topic.starts_with("jobs/")) {
            let count = done.iter().filter(|job| *job == payload).count();
            assert!(count > 0 || !sent.is_acknowledged || sent.step < since, "no member has got {payload:?}");
            assert!(count <= 1 || weather > Weather::Still, "{count} members have got {payload:?}");
        }
    }

    pub(super) fn retained(&self, node: usize, topic: &str) -> Option<String> {
        self.node(node).broker.retained_on(topic).map(|message| String::from_utf8(message.payload.to_vec()).unwrap())
    }

    fn check_retained(&self) {
        let ledger = self.run.ledger();
        let topics: BTreeMap<_, _> = ledger.messages.values().map(|sent| (&sent.topic, ())).collect();
        for topic in topics.into_keys() {
            let each: Vec<_> = (0..NODES).map(|node| self.retained(node, topic)).collect();
            assert!(each.iter().all(|one| *one == each[0]), "nodes have different retained messages: {each:?}");
        }
        for client in self.clients.iter().filter(|client| client.state().profile.will_delay.is_some()) {
            let (topic, online) = client.state().status("online");
            let retained = self.retained(0, &topic).unwrap();
            let [kept, newest] = [&retained, &online].map(|status| ledger.connections.get(&connection_of(status)));
            // A will without an entry is of a client that had gone before its node accepted it.
            let is_older = kept.is_some_and(|kept| kept.active_step < newest.unwrap().active_step);
            assert!(!is_older, "{retained:?} has replaced {online:?}");
        }
    }

    /// No will follows the acceptance of a newer connection, neither at its node nor at a subscriber that stays where it is.
    fn check_wills(&self) {
        let ledger = self.run.ledger();
        let is_newer = |(name, step): (&str, u64), will: &str| {
            let connection = connection_of(will);
            connection.0 == name && ledger.connections.get(&connection).is_some_and(|accepted| accepted.step < step)
        };
        for (will, published) in &ledger.wills {
            let mut earlier = ledger.connections.iter().filter(|(_, accepted)| accepted.step < *published);
            let newer = earlier.find(|((name, _), accepted)| is_newer((name, accepted.step), will));
            assert!(newer.is_none(), "the will {will:?} follows {newer:?}");
        }
        for client in &self.clients {
            let state = client.state();
            let statuses: Vec<_> =
                state.received.iter().filter(|(_, attempt)| *attempt == 1).map(|(one, _)| &one.payload).collect();
            for (index, will) in statuses.iter().enumerate().filter(|(_, status)| status.starts_with("offline")) {
                for online in statuses[..index].iter().filter(|status| status.starts_with("online")) {
                    let connection = connection_of(online);
                    let step = ledger.connections[&connection].step;
                    assert!(!is_newer((&connection.0, step), will), "the will {will:?} arrives after {online:?}");
                }
            }
        }
    }

    pub(super) fn usages(&self) -> Vec<Usage> {
        (0..NODES).map(|node| self.node(node).broker.usage()).collect()
    }

    async fn check_holders(&self) {
        let sessions = || self.usages().iter().map(|usage| usage.sessions).sum::<usize>();
        self.run.skip(LONG_AFTER);
        self.until("each session has one holder", || sessions() == self.clients.len()).await;
        let open = self.run.ledger().connections.values().filter(|accepted| accepted.is_open).count();
        assert_eq!(open, self.clients.len(), "each client has one connection");
    }

    async fn check_memory(&self, weather: Weather) {
        self.clients.iter().for_each(|client| client.say_goodbye());
        let is_empty = |usage: &Usage| Usage { retained: 0, retained_bytes: 0, ..*usage } == Usage::default();
        self.until("nothing stays in memory", || self.usages().iter().all(is_empty)).await;
        if weather <= Weather::Linked {
            let has_sessions = || self.disks.iter().any(|disk| !disk.rows(b"mqtt/session/").is_empty());
            self.until("no session stays in a store", || !has_sessions()).await;
        }
    }
}

fn counts(client: &ClientState) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    client.payloads().into_iter().for_each(|payload| *counts.entry(payload).or_default() += 1);
    counts
}

/// The messages of each publisher arrive in their order.
fn check_order(client: &ClientState) {
    let mut last = BTreeMap::new();
    for (publish, _) in client.received.iter().filter(|(publish, _)| !publish.topic.starts_with("status/")) {
        let (publisher, number) = publish.payload.split_once(' ').unwrap();
        let number: u64 = number.parse().unwrap();
        let before = last.insert(publisher, number);
        assert!(before < Some(number), "{} gets {:?} after {before:?}", client.profile.name, publish.payload);
    }
}
