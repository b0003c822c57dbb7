//! The invariants of rooms, checked when all faults have ended.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tickwire_pubsub::{NodeId, Stamp};

use super::{
    ledger::{Records, SentMessage, Stay, number_in},
    world::{WHOLE_HISTORY, World},
};

/// The time in which rooms recover from all faults.
const RECOVERY: Duration = Duration::from_millis(1_500);

/// The longest time until all running nodes know of a new member in a room without a history. No node that sends is stalled for longer.
pub(super) const JOIN_SPREADS: Duration = Duration::from_millis(1_200);

/// Messages that are further apart than this have the order of their times. It covers the wrong clocks, and the return of a frozen node.
const MUCH_OLDER: Duration = Duration::from_secs(1);

/// What a scenario promises besides the invariants that always hold.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Promises {
    /// No node is given up, so only the home orders messages.
    pub(super) has_one_home: bool,
    pub(super) refuses_nothing: bool,
    /// No member of the room with a history is interrupted.
    pub(super) spares_ordered: bool,
    /// No member of the room without a history is interrupted.
    pub(super) spares_unordered: bool,
    /// No two nodes act as the home for long.
    pub(super) follows_time: bool,
    /// A node may end while it is the only one that has a message.
    pub(super) may_lose_with_nodes: bool,
}

macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        if !$condition {
            return Err(format!($($message)+));
        }
    };
}

/// Returns the first broken promise.
pub(super) async fn check(world: &World, promises: Promises) -> Result<(), String> {
    tokio::time::sleep(RECOVERY).await;
    let nodes = world.open_nodes();
    let running: Vec<_> = nodes.iter().map(|node| node.id.clone()).collect();
    let has_lost_nodes =
        running.len() < world.setup.nodes || running.iter().any(|node| node.incarnation > world.setup.nodes as u64);
    let may_lose = promises.may_lose_with_nodes && has_lost_nodes;
    // Reading a history repairs it. The members must not depend on that.
    let reached = world.ledger.records.lock().stays.clone();
    let mut histories = Vec::new();
    for node in &nodes {
        let entries = node.rooms.recent(world.setup.history, &world.ordered).await;
        histories.push(entries.iter().map(|entry| (entry.stamp, number_in(&entry.payload))).collect::<Vec<_>>());
    }
    {
        let records = world.ledger.records.lock();
        let stamps = check_order(&records)?;
        let run = Run { world, records: &records, running: &running, history: &histories[0], may_lose };
        run.check_acknowledged_are_kept()?;
        for (number, stay) in reached.iter().enumerate().filter(|(_, stay)| stay.is_joined()) {
            run.check_member(number, stay)?;
        }
        for (node, history) in running.iter().zip(&histories) {
            ensure!(*history == histories[0], "the histories of {node} and {} differ", running[0]);
        }
        run.check_promises(promises, &stamps)?;
    }
    for node in &nodes {
        let has_left = tokio::time::timeout(RECOVERY, node.rooms.leave()).await.is_ok();
        ensure!(has_left, "{} never finishes its work", node.id);
        let answers = node.links.answers_in_memory();
        ensure!(answers == 0, "{answers} answers to {} are still in memory", node.id);
    }
    Ok(())
}

/// Checks that all members see one order and no message twice. Returns the positions of the messages.
fn check_order(records: &Records) -> Result<BTreeMap<usize, Stamp>, String> {
    let mut stamps = BTreeMap::new();
    let mut numbers = BTreeMap::new();
    for (member, stay) in records.stays.iter().enumerate().filter(|(_, stay)| stay.joined_at.is_some()) {
        let mut last = None;
        let mut received = BTreeSet::new();
        for (stamp, number) in stay.received() {
            ensure!(received.insert(number), "member {member} has got message {number} twice");
            ensure!(records.messages[number].stay != Some(member), "member {member} has got its own message {number}");
            let is_refused =
                records.messages[number].answer.is_some_and(|(_, it)| it.is_err_and(|it| it.code() == "busy"));
            ensure!(!is_refused, "member {member} has got the refused message {number}");
            let Some(stamp) = stamp else { continue };
            ensure!(last.replace(stamp) < Some(stamp), "member {member} has got message {number} out of order");
            ensure!(*stamps.entry(number).or_insert(stamp) == stamp, "message {number} has two positions");
            ensure!(*numbers.entry(stamp).or_insert(number) == number, "message {number} shares its position");
        }
    }
    Ok(stamps)
}

