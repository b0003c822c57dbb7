//! The fields that make a record a trade. All formats spell them in the same ways.

use smol_str::SmolStr;

use super::misnamed::{Meant, Misnamed};
use crate::{
    Auction, Quote, QuoteFields, Rejection, TradeAction, TradeEffect, TradeSide, TradeTerms, rejection::excerpt,
};

/// The texts of `trade`, `side`, `effect`, `action` and `auction`. An absent field is empty.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TradeTexts<'a> {
    pub(crate) trade: &'a [u8],
    pub(crate) side: &'a [u8],
    pub(crate) effect: &'a [u8],
    pub(crate) action: &'a [u8],
    pub(crate) auction: &'a [u8],
}

/// The fields of a trade other than price, size and time.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TradeFields {
    /// The venue's id.
    pub id: Option<SmolStr>,
    /// Side, effect and action.
    pub terms: TradeTerms,
}

impl TradeTexts<'_> {
    /// `None` if the record is not a trade. The other texts are not checked then, because publishers of quotes may use these names for other things.
    pub(crate) fn parse(&self) -> Result<Option<TradeFields>, Rejection> {
        if is_absent(self.trade) || self.trade.eq_ignore_ascii_case(b"false") {
            return Ok(None);
        }
        let id = if self.trade.eq_ignore_ascii_case(b"true") { None } else { Some(id(self.trade)?) };
        Ok(Some(TradeFields { id, terms: self.terms()? }))
    }

    /// Side, effect and action.
    #[inline]
    pub(crate) fn terms(&self) -> Result<TradeTerms, Rejection> {
        Ok(TradeTerms {
            side: side(self.side)?,
            effect: present(self.effect).map(TradeEffect::parse).transpose()?,
            action: present(self.action).map(TradeAction::parse).transpose()?.unwrap_or_default(),
            follows_gap: false,
            auction: if self.auction.is_empty() { None } else { auction(self.auction)? },
        })
    }

    /// Validates a record, which is a trade or a quote.
    pub(crate) fn record(&self, fields: QuoteFields) -> Result<Quote, Rejection> {
        match self.parse()? {
            Some(trade) => Quote::new_trade(fields, trade.id, trade.terms),
            None => self.misnamed().check(Quote::new(fields)?),
        }
    }

    /// What `effect` and `action` say, for a record that may lack `trade`.
    pub(crate) fn misnamed(&self) -> Misnamed<'static> {
        let mut misnamed = Misnamed::default();
        misnamed.note_value(Meant::Effect, self.effect);
        misnamed.note_value(Meant::Event, self.action);
        misnamed
    }

    /// As [`parse`](Self::parse) for a refused record, without the fields that do not decide whether it sets a price.
    pub(crate) fn parse_refused(&self) -> Result<Option<TradeFields>, Rejection> {
        let texts = Self { side: &[], auction: &[], ..*self };
        texts.parse().or_else(|_| Self { trade: b"true", ..texts }.parse())
    }
}

/// Parses the id of a trade. `7.0` is 7, because pandas and spreadsheets write whole numbers like this.
pub(crate) fn id(text: &[u8]) -> Result<SmolStr, Rejection> {
    let digits = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let id = match text.split_at(digits) {
        (_, []) | ([], _) => text,
        (whole, [b'.' | b',', zeros @ ..]) if zeros.iter().all(|byte| *byte == b'0') => whole,
        ([_], rest) if has_exponent(rest) => {
            let seen = excerpt(text);
            return Err(Rejection::invalid_trade(format!("trade {seen} may have lost digits; write the id as text")));
        }
        _ => text,
    };
    std::str::from_utf8(id).map(SmolStr::new).map_err(|_| Rejection::invalid_trade("trade is not UTF-8"))
}

/// Whether the text after a first digit is like `.71E+09`. Many trades have the same id after such rounding. Hexadecimal ids have no `+`.
fn has_exponent(rest: &[u8]) -> bool {
    rest.contains(&b'+') && rest.iter().all(|byte| byte.is_ascii_digit() || b".,eE+".contains(byte))
}

/// Parses the side that started a trade. `bid` and `ask` are refused, because venues use each of them for both sides.
pub(crate) fn side(text: &[u8]) -> Result<Option<TradeSide>, Rejection> {
    let is = |words: &[&[u8]]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
    match text {
        [] => Ok(None),
        b"buy" => Ok(Some(TradeSide::Buy)),
        b"sell" => Ok(Some(TradeSide::Sell)),
        _ if is(&[b"buy", b"b", b"buyer", b"bought"]) => Ok(Some(TradeSide::Buy)),
        _ if is(&[b"sell", b"s", b"seller", b"sold"]) => Ok(Some(TradeSide::Sell)),
        _ if is_absent(text) || is(&[b"unknown", b"none", b"n"]) => Ok(None),
        _ => TradeSide::parse(text).map(Some),
    }
}

/// Parses the mark of an auction.
#[cold]
fn auction(text: &[u8]) -> Result<Option<Auction>, Rejection> {
    let is = |words: &[&[u8]]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
    match text {
        _ if is(&[b"opening"]) => Ok(Some(Auction::Open)),
        _ if is(&[b"closing"]) => Ok(Some(Auction::Close)),
        _ if is_absent(text) || is(&[b"none", b"false", b"0"]) => Ok(None),
        _ => Auction::parse(text).map(Some),
    }
}

#[inline]
fn present(text: &[u8]) -> Option<&[u8]> {
    (!is_absent(text)).then_some(text)
}

/// Whether a program has written this text because there is no value.
pub(crate) fn is_absent(text: &[u8]) -> bool {
    match text {
        [] | b"-" | b"\\N" => true,
        [b'n' | b'N', ..] => [&b"nan"[..], b"null", b"na", b"n/a"].iter().any(|word| text.eq_ignore_ascii_case(word)),
        _ => false,
    }
}

#[cfg(test)]
mod tests;
