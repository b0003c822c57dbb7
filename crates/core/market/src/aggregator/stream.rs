//! The numbered updates of a symbol.

use std::{
    cell::OnceCell,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tickwire_pubsub::{Epoch, EpochTag, Recipients, Stamp, Topic};

use crate::{MarketConfig, Symbol, publication::Publications, update_ring::Ring, value::Value};

/// The position of a symbol in its epoch. Numbers rise by one, and the ring and the payload end at the newest.
#[derive(Debug)]
pub(super) struct Stream {
    topic: Topic,
    recipients: Recipients,
    stamp: Stamp,
    /// The epoch of the stamp, as clients see it.
    tag: EpochTag,
    /// The recent updates, for clients that resume.
    ring: Ring,
    /// The JSON of the current value, encoded for the first join and reused for the next ones.
    payload: OnceCell<Bytes>,
}

impl Stream {
    /// Continues after a stamp, at which the ring must end.
    pub(super) fn new(symbol: &Symbol, stamp: Stamp, ring: Ring) -> Self {
        Self {
            topic: symbol.ticker_topic(),
            recipients: Recipients::default(),
            stamp,
            tag: stamp.epoch.tag(),
            ring,
            payload: OnceCell::new(),
        }
    }

    /// Begins the numbers again.
    pub(super) fn enter_epoch(&mut self, epoch: Epoch) {
        self.stamp = Stamp { epoch, seq: 0 };
        self.tag = epoch.tag();
        self.ring = Ring::default();
        self.payload.take();
    }

    /// Gives a value the next number.
    #[inline(always)]
    pub(super) fn advance(&mut self, value: &Value, accepted: Instant, config: &MarketConfig) {
        self.ring.push(*value, accepted, config.ring);
        self.ring.expire(accepted, config.ring_age);
        self.stamp.seq += 1;
        self.payload.take();
    }

    /// Publishes that value.
    #[inline(always)]
    pub(super) fn publish_update(&mut self, symbol: &Symbol, value: &Value, out: &mut Publications<'_>) {
        out.push_update(&self.topic, &mut self.recipients, self.stamp, |out| {
            value.write_json(out, symbol, self.stamp.seq, &self.tag);
        });
    }

    /// The JSON of that value.
    pub(super) fn payload(&self, symbol: &Symbol, value: &Value) -> Bytes {
        self.payload.get_or_init(|| value.to_json(symbol, self.stamp.seq, &self.tag)).clone()
    }

    pub(super) fn expire_updates(&mut self, now: Instant, age: Duration) {
        self.ring.expire(now, age);
    }

    /// Forgets the oldest update. Returns the number of bytes that this frees.
    pub(super) fn evict_update(&mut self) -> usize {
        let before = self.ring.bytes();
        self.ring.pop();
        before - self.ring.bytes()
    }

    pub(super) fn topic(&self) -> &Topic {
        &self.topic
    }

    pub(super) fn stamp(&self) -> Stamp {
        self.stamp
    }

    pub(super) fn tag(&self) -> EpochTag {
        self.tag
    }

    pub(super) fn ring(&self) -> &Ring {
        &self.ring
    }
}
