//! The messages to the clients of this node: the state when they join, and then each change.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tickwire_channels::{ReservedReply, Status};
use tickwire_market::{Since, State, Status as CopyStatus};
use tickwire_pubsub::{Broadcast, Epoch, EpochClock, MergedUpdates, Payload, Role, Stamp};
use tickwire_state::{EventSchedule, Log, Records};

use super::{CHANGE, StateGuard};
use crate::replication::{ClientUpdates, SharedTopic};

/// The number of messages whose positions are remembered. Slower clients get the whole state.
const POSITIONS_MAX: usize = 4_096;

/// Marks a position from before an edge node's copy was replaced. Clients at this position need the whole state.
const REPLACED: u64 = u64::MAX;

/// Tracks which changes the clients of this node have been sent.
///
/// The leader numbers the changes, but one message to clients can contain several of them. So the messages have their
/// own numbers, without gaps.
#[derive(Debug)]
pub struct SentChanges {
    /// The epoch of the numbers of messages.
    epoch: Epoch,
    /// The number of the newest message.
    number: u64,
    /// The position of the state after each of the last messages, the newest one last.
    positions: VecDeque<u64>,
    schedule: EventSchedule<Reply>,
    /// The last conflated message with its range of positions. It is cached, because many slow clients can need it.
    merged: Option<(u64, u64, Payload)>,
    replacements: u64,
    /// Only the copy of an edge node becomes stale.
    status: CopyStatus,
    /// The status that the clients were last told.
    shown: State,
}

/// The reply to a change of a client.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) reserved: ReservedReply,
    pub(super) status: Status,
    pub(super) response: Payload,
}

impl SentChanges {
    /// Sets the shortest time between two messages.
    pub(crate) fn set_tick(&mut self, tick: Duration) {
        self.schedule.set_tick(tick);
    }

    /// Lets a reply follow the message with the position that it names.
    pub(super) fn add_reply(&mut self, reply: Reply, seq: u64) {
        // A client can have only a limited number of replies outstanding, so one with many does not wait for the tick.
        let is_urgent = reply.reserved.is_one_of_many();
        let bytes = reply.response.bytes().len();
        self.schedule.add_reply(reply, seq, bytes);
        if is_urgent {
            self.schedule.hurry();
        }
    }

    pub(super) fn is_stale(&self) -> bool {
        self.status.state == State::Stale
    }

    pub(super) fn mark(&mut self, is_stale: bool, now_us: i64) {
        let state = if is_stale { State::Stale } else { State::Ok };
        if state != self.status.state {
            self.status = CopyStatus { state, since_us: now_us };
        }
    }

    fn take_changes(
        &mut self,
        topic: &Arc<SharedTopic<Records>>,
        log: &Log<Records>,
        has_clients: bool,
        now: Instant,
    ) -> Result<Vec<Arc<Broadcast>>, Instant> {
        let seq = log.position().seq;
        let is_replaced = std::mem::replace(&mut self.replacements, log.replacements()) != log.replacements();
        let mut before = self.schedule.next_event(seq, has_clients && !is_replaced, now)?;
        if is_replaced {
            (self.positions, self.merged) = (VecDeque::from([REPLACED]), None);
            before = has_clients.then_some(REPLACED);
        }
        let Some(before) = before else {
            if seq != self.last() {
                self.positions = VecDeque::from([seq]);
                self.merged = None;
            }
            return Ok(Vec::new());
        };
        self.number += 1;
        self.positions.push_back(seq);
        if self.positions.len() > POSITIONS_MAX {
            self.positions.pop_front();
        }
        let stamp = Stamp { epoch: self.epoch, seq: self.number };
        let payload = Payload::Json(change_json(log, before).into());
        let message = Broadcast::latest(topic.name.clone(), CHANGE.into(), payload, Role::Update, stamp, now);
        Ok(vec![Arc::new(message.merged_by(Arc::clone(topic) as Arc<dyn MergedUpdates>))])
    }

    fn last(&self) -> u64 {
        self.positions.back().copied().unwrap_or_default()
    }
}

impl ClientUpdates<Records> for SentChanges {
    fn new(epochs: &EpochClock) -> Self {
        let epoch = epochs.open(0);
        let positions = VecDeque::from([0]);
        Self {
            epoch,
            number: 0,
            positions,
            schedule: EventSchedule::default(),
            merged: None,
            replacements: 0,
            status: CopyStatus { state: State::Ok, since_us: 0 },
            shown: State::Ok,
        }
    }

    fn tick(&self) -> Duration {
        self.schedule.tick()
    }

