//! Fields that a record has under another name than their own.
//!
//! Unknown keys are ignored. But if a record lacks a field that decides its meaning, and such a key evidently holds that
//! field, then ignoring it would change a price or a volume in a way that the publisher did not intend. The record is
//! refused instead. Most of the other names are those that tables have for their columns.

use std::ops::Range;

use super::trade::is_absent;
use crate::{Decimal, Field, Quote, Rejection, TradeAction, TradeTerms, timestamp::parse_quote_ts};

const BID: &str = "the bid is under another key than bid, so it would be lost; rename that key";
const ASK: &str = "the ask is under another key than ask, so it would be lost; rename that key";
const LAST: &str = "the last price is under another key than last, so it would be lost; rename that key";
const SIZE: &str = "a trade needs its size in last_size, not in a key such as size, qty or volume";
const TRADE_ID: &str = "a trade needs its id in trade, not in a key such as trade_id; for a quote, set trade to false";
const TIME: &str = "a trade needs its time in ts, as a Unix timestamp or with a date and a time zone";
const ACTION: &str = "a cancellation or a correction needs the id in trade, and cancel or correct in action";
const EFFECT: &str = "a trade that sets no price needs its id in trade, and volume or none in effect";
const HALT: &str = "a halt needs halted in status, and its end needs trading";

/// The years 1973 to 2099. Other numbers are counters, ids or times of day.
const UNIX_US: Range<i64> = 100_000_000_000_000..4_102_444_800_000_000;

/// A shorter value of the key `t` can be the id of a trade.
const SHORT_TIME_BYTES_MIN: usize = 13;

/// The keys that can say what happens to a trade or a market, without underscores and capital letters.
const EVENT_KEYS: [&str; 13] = [
    "action",
    "tradeaction",
    "type",
    "tradetype",
    "msgtype",
    "event",
    "eventtype",
    "kind",
    "status",
    "tradestatus",
    "tradingstatus",
    "securitystatus",
    "marketstatus",
];

/// The values of those keys, which are also the names of flags.
const CHANGE_WORDS: [&str; 16] = [
    "cancel",
    "canceled",
    "cancelled",
    "cancellation",
    "bust",
    "busted",
    "break",
    "tradebreak",
    "broken",
    "delete",
    "deleted",
    "remove",
    "removed",
    "correct",
    "corrected",
    "correction",
];
const HALT_WORDS: [&str; 6] = ["halt", "halted", "tradinghalt", "tradinghalted", "suspend", "suspended"];

const TRUE: [&str; 4] = ["true", "yes", "y", "1"];

/// What a key can hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Meant {
    Price(Field),
    /// A price under a name that also has other uses, such as `a` for the id of an aggregated trade.
    PossiblePrice(Field),
    Size,
    /// The size of a trade under a name that also has other uses, such as the volume of the day.
    PossibleSize,
    TradeId,
    Time(TimeKey),
    /// The key `t` or `T`: a time, an id, or the type of one of Alpaca's messages.
    LetterT,
    /// A word for what happens.
    Event,
    /// A flag or a code. These values cancel or correct a trade.
    Change(&'static [&'static str]),
    HaltFlag,
    Effect,
}

/// What the name of a time says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimeKey {
    /// Of several times, the one with the lowest rank counts.
    pub(crate) rank: u8,
    /// Whether it is the time of the last trade, which is not that of a quote.
    pub(crate) is_of_trade: bool,
}

impl Meant {
    /// The meaning of a name that can say that prices are not new and live. It has only lower-case letters.
    pub(crate) fn of_change(name: &[u8]) -> Option<Self> {
        let flag = name.strip_prefix(b"is").unwrap_or(name);
        match flag {
            b"effect" => Some(Self::Effect),
            // The consolidated tape gives the code 1 to valid trades.
            b"correction" => Some(Self::Change(&["true", "yes", "y", "7", "8", "10", "11", "12"])),
            // These two are fields of FIX.
            b"exectype" => Some(Self::Change(&["G", "H"])),
            b"mdupdateaction" => Some(Self::Change(&["2"])),
            _ if is_one_of(name, &EVENT_KEYS) => Some(Self::Event),
            _ if is_one_of(flag, &CHANGE_WORDS) => Some(Self::Change(&TRUE)),
            _ => is_one_of(flag, &HALT_WORDS).then_some(Self::HaltFlag),
        }
    }

