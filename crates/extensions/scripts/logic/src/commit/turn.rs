//! A fair lock on states, with a write-ahead log. Both are records of an internal state.
//!
//! A node adds a [`Ticket`], and waits for the earlier tickets with one of its states. Before it changes several
//! states, it writes all changes into its ticket. If the node is lost, another one repeats them with the same ids. Each
//! change of a ticket is conditional, so only its last owner can make it.

use serde::{Deserialize, Serialize};
use serde_json::json;
use tickwire_faults::mutated;

use super::{CommitError, CommitMutation, StateHost, Step, Write, draft::undo_json};

/// The topic of the state with the tickets.
pub const TURNS_STATE: &str = "\u{1}\u{1}logic:turns";

/// A place in the queue for some states.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    node: String,
    topics: Vec<String>,
    /// Whether other nodes must take turns too. This is false for a ticket that was only added because of another one,
    /// or else the nodes would never stop taking turns.
    is_binding: bool,
    plan: Option<Plan>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Plan {
    id: u64,
    at_us: i64,
    steps: Vec<Step>,
    /// Set after a step was refused: the positions of the earlier steps.
    undo: Option<Vec<u64>>,
}

impl Ticket {
    /// A ticket of this node.
    #[must_use]
    pub fn new(node: &str, topics: Vec<String>, is_binding: bool) -> Self {
        Self { node: node.to_owned(), topics, is_binding, plan: None }
    }

    /// Whether this node, or another one, needs turns for these states.
    pub fn is_needed(&self, host: &impl StateHost) -> bool {
        self.is_binding || Turn::all(host).iter().any(|other| other.ticket.is_binding && other.ticket.overlaps(self))
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.topics.iter().any(|topic| other.topics.contains(topic))
    }
}

/// A ticket in the queue.
#[derive(Debug)]
pub struct Turn {
    key: String,
    seq: u64,
    ticket: Ticket,
}

impl Turn {
    /// The queue, as this node knows it. Tickets with a plan come first: writing the plan gave them a newer position,
    /// but they already had their turn.
    fn all(host: &impl StateHost) -> Vec<Self> {
        let read = |key: String| {
            let record = host.read(TURNS_STATE, &key);
            Some(Self { key, seq: record.seq, ticket: serde_json::from_slice(&record.json?).ok()? })
        };
        let mut all: Vec<_> = host.ticket_keys().into_iter().filter_map(read).collect();
        all.sort_by_cached_key(|turn| (turn.ticket.plan.is_none(), turn.seq, turn.key.clone()));
        all
    }

    /// Waits for the turn of a ticket. Only one task may use a key.
    ///
    /// # Errors
    /// If the state of the tickets refuses it.
    pub async fn take(host: &mut impl StateHost, key: &str, ticket: &Ticket) -> Result<Self, CommitError> {
        loop {
            let mut all = Self::all(host);
            let Some(place) = all.iter().position(|turn| turn.key == key) else {
                let mut new = Self { key: key.to_owned(), seq: 0, ticket: ticket.clone() };
                match new.save(host).await {
                    Err(refusal @ CommitError::Refused { .. }) => return Err(refusal),
                    _ => continue,
                }
            };
            let is_first = !all[..place].iter().any(|earlier| earlier.ticket.overlaps(ticket));
            let own = all.swap_remove(place);
            match own.ticket == *ticket {
                true if is_first || mutated(CommitMutation::TurnNotAwaited) => return Ok(own),
                false if own.ticket.node == ticket.node => own.recover(host, &ticket.node).await,
                _ => host.tickets_changed().await,
            }
        }
    }

    /// Applies all steps or none, and ends the turn.
    ///
    /// # Errors
    /// If the changes are not confirmed.
    pub async fn commit(mut self, host: &mut impl StateHost, steps: Vec<Step>) -> Result<(), CommitError> {
        let result = match &steps[..] {
            [] => Ok(()),
            [step] => step.commit(host).await,
            _ => {
                let plan = Plan { id: host.new_id(), at_us: host.now_us(), steps, undo: None };
                self.ticket.plan = Some(plan.clone());
                match self.save(host).await {
                    Ok(()) => self.apply(host, plan).await,
                    unsaved => unsaved,
                }
            }
        };
        self.end(host).await;
        result
    }

