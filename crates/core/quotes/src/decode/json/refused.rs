//! Reads a refused JSON record again, to find the value that it should have replaced.

use smol_str::SmolStr;

use super::{
    OtherKeys, Record, any_record, book, members, misnamed, pseq, quote_numbers, string, text_of, trim_start, ts,
    unread_values,
};
use crate::{
    Field, Quote, QuoteFields, Rejection, Symbol,
    decode::{
        mark,
        refused::{RefusedBook, price_notice, refused_field, undated_notice},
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
    let ts = ts(record.ts);

    let book_ts = ts.clone().ok().flatten();
    let of_book = RefusedBook { symbol: symbol.clone(), ts: book_ts, seq: None, publisher: publisher.clone(), pseq };
    if let Some(notice) = book::notice(text, &record, of_book) {
        return Some(notice);
    }

    let members = members(text).ok()?;
    let record = Record { misnamed: misnamed(&members, &mut OtherKeys::default()), ..record };
    let misnamed = unread_values(&record);
    let Record { bid, ask, last, trade, effect, action, .. } = record;
    let prices = [(Field::Bid, text_of(bid)), (Field::Ask, text_of(ask)), (Field::Last, text_of(last))];
    let trade =
        TradeTexts { trade: text_of(trade), effect: text_of(effect), action: text_of(action), ..TradeTexts::default() };
    let trade = trade.parse_refused().ok()?;

    let ts = match ts {
        Ok(None) => misnamed.time(trade.is_some()),
        ts => ts,
    };
    let fields = QuoteFields {
        ts: ts.clone().ok().flatten(),
        id: record.id.and_then(|id| string("id", id).ok()).map(SmolStr::new),
        mark: mark(publisher, pseq).ok().flatten(),
        ..QuoteFields::new(symbol)
    };
    let notice = price_notice(fields, prices, trade, misnamed, refused_field(rejection))?;
    let time = record.ts.map_or(misnamed.time_text(), |_| text_of(record.ts));
    Some(if ts.is_ok() { notice } else { undated_notice(&notice, time) })
}
