//! An endpoint that observes: its observations, and the one notification that it has in flight.

use std::{
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use smallvec::SmallVec;

use super::{
    Counted,
    addresses::Trust,
    content::{Content, SizeLimits, Written},
    ignored::Ignored,
    inbox::LiveWaker,
    progress::Progress,
    record::SavedObservation,
    respond::{PING_RESERVE, Sender},
};
use crate::{
    LiveTopic, Peer, Refusal,
    packet::{Block, Code, Header, Kind, Outgoing, Token, option},
};

/// After so many messages without a confirmation, the next one is confirmable. So a slow client or path slows the
/// sender down.
const UNCONFIRMED_MAX: u8 = 128;
/// The same after this time.
const CONFIRM_AFTER_MS: u64 = 60_000;

/// The shortest pause between two quotes. Above 265 messages a second, message ids would be reused within their
/// lifetime.
const PACE_MIN_MS: u64 = 5;

/// While a connection has this many unwritten bytes, messages stay in the session. Quotes are conflated from the lower
/// limit on.
const UNWRITTEN_MAX: usize = 64 * 1024;
pub(super) const UNWRITTEN_QUOTES_MAX: usize = 2 * 1024;

/// How long the next message waits for a client to ask for the second block of a notification.
pub(super) const FIRST_BLOCK_WAIT_MS: u64 = 5_000;

/// A notification has a different message id at each address of its client. Only this many of the newest can be
/// acknowledged.
const SENT_IDS_MAX: usize = 16;

/// One endpoint of a client.
pub(super) struct Observer {
    pub(super) peer: Peer,
    pub(super) trust: Trust,
    /// The oldest first.
    pub(super) observations: Vec<Observation>,
    pub(super) delivery: Option<Box<Delivery>>,
    pub(super) heard_at: u64,
    /// When it last acknowledged something, or began.
    pub(super) confirmed_at: u64,
    /// No quote is sent before this time.
    pub(super) paced_until: u64,
    pub(super) round_trip: Option<u32>,
    pub(super) unconfirmed: u8,
    /// How often it has not asked for the second block of its present message.
    pub(super) unread: u8,
    /// The next notification is confirmable.
    pub(super) must_confirm: bool,
    /// It has missed several transmissions over UDP, and has answered nothing since.
    pub(super) is_overdue: bool,
    /// Whether tickers and rooms come before the session next time. They alternate, so that neither starves.
    pub(super) is_lives_turn: bool,
    /// The position of the observation that is asked first for a message of a ticker or a room.
    pub(super) next_live: u16,
}

pub(super) struct Observation {
    pub(super) saved: SavedObservation,
    pub(super) progress: Progress,
    /// `None` if its messages come from the session.
    pub(super) live: Option<Box<LiveObservation>>,
    /// Whether the client may have restarted since it last used this token, because it has sent another registration or
    /// was lost.
    pub(super) may_be_forgotten: bool,
    /// Its unanswered notification, while another one is on its way.
    pub(super) paused: Option<Box<Delivery>>,
    pub(super) _counted: Counted,
}

/// An observed topic whose messages do not come from the session.
pub(super) struct LiveObservation {
    pub(super) topic: Box<dyn LiveTopic>,
    pub(super) waker: Arc<LiveWaker>,
    pub(super) is_ticker: bool,
    /// Whether an observation begins with the whole value, which later messages only change.
    pub(super) has_snapshot: bool,
    /// That value, if the observation has moved to this node and the client has not got it yet.
    pub(super) unsent: Option<Bytes>,
    /// Counts it until the address of its anonymous client is verified.
    pub(super) unverified: Option<Counted>,
}

impl LiveObservation {
    /// Such topics have only JSON.
    pub(super) fn has_first_value(&self) -> bool {
        self.is_ticker || self.has_snapshot
    }
}

/// A message for an observation.
#[derive(Debug)]
pub(super) struct Notification {
    pub(super) observation: SavedObservation,
    /// The topic, if the filter does not say it.
    pub(super) topic: Option<Arc<str>>,
    pub(super) content: Content,
    /// Its identifier in the session, if it must stay there until the client has it.
    pub(super) packet_id: Option<u16>,
    pub(super) is_confirmable: bool,
    /// When a command must no longer be sent.
    pub(super) ends_at: Option<u64>,
    /// The value of the option Observe. Retransmissions keep it, because some clients recognise them only by it.
    pub(super) number: u32,
}

/// The request for the last block of a notification.
#[derive(Debug, Clone, Copy)]
pub(super) struct LastBlock {
    pub(super) token: Token,
    pub(super) block: Block,
    /// Whether the response has the options of the notification.
    pub(super) has_options: bool,
}

/// A notification or a ping that has not ended.
#[derive(Debug)]
pub(super) struct Delivery {
    /// `None` for a ping.
    pub(super) notification: Option<Notification>,
    pub(super) stage: Stage,
    pub(super) due_at: u64,
    /// Whether the last transmission had only the first block.
    pub(super) has_more: bool,
    /// It is sent instead of the first block, when the client has all others.
    pub(super) last_block: Option<LastBlock>,
    /// The ids under which it was sent.
    pub(super) sent: SmallVec<SentId, 1>,
    /// This other address of the client has rejected it, so the address belongs to another program.
    pub(super) rejected_by: Option<Peer>,
    /// How often a request from the client has restarted its retransmissions.
    pub(super) restarts: u8,
    /// `None` unless it gives way to other notifications.
    pub(super) ignored: Option<Ignored>,
    pub(super) has_given_way: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// It waits for an acknowledgement. A retransmission clears `sent_at`, because the round trip time is then
    /// ambiguous.
    Unacknowledged { sent_at: Option<u64>, retransmissions: u8, timeout: u64 },
    /// The client has the first block, and fetches the others.
    Reading { has_begun: bool },
}

#[derive(Debug, Clone, Copy)]
pub(super) struct SentId {
    pub(super) peer: Peer,
    pub(super) message_id: u16,
    pub(super) is_ping: bool,
}

impl Notification {
    pub(super) fn has_expired(&self, now: u64) -> bool {
        self.ends_at.is_some_and(|at| at <= now)
    }
}

impl Delivery {
    /// A notification whose first block the client has.
    pub(super) fn reading(notification: Notification, due_at: u64) -> Box<Self> {
        Self::new(Some(notification), Stage::Reading { has_begun: false }, due_at)
    }

    fn new(notification: Option<Notification>, stage: Stage, due_at: u64) -> Box<Self> {
        Box::new(Self {
            notification,
            stage,
            due_at,
            has_more: false,
            last_block: None,
            sent: SmallVec::new(),
            rejected_by: None,
            restarts: 0,
            ignored: None,
            has_given_way: false,
        })
    }
}

impl Observer {
    pub(super) fn new(peer: Peer, trust: Trust, now: u64) -> Self {
        Self {
            peer,
            trust,
            observations: Vec::with_capacity(1),
            delivery: None,
            heard_at: now,
            confirmed_at: now,
            paced_until: 0,
            round_trip: None,
            unconfirmed: 0,
            unread: 0,
            must_confirm: false,
            is_overdue: false,
            is_lives_turn: false,
            next_live: 0,
        }
    }

    /// Whether it can take another notification. One can replace a ping, and can pass one that gives way.
    pub(super) fn is_idle(&self, sender: &Sender) -> bool {
        self.delivery.as_ref().is_none_or(|it| it.notification.is_none() || it.gives_way() && sender.now < it.due_at)
            && self.unwritten(sender) < UNWRITTEN_MAX
    }

    fn unwritten(&self, sender: &Sender) -> usize {
        if self.peer.transport.is_reliable() {
            sender.links.get(&self.peer).map_or(0, |link| link.unwritten)
        } else {
            0
        }
    }

    fn takes_quotes(&self, sender: &Sender) -> bool {
        self.is_idle(sender) && self.unwritten(sender) < UNWRITTEN_QUOTES_MAX
    }

    /// When a quote can be sent that only waits for its time.
    pub(super) fn ticker_due_at(&self, sender: &Sender) -> u64 {
        let free = (0..self.observations.len()).filter(|&number| !self.is_busy(number));
        let mut lives = free.filter_map(|number| self.observations[number].live.as_deref());
        let has_quote = self.takes_quotes(sender) && lives.any(|live| live.waker.is_ready.load(Ordering::Acquire));
        if has_quote { self.paced_until.max(sender.now + 1) } else { u64::MAX }
    }

    /// The next message of a ticker or a room that may be sent now, with the position of its observation.
    pub(super) fn poll_live(&mut self, sender: &Sender) -> Option<(usize, Result<Bytes, Refusal>)> {
        let takes_quotes = self.takes_quotes(sender) && sender.now >= self.paced_until;
        let count = self.observations.len();
        let first = usize::from(self.next_live);
        (0..count).map(|step| (first + step) % count).find_map(|position| {
            if self.is_busy(position) {
                return None;
            }
            let live = self.observations[position].live.as_mut().filter(|live| takes_quotes || !live.is_ticker)?;
            if !live.waker.is_ready.swap(false, Ordering::AcqRel) {
                return None;
            }
            let waker = Waker::from(Arc::clone(&live.waker));
            let polled = match live.unsent.take() {
                Some(snapshot) => Poll::Ready(Ok(snapshot)),
                None => live.topic.poll_next(&mut Context::from_waker(&waker)),
            };
            let Poll::Ready(next) = polled else { return None };
            live.waker.is_ready.store(true, Ordering::Release);
            if live.is_ticker && !self.peer.transport.is_reliable() {
                // Send one quote per round trip (RFC 7641, section 4.5.1). Until that time is known, each one is
                // confirmable.
                self.paced_until = sender.now + PACE_MIN_MS.max(self.round_trip.map_or(0, u64::from));
            }
            self.next_live = u16::try_from(position + 1).unwrap_or(0);
            Some((position, next))
        })
    }
}

impl Sender {
    /// The value of the option Observe for the next notification of the observation at this position.
    pub(super) fn next_number(&mut self, index: usize, observer: &mut Observer, position: usize) -> u32 {
        let progress = &mut observer.observations[position].progress;
        if progress.advance(self.unix_us) && !observer.peer.transport.is_reliable() {
            self.unsaved.insert(index);
        }
        progress.number
    }

    /// Sends a notification to an idle observer. Returns it if its delivery is already complete.
    pub(super) fn notify(
        &mut self,
        index: usize,
        observer: &mut Observer,
        mut new: Notification,
    ) -> Option<Notification> {
        self.counters.notifications.increment(1);
        observer.pause_delivery();
        self.forget_ids(observer.delivery.take().as_deref_mut());
        let peer = observer.peer;
        let header = match peer.transport.is_reliable() {
            true => None,
            false => {
                let endpoint = self.addresses.endpoint(peer, observer.trust, self.now);
                observer.trust = endpoint.trust;
                let is_confirmable = new.is_confirmable
                    || std::mem::take(&mut endpoint.has_reset)
                    || observer.must_confirm
                    || observer.trust < Trust::Verified
                    || observer.round_trip.is_none()
                    || observer.unconfirmed >= UNCONFIRMED_MAX
                    || self.now >= observer.confirmed_at + CONFIRM_AFTER_MS
                    || new.content.body.len() > first_block(&new).size();
                if is_confirmable {
                    self.begin_delivery(index, observer, Some(new));
                    return None;
                }
                observer.unconfirmed += 1;
                Some(Header { kind: Kind::NonConfirmable, message_id: self.take_id(index, peer, observer.trust) })
            }
        };
        let written = self.write_notification(peer, header, &mut new);
        self.send(peer);
        if written == Written::End {
            return Some(new);
        }
        observer.delivery = Some(Delivery::reading(new, self.now + FIRST_BLOCK_WAIT_MS));
        None
    }

    /// Sends a confirmable notification, or without one a ping.
    pub(super) fn begin_delivery(&mut self, index: usize, observer: &mut Observer, notification: Option<Notification>) {
        let (stage, due_at) = self.first_transmission();
        observer.delivery = Some(Delivery::new(notification, stage, due_at));
        self.transmit(index, observer, observer.peer);
    }

    /// Sends the last block of an observer's notification to the endpoint that has asked for it.
    pub(super) fn send_last_block(&mut self, index: usize, observer: &mut Observer, peer: Peer, last: LastBlock) {
        let Some(delivery) = observer.delivery.as_deref_mut() else { return };
        self.forget_ids(Some(delivery));
        (delivery.stage, delivery.due_at) = self.first_transmission();
        delivery.last_block = Some(last);
        self.transmit(index, observer, peer);
    }

    /// The stage of a confirmable message that is sent now, and when it is retransmitted (RFC 7252, section 4.2).
    fn first_transmission(&mut self) -> (Stage, u64) {
        let timeout = self.ack_timeout + self.random.u64(..=self.ack_timeout / 2);
        (Stage::Unacknowledged { sent_at: Some(self.now), retransmissions: 0, timeout }, self.now + timeout)
    }

    /// Transmits an observer's delivery to one address of its client. It sends a ping instead if the address may not
    /// get this many bytes yet, or if the command has expired.
    pub(super) fn transmit(&mut self, index: usize, observer: &mut Observer, peer: Peer) {
        let trust = if peer == observer.peer { observer.trust } else { Trust::of(peer) };
        let Some(delivery) = observer.delivery.as_deref_mut() else { return };
        if delivery.notification.as_ref().is_some_and(|it| !it.has_expired(self.now)) {
            let message_id = self.id_for(index, delivery, peer, trust, false);
            let header = Some(Header { kind: Kind::Confirmable, message_id });
            let written = delivery.notification.as_mut().map(|notification| match delivery.last_block {
                Some(last) => self.write_last_block(header, last, notification),
                None => self.write_notification(peer, header, notification),
            });
            delivery.has_more = written == Some(Written::Part);
            if self.addresses.endpoint(peer, trust, self.now).spend(self.buffer.len(), PING_RESERVE) {
                return self.send(peer);
            }
        }
        let message_id = self.id_for(index, delivery, peer, trust, true);
        if self.addresses.endpoint(peer, trust, self.now).spend(4, 0) {
            self.send_empty(peer, Header { kind: Kind::Confirmable, message_id });
        }
    }

    /// Each address has its own ids, so that an acknowledgement proves that its sender can read at that address.
    fn id_for(&mut self, index: usize, delivery: &mut Delivery, peer: Peer, trust: Trust, is_ping: bool) -> u16 {
        if let Some(sent) = delivery.sent.iter().find(|sent| sent.peer == peer && sent.is_ping == is_ping) {
            return sent.message_id;
        }
        let message_id = self.take_id(index, peer, trust);
        if delivery.sent.len() == SENT_IDS_MAX {
            let oldest = delivery.sent.remove(0);
            self.awaited.remove(&(oldest.peer, oldest.message_id));
        }
        delivery.sent.push(SentId { peer, message_id, is_ping });
        self.awaited.insert((peer, message_id), index);
        message_id
    }

    /// Nobody waits for the acknowledgements of a delivery any more.
    pub(super) fn forget_ids(&mut self, delivery: Option<&mut Delivery>) {
        for sent in delivery.into_iter().flat_map(|delivery| delivery.sent.drain(..)) {
            self.awaited.remove(&(sent.peer, sent.message_id));
        }
    }

    fn write_notification(&mut self, peer: Peer, header: Option<Header>, it: &mut Notification) -> Written {
        let block = Some(first_block(it)).filter(|block| block.exponent < Block::EXPONENT_MAX);
        let limits = self.size_limits(peer, block);
        let head =
            with_options(Outgoing::new(header, Code::CONTENT, it.observation.token), it.number, it.topic.as_deref());
        let written = it.content.write(&head, limits, &mut self.buffer);
        // A topic can be longer than the frames of a client. The smallest block is all that the server can do then.
        let smallest = SizeLimits {
            block: Some(Block { number: 0, has_more: false, exponent: 0 }),
            message: usize::MAX,
            ..limits
        };
        written.or_else(|| it.content.write(&head, smallest, &mut self.buffer)).unwrap_or(Written::End)
    }

    fn write_last_block(&mut self, header: Option<Header>, last: LastBlock, it: &mut Notification) -> Written {
        let head = Outgoing::new(header, Code::CONTENT, last.token);
        let head = if last.has_options { with_options(head, it.number, it.topic.as_deref()) } else { head };
        let limits = SizeLimits { block: Some(last.block), payload: 0, message: usize::MAX };
        it.content.write(&head, limits, &mut self.buffer).unwrap_or(Written::End)
    }

    /// Tells a client that an observation has ended, if its address may get that. It is not retransmitted.
    pub(super) fn send_end(&mut self, index: usize, observer: &Observer, token: Token, refusal: &Refusal) {
        let peer = observer.peer;
        let header = Header { kind: Kind::NonConfirmable, message_id: self.take_id(index, peer, observer.trust) };
        let endpoint = self.addresses.endpoint(peer, observer.trust, self.now);
        let mut end = Outgoing::new((!peer.transport.is_reliable()).then_some(header), refusal.kind.status(), token);
        if refusal.kind.status() == Code::UNAVAILABLE {
            // The clients of a node that stops must not all return at once.
            end.number(option::MAX_AGE, self.random.u32(1..=5));
        }
        let text = if endpoint.trust == Trust::None { String::new() } else { refusal.to_string() };
        end.write(text.as_bytes(), &mut self.buffer);
        if endpoint.spend(self.buffer.len(), 0) {
            self.send(peer);
        }
    }
}

/// Adds the number and the topic of a notification.
fn with_options<'a>(mut head: Outgoing<'a>, number: u32, topic: Option<&'a str>) -> Outgoing<'a> {
    head.number(option::OBSERVE, number);
    for level in topic.into_iter().flat_map(|topic| topic.split('/')) {
        head.bytes(option::LOCATION_PATH, level.as_bytes());
    }
    head
}

fn first_block(notification: &Notification) -> Block {
    Block { number: 0, has_more: false, exponent: notification.observation.block_exponent }
}
