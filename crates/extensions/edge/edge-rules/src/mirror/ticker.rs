//! The copy of one ticker: its newest value, its last updates, and whether it is live.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use tickwire_faults::mutated;
use tickwire_market::{Halt, JoinSnapshot, Moment, Resume, Since, State, Status, status_json};
use tickwire_pubsub::{Broadcast, Payload, Role, Stamp, Topic, json::append_members};

use crate::{EdgeMutation, Frame};

/// The names of the events, which all messages share.
#[derive(Debug)]
pub(super) struct Events([Arc<str>; 3]);

impl Default for Events {
    fn default() -> Self {
        Self(["update", "snapshot", "status"].map(Arc::from))
    }
}

impl Events {
    pub(super) fn message(&self, topic: &Topic, frame: Frame, now: Moment) -> Arc<Broadcast> {
        let [update, snapshot, status] = &self.0;
        let event = match frame.role {
            Role::Update => update,
            Role::Snapshot => snapshot,
            Role::Status => status,
        };
        let accepted = before(now.instant, frame.age);
        let mut message =
            Broadcast::latest(topic.clone(), Arc::clone(event), frame.payload, frame.role, frame.stamp, accepted);
        message.covers = frame.covers.max(1);
        Arc::new(message)
    }

    /// A message that the edge node creates itself.
    fn own(&self, topic: &Topic, role: Role, stamp: Stamp, json: Bytes, now: Moment) -> Arc<Broadcast> {
        let payload = Payload::Json(json);
        self.message(topic, Frame { id: 0, role, stamp, covers: 1, age: Duration::ZERO, payload }, now)
    }
}

fn before(now: Instant, age: Duration) -> Instant {
    now.checked_sub(age).unwrap_or(now)
}

#[derive(Debug, Default)]
pub(super) struct Ticker {
    /// `None` until the core cluster has answered.
    stamp: Option<Stamp>,
    value: Option<Value>,
    /// The latest updates of the epoch, without gaps and oldest first, for clients that resume.
    replay_buffer: VecDeque<Kept>,
    /// Whether the core cluster considers the value live.
    is_live_at_core: bool,
    pub(super) halt: Option<Arc<Halt>>,
    /// Whether clients need the status with the value, because the halt has changed or an update has arrived during it.
    is_halt_due: bool,
    /// Whether the last status ended a halt. That status carries a value, so the next update is followed by a status
    /// without one. Otherwise, conflation could deliver the older value last.
    has_just_resumed: bool,
    /// The stream position of the status or snapshot that reported the state.
    status_stamp: Stamp,
    /// Whether the active link has confirmed that the value is current.
    is_confirmed: bool,
    awaits_snapshot: bool,
    /// The last status that was sent to clients.
    shown: Option<Status>,
    /// Whether that status is `stale` because the link is down or late.
    is_link_problem_shown: bool,
    /// Whether the link is too far behind.
    is_late: bool,
    /// The stream position at which the core cluster reported no value, after losing it. Clients keep their value until
    /// the core cluster has a new one.
    empty_at: Option<Stamp>,
}

#[derive(Debug)]
struct Value {
    json: Bytes,
    /// The age at `received_at`. An `Instant` could not express it, because it can exceed the uptime of this machine.
    age: Duration,
    received_at: Instant,
}

#[derive(Debug)]
struct Kept {
    seq: u64,
    covers: u64,
    json: Bytes,
    received_at: Instant,
}

/// The payload of a snapshot or a status.
#[derive(Deserialize)]
struct CoreReport<'a> {
    #[serde(borrow)]
    quote: Option<&'a RawValue>,
    #[serde(alias = "state")]
    status: &'a str,
    age_us: Option<u64>,
    halt: Option<Arc<Halt>>,
}

impl Ticker {
    pub(super) fn new(is_late: bool) -> Self {
        Self { is_late, ..Self::default() }
    }

    pub(super) fn has_unconfirmed_value(&self) -> bool {
        self.has_value() && !self.is_confirmed
    }

    pub(super) fn set_late(
        &mut self,
        is_late: bool,
        topic: &Topic,
        events: &Events,
        now: Moment,
        out: &mut Vec<Arc<Broadcast>>,
    ) {
        self.is_late = is_late;
        self.show_status(topic, events, now, out);
    }

