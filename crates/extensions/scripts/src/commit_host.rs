//! Connects the commit protocol of `tickwire_logic` to this node's shared states, and completes the commits that lost
//! nodes left unfinished.

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use bytes::Bytes;
use hashbrown::HashSet;
use tickwire_logic::{CommitError, Record, StateHost, StateReader, Step, TURNS_STATE, Turn, Write};
use tickwire_market::Moment;
use tickwire_pubsub::{NodeId, Payload, Stamp, Topic};
use tickwire_runtime::telemetry;
use tickwire_shared::{
    settings::StateConfig,
    state::{ChangeProblem, read_change},
};
use tickwire_state::{Change, ChangeId};
use tokio::sync::watch;

use super::{
    Scripts,
    runner::normalized,
    states::{INTERNAL_STATE_PREFIX, ListedStates, StateCopy},
};

/// The largest state that nodes can send each other.
pub(super) const INTERNAL_BYTES_MAX: usize = 48 << 20;

/// The limits of the internal states for tickets and receipts.
static INTERNAL_RULE: LazyLock<StateConfig> = LazyLock::new(|| StateConfig {
    record_bytes: INTERNAL_BYTES_MAX / 2,
    records: 1_000_000,
    bytes: INTERNAL_BYTES_MAX,
    ..StateConfig::DEFAULT
});

/// How often a node looks for abandoned tickets, while there are tickets.
const RECOVERY_INTERVAL: Duration = Duration::from_millis(200);

/// The states that one task uses.
pub(super) struct NodeStates<'a> {
    scripts: &'a Scripts,
    pub(super) copies: ListedStates,
    ticket_changes: Option<watch::Receiver<Stamp>>,
}

impl<'a> NodeStates<'a> {
    pub(super) fn new(scripts: &'a Scripts) -> Self {
        Self { scripts, copies: ListedStates::default(), ticket_changes: None }
    }

    pub(super) async fn open(&mut self, topic: &str) -> Result<Arc<StateCopy>, CommitError> {
        if let Some(copy) = self.copies.0.get(topic) {
            return Ok(Arc::clone(copy));
        }
        if self.scripts.states.are_read_only() {
            return Err(refusal_for(topic, ChangeProblem::not_at_edge()));
        }

        let name = Topic::new(topic).map_err(|_| refusal(topic, "invalid_topic", "the name is too long"))?;
        let copy = self.scripts.states.open(&name).await;
        let copy = copy.ok_or_else(|| refusal(topic, "busy", "the node has too many states"))?;
        if topic == TURNS_STATE {
            self.ticket_changes = Some(copy.changes());
        }
        self.copies.0.insert(topic.to_owned(), Arc::clone(&copy));
        Ok(copy)
    }

    /// Tries a step on this node's copy first, so that a full state rarely forces other states to be undone.
    pub(super) fn check(&self, Step { topic, json, .. }: &Step) -> Result<(), CommitError> {
        let change = self.change_of(topic, json)?;
        match self.copies.0.get(topic).map_or(Ok(true), |copy| copy.would_take(&change)) {
            Ok(true) => Ok(()),
            Ok(false) => Err(CommitError::Conflict(topic.clone())),
            Err(problem) => Err(refusal_for(topic, problem)),
        }
    }

    fn change_of(&self, topic: &str, json: &str) -> Result<Change, CommitError> {
        let settings = self.scripts.core.settings.load();
        let rule = if topic.starts_with(INTERNAL_STATE_PREFIX) {
            Some(&*INTERNAL_RULE)
        } else {
            StateConfig::of(&settings, topic)
        };
        let rule = rule.ok_or_else(|| refusal(topic, "unmatched_topic", "no [[channel]] has the state"))?;
        let Payload::Json(json) = normalized(Payload::Json(Bytes::copy_from_slice(json.as_bytes()))) else {
            return Err(refusal(topic, "invalid_change", "a record is nested too deeply"));
        };
        read_change(&json, rule, None).map(|(change, _)| change).map_err(|problem| refusal_for(topic, problem))
    }
}

fn refusal(topic: &str, code: &'static str, message: &str) -> CommitError {
    CommitError::Refused { topic: topic.to_owned(), code, message: message.to_owned() }
}

fn refusal_for(topic: &str, problem: ChangeProblem) -> CommitError {
    refusal(topic, problem.code, &problem.message)
}

impl StateReader for NodeStates<'_> {
    fn read(&self, topic: &str, key: &str) -> Record {
        self.copies.read(topic, key)
    }
}

impl StateHost for NodeStates<'_> {
    fn now_us(&self) -> i64 {
        Moment::now().unix_us
    }

    fn new_id(&mut self) -> u64 {
        fastrand::u64(..)
    }

    async fn write(&mut self, Write { topic, json, id }: Write<'_>) -> Result<u64, CommitError> {
        let change = self.change_of(topic, json)?;
        let written = self.open(topic).await?.write(&change, id.map(ChangeId::of_client)).await;
        written.map_err(|problem| refusal_for(topic, problem))?.ok_or_else(|| CommitError::Conflict(topic.to_owned()))
    }

    fn ticket_keys(&self) -> Vec<String> {
        self.copies.0.get(TURNS_STATE).iter().flat_map(|copy| copy.keys()).map(|key| key.to_string()).collect()
    }

    async fn tickets_changed(&mut self) {
        let changes = self.ticket_changes.as_mut().expect("a task opens the tickets before it waits for them");
        // The sender lives as long as the copy.
        let _ = changes.changed().await;
    }

    fn recovered(&mut self, ticket: &str, result: Result<(), CommitError>) {
        match result {
            Err(CommitError::Unknown) => {
                telemetry::refused("outcome_unknown", "interrupted changes of a script may be incomplete", &ticket);
            }
            _ => tracing::info!(ticket, "interrupted changes of a script were completed or undone"),
        }
    }
}

/// Identifies one run of a node in tickets and in the keys of members.
fn tag_of(node: &NodeId) -> String {
    format!("{:x}", node.fingerprint() ^ node.incarnation)
}

impl Scripts {
    pub(super) fn local_tag(&self) -> String {
        tag_of(self.core.peers.local())
    }

    pub(super) fn living_tags(&self) -> HashSet<String> {
        self.core.peers.view().members().iter().map(|member| tag_of(&member.node)).collect()
    }

    /// Follows the tickets as soon as any script uses states, and completes the abandoned ones.
    pub(super) async fn recover_turns(&self) {
        let has_states = |_: &u64| self.runner.all().values().any(|script| script.running().states().next().is_some());
        if self.states.are_read_only() || self.loads.subscribe().wait_for(has_states).await.is_err() {
            return;
        }

        let local = self.local_tag();
        let is_abandoned = |node: &str, key: &str| match node == local {
            true => !self.tickets_in_use.lock().contains(key),
            false => !self.living_tags().contains(node),
        };

        let mut host = NodeStates::new(self);
        loop {
            if host.open(TURNS_STATE).await.is_ok() && host.ticket_keys().is_empty() {
                host.tickets_changed().await;
            }
            tokio::time::sleep(RECOVERY_INTERVAL).await;
            Turn::recover_all(&mut host, &local, &is_abandoned).await;
            host.copies.0.retain(|topic, _| topic == TURNS_STATE);
        }
    }
}
