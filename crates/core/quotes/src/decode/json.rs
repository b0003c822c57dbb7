//! A JSON quote or an array of quotes.

mod book;
mod numbers;
mod plain;
pub(super) mod refused;

use std::{borrow::Cow, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{Error as _, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

pub use self::numbers::quote_numbers;
use super::{
    BodyError, is_nan, mark,
    misnamed::{Meant, Misnamed},
    notes::OtherKeys,
    number, push,
    trade::TradeTexts,
};
use crate::{
    Batch, Decimal, Field, Quote, QuoteFields, Rejection, Symbol,
    halt::TradingStatus,
    mapping::message::JsonMessage,
    named::{FieldNames, NamedFields},
    parse_whole,
    recency::Recency,
    rejection::excerpt,
    text::{to_utf8, without_padding},
    timestamp::parse_quote_ts,
};

/// The keys of [`Record`].
const KEYS: [&str; 18] = [
    "symbol",
    "bid",
    "ask",
    "bid_size",
    "ask_size",
    "last",
    "last_size",
    "ts",
    "id",
    "publisher",
    "pseq",
    "trade",
    "side",
    "effect",
    "action",
    "auction",
    "status",
    "reason",
];

/// A record with the original text of each value, so that no number is converted to a float. Unknown keys are ignored. Values that are `null`
/// are absent, except for prices.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Record<'a> {
    #[serde(borrow, deserialize_with = "raw")]
    symbol: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw_or_null")]
    bid: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw_or_null")]
    ask: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw")]
    bid_size: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw")]
    ask_size: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw_or_null")]
    last: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw")]
    last_size: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw")]
    ts: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw")]
    id: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw")]
    publisher: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw")]
    pseq: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw")]
    trade: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw")]
    side: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw")]
    effect: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw")]
    action: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw")]
    auction: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw")]
    status: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw")]
    reason: Option<&'a str>,
    /// What the other keys hold.
    #[serde(skip)]
    misnamed: Misnamed<'a>,
}

/// The original text of a value, `null` included.
fn raw_or_null<'de: 'a, 'a, D: Deserializer<'de>>(reader: D) -> Result<Option<&'a str>, D::Error> {
    Ok(Some(<&'a RawValue>::deserialize(reader)?.get()))
}

/// The original text of a value. `None` for `null`.
fn raw<'de: 'a, 'a, D: Deserializer<'de>>(reader: D) -> Result<Option<&'a str>, D::Error> {
    Ok(Option::<&'a RawValue>::deserialize(reader)?.map(RawValue::get))
}

/// A low estimate for the size of a record. It decides the initial capacity of a batch.
pub(super) const RECORD_BYTES_USUAL: usize = 64;

/// The most characters of an error message about a record.
const PROBLEM_CHARS_MAX: usize = 120;

/// Decodes one quote, or an array of at most `quotes_max` quotes.
///
/// # Errors
/// If the body is not valid JSON, is neither an object nor an array, or has too many quotes.
pub fn decode_json(body: &[u8], quotes_max: usize) -> Result<Batch, BodyError> {
    FieldNames::default().decode_json(body, quotes_max)
}

impl FieldNames {
    /// Like [`decode_json`], and reads these fields too.
    ///
    /// # Errors
    /// The same.
    pub fn decode_json(&self, body: &[u8], quotes_max: usize) -> Result<Batch, BodyError> {
        let body = to_utf8(body);
        let text = std::str::from_utf8(without_padding(&body)).map_err(|error| {
            BodyError::Malformed(format!("the body is not UTF-8 from byte {}", error.valid_up_to()))
        })?;
        decode_text(text, quotes_max, self).or_else(|error| {
            let quoted = matches!(error, BodyError::Malformed(_)).then(|| quote_numbers(text)).flatten();
            quoted.and_then(|text| decode_text(&text, quotes_max, self).ok()).ok_or(error)
        })
    }
}

fn decode_text(text: &str, quotes_max: usize, names: &FieldNames) -> Result<Batch, BodyError> {
    let malformed = |error: serde_json::Error| BodyError::Malformed(format!("the body is not JSON: {error}"));
    match text.trim_ascii_start().as_bytes().first() {
        Some(b'[') => decode_array(text, quotes_max, names),
        Some(b'{') => {
            let mut batch = Batch::reading(names, 1);
            let quote = match plain_record(text, &mut batch.other_keys) {
                Some(quote) => quote,
                None => decode_any_record(
                    serde_json::from_str::<&RawValue>(text).map_err(malformed)?.get(),
                    &mut batch.other_keys,
                ),
            };
            batch.push(quote);
            batch.note_refusal(|rejection| refused::notice(text, rejection));
            Ok(batch)
        }
        Some(_) => Err(BodyError::Malformed("the body must be a JSON object or an array of them".to_owned())),
        None => Err(BodyError::Malformed("the body is empty, expected a JSON object or an array of them".to_owned())),
    }
}

fn decode_array(text: &str, quotes_max: usize, names: &FieldNames) -> Result<Batch, BodyError> {
    match decode_plain_array(text, quotes_max, names) {
        Some(decoded) => decoded,
        None => decode_any_array(text, quotes_max, names),
    }
}

/// Decodes an array whose records are mostly plain. `None` if it is empty or not JSON.
fn decode_plain_array(text: &str, quotes_max: usize, names: &FieldNames) -> Option<Result<Batch, BodyError>> {
    let mut batch = Batch::reading(names, quotes_max.min(text.len() / RECORD_BYTES_USUAL + 1));
    let mut rest = trim_start(text).strip_prefix('[')?;
    loop {
        let start = rest;
        let quote =
            plain::read(&mut rest, &mut batch.other_keys).or_else(|| read_any(&mut rest, &mut batch.other_keys))?;
        if let Err(refused) = push(&mut batch, quotes_max, || quote) {
            return Some(Err(refused));
        }
        batch.note_refusal(|rejection| refused::notice(&start[..start.len() - rest.len()], rejection));
        let after = trim_start(rest);
        if let Some(next) = after.strip_prefix(',') {
            rest = next;
        } else {
            return trim_start(after.strip_prefix(']')?).is_empty().then_some(Ok(batch));
        }
    }
}

/// Reads any value at the start of a text, and moves the text behind it.
fn read_any(text: &mut &str, keys: &mut OtherKeys) -> Option<Result<Quote, Rejection>> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<&RawValue>();
    let record = values.next()?.ok()?;
    *text = &text[values.byte_offset()..];
    Some(decode_any_record(record.get(), keys))
}

/// Removes JSON white space at the start.
fn trim_start(text: &str) -> &str {
    text.trim_start_matches([' ', '\t', '\r', '\n'])
}

fn decode_any_array(text: &str, quotes_max: usize, names: &FieldNames) -> Result<Batch, BodyError> {
    let mut records = Records { batch: Batch::reading(names, 0), quotes_max, refused: None };
    let mut reader = serde_json::Deserializer::from_str(text);
    let read = reader.deserialize_seq(&mut records).and_then(|()| reader.end());
    match (read, records.refused) {
        (Ok(()), _) => Ok(records.batch),
        (Err(_), Some(refused)) => Err(refused),
        (Err(error), None) => Err(BodyError::Malformed(format!("the body is not JSON: {error}"))),
    }
}

struct Records {
    batch: Batch,
    quotes_max: usize,
    refused: Option<BodyError>,
}

impl<'de> Visitor<'de> for &mut Records {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of quotes")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        while let Some(record) = elements.next_element::<&RawValue>()? {
            let quote = decode_any_record(record.get(), &mut self.batch.other_keys);
            if let Err(refused) = push(&mut self.batch, self.quotes_max, || quote) {
                self.refused = Some(refused);
                return Err(A::Error::custom("too many quotes"));
            }
            self.batch.note_refusal(|rejection| refused::notice(record.get(), rejection));
        }
        Ok(())
    }
}