    pub(super) fn has_value(&self) -> bool {
        self.value.is_some()
    }

    pub(super) fn await_snapshot(&mut self) {
        self.awaits_snapshot = true;
    }

    pub(super) fn mark_stale(&mut self, topic: &Topic, events: &Events, now: Moment, out: &mut Vec<Arc<Broadcast>>) {
        (self.is_confirmed, self.awaits_snapshot) = (false, true);
        self.show_status(topic, events, now, out);
    }

    pub(super) fn receive(
        &mut self,
        topic: &Topic,
        frame: Frame,
        events: &Events,
        now: Moment,
        out: &mut Vec<Arc<Broadcast>>,
    ) {
        let is_older = Some(frame.stamp) < self.stamp;
        if frame.role == Role::Update {
            if let Some(start) = self.empty_at.take().filter(|start| start.epoch == frame.stamp.epoch) {
                self.begin_epoch(topic, start, None, events, now, out);
            }
            self.is_confirmed |= !is_older;
            // Some clients treat every update as live, so the status `stale` is repeated after it.
            self.is_link_problem_shown &= !self.is_late;
            let stamp = frame.stamp;
            self.update(topic, frame, events, now, out);
            if std::mem::take(&mut self.has_just_resumed) && self.halt.is_none() {
                out.push(events.own(topic, Role::Status, stamp, self.status(now).to_json(), now));
            }
            return self.show_status(topic, events, now, out);
        }
        let Ok(shown) = serde_json::from_slice::<CoreReport<'_>>(frame.payload.bytes()) else { return };
        let is_first = frame.role == Role::Snapshot && std::mem::take(&mut self.awaits_snapshot);
        // During a handover, updates of the new owner can overtake the last status of the old one.
        let is_newest_status = frame.role == Role::Status && frame.stamp >= self.status_stamp;
        if is_older && !is_first && !is_newest_status {
            return;
        }
        self.status_stamp = frame.stamp;
        self.is_live_at_core = shown.status == State::Ok.as_str();
        if self.halt != shown.halt {
            self.halt.clone_from(&shown.halt);
            self.is_halt_due = true;
            self.has_just_resumed = self.is_live_at_core;
        }
        if frame.role == Role::Snapshot {
            let is_lost = !is_older && shown.quote.is_none() && self.may_be_lost(frame.stamp, is_first);
            self.empty_at = is_lost.then_some(frame.stamp);
            // An older snapshot means that this core node is behind the previous one, for example in a network
            // partition.
            self.is_confirmed = !is_lost && (!is_older || mutated(EdgeMutation::OlderValueLive));
            if !is_older && !is_lost {
                self.start(topic, &frame, &shown, events, now, out);
            }
        }
        self.show_status(topic, events, now, out);
    }

    /// Whether a snapshot without a value may be due to a restart of the core cluster. If the same link or the same
    /// process has had the value, the symbol was really removed.
    fn may_be_lost(&self, empty: Stamp, is_first: bool) -> bool {
        let process = |stamp: Stamp| (stamp.epoch.node, stamp.epoch.incarnation);
        self.has_value()
            && (is_first || !self.is_confirmed)
            && self.stamp.map(process) != Some(process(empty))
            && !mutated(EdgeMutation::EmptyCoreBelieved)
    }

    fn update(&mut self, topic: &Topic, frame: Frame, events: &Events, now: Moment, out: &mut Vec<Arc<Broadcast>>) {
        if Some(frame.stamp) <= self.stamp {
            return;
        }
        let last = self.stamp.replace(frame.stamp).filter(|last| last.epoch == frame.stamp.epoch);
        let step = last.map(|last| frame.stamp.seq - last.seq);
        // The snapshot may already have contained the first of the conflated updates.
        let covers = step.and_then(|step| u32::try_from(step).ok()).map_or(frame.covers, |step| step.min(frame.covers));
        if step != Some(covers.into()) {
            self.replay_buffer.clear();
        }
        let json = frame.payload.bytes();
        let received_at = now.instant;
        self.replay_buffer.push_back(Kept {
            seq: frame.stamp.seq,
            covers: covers.into(),
            json: json.clone(),
            received_at,
        });
        self.value = Some(Value { json: json.clone(), age: frame.age, received_at });
        self.is_halt_due |= self.halt.is_some();
        out.push(events.message(topic, Frame { covers, ..frame }, now));
    }

