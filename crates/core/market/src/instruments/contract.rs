//! The terms of futures and options, in the spellings of exchanges and vendors.

use std::cmp::Ordering;

use serde::Serialize;
use smol_str::SmolStr;

use super::{Expiry, as_optional_text, as_text, positive_number};
use crate::Decimal;

/// No listed option has such a strike. Feeds that count billionths do.
const STRIKE_TOO_LARGE: f64 = 1e9;

/// What is known about a derivative.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Contract {
    /// Any name by which its chain is found. It need not be a symbol with quotes.
    #[serde(skip_serializing_if = "str::is_empty", serialize_with = "as_text")]
    pub underlying: SmolStr,
    /// The last day on which it is listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiry: Option<Expiry>,
    /// That of an option on a spread can be zero or negative.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_optional_text")]
    pub strike: Option<Decimal>,
    /// Only options have one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub right: Option<Right>,
    /// The units of the underlying in one contract. It is only for display.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_optional_text")]
    pub multiplier: Option<Decimal>,
}

/// What an option entitles its holder to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Right {
    /// To buy.
    Call,
    /// To sell.
    Put,
}

impl Contract {
    /// The order of a chain: by expiry, then by strike, with calls before puts. Futures precede their options.
    #[must_use]
    pub fn chain_order(&self, other: &Self) -> Ordering {
        let key = |it: &Self| (it.expiry, it.strike, it.right);
        key(self).cmp(&key(other))
    }
}

impl Right {
    /// Indian exchanges add the style of exercise: `CE` is a European call.
    pub(super) fn named(text: &str) -> Option<Self> {
        match text.to_ascii_lowercase().as_str() {
            "c" | "call" | "call option" | "calls" | "ce" | "ca" => Some(Self::Call),
            "p" | "put" | "put option" | "puts" | "pe" | "pa" => Some(Self::Put),
            _ => None,
        }
    }

    /// The codes of China's futures exchanges. Other lists number the rights differently.
    pub(super) fn numbered(text: &str) -> Option<Self> {
        match text {
            "1" => Some(Self::Call),
            "2" => Some(Self::Put),
            _ => Self::named(text),
        }
    }

    /// Lists of futures and options have these for the futures.
    pub(super) fn is_placeholder(text: &str) -> bool {
        matches!(text.to_ascii_lowercase().as_str(), "xx" | "f" | "fut" | "future" | "futures" | "?" | "0")
    }
}

/// Reads a strike, which may have a sign or a dollar sign.
pub(super) fn strike(text: &str, delimiter: u8) -> Option<Decimal> {
    let unsigned = text.strip_prefix(['-', '\u{2212}']);
    let digits = unsigned.unwrap_or(text).trim_start_matches('$');
    let magnitude = if is_zero(digits) { Decimal::ZERO } else { amount(digits, delimiter)? };
    (magnitude.to_f64() < STRIKE_TOO_LARGE).then(|| if unsigned.is_some() { magnitude.negated() } else { magnitude })
}

/// Reads a number above zero, whose thousands may be separated if it has a fraction.
pub(super) fn amount(text: &str, delimiter: u8) -> Option<Decimal> {
    match (text.find(','), text.split_once('.')) {
        (Some(comma), Some((whole, _))) => {
            positive_number(&text.replace(if comma < whole.len() { ',' } else { '.' }, ""))
        }
        // Spreadsheets that use semicolons write 24000 as `24.000`.
        (None, Some((whole, fraction))) if delimiter == b';' && fraction.len() == 3 && whole.len() <= 3 => {
            positive_number(&text.replace('.', ","))
        }
        _ => positive_number(text),
    }
}

/// Binary feeds write the largest number of a type where they have no strike.
pub(super) fn is_no_strike(text: &str) -> bool {
    text.parse::<f64>().is_ok_and(|number| number > 9e18)
}

pub(super) fn is_no_multiplier(text: &str) -> bool {
    is_zero(text) || matches!(text, "-1" | "2147483647")
}

fn is_zero(text: &str) -> bool {
    text.replace(',', ".").parse().is_ok_and(Decimal::is_zero)
}