/// `None` unless the whole text is a plain record.
#[inline]
pub(super) fn plain_record(mut text: &str, keys: &mut OtherKeys) -> Option<Result<Quote, Rejection>> {
    plain::read(&mut text, keys).filter(|_| trim_start(text).is_empty())
}

pub(super) fn decode_any_record(text: &str, keys: &mut OtherKeys) -> Result<Quote, Rejection> {
    let record = any_record(text)?;
    match book::decode(text, &record, keys.names.signed()) {
        Some(_)
            if keys.names.all().any(|name| text.contains(name)) && !named_fields(&members(text)?, keys)?.is_empty() =>
        {
            Err(NamedFields::on_book())
        }
        Some(book) => Ok(book?.with_trading_status(status(&record))),
        None => {
            let members = members(text)?;
            let record = Record { misnamed: misnamed(&members, keys), ..record };
            quote(&record, named_fields(&members, keys)?, keys)
        }
    }
}

fn any_record(text: &str) -> Result<Record<'_>, Rejection> {
    if !text.starts_with('{') {
        return Err(Rejection::malformed(format!("expected an object, seen {}", excerpt(text.as_bytes()))));
    }
    serde_json::from_str(text).map_err(|error| {
        // The record is part of a larger body, so the line number would be wrong. Only the column helps.
        let problem = error.to_string();
        let problem = problem.rsplit_once(" at line ").map_or(problem.as_str(), |(problem, _)| problem);
        // The message repeats a value of the wrong type in full, so it must be shortened.
        let problem: String = problem.chars().take(PROBLEM_CHARS_MAX).collect();
        Rejection::malformed(format!("{problem} at column {}", error.column()))
    })
}

