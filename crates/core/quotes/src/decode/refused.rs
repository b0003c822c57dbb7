//! Notices about refused records. The market has moved on, so the value that such a record should have replaced is no longer live.

use smol_str::SmolStr;

use super::{
    misnamed::Misnamed,
    trade::{TradeFields, is_absent},
};
use crate::{
    Decimal, Field, PublisherMark, Quote, QuoteFields, Rejection, Symbol,
    book::record::{BookFields, BookKind, BookRecord},
    parse_ts,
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
    let is_price = |(_, text): &(Field, &[u8])| !is_absent(text) && !Decimal::parse(text).is_ok_and(Decimal::is_zero);
    let numbers: Vec<_> = numbers.into_iter().filter(|(field, text)| field.is_price() && !text.is_empty()).collect();
    let mut lost: Vec<_> = numbers.iter().copied().filter(is_price).map(|(field, _)| field).chain(refused).collect();
    if lost.is_empty() && trade.is_none() && !misnamed.denies_last() {
        // Prices such as `NaN` and 0 are omitted ones only beside a real price.
        lost.extend(numbers.iter().map(|(field, _)| *field));
    }
    if trade.is_none() {
        lost.extend(misnamed.prices(numbers.is_empty()));
    }

    let mut has_sides = false;
    let mut has_last = false;
    for field in lost {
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

/// The notice about a record whose time is invalid. It marks no bars, because the minute is unknown. A time that only
/// lacks its zone can still show that the record is older than the value.
pub(crate) fn undated_notice(refusal: &Quote, time: &[u8]) -> Quote {
    const ZONE_BEHIND_US_MAX: i64 = 12 * 3_600_000_000;
    let latest = parse_ts(&[time, b"Z"].concat()).ok().map(|ts| ts.saturating_add(ZONE_BEHIND_US_MAX));
    Quote::new_notice(refusal.symbol().clone(), latest, Notice::Stale)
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
