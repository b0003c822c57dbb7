//! Notices about refused records. The market has moved on, so the value that such a record should have replaced is no longer live.

use smol_str::SmolStr;

use super::{
    misnamed::Misnamed,
    trade::{TradeFields, is_absent},
};
use crate::{
    Decimal, Field, PublisherMark, Quote, QuoteFields, Rejection, Symbol,
    book::record::{BookFields, BookKind, BookRecord},
    recency::Notice,
};

/// The notice about a quote or a new trade of a venue that was refused for one of its values. `prices` has its texts.
#[must_use]
pub fn refusal_notice<'a>(
    symbol: Symbol,
    ts: Option<i64>,
    prices: impl IntoIterator<Item = (Field, &'a [u8])>,
    rejection: &Rejection,
) -> Option<Quote> {
    let refused = refused_field(rejection);
    if refused.is_none() && !matches!(rejection.code(), "invalid_field" | "invalid_trade") {
        return None;
    }
    price_notice(QuoteFields { ts, ..QuoteFields::new(symbol) }, prices, None, Misnamed::default(), refused)
}

/// The number for which a record was refused.
pub(crate) fn refused_field(rejection: &Rejection) -> Option<Field> {
    match rejection {
        Rejection::InvalidNumber { field, .. } | Rejection::ZeroPrice { field } => Some(*field),
        // A trade at the price of zero.
        _ => (rejection.code() == "invalid_price").then_some(Field::Last),
    }
}

/// `numbers` has the texts of the record, whose prices are lost whatever the reason was. `refused` is the number that
/// was the reason, if any.
pub(crate) fn price_notice<'a>(
    mut fields: QuoteFields,
    numbers: impl IntoIterator<Item = (Field, &'a [u8])>,
    trade: Option<TradeFields>,
    misnamed: Misnamed<'_>,
    refused: Option<Field>,
) -> Option<Quote> {
    let is_price = |(field, text): &(Field, &[u8])| {
        field.is_price() && !is_absent(text) && !Decimal::parse(text).is_ok_and(Decimal::is_zero)
    };
    let mut has_sides = false;
    let mut has_last = false;
    for field in numbers.into_iter().filter(is_price).map(|(field, _)| field).chain(refused) {
        match field {
            Field::Last | Field::LastSize => has_last = true,
            _ => has_sides = true,
        }
    }
    if let Some(TradeFields { id, terms }) = trade {
        has_last = terms.is_plain();
        fields.id = id.or(fields.id);
    }
    has_last &= !misnamed.denies_last();

    (has_sides || has_last).then(|| Quote::new_identified_notice(fields, Notice::Refused { has_sides, has_last }, None))
}

/// What is readable of a malformed book record.
pub(crate) struct RefusedBook {
    pub(crate) symbol: Symbol,
    pub(crate) ts: Option<i64>,
    pub(crate) seq: Option<u64>,
    pub(crate) publisher: Option<SmolStr>,
    pub(crate) pseq: Option<u64>,
}

impl RefusedBook {
    pub(crate) fn notice(self) -> Option<Quote> {
        let Self { symbol, ts, seq, publisher, pseq } = self;
        let mark = publisher.clone().zip(pseq).map(|(publisher, pseq)| PublisherMark { publisher, pseq });
        let book =
            BookRecord::new(BookFields { kind: BookKind::Stale, seq, publisher, ..BookFields::default() }).ok()?;
        Some(Quote::new_identified_notice(
            QuoteFields { ts, mark, ..QuoteFields::new(symbol) },
            Notice::BookRefused,
            Some(book),
        ))
    }
}