fn members(text: &str) -> Result<JsonMessage<'_>, Rejection> {
    JsonMessage::object(text).map_err(|error| Rejection::malformed(error.to_string()))
}

/// Notes the keys of a record that are not read.
fn misnamed<'a>(message: &'a JsonMessage<'_>, keys: &mut OtherKeys) -> Misnamed<'a> {
    let mut misnamed = Misnamed::default();
    for (key, value) in message.members().filter(|(key, _)| !KEYS.contains(key)) {
        if !keys.names.contains(key)
            && let Some(meant) = keys.note_unread(key)
        {
            misnamed.note(meant, unquoted(value).as_bytes());
        }
    }
    misnamed
}

fn named_fields(message: &JsonMessage<'_>, keys: &OtherKeys) -> Result<NamedFields, Rejection> {
    let mut named = NamedFields::default();
    for (key, value) in message.members().filter(|(key, _)| keys.names.contains(key)) {
        match value {
            "null" => named.set(key, None)?,
            r#""""# => {}
            _ => named.set(key, Some(unquoted(value).as_bytes()))?,
        }
    }
    Ok(named)
}

fn quote(record: &Record<'_>, mut named: NamedFields, keys: &mut OtherKeys) -> Result<Quote, Rejection> {
    let name = record.symbol.ok_or(Rejection::MissingField("a quote needs symbol"))?;
    let mut fields = QuoteFields::new(Symbol::new(&string("symbol", name)?)?);
    let range = keys.names.signed().range_of(fields.symbol.as_str());
    named.admit(range)?;
    for (field, value) in Field::ALL.into_iter().zip([
        record.bid,
        record.ask,
        record.bid_size,
        record.ask_size,
        record.last,
        record.last_size,
    ]) {
        match value.map(unquoted) {
            None | Some("null" | "") => {}
            Some(text) => *fields.number_mut(field) = number(field, text.as_bytes(), range)?,
        }
    }
    let is_null = |value: Option<&str>| value.is_some_and(|text| text == "null" || is_nan(unquoted(text).as_bytes()));
    let has_no_numbers = || Field::ALL.iter().all(|field| fields.number(*field).is_none());
    let has_no_orders = has_no_numbers() && is_null(record.bid) && is_null(record.ask) && !is_trade(record);
    if has_no_orders {
        // A publisher that writes a missing side as `null` or `NaN` writes a market without orders like this.
        (fields.bid, fields.ask) = (Some(Decimal::ZERO), Some(Decimal::ZERO));
    }
    fields.ts = ts(record.ts)?;
    identify(record, &mut fields, keys)?;

    let has_no_values = has_no_orders && is_null(record.last) && named.is_empty();
    let mut quote = Quote::with_named_fields(fields, named, |fields| validate(record, fields))?;
    if has_no_values {
        // This is also what a publisher writes whose source has failed, so it must not keep an old last price live.
        quote.set_recency(Recency { is_stale: true, ..Recency::default() });
    }
    Ok(quote)
}

fn ts(value: Option<&str>) -> Result<Option<i64>, Rejection> {
    let text = value.map(unquoted).filter(|text| !text.is_empty() && !is_nan(text.as_bytes()));
    text.map(|text| parse_quote_ts(text.as_bytes())).transpose()
}