    /// Takes a snapshot that is not older than the value. In the same epoch, clients get one update for all that they
    /// have missed.
    fn start(
        &mut self,
        topic: &Topic,
        frame: &Frame,
        shown: &CoreReport<'_>,
        events: &Events,
        now: Moment,
        out: &mut Vec<Arc<Broadcast>>,
    ) {
        let age = frame.age.saturating_add(Duration::from_micros(shown.age_us.unwrap_or_default()));
        let json = shown.quote.map(|quote| Bytes::copy_from_slice(quote.get().as_bytes()));
        let missed = self.stamp.filter(|last| last.epoch == frame.stamp.epoch).map(|last| frame.stamp.seq - last.seq);
        match (missed, json) {
            (Some(0), json) if json.is_some() == self.value.is_some() => {}
            (Some(missed @ 1..), Some(json)) => {
                let covers = if mutated(EdgeMutation::GapUnexplained) { 1 } else { missed };
                let covers = u32::try_from(covers).unwrap_or(u32::MAX);
                let payload = Payload::Json(json);
                self.update(topic, Frame { role: Role::Update, covers, age, payload, ..*frame }, events, now, out);
            }
            (_, json) => {
                let value = json.map(|json| Value { json, age, received_at: now.instant });
                self.begin_epoch(topic, frame.stamp, value, events, now, out);
            }
        }
    }

    fn begin_epoch(
        &mut self,
        topic: &Topic,
        stamp: Stamp,
        value: Option<Value>,
        events: &Events,
        now: Moment,
        out: &mut Vec<Arc<Broadcast>>,
    ) {
        self.stamp = Some(stamp);
        self.value = value;
        self.replay_buffer.clear();
        // If no status was sent, no client has joined yet.
        if self.shown.is_some() {
            let snapshot = self.newest(stamp, self.status(now), now);
            out.push(events.own(topic, Role::Snapshot, stamp, snapshot.to_json(), now));
        }
    }

    fn status(&self, now: Moment) -> Status {
        let state = if self.is_confirmed && !self.is_late && self.is_live_at_core { State::Ok } else { State::Stale };
        self.shown.filter(|shown| shown.state == state).unwrap_or_else(|| {
            let age = self.age(now).filter(|_| state == State::Stale).unwrap_or_default();
            Status { state, since_us: now.unix_us.saturating_sub(age.as_micros().try_into().unwrap_or(i64::MAX)) }
        })
    }

    fn show_status(&mut self, topic: &Topic, events: &Events, now: Moment, out: &mut Vec<Arc<Broadcast>>) {
        let Some(stamp) = self.stamp else { return };
        let status = self.status(now);
        let has_link_problem = !self.is_confirmed || self.is_late;
        let has_link_changed = std::mem::replace(&mut self.is_link_problem_shown, has_link_problem) != has_link_problem;
        let is_halt_due = std::mem::take(&mut self.is_halt_due);
        // Devices receive only values, so they need the value again, marked with the new status.
        let value = self.value.as_ref().filter(|_| has_link_changed || is_halt_due);
        if self.shown.replace(status).is_some_and(|shown| shown != status || value.is_some() || is_halt_due) {
            let json = status_json(status, value.map(|value| &*value.json), self.halt.as_deref());
            out.push(events.own(topic, Role::Status, stamp, json, now));
        }
    }

    fn age(&self, now: Moment) -> Option<Duration> {
        let value = self.value.as_ref()?;
        Some(value.age.saturating_add(now.instant.saturating_duration_since(value.received_at)))
    }

    /// Keeps at most this many updates.
    pub(super) fn keep(&mut self, updates: usize) {
        self.replay_buffer.drain(..self.replay_buffer.len().saturating_sub(updates));
    }

    pub(super) fn expire(&mut self, now: Instant, age: Duration) {
        while self.replay_buffer.pop_front_if(|kept| now.saturating_duration_since(kept.received_at) > age).is_some() {}
        if self.replay_buffer.len() < self.replay_buffer.capacity() / 4 {
            self.replay_buffer.shrink_to(2 * self.replay_buffer.len());
        }
    }

