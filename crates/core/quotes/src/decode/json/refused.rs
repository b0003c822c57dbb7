//! Reads a refused JSON record again, to find the value that it should have replaced.

use smol_str::SmolStr;

use super::{Record, any_record, book, pseq, quote_numbers, string, text_of, trim_start, ts};
use crate::{
    Field, Quote, QuoteFields, Rejection, Symbol,
    decode::{
        mark,
        refused::{RefusedBook, price_notice, refused_field},
        trade::TradeTexts,
    },
};

#[cold]
pub(in crate::decode) fn notice(text: &str, rejection: &Rejection) -> Option<Quote> {
    let quoted = quote_numbers(text);
    let text = trim_start(quoted.as_deref().unwrap_or(text));
    let record = any_record(text).ok()?;
    let symbol = Symbol::new(&string("symbol", record.symbol?).ok()?).ok()?;
    let publisher = record.publisher.map(|name| string("publisher", name).map(SmolStr::new)).transpose().ok()?;
    let pseq = record.pseq.and_then(|text| pseq(text).ok());
    let Some(field) = refused_field(rejection) else {
        return book::notice(
            text,
            &record,
            RefusedBook { symbol, ts: ts(record.ts).ok().flatten(), seq: None, publisher, pseq },
        );
    };
    let fields = QuoteFields {
        ts: ts(record.ts).ok()?,
        id: record.id.and_then(|id| string("id", id).ok()).map(SmolStr::new),
        mark: mark(publisher, pseq).ok()?,
        ..QuoteFields::new(symbol)
    };
    let Record { bid, ask, last, trade, effect, action, .. } = record;
    let prices = [(Field::Bid, text_of(bid)), (Field::Ask, text_of(ask)), (Field::Last, text_of(last))];
    let trade =
        TradeTexts { trade: text_of(trade), effect: text_of(effect), action: text_of(action), ..TradeTexts::default() };
    price_notice(fields, prices, trade.parse().ok()?, field)
}