    /// The same for the short names that venues have in JSON, and that tables do not know.
    pub(crate) fn of_short(name: &[u8]) -> Option<Self> {
        match name {
            b"b" | b"bp" | b"buy" => Some(Self::PossiblePrice(Field::Bid)),
            b"a" | b"ap" | b"sell" => Some(Self::PossiblePrice(Field::Ask)),
            b"p" => Some(Self::PossiblePrice(Field::Last)),
            b"q" | b"s" | b"v" | b"shares" | b"lastshares" => Some(Self::PossibleSize),
            b"t" => Some(Self::LetterT),
            _ => None,
        }
    }

    /// The fields that take such a value. Whoever has chosen the key of one price has chosen which prices to read.
    pub(crate) const fn fields(self) -> &'static [&'static str] {
        match self {
            Self::Price(_) | Self::PossiblePrice(_) => &["bid", "ask", "last"],
            Self::Size | Self::PossibleSize => &["last_size"],
            Self::TradeId => &["trade"],
            Self::Time(_) | Self::LetterT => &["ts"],
            Self::Event => &["action", "status"],
            Self::Change(_) => &["action"],
            Self::HaltFlag => &["status"],
            Self::Effect => &["effect"],
        }
    }
}

/// How certain it is that a record has a number under another name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    #[default]
    None,
    Possible,
    Clear,
}

/// The fields for which a record has a value that is not read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Misnamed<'a> {
    bid: Evidence,
    ask: Evidence,
    last: Evidence,
    size: Evidence,
    pub(super) has_trade_id: bool,
    /// Whether the record says that it cancels or corrects a trade.
    has_change: bool,
    /// Whether it says that its price does not count.
    has_effect: bool,
    has_halt: bool,
    time: Option<(TimeKey, &'a [u8])>,
}

impl<'a> Misnamed<'a> {
    /// Notes the value of a key.
    pub(crate) fn note(&mut self, meant: Meant, value: &'a [u8]) {
        let key = match meant {
            Meant::Time(key) if !is_absent(value) => key,
            Meant::LetterT if value.len() >= SHORT_TIME_BYTES_MIN && unix_us(value).is_some() => {
                TimeKey { rank: u8::MAX, is_of_trade: false }
            }
            _ => return self.note_value(meant, value),
        };

        if self.time.is_none_or(|(best, _)| key.rank < best.rank) {
            self.time = Some((key, value));
        }
    }

    /// The same for anything but a time.
    pub(crate) fn note_value(&mut self, meant: Meant, value: &[u8]) {
        match meant {
            Meant::Price(field) => self.note_number(field, Evidence::Clear, value),
            Meant::PossiblePrice(field) => self.note_number(field, Evidence::Possible, value),
            Meant::Size => self.note_number(Field::LastSize, Evidence::Clear, value),
            Meant::PossibleSize => self.note_number(Field::LastSize, Evidence::Possible, value),
            Meant::TradeId => self.has_trade_id |= !is_absent(value) && !is_one_of(value, &["false", "0"]),
            Meant::Time(_) => {}
            Meant::LetterT => self.has_change |= matches!(value, b"x" | b"c"),
            Meant::Event => {
                self.has_change |= is_one_of(value, &CHANGE_WORDS);
                self.has_halt |= is_one_of(value, &HALT_WORDS);
            }
            Meant::Change(values) => self.has_change |= is_one_of(value, values),
            Meant::HaltFlag => self.has_halt |= is_one_of(value, &TRUE),
            Meant::Effect => self.has_effect |= is_one_of(value, &["volume", "none"]),
        }
    }

    fn note_number(&mut self, field: Field, evidence: Evidence, value: &[u8]) {
        let known = match field {
            Field::Bid => &mut self.bid,
            Field::Ask => &mut self.ask,
            Field::Last => &mut self.last,
            Field::LastSize => &mut self.size,
            Field::BidSize | Field::AskSize => return,
        };
        if Decimal::parse_signed(value).is_ok_and(|number| !number.is_zero()) {
            *known = evidence.max(*known);
        }
    }

