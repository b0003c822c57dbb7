//! A client that follows one symbol, reconnects to another node when its node is gone, and checks every message.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use serde_json::{Value, json};
use tickwire_market::{JoinRequest, Resume, Since, Symbol};
use tickwire_presence::PresenceGuard;
use tickwire_pubsub::{Class, Delivery, Epoch, ReaderQueue, Role, Stamp, Topic};

use crate::{
    node::Node,
    world::{Nodes, Shared},
};

/// The state of a client.
#[derive(Debug, Clone, Default)]
pub(crate) struct Seen {
    /// The bid that it shows.
    pub(crate) bid: u64,
    /// The highest bid since the join.
    pub(crate) best: u64,
    /// The epoch tag of the newest value.
    pub(crate) epoch: String,
    /// The sequence number of the newest value.
    pub(crate) seq: u64,
    /// The status that it shows.
    pub(crate) state: String,
    /// The reason for the trading halt that it shows.
    pub(crate) halt: Option<String>,
    /// The number of updates that were lost: `seq` jumped by more than `n`.
    pub(crate) lost: u64,
}

/// The client that stays with one living node, in scenarios that expect rising values.
pub(crate) const WITNESS: usize = 0;

/// The topic on which all clients are present.
pub(crate) fn lobby() -> Topic {
    Topic::new("lobby").unwrap()
}

struct Watcher {
    shared: Arc<Shared>,
    symbol: Symbol,
    name: usize,
    seen: Seen,
    /// The stamp of the newest message since the join. It must never go back.
    last: Stamp,
}