/// Adds the ids of a record to its numbers.
#[inline(always)]
fn identify(record: &Record<'_>, fields: &mut QuoteFields, keys: &mut OtherKeys) -> Result<(), Rejection> {
    keys.size |= record.misnamed.has_size() && fields.last_size.is_none();
    keys.trade_id |= record.misnamed.has_trade_id && record.trade.is_none();
    fields.id = record.id.map(|id| string("id", id)).transpose()?.map(|id| id.as_ref().into());
    let publisher = record.publisher.map(|publisher| string("publisher", publisher)).transpose()?;
    fields.mark = mark(publisher.as_deref().map(Into::into), record.pseq.map(pseq).transpose()?)?;
    Ok(())
}

#[inline]
fn validate(record: &Record<'_>, fields: QuoteFields) -> Result<Quote, Rejection> {
    if record.status.is_some() || record.misnamed != Misnamed::default() {
        return unusual_record(record, fields);
    }
    quote_or_trade(record, fields)
}

#[inline(always)]
fn quote_or_trade(record: &Record<'_>, fields: QuoteFields) -> Result<Quote, Rejection> {
    match record.trade {
        None if record.action.is_none() && record.effect.is_none() => Quote::new(fields),
        id => trade(record, id.unwrap_or_default(), fields),
    }
}

#[inline(never)]
fn unusual_record(record: &Record<'_>, mut fields: QuoteFields) -> Result<Quote, Rejection> {
    let misnamed = unread_values(record);
    if fields.ts.is_none() {
        fields.ts = misnamed.time(is_trade(record))?;
    }

    let built =
        if record.status.is_some() { record_with_status(record, fields) } else { quote_or_trade(record, fields) };
    misnamed.check(built?)
}

/// The misnamed fields of a record, and what its own keys say that only a trade with other keys would read.
fn unread_values<'a>(record: &Record<'a>) -> Misnamed<'a> {
    let mut misnamed = record.misnamed;
    misnamed.note(Meant::Event, text_of(record.action));
    misnamed.note(Meant::Event, text_of(record.status));
    misnamed.note(Meant::Effect, text_of(record.effect));
    misnamed.has_trade_id &= !text_of(record.trade).eq_ignore_ascii_case(b"false");
    misnamed
}

#[cold]
fn record_with_status(record: &Record<'_>, fields: QuoteFields) -> Result<Quote, Rejection> {
    match status(record) {
        Some(status) => status.record(fields, |fields| quote_or_trade(record, fields)),
        None if !is_trade(record) && Field::ALL.iter().all(|field| fields.number(*field).is_none()) => {
            Err(Rejection::MissingField("a quote needs bid, ask or last, unless its status is halted or trading"))
        }
        None => quote_or_trade(record, fields),
    }
}

/// A reason that is not a string, such as a numeric code, counts as its JSON text.
fn status(record: &Record<'_>) -> Option<TradingStatus> {
    let status = unquoted(record.status?);
    let reason = record.reason.map(|text| string("reason", text).unwrap_or(Cow::Borrowed(text)));
    TradingStatus::parse(status.as_bytes(), &reason.unwrap_or_default())
}

fn is_trade(record: &Record<'_>) -> bool {
    record.trade.is_some_and(|id| TradeTexts { trade: text_of(Some(id)), ..TradeTexts::default() }.parse() != Ok(None))
}

/// Validates a record that has one of the keys of trades.
#[inline(always)]
fn trade(record: &Record<'_>, id: &str, fields: QuoteFields) -> Result<Quote, Rejection> {
    let texts = TradeTexts {
        trade: &[],
        side: text_of(record.side),
        effect: text_of(record.effect),
        action: text_of(record.action),
        auction: text_of(record.auction),
    };
    // Most ids are plain digits, which need none of the rules for other spellings.
    let digits = unquoted(id);
    if !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Quote::new_trade(fields, Some(digits.into()), texts.terms()?);
    }
    let id = match id.as_bytes() {
        [b'"', ..] => string("trade", id)?,
        [b'{' | b'[', ..] => {
            let seen = excerpt(id.as_bytes());
            return Err(Rejection::invalid_trade(format!("trade must be a string, a number or true, seen {seen}")));
        }
        _ => Cow::Borrowed(id),
    };
    TradeTexts { trade: id.as_bytes(), ..texts }.record(fields)
}