    pub(super) fn has_size(self) -> bool {
        self.size == Evidence::Clear
    }

    /// The prices that a refused record has under other names. Doubtful ones count if it `lacks_own_prices`.
    pub(super) fn prices(self, lacks_own_prices: bool) -> impl Iterator<Item = Field> {
        let is_certain = |evidence| evidence == Evidence::Clear;
        let is_likely = |evidence| evidence == Evidence::Possible && lacks_own_prices;

        let has_sides = is_certain(self.bid.max(self.ask)) || is_likely(self.bid.min(self.ask));
        let has_last = is_certain(self.last) || (is_likely(self.last) && !has_sides);
        has_sides.then_some(Field::Bid).into_iter().chain(has_last.then_some(Field::Last))
    }

    /// Whether the record says that its `last` is not the newest price.
    pub(super) fn denies_last(self) -> bool {
        self.has_change || self.has_effect
    }

    /// The time of a record without `ts`. It is read, because a record that has just been made is right without it too.
    /// If it is incomplete, the arrival can stand in for it, except in a trade, which would stay in the wrong bars.
    pub(super) fn time(self, is_trade: bool) -> Result<Option<i64>, Rejection> {
        match self.time {
            Some((_, text)) if is_trade => unix_us(text).map(Some).ok_or(Rejection::MissingField(TIME)),
            Some((key, text)) if !key.is_of_trade => Ok(unix_us(text)),
            _ => Ok(None),
        }
    }

    pub(super) fn time_text(self) -> &'a [u8] {
        self.time.map_or(&[], |(_, text)| text)
    }

    /// Refuses a record that would have another meaning with these fields.
    pub(super) fn check(self, record: Quote) -> Result<Quote, Rejection> {
        if !record.is_quote_or_trade() {
            return Ok(record);
        }

        if let Some(sides) = record.sides() {
            refuse_if(self.bid != Evidence::None && sides.bid.is_none(), BID)?;
            refuse_if(self.ask != Evidence::None && sides.ask.is_none(), ASK)?;
        } else if record.trade().is_none() {
            refuse_if(self.bid == Evidence::Clear, BID)?;
            refuse_if(self.ask == Evidence::Clear, ASK)?;
        }

        if let Some(last) = record.last() {
            self.check_last(record.trade())?;
            match record.trade() {
                Some(_) => refuse_if(last.size.is_none() && self.size != Evidence::None, SIZE)?,
                // Beside bid and ask, the id is that of the latest trade.
                None => refuse_if(self.has_trade_id && record.sides().is_none(), TRADE_ID)?,
            }
        } else {
            refuse_if(self.last == Evidence::Clear && record.trade().is_none(), LAST)?;
        }

        self.check_halt(record.trading_status().is_some())?;
        Ok(record)
    }

    /// The part of [`check`](Self::check) that asks whether `last` is meant as the record is read.
    pub(crate) fn check_last(self, trade: Option<TradeTerms>) -> Result<(), Rejection> {
        refuse_if(self.has_change && trade.is_none_or(|terms| terms.action == TradeAction::New), ACTION)?;
        refuse_if(self.has_effect && trade.is_none_or(|terms| terms.effect.is_none()), EFFECT)
    }

    /// The part that keeps the prices of a halted market from being live.
    pub(crate) fn check_halt(self, has_trading_status: bool) -> Result<(), Rejection> {
        refuse_if(self.has_halt && !has_trading_status, HALT)
    }
}

fn unix_us(text: &[u8]) -> Option<i64> {
    parse_quote_ts(text).ok().filter(|ts| UNIX_US.contains(ts))
}

fn refuse_if(holds: bool, problem: &'static str) -> Result<(), Rejection> {
    if holds { Err(Rejection::MissingField(problem)) } else { Ok(()) }
}

fn is_one_of(text: &[u8], words: &[&str]) -> bool {
    words.iter().any(|word| text.eq_ignore_ascii_case(word.as_bytes()))
}

#[cfg(test)]
mod tests;
