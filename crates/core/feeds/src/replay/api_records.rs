//! Records in the JSON of `POST /v1/quotes`: book records, and the quotes and trades between them.

use smol_str::SmolStr;
use tickwire_quotes::{
    BatchParts, FieldNames, PriceRange, Quote, QuoteFields, Rejection, SignedSymbols, Symbol, text::without_padding,
};

/// Parses one record with its signs, because its symbol can still change. `None` for a blank line.
pub(super) fn parse(text: &[u8]) -> Result<Option<Quote>, String> {
    let text = without_padding(text).trim_ascii();
    if text.is_empty() {
        return Ok(None);
    }
    let names = FieldNames::default().with_signed(SignedSymbols::all());
    let BatchParts { mut quotes, rejected, .. } = names.decode_json(text, 1).map_err(|error| error.to_string())?.into();
    match rejected.first() {
        Some(rejected) => Err(rejected.rejection.to_string()),
        None => Ok(quotes.pop().map(|indexed| indexed.quote)),
    }
}

/// Whether a text has the key `book`.
pub(super) fn names_book(text: &[u8]) -> bool {
    const KEY: &[u8] = b"\"book\"";
    memchr::memmem::find_iter(text, KEY).any(|at| text[at + KEY.len()..].trim_ascii_start().starts_with(b":"))
}

pub(super) fn is_book_record(text: &[u8]) -> bool {
    names_book(text) && parse(text).ok().flatten().is_some_and(|it| it.book().is_some())
}

/// The record as it is played. It has no `id` and no `pseq`, which would make its second pass a duplicate.
pub(super) fn played(
    record: &Quote,
    symbol: Symbol,
    trade_id: Option<SmolStr>,
    range: PriceRange,
) -> Result<Quote, Rejection> {
    match record.trading_status().cloned() {
        Some(status) => {
            status.record(QuoteFields::new(symbol), |fields| played_prices(record, fields.symbol, trade_id, range))
        }
        None => played_prices(record, symbol, trade_id, range),
    }
}

fn played_prices(
    record: &Quote,
    symbol: Symbol,
    trade_id: Option<SmolStr>,
    range: PriceRange,
) -> Result<Quote, Rejection> {
    if let Some(book) = record.book() {
        if range == PriceRange::Positive && record.has_sign() {
            return Err(PriceRange::refusal(&symbol));
        }
        return Quote::new_book(QuoteFields::new(symbol), book.clone());
    }

    let mut fields = QuoteFields::of_values(symbol, record.sides().copied(), record.last().copied());
    if record.sides().is_some_and(|sides| sides.bid.is_none()) {
        // With its size, a bid of zero empties the side in either range.
        fields.bid_size = fields.bid;
    }
    fields.admit(range)?;
    match record.trade() {
        Some(terms) => Quote::new_trade(fields, trade_id, terms),
        None => Quote::new(fields),
    }
}