/// Follows a symbol at any of these nodes until the end of the run.
pub(crate) async fn watch(shared: Arc<Shared>, symbol: Symbol, name: usize, seed: u64, nodes: Nodes) {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut watcher = Watcher { shared, symbol, name, seen: Seen::default(), last: Stamp::default() };
    loop {
        match watcher.shared.random_node(&nodes, &mut random) {
            Some(node) => {
                // Some clients reconnect without a reason.
                let duration = Duration::from_millis(random.u64(500..20_000));
                watcher.follow(&node, duration).await;
            }
            None => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

impl Watcher {
    async fn follow(&mut self, node: &Arc<Node>, duration: Duration) {
        self.shared.log(&format!("{} client {} uses {}", self.symbol, self.name, node.id));
        let mut queue = ReaderQueue::new(&node.pubsub, 64, None);
        let subscription = queue.subscribe(&self.symbol.ticker_topic()).unwrap();
        let since = Since::new(&self.seen.epoch, self.seen.seq).ok().filter(|_| !self.seen.epoch.is_empty());
        let request = JoinRequest { symbol: self.symbol.clone(), since, merge_missed: false };
        let at_request = self.witness();
        let joined = tokio::select! {
            // The order of the branches must not be random, or the seed would not decide the run.
            biased;
            () = node.disconnected.cancelled() => return,
            joined = node.market.join(request).wait() => joined.unwrap(),
        };
        subscription.start(joined.floor);
        let mut presence = self.track_presence(node);
        let reply: Value = serde_json::from_slice(&joined.to_json()).unwrap();
        let before = self.seen.bid;
        self.handle_reply(&reply, joined.floor);
        // Without an owner, a node can only offer what its own clients have seen.
        if joined.resume != Resume::OwnerUnreachable {
            // The witness may have got later updates of the same epoch while the reply was on its way.
            let witness = Some(self.witness()).filter(|seen| seen.epoch != self.seen.epoch).unwrap_or(at_request);
            let least = if self.name == WITNESS { before } else { before.min(witness.bid) };
            self.check_rising(least, &reply["quote"]);
        }
        self.last = joined.floor.unwrap_or_default();
        let end = tokio::time::sleep(duration);
        tokio::pin!(end);
        loop {
            let deliveries = tokio::select! {
                biased;
                () = node.disconnected.cancelled() => return,
                deliveries = queue.next() => deliveries.unwrap(),
                () = &mut end, if !self.shared.has_stopped_publishing() => match self.shared.has_stopped_publishing() {
                    // Publishing has stopped while the client waited.
                    true => continue,
                    false => return,
                },
            };
            deliveries.iter().for_each(|delivery| self.handle_delivery(delivery));
            if self.seen.seq.is_multiple_of(64) {
                presence.update(&self.announce_presence(node)).unwrap();
            }
            self.shared.record_seen(self.name, &self.symbol, &self.seen);
        }
    }

    /// The witness's newest value of this symbol.
    fn witness(&self) -> Seen {
        self.shared.seen.lock().unwrap().get(&(WITNESS, self.symbol.clone())).cloned().unwrap_or_default()
    }

    /// Adds a presence entry for this client.
    fn track_presence(&self, node: &Node) -> PresenceGuard {
        let name = format!("{}/{}", self.symbol, self.name);
        node.presence.track(&lobby(), &name, &self.announce_presence(node)).unwrap()
    }

    /// The current metadata of this client. It is also recorded for the final check.
    fn announce_presence(&self, node: &Node) -> Value {
        let described = json!({"on": node.id.to_string(), "seq": self.seen.seq});
        let name = format!("{}/{}", self.symbol, self.name);
        self.shared.present.lock().unwrap().insert(name, described.clone());
        described
    }

    /// With `recovered: true`, the reply must contain every update after the last one that the client has seen.
    fn handle_reply(&mut self, reply: &Value, floor: Option<Stamp>) {
        let seq = reply["seq"].as_u64().unwrap();
        if reply["recovered"] == true {
            let missed = reply["missed"].as_array().unwrap();
            assert_eq!(reply["epoch"], *self.seen.epoch, "recovered in another epoch");
            let seqs: Vec<_> = missed.iter().map(|update| update["seq"].as_u64().unwrap()).collect();
            assert_eq!(seqs, (self.seen.seq + 1..=seq).collect::<Vec<_>>(), "{}: recovered with a gap", self.symbol);
            for update in missed {
                let stamp = Stamp { seq: update["seq"].as_u64().unwrap(), ..floor.unwrap() };
                self.shared.ledger.record(self.symbol.as_str(), stamp, bid(update));
            }
        } else if reply["epoch"] == *self.seen.epoch && seq > self.seen.seq {
            self.shared.log(&format!("{} lost {} updates before a join", self.symbol, seq - self.seen.seq));
            self.seen.lost += seq - self.seen.seq;
        }
        self.seen.best = 0;
        if !reply["quote"].is_null() {
            self.record_quote(&reply["quote"]);
        }
        (self.seen.epoch, self.seen.seq) = (reply["epoch"].as_str().unwrap().to_owned(), seq);
        self.seen.state = reply["status"].as_str().unwrap().to_owned();
        self.seen.halt = reply["halt"]["reason"].as_str().map(str::to_owned);
        self.shared.log(&format!(
            "{} client {} joins: {} {floor:?} {}",
            self.symbol, self.name, self.seen.state, reply["quote"]["bid"]
        ));
        self.shared.record_seen(self.name, &self.symbol, &self.seen);
    }

    /// A value must not be older than one that this client has seen, unless that one was lost with its node.
    fn check_rising(&self, least: u64, quote: &Value) {
        let shown = if quote.is_null() { 0 } else { bid(quote) };
        let is_expected = self.shared.expects_rising_values.load(Ordering::Relaxed);
        assert!(
            !is_expected || shown >= least,
            "{}: client {} goes back from {least} to {shown}",
            self.symbol,
            self.name
        );
    }

    fn record_quote(&mut self, quote: &Value) {
        self.seen.bid = bid(quote);
        self.seen.best = self.seen.best.max(self.seen.bid);
    }

    fn handle_delivery(&mut self, delivery: &Delivery) {
        let (Class::Latest(role), Some(stamp)) = (delivery.message.class, delivery.message.stamp) else { return };
        let payload: Value = serde_json::from_slice(delivery.message.payload.bytes()).unwrap();
        assert!(
            stamp >= self.last || role == Role::Status,
            "{}: {role:?} {stamp:?} after {:?}",
            self.symbol,
            self.last
        );
        match role {
            Role::Update => {
                // A client that joined before the first quote has no epoch yet.
                let is_first = self.last.epoch == Epoch::default();
                assert!(is_first || stamp.epoch == self.last.epoch, "{}: no snapshot before {stamp:?}", self.symbol);
                self.shared.ledger.record(self.symbol.as_str(), stamp, bid(&payload));
                assert_eq!(payload["seq"].as_u64(), Some(stamp.seq));
                let expected_seq = if is_first { stamp.seq } else { self.last.seq + delivery.n };
                assert!(expected_seq <= stamp.seq, "n = {} is too high", delivery.n);
                if expected_seq < stamp.seq {
                    self.shared.log(&format!(
                        "{} lost {} updates before {stamp:?}",
                        self.symbol,
                        stamp.seq - expected_seq
                    ));
                    self.seen.lost += stamp.seq - expected_seq;
                }
                self.check_rising(self.seen.best, &payload);
                self.record_quote(&payload);
            }
            Role::Snapshot => {
                self.check_rising(self.seen.best, &payload["quote"]);
                if !payload["quote"].is_null() {
                    self.record_quote(&payload["quote"]);
                }
                self.seen.state = payload["status"].as_str().unwrap().to_owned();
                self.seen.halt = payload["halt"]["reason"].as_str().map(str::to_owned);
                self.shared.log(&format!("{} client {} gets a snapshot: {payload}", self.symbol, self.name));
            }
            Role::Status => {
                self.seen.state = payload["state"].as_str().unwrap().to_owned();
                self.seen.halt = payload["halt"]["reason"].as_str().map(str::to_owned);
                self.shared.log(&format!(
                    "{} client {} gets the status {} {stamp:?}",
                    self.symbol, self.name, self.seen.state
                ));
                return;
            }
        }
        self.last = stamp;
        (self.seen.epoch, self.seen.seq) = (stamp.epoch.tag().as_str().to_owned(), stamp.seq);
    }
}

pub(crate) fn bid(update: &Value) -> u64 {
    update["bid"].as_str().unwrap().parse().unwrap()
}
