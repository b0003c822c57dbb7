//! The markets that a table of instruments gives to its symbols.

use tickwire_quotes::Symbol;

use super::{Calendar, UnknownMarket, file::ALL_SYMBOLS};

impl Calendar {
    /// Lets the markets of instruments override the patterns of [`Calendar::with_markets`]. `markets` has each name that
    /// the instruments use, with its first line.
    ///
    /// # Errors
    /// A market for which the calendar has no entry, after its line.
    pub fn list_instruments<'a>(
        &mut self,
        markets: impl Iterator<Item = (&'a str, usize)>,
        instruments: impl Iterator<Item = (&'a Symbol, &'a str)>,
    ) -> Result<(), (usize, UnknownMarket)> {
        let mut entries = std::collections::HashMap::new();
        for (market, line) in markets {
            let wanted = market.strip_suffix(ALL_SYMBOLS).unwrap_or(market);
            let names = self.entries.keys().map(String::as_str).chain(self.markets());
            let entry =
                names.filter(|name| name.eq_ignore_ascii_case(wanted)).min_by_key(|name| (*name != wanted, *name));
            entries.insert(market, entry.ok_or_else(|| (line, UnknownMarket(wanted.to_owned())))?);
        }
        let listed = instruments.filter_map(|(symbol, market)| {
            let entry = *entries.get(market)?;
            // A new instrument needs no restart if a pattern gives it the same market.
            (self.market_of(symbol.as_str()) != Some(entry)).then(|| (symbol.clone(), entry.into()))
        });
        self.listed = listed.collect();
        Ok(())
    }

    /// Whether all instruments have the same markets in two calendars.
    #[must_use]
    pub fn lists_same_markets(&self, other: &Self) -> bool {
        self.listed == other.listed
    }

    /// Gives delayed copies the hours of their originals.
    pub fn share_hours_with_copies(&mut self) {
        self.has_copies = true;
    }
}
