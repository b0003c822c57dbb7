//! Rejects zero and negative prices, except for the symbols in `market.signed`.

use tickwire_quotes::{BatchParts, Indexed, PriceRange};

use super::Market;
use crate::Rejected;

impl Market {
    /// Moves the records with such a price to the rejected ones of their batch.
    #[inline]
    pub(super) fn reject_signs(&self, batch: &mut BatchParts) {
        if batch.quotes.iter().any(|record| record.quote.has_sign()) {
            self.check_signed_records(batch);
        }
    }

    #[inline(never)]
    fn check_signed_records(&self, batch: &mut BatchParts) {
        let BatchParts { quotes, rejected, notices, .. } = batch;
        let signed = self.field_names().signed();

        quotes.retain(|Indexed { index, quote }| {
            if !quote.has_sign() || signed.range_of(quote.symbol().as_str()) == PriceRange::Signed {
                return true;
            }

            rejected.push(Rejected { index: *index, rejection: PriceRange::refusal(quote.symbol()) });
            notices.extend(quote.refusal().map(|quote| Indexed { index: *index, quote }));
            false
        });
    }
}