    fn take(
        &mut self,
        topic: &Arc<SharedTopic<Records>>,
        log: &Log<Records>,
        has_clients: bool,
        now: Instant,
    ) -> Result<Vec<Arc<Broadcast>>, Instant> {
        let mut news = self.take_changes(topic, log, has_clients, now)?;
        if std::mem::replace(&mut self.shown, self.status.state) != self.status.state && has_clients {
            let stamp = Stamp { epoch: self.epoch, seq: self.number };
            let payload = Payload::Json(self.status.to_json());
            news.push(Arc::new(Broadcast::latest(
                topic.name.clone(),
                "status".into(),
                payload,
                Role::Status,
                stamp,
                now,
            )));
        }
        Ok(news)
    }

    fn send_replies(&mut self) {
        for Reply { reserved, status, response } in self.schedule.take_replies() {
            reserved.send(status, response);
        }
    }

    fn waiting_bytes(&self) -> usize {
        self.schedule.waiting_bytes()
    }
}

impl MergedUpdates for SharedTopic<Records> {
    fn newest(&self) -> u64 {
        self.read(|state| state.sent.number)
    }

    /// One change that contains everything that a slow client has missed.
    fn payload(&self, number: u64, n: u64) -> Payload {
        self.read(|state| {
            let sent = &mut state.sent;
            // The position after the last message that the client has got.
            let newer = usize::try_from(sent.number.saturating_sub(number.saturating_sub(n))).unwrap_or(usize::MAX);
            let index = sent.positions.len().checked_sub(1).and_then(|last| last.checked_sub(newer));
            let before = index.and_then(|index| sent.positions.get(index)).copied();
            let oldest = if sent.replacements > 0 { REPLACED } else { 0 };
            let (before, seq) = (before.unwrap_or(oldest), state.log.position().seq);
            if let Some((_, _, payload)) = sent.merged.as_ref().filter(|(from, to, _)| (*from, *to) == (before, seq)) {
                return payload.clone();
            }
            let payload = Payload::Json(change_json(&state.log, before).into());
            sent.merged = Some((before, seq, payload.clone()));
            payload
        })
    }
}

/// The response to a client that joins.
#[derive(Debug)]
pub struct StateSnapshot {
    /// The reply to the join.
    pub reply: Bytes,
    /// The position of the newest message that the reply already includes.
    pub position: Stamp,
    /// The status of a stale copy.
    pub stale: Option<CopyStatus>,
}

impl StateSnapshot {
    /// Reads the state, or the changes since the client was here.
    pub fn read(guard: &StateGuard, since: Option<&Since>) -> Self {
        guard.read(|state| {
            let log = &state.log;
            let position = since.and_then(|since| log.numbering().find(since.epoch(), since.seq()));
            // A client at the position 0 has nothing to resume from, so it gets the whole state.
            let recovered = position.filter(|position| position.seq > 0).map(|position| change_json(log, position.seq));
            let mut reply = b"{\"state\":".to_vec();
            match &recovered {
                Some(_) => reply.extend_from_slice(b"null"),
                None => log.content().write_state(&mut reply),
            }
            reply.push(b',');
            write_position(&mut reply, log.position());
            let stale = state.sent.is_stale().then_some(state.sent.status);
            if let Some(CopyStatus { since_us, .. }) = stale {
                reply.extend_from_slice(format!(",\"status\":\"stale\",\"since_us\":{since_us}").as_bytes());
            }
            let (is_recovered, missed) = (recovered.is_some(), recovered.unwrap_or_default());
            reply.extend_from_slice(format!(",\"recovered\":{is_recovered},\"missed\":[").as_bytes());
            reply.extend_from_slice(&missed);
            reply.extend_from_slice(b"]}");
            let position = Stamp { epoch: state.sent.epoch, seq: state.sent.number };
            Self { reply: reply.into(), position, stale }
        })
    }
}

/// Everything after a position, as one change.
fn change_json(log: &Log<Records>, before: u64) -> Vec<u8> {
    let mut json = b"{".to_vec();
    if before == REPLACED || !log.content().write_changes(before, &mut json) {
        json.truncate(1);
        json.extend_from_slice(b"\"reset\":true,\"put\":");
        log.content().write_state(&mut json);
        json.extend_from_slice(b",\"patch\":{},\"drop\":[]");
    }
    json.push(b',');
    write_position(&mut json, log.position());
    let n = log.position().seq.saturating_sub(if before == REPLACED { 0 } else { before });
    json.extend_from_slice(format!(",\"n\":{n}}}").as_bytes());
    json
}

/// The position of a change, for its sender.
pub(crate) fn position_json(position: Stamp) -> Vec<u8> {
    let mut json = b"{".to_vec();
    write_position(&mut json, position);
    json.push(b'}');
    json
}

fn write_position(out: &mut Vec<u8>, Stamp { epoch, seq }: Stamp) {
    out.extend_from_slice(format!("\"epoch\":\"{}\",\"seq\":{seq}", epoch.tag()).as_bytes());
}
