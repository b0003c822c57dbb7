//! Fields that a record has under another name than their own.
//!
//! Unknown keys are ignored. But if a record lacks a field that decides its meaning, and such a key evidently holds that
//! field, then ignoring it would change a price or a volume in a way that the publisher did not intend. The record is
//! refused instead. The other names are those that tables have for their columns.

use super::trade::is_absent;
use crate::{Decimal, Quote, Rejection, TradeAction, TradeTerms, timestamp::parse_quote_ts};

const BID: &str = "the bid is under another key than bid, so the quote would clear it; rename that key";
const ASK: &str = "the ask is under another key than ask, so the quote would clear it; rename that key";
const SIZE: &str = "a trade needs its size in last_size, not in a key such as size, qty or volume";
const TRADE_ID: &str = "a trade needs its id in trade, not in a key such as trade_id; for a quote, set trade to false";
const TIME: &str = "a trade needs its time in ts, as a Unix timestamp or with a date and a time zone";
const ACTION: &str = "a cancellation or a correction needs the id in trade, and cancel or correct in action";
const EFFECT: &str = "a trade that sets no price needs its id in trade, and volume or none in effect";

/// Smaller times are counters or times of day.
const UNIX_US_MIN: i64 = 100_000_000_000_000;

/// The keys that can say what happens to a trade, without underscores and capital letters.
const ACTION_KEYS: [&str; 10] =
    ["action", "tradeaction", "type", "tradetype", "msgtype", "event", "eventtype", "kind", "status", "tradestatus"];

/// The words for a trade that is changed, as values of those keys or as the names of flags.
const CANCEL_WORDS: [&str; 6] = ["cancel", "canceled", "cancelled", "cancellation", "bust", "busted"];
const CORRECT_WORDS: [&str; 3] = ["correct", "corrected", "correction"];

/// What a key can hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Meant {
    Bid,
    Ask,
    Size,
    /// The size of a trade, or the volume of the day.
    Volume,
    TradeId,
    /// Of several times, the one with the lowest rank counts.
    Time {
        rank: u8,
    },
    Action,
    /// A flag such as `is_cancelled`.
    CancelFlag,
    /// A flag such as `is_correction`. With a number, it is the consolidated tape's code, which valid trades have too.
    CorrectFlag,
    Effect,
}

impl Meant {
    /// The meaning of a name that can say that a price is not that of a new trade. It has only lower-case letters.
    pub(crate) fn of_change(name: &[u8]) -> Option<Self> {
        let flag = name.strip_prefix(b"is").unwrap_or(name);
        match name {
            b"effect" => Some(Self::Effect),
            _ if is_one_of(name, &ACTION_KEYS) => Some(Self::Action),
            _ if is_one_of(flag, &CANCEL_WORDS) => Some(Self::CancelFlag),
            _ => is_one_of(flag, &CORRECT_WORDS).then_some(Self::CorrectFlag),
        }
    }

    /// The field that takes such a value.
    pub(crate) const fn field(self) -> &'static str {
        match self {
            Self::Bid => "bid",
            Self::Ask => "ask",
            Self::Size | Self::Volume => "last_size",
            Self::TradeId => "trade",
            Self::Time { .. } => "ts",
            Self::Action | Self::CancelFlag | Self::CorrectFlag => "action",
            Self::Effect => "effect",
        }
    }
}

/// The fields for which a record has a value that is not read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Misnamed<'a> {
    has_bid: bool,
    has_ask: bool,
    pub(super) has_size: bool,
    has_volume: bool,
    pub(super) has_trade_id: bool,
    /// Whether the record says that it cancels or corrects a trade.
    has_change: bool,
    /// Whether it says that its price does not count.
    has_effect: bool,
    /// The rank and the text of the best time.
    time: Option<(u8, &'a [u8])>,
}

impl<'a> Misnamed<'a> {
    /// Notes the value of a key.
    pub(crate) fn note(&mut self, meant: Meant, value: &'a [u8]) {
        match meant {
            Meant::Time { rank } if !is_absent(value) && self.time.is_none_or(|(best, _)| rank < best) => {
                self.time = Some((rank, value));
            }
            _ => self.note_value(meant, value),
        }
    }

    /// The same for anything but a time.
    pub(crate) fn note_value(&mut self, meant: Meant, value: &[u8]) {
        let is_number = || Decimal::parse_signed(value).is_ok_and(|number| !number.is_zero());
        match meant {
            Meant::Bid => self.has_bid |= is_number(),
            Meant::Ask => self.has_ask |= is_number(),
            Meant::Size => self.has_size |= is_number(),
            Meant::Volume => self.has_volume |= is_number(),
            Meant::TradeId => self.has_trade_id |= !is_absent(value) && !is_one_of(value, &["false", "0"]),
            Meant::Action => self.has_change |= is_one_of(value, &CANCEL_WORDS) || is_one_of(value, &CORRECT_WORDS),
            Meant::CancelFlag => self.has_change |= is_one_of(value, &["true", "yes", "y", "1"]),
            Meant::CorrectFlag => self.has_change |= is_one_of(value, &["true", "yes", "y"]),
            Meant::Effect => self.has_effect |= is_one_of(value, &["volume", "none"]),
            Meant::Time { .. } => {}
        }
    }

    /// Whether the record says that its `last` is not the newest price.
    pub(super) fn denies_last(self) -> bool {
        self.has_change || self.has_effect
    }

    /// The time of a trade without `ts`. It is read, because a trade that has just happened is right without it too.
    pub(super) fn trade_time(self) -> Result<Option<i64>, Rejection> {
        let parse = |text| parse_quote_ts(text).ok().filter(|ts| *ts >= UNIX_US_MIN);
        self.time.map(|(_, text)| parse(text).ok_or(Rejection::MissingField(TIME))).transpose()
    }

    /// Refuses a record that would have another meaning with these fields.
    pub(super) fn check(self, record: Quote) -> Result<Quote, Rejection> {
        if let Some(sides) = record.sides() {
            refuse_if(self.has_bid && sides.bid.is_none(), BID)?;
            refuse_if(self.has_ask && sides.ask.is_none(), ASK)?;
        }

        if let Some(last) = record.last() {
            self.check_last(record.trade(), record.sides().is_some())?;
            refuse_if(record.trade().is_some() && last.size.is_none() && (self.has_size || self.has_volume), SIZE)?;
        }
        Ok(record)
    }

    /// The part of [`check`](Self::check) that asks whether `last` is meant as the record is read.
    pub(crate) fn check_last(self, trade: Option<TradeTerms>, has_sides: bool) -> Result<(), Rejection> {
        if let Some(terms) = trade {
            refuse_if(self.has_change && terms.action == TradeAction::New, ACTION)?;
            return refuse_if(self.has_effect && terms.effect.is_none(), EFFECT);
        }

        // Beside bid and ask, an action can be that of an order, and an id can be that of the latest trade.
        let is_about_trade = !has_sides || self.has_trade_id;
        refuse_if(self.has_change && is_about_trade, ACTION)?;
        refuse_if(self.has_effect && is_about_trade, EFFECT)?;
        refuse_if(self.has_trade_id && !has_sides, TRADE_ID)
    }
}

fn refuse_if(holds: bool, problem: &'static str) -> Result<(), Rejection> {
    if holds { Err(Rejection::MissingField(problem)) } else { Ok(()) }
}

fn is_one_of(text: &[u8], words: &[&str]) -> bool {
    words.iter().any(|word| text.eq_ignore_ascii_case(word.as_bytes()))
}

#[cfg(test)]
mod tests;
