//! The remembered trades of a range of time. They are selected from ordinary pages, which owners of every version and the core of a site can send.

use std::{io::Write as _, ops::Range};

use jiff::Timestamp;
use tickwire_pubsub::Stamp;
use tickwire_quotes::text_cell;

use super::{TradePage, TradeRecord, page::message_json};
use crate::{Since, TradeAction};

/// The most trades that the owner copies at once, while it holds the lock of their shard.
const PAGE_TRADES: u64 = 4_096;

/// A request for the newest trades of a range.
#[derive(Debug, Clone)]
pub struct TradeRangeQuery {
    /// The times of the trades in microseconds.
    pub time: Range<i64>,
    /// Only trades after this position, if it is of the current epoch.
    pub since: Option<Since>,
    /// Only trades with a lower number. Numbers continue in a new epoch.
    pub before: Option<u64>,
    /// The most trades.
    pub limit: usize,
}

/// The answer, which is collected from the newest trade backwards.
#[derive(Debug)]
pub struct TradeRange {
    query: TradeRangeQuery,
    newest: Stamp,
    /// The number of `since`, or 0.
    known: u64,
    /// The trades up to this number are not examined yet.
    unread: u64,
    /// Trades with their numbers, newest first.
    found: Vec<(u64, TradeRecord)>,
    has_more: bool,
    is_forgotten: bool,
}

impl TradeRange {
    /// Begins at the end of a page with the newest position.
    #[must_use]
    pub fn new(query: TradeRangeQuery, newest: &TradePage) -> Self {
        let newest = newest.run.last;
        let unread = query.before.map_or(newest.seq, |before| before.saturating_sub(1).min(newest.seq));
        let unread = if query.time.is_empty() { 0 } else { unread };
        let since = query.since.as_ref().filter(|since| since.epoch() == newest.epoch.tag().as_str());
        let known = since.map_or(0, Since::seq);
        Self { query, newest, known, unread, found: Vec::new(), has_more: false, is_forgotten: false }
    }

    /// The position and the limit of the next page for [`with_page`](Self::with_page). `None` if the answer is complete.
    #[must_use]
    pub fn wanted(&self) -> Option<(Since, usize)> {
        let count = Some(self.unread.saturating_sub(self.known).min(PAGE_TRADES))
            .filter(|count| *count > 0 && !self.has_more)?;
        Some((Since::new(self.newest.epoch.tag().as_str(), self.unread - count).ok()?, count.try_into().ok()?))
    }

    /// Takes the wanted page. `None` if a new epoch has begun in the meantime.
    #[must_use]
    pub fn with_page(mut self, page: TradePage) -> Option<Self> {
        let after = page.after?;
        let has_oldest = page.run.before() > after;
        // A correction has the time of an earlier trade.
        let first = page.run.records.iter().find(|record| record.action == TradeAction::New);
        self.is_forgotten = Some(self.query.time.start) <= page.run.horizon.until
            || (has_oldest && first.is_none_or(|first| self.query.time.start <= first.order().0));
        let numbered = (0..=page.run.last.seq).rev().zip(page.run.records.into_iter().rev());
        self.found.extend(
            numbered.filter(|(seq, record)| *seq <= self.unread && self.query.time.contains(&record.order().0)),
        );
        self.has_more = self.found.len() > self.query.limit;
        self.found.truncate(self.query.limit);
        self.unread = if has_oldest { 0 } else { self.unread.saturating_sub(PAGE_TRADES) };
        Some(self)
    }

    /// The value of `before` for the earlier trades of the range, if there are any.
    #[must_use]
    pub fn next_before(&self) -> Option<u64> {
        self.found.last().filter(|_| self.has_more).map(|(seq, _)| *seq)
    }

    /// Whether this is the last page, and the range reaches back to trades that the owner has forgotten.
    #[must_use]
    pub fn is_forgotten(&self) -> bool {
        self.is_forgotten && !self.has_more
    }

    /// The members of [`TradePage::to_json`] without `recovered`.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        let seq = self.found.first().map_or(self.newest.seq, |(seq, _)| *seq);
        message_json(self.records(), Stamp { seq, ..self.newest }, self.found.len() as u64)
    }

    /// A table with a header.
    #[must_use]
    pub fn to_csv(&self) -> Vec<u8> {
        let mut out = b"ts,trade,price,size,side,effect,action,auction\n".to_vec();
        for record in self.records() {
            let ts = Timestamp::from_microsecond(record.ts).unwrap_or(Timestamp::MAX);
            let id = text_cell(&record.id);
            let size = record.size.map(|size| size.to_string()).unwrap_or_default();
            let side = record.side.map_or("", |side| side.as_str());
            let effect = record.effect.as_str();
            let action = record.action.as_str();
            let auction = record.auction.map_or("", |auction| auction.as_str());
            writeln!(out, "{ts:.6},{id},{},{size},{side},{effect},{action},{auction}", record.price)
                .expect("a text can be written to memory");
        }
        out
    }

    fn records(&self) -> impl Iterator<Item = &TradeRecord> {
        self.found.iter().rev().map(|(_, record)| record)
    }
}
