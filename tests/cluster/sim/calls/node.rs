//! Nodes with late copies of real records. `shared_state` checks the homes, so here they never fail.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tickwire_logic::{CommitError, Draft, Position, Record, StateHost, StateReader, TURNS_STATE, Write};
use tickwire_state::{Accepted, Change, ChangeRequest, Fold as _, KeyRule, Limits, Operation, Records, Refusal};
use tokio::time::{Instant, sleep, sleep_until};

/// The time after which a silent node counts as dead.
const DETECTION: Duration = Duration::from_secs(5);

const ID_KEEP: Duration = Duration::from_secs(20);

pub(super) const LIMITS: Limits = Limits { record_bytes: 100, records: 10_000, bytes: 1 << 24 };

#[derive(Default)]
struct Home {
    records: Records,
    seq: u64,
    ids: BTreeMap<u128, (u64, Instant)>,
}

impl Home {
    fn apply(&mut self, Write { topic, json, .. }: Write<'_>, id: u128) -> Result<u64, CommitError> {
        if let Some((seq, _)) = self.ids.get(&id).filter(|(_, at)| at.elapsed() < ID_KEEP) {
            return Ok(*seq);
        }
        let ChangeRequest { operations, conditions, .. } = ChangeRequest::read(json.as_bytes()).unwrap();
        let operation = |(key, action)| Operation { key, action, rule: KeyRule::default() };
        let operations = operations.into_iter().map(operation).collect();
        let limits = if topic == TURNS_STATE { Limits { record_bytes: LIMITS.bytes, ..LIMITS } } else { LIMITS };
        let change = Change { operations, conditions, epoch: None, writer: None, limits };
        let accepted = Accepted { seq: self.seq + 1, at_us: 0, node: 0, now: Instant::now().into_std() };
        let is_changed = self.records.apply(&change, accepted).map_err(|refusal| match refusal {
            Refusal::Conflict { .. } => CommitError::Conflict(topic.to_owned()),
            _ => CommitError::Refused { topic: topic.to_owned(), code: refusal.code(), message: String::new() },
        })?;
        if is_changed {
            self.seq += 1;
            self.ids.insert(id, (self.seq, Instant::now()));
        }
        Ok(self.seq)
    }
}

pub(super) struct World {
    random: Mutex<fastrand::Rng>,
    homes: Mutex<BTreeMap<String, Home>>,
    began: Instant,
    /// The time in which [`World::FAULTY`] does not run.
    freeze: Range<Instant>,
}

impl World {
    pub(super) const FAULTY: &str = "n0";

    /// The freeze is too short to be noticed, or shorter or longer than homes keep ids, or a crash.
    pub(super) fn new(seed: u64) -> Arc<Self> {
        let mut random = fastrand::Rng::with_seed(seed);
        let began = Instant::now();
        let from = began + Duration::from_millis(random.u64(1_000..1_300));
        let freeze = from..from + Duration::from_secs(random.choice([2, 5, 8, 30, 1_000_000]).unwrap());
        Arc::new(Self { random: Mutex::new(random), homes: Mutex::default(), began, freeze })
    }

    pub(super) fn is_dead(&self, node: &str) -> bool {
        node == Self::FAULTY && (self.freeze.start + DETECTION..self.freeze.end).contains(&Instant::now())
    }

    pub(super) fn node(self: &Arc<Self>, name: &'static str) -> Node {
        Node { name, world: Arc::clone(self), copies: BTreeMap::new() }
    }
}

#[derive(Clone)]
pub(super) struct Node {
    pub(super) name: &'static str,
    pub(super) world: Arc<World>,
    copies: BTreeMap<String, (u64, BTreeMap<String, Record>)>,
}

impl Node {
    /// Waits for a random time up to this one. Returns whether the node was frozen.
    pub(super) async fn pause(&self, millis: u64) -> bool {
        let length = Duration::from_millis(self.world.random.lock().u64(1..=millis));
        sleep(length).await;
        let is_frozen = self.name == World::FAULTY && self.world.freeze.contains(&Instant::now());
        if is_frozen {
            sleep_until(self.world.freeze.end).await;
        }
        is_frozen
    }

    pub(super) fn sync(&mut self, topic: &str) {
        let mut homes = self.world.homes.lock();
        let home = homes.entry(topic.to_owned()).or_default();
        if self.copies.get(topic).is_some_and(|(seq, _)| *seq == home.seq) {
            return;
        }
        let live = home.records.everything().records.into_iter().filter(|(_, record)| record.is_live());
        let records = live.map(|(key, record)| {
            (key.to_string(), Record { json: Some(record.to_json().into()), seq: record.seq, epoch: None })
        });
        self.copies.insert(topic.to_owned(), (home.seq, records.collect()));
    }

    pub(super) fn draft(&self) -> Draft {
        let positions =
            self.copies.iter().map(|(topic, (seq, _))| (topic.clone(), Position { epoch: None, seq: *seq }));
        Draft::new(Arc::new(self.clone()), positions.collect())
    }

    pub(super) fn keys(&self, topic: &str) -> Vec<String> {
        self.copies.get(topic).map(|(_, records)| records.keys().cloned().collect()).unwrap_or_default()
    }
}

impl StateReader for Node {
    fn read(&self, topic: &str, key: &str) -> Record {
        self.copies.get(topic).and_then(|(_, records)| records.get(key)).cloned().unwrap_or_default()
    }
}

impl StateHost for Node {
    fn now_us(&self) -> i64 {
        self.world.began.elapsed().as_micros().try_into().unwrap()
    }

    fn new_id(&mut self) -> u64 {
        self.world.random.lock().u64(..)
    }

    /// A frozen node misses the answer, and sends the change again.
    async fn write(&mut self, write: Write<'_>) -> Result<u64, CommitError> {
        let id = write.id.unwrap_or_else(|| self.new_id().into());
        loop {
            self.pause(20).await;
            let result = self.world.homes.lock().entry(write.topic.to_owned()).or_default().apply(write, id);
            if !self.pause(20).await {
                self.sync(write.topic);
                return result;
            }
        }
    }

    fn ticket_keys(&self) -> Vec<String> {
        self.keys(TURNS_STATE)
    }

    async fn tickets_changed(&mut self) {
        self.pause(100).await;
        self.sync(TURNS_STATE);
    }

    fn recovered(&mut self, _: &str, _: Result<(), CommitError>) {}
}
