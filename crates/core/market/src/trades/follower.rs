//! The trades of one symbol on their way to the clients of one node.
//!
//! The node counts them again without gaps, across epochs. So the number of updates that a slow client has missed is the number of its missed
//! trades. The start of an epoch takes one number too, because clients must learn about it even if no trade follows.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use tickwire_bars::TradeMutation;
use tickwire_faults::mutated;
use tickwire_pubsub::{Epoch, Stamp};

use super::{ReadOrder, TRADES_PER_MESSAGE, TradePage, TradeQuery, TradeRecord, TradeRun, page::message_json};

/// The trades that are kept after they were sent. A merged message needs the thousand before a message that may have waited.
const SENT_KEPT: usize = 2 * TRADES_PER_MESSAGE;

/// The same if the memory is short. A join needs the trades that have overtaken its answer.
const SENT_KEPT_MIN: usize = 32;

/// The most trades that wait to be sent. If there are more, clients get the number of the oldest ones instead.
const UNSENT_MAX: usize = 50_000;

/// The pause after a full message. Event streams merge all messages that wait, so a large batch at once would reach them only in part.
pub(crate) const FULL_MESSAGE_PAUSE: Duration = Duration::from_millis(5);

/// The most epochs whose starts are remembered. A client that has missed more of them gets an `n` that is too high.
const EPOCHS_KEPT: usize = 64;

#[derive(Debug)]
struct Numbered {
    /// The number on this node.
    number: u64,
    /// The owner's position after it.
    stamp: Stamp,
    /// `None` for the start of an epoch, and for the last one of some lost trades.
    record: Option<TradeRecord>,
}

/// The next message to the clients.
#[derive(Debug)]
pub(crate) struct Outgoing {
    /// The last number that it stands for, and how many they are.
    pub(crate) number: u64,
    pub(crate) covers: u64,
    /// The owner's position after it.
    pub(crate) last: Stamp,
}

/// Restores the order of the trades that owners send, and keeps the newest ones for slow clients.
#[derive(Debug, Default)]
pub(crate) struct Follower {
    /// The owner's position of the newest trade. `None` until the first client has joined.
    position: Option<Stamp>,
    kept: VecDeque<Numbered>,
    /// The numbers of the newest trade, and of the newest one that was sent.
    received: u64,
    sent: u64,
    epoch_starts: VecDeque<u64>,
    /// The numbers at which a message must end, for example because a client has joined with the trades up to there.
    message_ends: VecDeque<u64>,
    paused_until: Option<Instant>,
    /// The trades that no client got, because the owner had forgotten them or too many were waiting.
    lost: u64,
    /// By how many trades the limit of the memory lowers [`SENT_KEPT`].
    sent_spared: usize,
}

impl Follower {
    pub(crate) fn position(&self) -> Option<Stamp> {
        self.position
    }

    /// Begins with the newest trades of the owner, so that [`read`](Self::read) has them. No client gets them as a message.
    pub(crate) fn begin(&mut self, page: &TradePage) {
        if self.position.is_none() {
            self.position = Some(Stamp { seq: page.run.before(), ..page.run.last });
            self.append(&page.run);
            self.sent = self.received;
        }
    }

    /// Answers a query from the last thousand trades. `None` before the first answer of the owner.
    pub(crate) fn read(&self, query: &TradeQuery) -> Option<TradePage> {
        let last = self.position?;
        let is_known = |since: &&crate::Since| since.epoch() == last.epoch.tag().as_str() && since.seq() <= last.seq;
        let after = query.since.as_ref().filter(is_known).map(crate::Since::seq);
        let wanted = after.map_or(query.limit as u64, |after| last.seq - after).min(last.seq);
        let in_epoch = self.epoch_starts.back().copied().unwrap_or_default();
        let mut records = self.newest(self.received.saturating_sub(wanted).max(in_epoch), self.received);
        let excess = after.map_or(0, |_| records.len().saturating_sub(query.resume_limit));
        let seq = if query.order == ReadOrder::Newest { last.seq } else { last.seq - excess as u64 };
        match query.order {
            ReadOrder::Newest => drop(records.drain(..excess)),
            ReadOrder::Oldest | ReadOrder::Following => records.truncate(records.len() - excess),
        }
        let records = records.into_iter().cloned().collect();
        Some(TradePage { run: TradeRun { last: Stamp { seq, ..last }, records, ..TradeRun::default() }, after })
    }

