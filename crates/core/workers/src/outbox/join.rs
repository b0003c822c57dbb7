//! The state of one join in an outbox.

use std::{collections::VecDeque, sync::Arc, time::Instant};

use tickwire_pubsub::{Broadcast, Class, Cursor, OriginId, Role, Stamp};

use super::{BEFORE_REPLY_MAX, OfferResult, burst::Burst, held::Held};

/// A message and its number on its topic; 0 if it is not an update.
pub(super) type Numbered = (Arc<Broadcast>, u64);

/// The joins of a socket lie side by side. While it keeps up, updates do not touch their details.
pub(super) struct Join {
    pub(super) cursor: Cursor,
    /// Whether the join has its reply, and the updates of its topic have passed its floor.
    is_streaming: bool,
    /// Whether its updates wait for ticks. Such a join is offered no bursts.
    pub(super) is_limited: bool,
    /// The version of the last [update of its topic](crate::limited::NewestUpdate) that a limited join has seen.
    pub(super) fetched_version: u32,
    pub(super) details: Box<JoinDetails>,
}

pub(super) struct JoinDetails {
    /// The channel's identity. Broadcasts that exclude it are not sent to this client.
    pub(super) origin: OriginId,
    /// The client has everything up to this stamp.
    pub(super) floor: Option<Stamp>,
    /// The entry numbers of the newest update and the newest status that wait to be written.
    pub(super) newest_update: Option<u64>,
    pub(super) newest_status: Option<u64>,
    /// The time at which the oldest unwritten update was accepted.
    pub(super) oldest_accepted_at: Option<Instant>,
    /// Messages that were published before the join was decided.
    pub(super) before_reply: Option<Box<BeforeReply>>,
    pub(super) held: Option<Box<Held>>,
}

impl Join {
    pub(super) fn new(origin: OriginId) -> Self {
        let details = JoinDetails {
            origin,
            floor: None,
            newest_update: None,
            newest_status: None,
            oldest_accepted_at: None,
            before_reply: Some(Box::default()),
            held: None,
        };
        Self {
            cursor: Cursor::default(),
            is_streaming: false,
            is_limited: false,
            fetched_version: 0,
            details: Box::new(details),
        }
    }

    /// Whether a burst can be written unchanged: the join needs all its messages now, and its updates directly follow the last one that was
    /// written.
    #[inline]
    pub(super) fn takes_whole(&mut self, burst: &Burst) -> bool {
        // The updates of a batch exclude nobody.
        if !(self.is_streaming && burst.is_batched()) {
            if !self.details.needs_all_now(burst) {
                return false;
            }
            self.is_streaming |= burst.is_batched();
        }
        burst.first_update().is_none_or(|first| self.cursor.precedes(first))
    }
}

impl JoinDetails {
    #[inline]
    fn needs_all_now(&self, burst: &Burst) -> bool {
        self.before_reply.is_none() && !burst.excludes(self.origin) && !self.reply_contains_part_of(burst)
    }

    /// Whether the join's reply already contains a part of a burst. Updates are ordered by their stamps. Lossless messages of several publishers
    /// may not be.
    #[inline]
    fn reply_contains_part_of(&self, burst: &Burst) -> bool {
        if self.floor.is_none() {
            return false;
        }
        match burst.first_update() {
            Some(_) => burst.first_stamp() <= self.floor,
            None => burst.singles().any(|message| self.reply_contains(message)),
        }
    }

    /// Whether a message is meant for the client, and new to it.
    #[inline]
    pub(super) fn needs(&self, message: &Broadcast) -> bool {
        message.except != Some(self.origin) && !self.reply_contains(message)
    }

    /// Whether the join's reply already contains a message.
    fn reply_contains(&self, message: &Broadcast) -> bool {
        let (Some(floor), Some(stamp)) = (self.floor, message.stamp) else { return false };
        match message.class {
            Class::Latest(Role::Update) | Class::Lossless => stamp <= floor,
            Class::Latest(Role::Snapshot) => stamp.epoch <= floor.epoch,
            // A status may arrive at any time after the update with the same stamp, and describes that update.
            Class::Latest(Role::Status) => stamp < floor,
        }
    }
}

/// Messages that wait for the join's reply.
#[derive(Default)]
pub(super) struct BeforeReply {
    /// The newest snapshot, update and status, in the order in which they are written.
    pub(super) latest: [Option<Numbered>; 3],
    pub(super) lossless: VecDeque<Arc<Broadcast>>,
}

impl BeforeReply {
    pub(super) fn keep(&mut self, message: &Arc<Broadcast>, number: u64) -> OfferResult {
        let kept = Some((Arc::clone(message), number));
        match message.class {
            Class::Latest(Role::Snapshot) => self.latest = [kept, None, None],
            Class::Latest(Role::Update) => self.latest[1] = kept,
            Class::Latest(Role::Status) => self.latest[2] = kept,
            Class::Lossless if self.lossless.len() < BEFORE_REPLY_MAX => self.lossless.push_back(Arc::clone(message)),
            Class::Lossless => return OfferResult::Overflow,
        }
        OfferResult::Accepted
    }
}