    /// Whether a client may have seen a newer value in the core cluster. The name of an epoch does not tell its order.
    pub(super) fn may_be_behind(&self, since: &Since) -> bool {
        self.stamp.is_none_or(|stamp| since.epoch() != stamp.epoch.tag().as_str() || since.seq() > stamp.seq)
    }

    /// The response to a join. `None` until the core cluster has answered.
    pub(super) fn snapshot(
        &self,
        since: Option<&Since>,
        conflates: bool,
        resume_max: usize,
        now: Moment,
    ) -> Option<JoinSnapshot> {
        let stamp = self.stamp?;
        let mut snapshot = self.newest(stamp, self.status(now), now);
        match since.map(|since| self.missed(stamp, since, conflates, resume_max)) {
            Some(Ok(missed)) => (snapshot.resume, snapshot.missed) = (Resume::Recovered, missed),
            Some(Err(reason)) => snapshot.resume = reason,
            None => {}
        }
        Some(snapshot)
    }

    fn newest(&self, stamp: Stamp, status: Status, now: Moment) -> JoinSnapshot {
        JoinSnapshot {
            quote: self.value.as_ref().map(|value| value.json.clone()),
            epoch: stamp.epoch.tag(),
            seq: stamp.seq,
            floor: Some(stamp),
            resume: Resume::NotAsked,
            missed: Vec::new(),
            status,
            age: self.age(now),
            halt: self.halt.clone(),
        }
    }

    /// The response to a join before the core cluster has answered. The client gets a snapshot as soon as there is one.
    pub(super) fn without_value(&mut self, now: Moment) -> JoinSnapshot {
        let status = self.status(now);
        self.shown = Some(status);
        JoinSnapshot { floor: None, resume: Resume::OwnerUnreachable, ..self.newest(Stamp::default(), status, now) }
    }

    fn missed(&self, stamp: Stamp, since: &Since, conflates: bool, resume_max: usize) -> Result<Vec<Bytes>, Resume> {
        if since.epoch() != stamp.epoch.tag().as_str() {
            return Err(Resume::OtherEpoch);
        }
        if stamp.seq.checked_sub(since.seq()).ok_or(Resume::Ahead)? == 0 {
            return Ok(Vec::new());
        }
        if self.replay_buffer.front().is_none_or(|oldest| oldest.seq.saturating_sub(oldest.covers) > since.seq()) {
            return Err(Resume::RingExceeded);
        }
        let first = self.replay_buffer.partition_point(|kept| kept.seq <= since.seq());
        if self.replay_buffer.len() - first > resume_max {
            return Err(Resume::TooMany);
        }
        let mut last = since.seq();
        let missed = self.replay_buffer.range(if conflates { self.replay_buffer.len() - 1 } else { first }..);
        Ok(missed.map(|kept| with_n(&kept.json, kept.seq - std::mem::replace(&mut last, kept.seq))).collect())
    }
}

fn with_n(update: &Bytes, n: u64) -> Bytes {
    if n == 1 {
        return update.clone();
    }
    let mut out = Vec::new();
    append_members(&mut out, update, |out| out.extend_from_slice(format!("\"n\":{n}").as_bytes()));
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_counts_after_a_later_update_but_not_after_a_later_status() {
        let (mut ticker, topic) = (Ticker::default(), Topic::new("ticker:A").unwrap());
        let now = Moment { instant: Instant::now(), unix_us: 0 };
        let mut state_after = |role, seq, json: &'static str| {
            let stamp = Stamp { seq, ..Stamp::default() };
            let payload = Payload::Json(json.into());
            let frame = Frame { id: 0, role, stamp, covers: 1, age: Duration::ZERO, payload };
            ticker.receive(&topic, frame, &Events::default(), now, &mut Vec::new());
            ticker.status(now).state
        };
        assert_eq!(state_after(Role::Snapshot, 4, r#"{"quote":{},"status":"stale"}"#), State::Stale);
        assert_eq!(state_after(Role::Update, 6, "{}"), State::Stale);
        assert_eq!(state_after(Role::Status, 5, r#"{"state":"ok"}"#), State::Ok);
        assert_eq!(state_after(Role::Status, 4, r#"{"state":"stale"}"#), State::Ok);
    }
}