    /// Takes trades that an owner has sent on its own. `false`: they cannot follow yet, and the owner must be asked.
    pub(crate) fn receive(&mut self, run: &TradeRun) -> bool {
        let Some(at) = self.position else { return false };
        let follows = run.before() <= at.seq || mutated(TradeMutation::MissingTradesSkipped);
        if run.last.epoch == at.epoch && follows {
            self.append(run);
            return true;
        }
        run.last.epoch < at.epoch
    }

    /// Takes the owner's answer to a request for the trades after a position of this follower.
    pub(crate) fn catch_up(&mut self, page: &TradePage) {
        let (Some(at), Some(after)) = (self.position, page.after) else { return };
        if page.run.last.epoch < at.epoch {
            return;
        }
        if page.run.last.epoch > at.epoch {
            self.begin_epoch(Stamp { seq: after, ..page.run.last }, at.epoch == Epoch::default());
        }
        self.append(&page.run);
    }

    fn begin_epoch(&mut self, start: Stamp, is_first: bool) {
        self.position = Some(start);
        if is_first {
            return;
        }
        self.push(1, start, None);
        self.epoch_starts.push_back(self.received);
        if self.epoch_starts.len() > EPOCHS_KEPT {
            self.epoch_starts.pop_front();
        }
    }

    /// Appends the new records of a run in the current epoch. Any that are missing before them are lost.
    fn append(&mut self, run: &TradeRun) {
        let at = self.position.unwrap_or_default();
        if run.before() > at.seq {
            self.lost += run.before() - at.seq;
            // The trades of a message follow each other, so the waiting ones go first.
            self.end_message();
            self.push(run.before() - at.seq, Stamp { seq: run.before(), ..at }, None);
        }
        for (record, seq) in run.records.iter().zip(run.before() + 1..).filter(|(_, seq)| *seq > at.seq) {
            self.push(1, Stamp { seq, ..at }, Some(record.clone()));
        }
        while self.kept.len() > SENT_KEPT + UNSENT_MAX {
            let dropped = self.kept.pop_front().filter(|dropped| dropped.number > self.sent);
            self.lost += u64::from(dropped.is_some_and(|dropped| dropped.record.is_some()));
        }
    }

    fn push(&mut self, numbers: u64, stamp: Stamp, record: Option<TradeRecord>) {
        self.received += numbers;
        self.position = Some(stamp);
        self.kept.push_back(Numbered { number: self.received, stamp, record });
    }

    fn end_message(&mut self) {
        if self.received > self.message_ends.back().copied().unwrap_or(self.sent) {
            self.message_ends.push_back(self.received);
        }
    }

    /// Completes the owner's answer to a join with the trades that this node has got since, up to `limit` in all. Returns it with the number after
    /// which the client gets messages. `None`: this follower has to catch up first, or the page is too old.
    pub(crate) fn join(&mut self, page: &TradePage, limit: usize) -> Option<(TradePage, u64)> {
        let at = *self.position.get_or_insert(page.run.last);
        if page.run.last.epoch == Epoch::default() && at.epoch != Epoch::default() {
            // The first trades have overtaken the answer, or the owner has lost all of them.
            let run = TradeRun { last: Stamp { seq: 0, ..at }, ..TradeRun::default() };
            return Some(self.complete(TradePage { run, after: page.after }, limit));
        }
        if page.run.last.epoch != at.epoch || !self.receive(&page.run) {
            return None;
        }
        // Another join may have started this follower after the page was read. Then it lacks the trades in between.
        let later = self.position?.seq - page.run.last.seq;
        (self.newest(self.received.saturating_sub(later), self.received).len() as u64 == later)
            .then(|| self.complete(page.clone(), limit))
    }

