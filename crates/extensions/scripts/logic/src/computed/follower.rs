//! Turns the messages about one symbol into the changes of an input.
//!
//! A ticker shows only the last trade of a batch, so last prices are taken from the trades themselves. If the two
//! disagree for some time, as after a cancelled trade, the ticker's last price wins.

use serde::Deserialize;
use tickwire_pubsub::{Role, Stamp};
use tickwire_quotes::{Decimal, LastTrade, Sides, Source};

use super::{ChangeCause, InputChange};

/// A last price, with its time if a trade has set it.
type TimedLast = (Option<LastTrade>, Option<i64>);

/// Tracks the ticker and the trades of one input symbol.
#[derive(Debug, Default)]
pub struct InputFollower {
    position: Option<Stamp>,
    trades_position: Option<Stamp>,
    ticker: Ticker,
    accepted_us: i64,
    is_live: bool,
    /// The last price after all changes so far.
    last: TimedLast,
    /// Whether it has differed from the ticker's since the last call of `reconcile`.
    has_differed: bool,
    missed: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Ticker {
    sides: Sides,
    last: TimedLast,
    ts: Option<i64>,
    source: Option<Source>,
}

/// The payload of `update`, `snapshot` or `status`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields<'a> {
    #[serde(borrow)]
    quote: Option<Box<Fields<'a>>>,
    #[serde(alias = "state")]
    status: &'a str,
    age_us: i64,
    bid: Option<&'a str>,
    ask: Option<&'a str>,
    bid_size: Option<&'a str>,
    ask_size: Option<&'a str>,
    last: Option<&'a str>,
    last_size: Option<&'a str>,
    last_ts: Option<i64>,
    ts: Option<i64>,
    source: &'a str,
}

impl Fields<'_> {
    fn ticker(&self) -> Ticker {
        let [bid, ask, bid_size, ask_size, price, size] =
            [self.bid, self.ask, self.bid_size, self.ask_size, self.last, self.last_size]
                .map(|text| Decimal::parse_signed(text?.as_bytes()).ok());
        Ticker {
            sides: Sides { bid, ask, bid_size, ask_size },
            last: (price.map(|price| LastTrade { price, size }), self.last_ts),
            ts: self.ts,
            source: Source::named(self.source),
        }
    }
}

impl InputFollower {
    /// Takes a message of the ticker. The first one must be a snapshot.
    pub fn ticker(&mut self, role: Role, stamp: Stamp, json: &[u8], accepted_us: i64) -> Option<InputChange> {
        let fields: Fields<'_> = serde_json::from_slice(json).ok()?;
        if role == Role::Status {
            if self.position.is_none_or(|at| stamp.epoch >= at.epoch) {
                self.is_live = fields.status == "ok";
            }
            return None;
        }

        // If the owner did not answer, an earlier snapshot can have had this position but no value.
        let fills_in = role == Role::Snapshot && self.ticker == Ticker::default();
        if self.position.is_some_and(|at| stamp < at || (stamp == at && !fills_in)) {
            return None;
        }

        self.missed += advance(&mut self.position, stamp, 1);
        self.accepted_us = accepted_us.saturating_sub(fields.age_us);
        if role == Role::Update {
            return self.update(fields.ticker());
        }
        self.is_live = fields.status == "ok";
        self.snapshot(fields.quote.map(|quote| quote.ticker()).unwrap_or_default())
    }

    fn snapshot(&mut self, ticker: Ticker) -> Option<InputChange> {
        let before = std::mem::replace(&mut self.ticker, ticker);
        // An empty snapshot has no time, so it takes the time of the value that it removes.
        let timed = [ticker, before].into_iter().find(|it| *it != Ticker::default())?;
        self.last = ticker.last;
        Some(InputChange {
            cause: ChangeCause::Snapshot,
            sides: Some(ticker.sides),
            last: Some(ticker.last.0),
            ..self.change_at(timed.ts.max(timed.last.1))
        })
    }

    fn update(&mut self, ticker: Ticker) -> Option<InputChange> {
        let before = std::mem::replace(&mut self.ticker, ticker);
        let is_last_new = ticker.last != before.last;
        let is_of_last_only = ticker.sides == before.sides && (is_last_new || ticker.sides == Sides::default());
        let is_traded = ticker.last.1.is_some();
        if is_of_last_only && is_traded && ticker.ts == before.ts {
            return None;
        }

        let sides = (self.is_live || !is_of_last_only).then_some(ticker.sides);
        let last = (!is_traded && (is_last_new || is_of_last_only)).then_some(ticker.last.0);
        if last.is_some() {
            self.last = ticker.last;
        }
        Some(InputChange { sides, last, ..self.change_at(ticker.ts) })
    }

    /// Takes a batch of `count` trades that ends at `stamp`. `prices` has those that can set the last price.
    pub fn trades(
        &mut self,
        stamp: Stamp,
        count: u64,
        prices: &[(LastTrade, i64)],
        accepted_us: i64,
    ) -> Vec<InputChange> {
        self.missed += advance(&mut self.trades_position, stamp, count);
        let mut changes = Vec::new();
        for &(trade, ts) in prices {
            // A trade that is older than an earlier one never became the last price.
            if Some(ts) >= self.last.1 {
                self.last = (Some(trade), Some(ts));
                self.has_differed = false;
                changes.push(InputChange { last: Some(Some(trade)), accepted_us, ..self.change_at(Some(ts)) });
            }
        }
        changes
    }

    /// Returns the ticker's last price if it has differed from that of the trades for two calls in a row. Call it
    /// periodically.
    pub fn reconcile(&mut self) -> Option<InputChange> {
        let differs = self.last != self.ticker.last;
        let has_differed = std::mem::replace(&mut self.has_differed, differs);
        (differs && has_differed).then(|| {
            let ts = self.last.1.max(self.ticker.last.1);
            self.last = self.ticker.last;
            self.has_differed = false;
            InputChange { last: Some(self.last.0), ..self.change_at(ts) }
        })
    }

    /// Whether clients see the symbol as stale.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        !self.is_live
    }

    /// The number of updates and trades that have not reached this node since the last call.
    pub fn take_missed(&mut self) -> u64 {
        std::mem::take(&mut self.missed)
    }

    fn change_at(&self, ts: Option<i64>) -> InputChange {
        let seq = self.position.map_or(0, |at| at.seq);
        InputChange { ts, accepted_us: self.accepted_us, seq, source: self.ticker.source, ..InputChange::default() }
    }
}

/// Moves a position to the last of `count` messages. Returns the size of the gap before them.
fn advance(position: &mut Option<Stamp>, stamp: Stamp, count: u64) -> u64 {
    let before = position.replace(stamp).filter(|at| at.epoch == stamp.epoch);
    before.map_or(0, |at| stamp.seq.saturating_sub(at.seq.saturating_add(count)))
}
