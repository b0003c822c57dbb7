//! The conditions of trades in the files of shares of QuantConnect Lean.

use crate::{Auction, Rejection, TradeEffect, TradeTerms, parse_whole, rejection::excerpt};

const OPENING_PRINT: u64 = 0x40;
const CLOSING_PRINT: u64 = 0x80;
/// An exchange announces its official close or open. The row repeats a trade, or has none behind it.
const NOTICES: u64 = 0x100_0000 | 0x400_0000;

/// The last two cells of a row.
pub(super) struct Conditions<'a> {
    pub(super) flags: &'a [u8],
    pub(super) suspicious: &'a [u8],
}

impl Conditions<'_> {
    /// Sets the auction and the effect of a trade.
    pub(super) fn apply(&self, terms: &mut TradeTerms) -> Result<(), Rejection> {
        let flags = self.flags().ok_or_else(|| {
            let seen = excerpt(self.flags);
            Rejection::invalid_trade(format!(
                "the conditions are {seen:?}, expected hexadecimal flags such as 20000020"
            ))
        })?;
        if flags & CLOSING_PRINT != 0 {
            terms.auction = Some(Auction::Close);
        } else if flags & OPENING_PRINT != 0 {
            terms.auction = Some(Auction::Open);
        } else if flags & NOTICES != 0 {
            terms.effect = Some(TradeEffect::None);
        } else if parse_whole(self.suspicious) == Some(1) || self.suspicious.eq_ignore_ascii_case(b"true") {
            // Lean's own bars take the size of such a trade, and not its price.
            terms.effect = Some(TradeEffect::Volume);
        }
        Ok(())
    }

    fn flags(&self) -> Option<u64> {
        if super::numbers::is_missing(self.flags) {
            return Some(0);
        }
        let hexadecimal = |text: &str| u64::from_str_radix(text, 16).ok();
        // Spreadsheets take flags without letters for numbers, and write `80.0`.
        let as_number = || super::numbers::value(self.flags).filter(|number| number.is_whole());
        hexadecimal(std::str::from_utf8(self.flags).ok()?).or_else(|| hexadecimal(&as_number()?.times(1).to_string()))
    }
}