fn text_of(value: Option<&str>) -> &[u8] {
    value.map_or("", unquoted).as_bytes()
}

fn pseq(text: &str) -> Result<u64, Rejection> {
    parse_whole(unquoted(text).as_bytes())
        .ok_or_else(|| Rejection::malformed(format!("pseq must be a whole number, seen {}", excerpt(text.as_bytes()))))
}

/// The text of a number, or of a string with a number. An escape sequence is not a digit, so it is rejected later.
fn unquoted(text: &str) -> &str {
    match text.as_bytes() {
        [b'"', .., b'"'] => &text[1..text.len() - 1],
        _ => text,
    }
}

fn string<'a>(key: &str, text: &'a str) -> Result<Cow<'a, str>, Rejection> {
    match text.strip_prefix('"').and_then(|text| text.strip_suffix('"')) {
        Some(plain) if !plain.contains('\\') => Ok(Cow::Borrowed(plain)),
        _ => serde_json::from_str(text)
            .map(Cow::Owned)
            .map_err(|_| Rejection::malformed(format!("{key} must be a string, seen {}", excerpt(text.as_bytes())))),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Objects that are mostly plain.
    fn object() -> impl Strategy<Value = String> {
        let key = prop_oneof![8 => "(symbol|bid|ask|bid_size|ask_size|last|last_size|ts|id|publisher|pseq|trade|side|effect|action|auction|status|reason)", 1 => "(size|trade_id|time|offer)", 1 => "[a-z\u{e9}]{0,3}"];
        let value = prop_oneof![
            6 => "\"[A-C0-9.]{0,4}\"",
            6 => "(0|[1-9][0-9]{0,20})(\\.[0-9]{1,3})?",
            1 => "[0-9.eE+-]{0,5}",
            1 => "\"[a\\\\\u{e9}\u{1}un\"]{0,3}\"",
            1 => "(null|true|false|\\[\\]|\\{\\}|\\[1,2\\]|nul|tru|truer|fals)",
        ];
        let space = "[ \t\r\n]{0,1}";
        let member = (space, key, space, space, value, space)
            .prop_map(|(a, key, b, c, value, d)| format!("{a}\"{key}\"{b}:{c}{value}{d}"));
        let start = "(\"symbol\":\"A\",)?(\"bid\":1,)?";
        (start, proptest::collection::vec(member, 0..5), "(\\}|\\}|\\}|\\} |,\\}|\\} x|)")
            .prop_map(|(start, members, end)| format!("{{{start}{}{end}", members.join(",")))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        #[test]
        fn plain_reader_agrees_with_serde_json(text in object()) {
            if let Some(quote) = plain_record(&text, &mut OtherKeys::default()) {
                let general = decode_any_record(&text, &mut OtherKeys::default());
                prop_assert_eq!(format!("{quote:?}"), format!("{general:?}"));
            }
        }

        #[test]
        fn plain_array_reader_agrees_with_serde_json(objects in proptest::collection::vec(object(), 0..4), end in "(\\]|\\] |\\]x|)") {
            let text = format!("[{}{end}", objects.join(","));
            if let Some(Ok(batch)) = decode_plain_array(&text, 3, &FieldNames::default()) {
                let any = decode_any_array(&text, 3, &FieldNames::default()).unwrap();
                prop_assert_eq!(format!("{batch:?}"), format!("{any:?}"));
            }
        }
    }

    #[test]
    fn typical_json_is_plain() {
        for text in [
            r#"{"symbol":"EURUSD","bid":1.10,"ask":"1.2","ts":5,"venue":"x","pseq":7,"publisher":"é"}"#,
            r#"{"symbol":"A","last":1.5,"trade":true,"side":"buy","effect":"volume","action":"new","m":false}"#,
            "{ \"symbol\" : \"A\" ,\r\n\t\"bid\" : 0.5 }",
        ] {
            assert!(plain_record(text, &mut OtherKeys::default()).is_some(), "{text}");
        }
        let array = r#" [ {"symbol":"A","bid":1} , {"symbol":"B","bid":2} ] "#;
        assert_eq!(decode_plain_array(array, 2, &FieldNames::default()).unwrap().unwrap().len(), 2);
        assert_eq!(
            decode_plain_array(array, 1, &FieldNames::default()).unwrap().unwrap_err(),
            BodyError::TooManyQuotes { limit: 1 }
        );
    }
}
