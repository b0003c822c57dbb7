//! What clients, taps and metrics read from a shard.

use std::ops::Bound;

use bytes::Bytes;
use tickwire_pubsub::{Epoch, Stamp};

use super::{Aggregator, Slot, SymbolState};
use crate::{
    JoinSnapshot, Latest, Moment, Resume, Since, State, Status, Symbol, TapUpdate,
    snapshot::Resumption,
    value::{Value, with_n},
};

impl SymbolState {
    /// The JSON of an update in the current epoch.
    pub(super) fn update_json(&self, seq: u64, value: &Value) -> Bytes {
        value.to_json(&self.symbol, seq, &self.stream.tag())
    }

    pub(super) fn snapshot(&self, now: Moment) -> JoinSnapshot {
        JoinSnapshot {
            quote: self.payload(),
            epoch: self.stream.tag(),
            seq: self.stream.stamp().seq,
            floor: Some(self.stream.stamp()),
            resume: Resume::NotAsked,
            missed: Vec::new(),
            status: self.liveness.status(),
            age: self.value.is_known.then(|| self.liveness.age(now)),
            halt: self.halt().cloned(),
        }
    }

    /// The updates after `since`, if all of them are still in the ring.
    fn missed(&self, Resumption { since, merge_missed }: &Resumption, resume_max: usize) -> Result<Vec<Bytes>, Resume> {
        if since.epoch() != self.stream.tag().as_str() {
            return Err(Resume::OtherEpoch);
        }
        let missed = self.stream.stamp().seq.checked_sub(since.seq()).ok_or(Resume::Ahead)?;
        if missed > resume_max as u64 {
            return Err(Resume::TooMany);
        }
        let kept = self.stream.ring().after(since.seq()).ok_or(Resume::RingExceeded)?;
        if *merge_missed && missed > 0 {
            return Ok(self.payload().iter().map(|newest| with_n(newest, missed)).collect());
        }
        Ok(kept.map(|(seq, value)| self.update_json(seq, value)).collect())
    }
}

impl Aggregator {
    /// The snapshot for a joining client: the newest value and, if possible, all updates that the client missed.
    pub(crate) fn snapshot(&self, symbol: &Symbol, resumption: Option<&Resumption>, now: Moment) -> JoinSnapshot {
        let Some(state) = self.state(symbol) else { return self.empty_snapshot(resumption.map(|it| &it.since)) };
        let mut snapshot = state.snapshot(now);
        if let Some(resumption) = resumption {
            match state.missed(resumption, self.config.resume_max) {
                Ok(missed) => (snapshot.resume, snapshot.missed) = (Resume::Recovered, missed),
                Err(reason) => snapshot.resume = reason,
            }
        }
        snapshot
    }

    /// The snapshot of a symbol that was never quoted. Without a cluster, its first update will start the shard's
    /// epoch. In a cluster the epoch is not known yet, so clients get the lowest possible one.
    fn empty_snapshot(&self, since: Option<&Since>) -> JoinSnapshot {
        let epoch = if self.directory.is_some() { Epoch::default() } else { self.epoch };
        let resume = match since {
            None => Resume::NotAsked,
            Some(since) if since.epoch() != epoch.tag().as_str() => Resume::OtherEpoch,
            Some(since) if since.seq() > 0 => Resume::Ahead,
            Some(_) => Resume::Recovered,
        };
        JoinSnapshot {
            quote: None,
            epoch: epoch.tag(),
            seq: 0,
            floor: Some(Stamp { epoch, seq: 0 }),
            resume,
            missed: Vec::new(),
            status: Status { state: State::Stale, since_us: self.opened.unix_us },
            age: None,
            halt: None,
        }
    }

    /// The newest value of a symbol. `None` if it was never quoted.
    pub(crate) fn latest(&self, symbol: &str, now: Moment) -> Option<Latest> {
        let state = &self.symbols[*self.index.get(symbol)? as usize];
        Some(Latest {
            symbol: state.symbol.clone(),
            quote: state.payload()?,
            stamp: state.stream.stamp(),
            status: if self.awaits_folders(state) {
                Status { state: State::Stale, ..state.liveness.status() }
            } else {
                state.liveness.status()
            },
            age: state.liveness.age(now),
            halt: state.halt().cloned(),
        })
    }

    /// The quoted symbols with names after the given one, in order.
    pub(crate) fn quoted_after(&self, after: Option<&str>) -> impl Iterator<Item = &Symbol> {
        let names = self.names.range::<str, _>((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        names.filter(|(_, slot)| self.symbols[**slot as usize].value.is_known).map(|(symbol, _)| symbol)
    }

    /// The event time of the value of a symbol that this shard owns.
    pub(crate) fn event_us(&self, symbol: &Symbol) -> Option<i64> {
        let SymbolState { value, liveness, .. } = self.state(symbol)?;
        let accepted = liveness.accepted();
        Some(value.ts.max(value.last_ts()).map_or(accepted.unix_us, |ts| ts.min(accepted.unix_us)))
    }

    /// The newest update of a symbol, for taps.
    pub(crate) fn tap_update(&mut self, slot: Slot) -> TapUpdate {
        let state = &mut self.symbols[slot.0 as usize];
        TapUpdate {
            symbol: state.symbol.clone(),
            stamp: state.stream.stamp(),
            bid: state.value.sides.bid,
            ask: state.value.sides.ask,
            bid_size: state.value.sides.bid_size,
            ask_size: state.value.sides.ask_size,
            last: state.value.last,
            ts: state.value.ts,
            source: state.value.source,
            accepted_us: state.liveness.accepted().unix_us,
            resumes: std::mem::take(&mut state.ownership.resumes),
        }
    }

    /// The size of all rings in bytes.
    pub(crate) fn ring_bytes(&self) -> usize {
        self.ring_bytes
    }
}