    fn complete(&mut self, mut page: TradePage, limit: usize) -> (TradePage, u64) {
        let at = self.position.unwrap_or_default();
        let later = self.newest(self.received - (at.seq - page.run.last.seq).min(self.received), self.received);
        let records = &mut page.run.records;
        if (later.len() as u64) < at.seq - page.run.last.seq {
            records.clear();
        }
        records.extend(later.into_iter().cloned());
        records.drain(..records.len().saturating_sub(if page.after.is_some() { TRADES_PER_MESSAGE } else { limit }));
        page.run.last = at;
        self.end_message();
        (page, self.received)
    }

    /// Whether trades wait to be sent.
    pub(crate) fn has_unsent(&self) -> bool {
        self.sent < self.received
    }

    /// The next message, if one is due.
    pub(crate) fn take_message(&mut self, now: Instant) -> Option<Outgoing> {
        if !self.has_unsent() || self.paused_until.is_some_and(|until| now < until) {
            return None;
        }
        self.drop_sent();
        let first = self.kept.partition_point(|kept| kept.number <= self.sent);
        let oldest = self.kept.get(first)?.number;
        while self.message_ends.pop_front_if(|end| *end < oldest).is_some() {}
        let end = self.message_ends.front().copied().unwrap_or(self.received);
        let unsent = self.kept.range(first..).take(TRADES_PER_MESSAGE).take_while(|kept| kept.number <= end);
        let (count, last) = (1..).zip(unsent).last()?;
        self.paused_until = (count == TRADES_PER_MESSAGE).then(|| now + FULL_MESSAGE_PAUSE);
        let message = Outgoing { number: last.number, covers: last.number - self.sent, last: last.stamp };
        self.sent = message.number;
        self.message_ends.pop_front_if(|end| *end == message.number);
        Some(message)
    }

    fn drop_sent(&mut self) {
        let sent = self.kept.partition_point(|kept| kept.number <= self.sent);
        self.kept.drain(..sent.saturating_sub(SENT_KEPT - self.sent_spared));
        if self.kept.len() < self.kept.capacity() / 4 {
            self.kept.shrink_to(2 * self.kept.len());
        }
    }

    /// Keeps no more sent trades than fit into this many bytes. Returns the size of all its trades.
    pub(crate) fn limit(&mut self, bytes_max: usize) -> usize {
        // Half as much again for unused capacity.
        const TRADE_BYTES: usize = size_of::<Numbered>() * 3 / 2;
        self.sent_spared = SENT_KEPT - (bytes_max / TRADE_BYTES).clamp(SENT_KEPT_MIN, SENT_KEPT);
        self.drop_sent();
        self.kept.len() * TRADE_BYTES
    }

    /// The payload that stands for `covers` numbers up to `number`, after which the owner was at `last`.
    pub(crate) fn payload(&self, &Outgoing { number, covers, last }: &Outgoing) -> Vec<u8> {
        let after = number.saturating_sub(covers);
        let epoch_starts = self.epoch_starts.iter().filter(|start| (after + 1..=number).contains(*start)).count();
        message_json(self.newest(after, number).into_iter(), last, covers - epoch_starts as u64)
    }

    /// The trades between two numbers that fit into a message and follow each other, oldest first.
    fn newest(&self, after: u64, until: u64) -> Vec<&TradeRecord> {
        let end = self.kept.partition_point(|kept| kept.number <= until);
        let is_complete = |kept: &&Numbered| kept.record.is_some() || self.epoch_starts.contains(&kept.number);
        let kept = self.kept.range(..end).rev().take_while(|kept| kept.number > after).take_while(is_complete);
        let mut records: Vec<_> = kept.filter_map(|kept| kept.record.as_ref()).take(TRADES_PER_MESSAGE).collect();
        records.reverse();
        records
    }

    /// The number of trades that no client got since the last call.
    pub(crate) fn take_lost(&mut self) -> u64 {
        std::mem::take(&mut self.lost)
    }
}
