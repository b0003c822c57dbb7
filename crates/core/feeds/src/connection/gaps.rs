//! Passes the mark of a gap to the next trade if the market may have rejected the trade that had it.

use std::collections::HashSet;

use tickwire_quotes::{Quote, Symbol, TradeAction};

#[derive(Default)]
pub(super) struct GapMarks {
    /// The symbols whose next trade gets a mark.
    owed: HashSet<Symbol>,
    /// The symbols with a mark in the current offer.
    offered: HashSet<Symbol>,
}

impl GapMarks {
    /// Adds the owed marks. Returns how many records can be offered before a trade must know whether a mark has arrived.
    pub(super) fn prepare(&mut self, quotes: &mut [Quote]) -> usize {
        for (index, quote) in quotes.iter_mut().enumerate() {
            let Some(terms) = quote.trade().filter(|terms| terms.action == TradeAction::New) else { continue };
            if self.owed.remove(quote.symbol()) || terms.follows_gap {
                quote.mark_gap();
                self.offered.insert(quote.symbol().clone());
            } else if self.offered.contains(quote.symbol()) {
                return index;
            }
        }
        quotes.len()
    }

    /// A sink does not say which records it has rejected.
    pub(super) fn note_result(&mut self, has_rejections: bool) {
        self.owed.extend(self.offered.drain().filter(|_| has_rejections));
    }
}