struct Run<'a> {
    world: &'a World,
    records: &'a Records,
    running: &'a [NodeId],
    /// The history of the first node at the end.
    history: &'a [(Stamp, usize)],
    may_lose: bool,
}

impl Run<'_> {
    fn acknowledged(&self) -> impl Iterator<Item = (usize, &SentMessage)> {
        self.records.messages.iter().enumerate().filter(|(_, message)| matches!(message.answer, Some((_, Ok(())))))
    }

    fn is_in_history(&self, number: usize) -> bool {
        self.history.iter().any(|(_, kept)| *kept == number)
    }

    fn check_acknowledged_are_kept(&self) -> Result<(), String> {
        let setup = self.world.setup;
        if self.may_lose || setup.history < WHOLE_HISTORY || setup.settings.bounds.rooms_max == 0 {
            return Ok(());
        }
        for (number, _) in self.acknowledged().filter(|(_, it)| it.room == self.world.ordered && !it.is_binary) {
            ensure!(self.is_in_history(number), "the acknowledged message {number} is not in the history");
        }
        Ok(())
    }

    /// A member that was not interrupted has every message since its join, and the history.
    fn check_member(&self, member: usize, stay: &Stay) -> Result<(), String> {
        let received: BTreeSet<_> = stay.received().map(|(_, number)| number).collect();
        let joined_at = stay.joined_at.unwrap_or_default();
        let messages = self.records.messages.iter().enumerate();
        for (number, message) in messages.filter(|(_, it)| it.room == stay.room && it.stay != Some(member)) {
            let is_later = matches!(message.answer, Some((_, Ok(())))) && message.sent_at > joined_at;
            let is_owed = if stay.room == self.world.ordered {
                let is_known = || {
                    self.records
                        .stays
                        .iter()
                        .filter(|it| it.is_joined())
                        .any(|it| it.received().any(|(_, got)| got == number))
                };
                self.is_in_history(number) || (is_later && (!self.may_lose || is_known()))
            } else {
                let was_known = message.node == stay.node || message.followers.contains(&stay.node);
                let has_ended_apart = self.may_lose && !self.running.contains(&message.node);
                is_later && (was_known || (message.sent_at > joined_at + JOIN_SPREADS && !has_ended_apart))
            };
            ensure!(!is_owed || received.contains(&number), "member {member} has missed message {number}");
        }
        Ok(())
    }

    fn check_promises(&self, promises: Promises, stamps: &BTreeMap<usize, Stamp>) -> Result<(), String> {
        let home = self.world.home().id.fingerprint();
        for (number, stamp) in stamps.iter().filter(|_| promises.has_one_home) {
            ensure!(stamp.epoch.node == home, "message {number} was ordered by a node that is not the home");
        }
        for (number, message) in self.records.messages.iter().enumerate() {
            let is_waiting = message.answer.is_none() && self.running.contains(&message.node);
            ensure!(!is_waiting, "message {number} has no answer");
            let is_refused = message.answer.is_some_and(|(_, answer)| answer.is_err());
            ensure!(!(is_refused && promises.refuses_nothing), "message {number} was refused without need");
        }
        for (member, stay) in self.records.stays.iter().enumerate() {
            ensure!(stay.joined_at.is_some() || stay.has_ended, "member {member} has no reply to its join");
            let is_ordered = stay.room == self.world.ordered;
            let is_spared =
                if is_ordered { promises.spares_ordered } else { promises.spares_unordered && !stay.is_early };
            ensure!(!(stay.is_interrupted && is_spared), "member {member} was interrupted without need");
        }
        // Otherwise, a short history would not keep a new message.
        let stamped = self.acknowledged().filter_map(|(number, message)| Some((number, message, stamps.get(&number)?)));
        let stamped: Vec<_> = stamped.filter(|_| promises.follows_time).collect();
        for (old, message, old_stamp) in &stamped {
            let since = message.answer.map(|(at, _)| at + MUCH_OLDER).unwrap_or_default();
            for (new, _, new_stamp) in stamped.iter().filter(|(_, message, _)| message.sent_at > since) {
                ensure!(new_stamp > old_stamp, "message {new} comes before the much older message {old}");
            }
        }
        Ok(())
    }
}