    /// Lets the next ticket have its turn.
    pub async fn end(self, host: &mut impl StateHost) {
        let json = json!({"drop": [&self.key], "if": {&self.key: self.seq}}).to_string();
        // After a conflict, the ticket is another node's, or it is recovered later.
        let _ = host.write(Write { topic: TURNS_STATE, json: &json, id: None }).await;
    }

    /// Finishes and removes the tickets that nobody works on. `is_abandoned` gets the node and the key of each.
    pub async fn recover_all(host: &mut impl StateHost, local: &str, is_abandoned: impl Fn(&str, &str) -> bool) {
        for turn in Self::all(host) {
            if is_abandoned(&turn.ticket.node, &turn.key) {
                turn.recover(host, local).await;
            }
        }
    }

    async fn recover(mut self, host: &mut impl StateHost, local: &str) {
        if let Some(plan) = self.ticket.plan.clone().filter(|_| !mutated(CommitMutation::PlanAbandoned)) {
            self.ticket.node = local.to_owned();
            if self.save(host).await.is_err() {
                return;
            }
            let result = if plan.undo.is_some() { plan.take_back(host).await } else { self.apply(host, plan).await };
            host.recovered(&self.key, result);
        }
        self.end(host).await;
    }

    async fn save(&mut self, host: &mut impl StateHost) -> Result<(), CommitError> {
        let json = json!({"put": {&self.key: &self.ticket}, "if": {&self.key: self.seq}}).to_string();
        let since_us = host.now_us();
        self.seq = Write { topic: TURNS_STATE, json: &json, id: None }.send(host, since_us).await?;
        Ok(())
    }

    async fn apply(&mut self, host: &mut impl StateHost, plan: Plan) -> Result<(), CommitError> {
        let mut positions = Vec::new();
        for (index, step) in plan.steps.iter().enumerate() {
            let write = Write { topic: &step.topic, json: &step.json, id: Some(plan.id_of(index, 0)) };
            match write.send(host, plan.at_us).await {
                Ok(seq) => positions.push(seq),
                // The leader has forgotten the id, but the step was applied: no other call can have written these
                // values during our turn.
                Err(CommitError::Unknown) if index + 1 < plan.steps.len() && step.is_shown(host) => {
                    self.save(host).await.map_err(|_| CommitError::Unknown)?;
                }
                Err(error) if error == CommitError::Unknown || positions.len() < index => {
                    return Err(CommitError::Unknown);
                }
                Err(error) => return self.abort(host, Plan { undo: Some(positions), ..plan }).await.and(Err(error)),
            }
        }
        Ok(())
    }

    /// Undoes a plan. The decision is written to the ticket first, so that no other node applies the refused step
    /// later.
    async fn abort(&mut self, host: &mut impl StateHost, plan: Plan) -> Result<(), CommitError> {
        self.ticket.plan = Some(plan.clone());
        self.save(host).await.map_err(|_| CommitError::Unknown)?;
        plan.take_back(host).await
    }
}

impl Plan {
    /// The id of a step (part 0), of its undo (1), or of the undo of one record.
    fn id_of(&self, step: usize, part: usize) -> u128 {
        (step as u128) << 96 | (part as u128) << 64 | u128::from(self.id)
    }

    /// Restores the records of the applied steps, unless a backend has changed them since.
    async fn take_back(&self, host: &mut impl StateHost) -> Result<(), CommitError> {
        let positions = self.undo.as_deref().filter(|_| !mutated(CommitMutation::NoUndo)).unwrap_or_default();
        let mut result = Ok(());
        for (index, (Step { topic, records, .. }, seq)) in self.steps.iter().zip(positions).enumerate().rev() {
            let json = undo_json(records, *seq);
            if host.write(Write { topic, json: &json, id: Some(self.id_of(index, 1)) }).await.is_ok() {
                continue;
            }
            for (number, record) in records.chunks(1).enumerate() {
                let json = undo_json(record, *seq);
                if host.write(Write { topic, json: &json, id: Some(self.id_of(index, 2 + number)) }).await.is_err() {
                    result = Err(CommitError::Unknown);
                }
            }
        }
        result
    }
}
