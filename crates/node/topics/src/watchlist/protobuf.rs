//! Writes the rows of a `WatchResponse`. Pure. The values are texts already, so generated types would only copy them.

use bytes::Bytes;
use prost::encoding::{WireType, encode_varint};

use super::{
    Options,
    fields::{Cell, Field},
    list::RowsWriter,
    symbol::Values,
};

/// The field numbers of `WatchResponse`.
const REMOVED: usize = 1;
const ROWS: usize = 2;

/// The field numbers of `WatchRow`. Those of a quote and of a day have the order of their names.
const NUMBER: usize = 1;
const SYMBOL: usize = 2;
const STATUS: usize = 3;
const FIRST_OF_QUOTE: usize = 4;
const FIRST_OF_DAY: usize = 16;
const HALT: usize = 28;
const DELAY: usize = 29;
const DECLARED: usize = 30;

/// The field numbers of an entry of a map.
const KEY: usize = 1;
const VALUE: usize = 2;

#[derive(Debug, Default)]
pub(super) struct RowsMessage {
    message: Vec<u8>,
    /// The row that is being written. Its length has to precede it.
    row: Vec<u8>,
}

impl RowsWriter for RowsMessage {
    fn for_rows(rows: usize) -> Self {
        Self { message: Vec::with_capacity(rows * 40), row: Vec::new() }
    }

    fn len(&self) -> usize {
        self.message.len()
    }

    fn remove(&mut self, row: usize) {
        write_number(&mut self.message, REMOVED, row as u64);
    }

    fn update(&mut self, row: usize, name: &str, options: &Options, sent: Option<&Values>, newest: &Values) {
        self.row.clear();
        if !sent.is_some_and(|sent| write_changes(&mut self.row, options, sent, newest)) {
            self.row.clear();
            write_bytes(&mut self.row, SYMBOL, name.as_bytes());
            options.fields.iter().for_each(|field| write_cell(&mut self.row, options, *field, newest.get(*field)));
        }

        if !self.row.is_empty() {
            write_number(&mut self.row, NUMBER, row as u64);
            write_bytes(&mut self.message, ROWS, &self.row);
        }
    }

    fn finish(self) -> Option<Bytes> {
        (!self.message.is_empty()).then(|| self.message.into())
    }
}

/// `false` if the client needs the whole row, because merging cannot take a value away.
fn write_changes(out: &mut Vec<u8>, options: &Options, sent: &Values, newest: &Values) -> bool {
    for &field in &options.fields {
        match newest.get(field) {
            cell if cell.is_same(sent.get(field)) => {}
            Cell::Null => return false,
            cell => write_cell(out, options, field, cell),
        }
    }
    true
}

fn write_cell(out: &mut Vec<u8>, options: &Options, field: Field, cell: Cell<'_>) {
    let number = match field {
        _ if matches!(cell, Cell::Null) => return,
        Field::Quote(index) => FIRST_OF_QUOTE + index,
        Field::Day(index) => FIRST_OF_DAY + index,
        Field::Status => STATUS,
        Field::Halt => HALT,
        Field::Delay => DELAY,
        Field::Declared(_) => {
            let mut entry = Vec::new();
            write_bytes(&mut entry, KEY, field.name(&options.declared).as_bytes());
            write_value(&mut entry, VALUE, cell);
            return write_bytes(out, DECLARED, &entry);
        }
    };
    write_value(out, number, cell);
}

fn write_value(out: &mut Vec<u8>, number: usize, cell: Cell<'_>) {
    match cell {
        Cell::Null => {}
        Cell::Json([b'"', text @ .., b'"']) => write_bytes(out, number, text),
        Cell::Json(flag) => write_number(out, number, u64::from(flag == b"true")),
        Cell::Status(text) => write_bytes(out, number, text.as_bytes()),
        Cell::Number(value) => write_number(out, number, value.cast_unsigned()),
    }
}

fn write_number(out: &mut Vec<u8>, number: usize, value: u64) {
    write_key(out, number, WireType::Varint);
    encode_varint(value, out);
}

fn write_bytes(out: &mut Vec<u8>, number: usize, bytes: &[u8]) {
    write_key(out, number, WireType::LengthDelimited);
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

fn write_key(out: &mut Vec<u8>, number: usize, kind: WireType) {
    encode_varint((number as u64) << 3 | kind as u64, out);
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use tickwire_market::FieldNames;
    use tickwire_proto::v1::{WatchResponse, WatchRow};

    use super::*;
    use crate::watchlist::fields::{Cells, QUOTE_FIELDS};

    fn rows(sent: &str, newest: &str) -> Vec<WatchRow> {
        let values = |json: &str| Values {
            quote: Some(Cells::of(json.as_bytes(), QUOTE_FIELDS).into()),
            day: None,
            delay: None,
            halt: None,
            status: "ok",
        };
        let options = Options::read(["bid", "ask", "ts", "crossed"].into_iter(), None, &FieldNames::default()).unwrap();
        let mut message = RowsMessage::default();
        message.update(7, "A", &options, Some(&values(sent)), &values(newest));
        WatchResponse::decode(message.finish().unwrap_or_default()).unwrap().rows
    }

    #[test]
    fn changed_row_has_only_the_new_values() {
        let sent = r#"{"bid":"1.10","ask":"1.2","ts":500,"seq":1}"#;
        assert_eq!(rows(sent, r#"{"bid":"1.10","ask":"1.2","ts":500,"seq":2}"#), []);

        let changed =
            WatchRow { number: 7, ask: Some("1.0".into()), ts: Some(-1), crossed: Some(true), ..WatchRow::default() };
        assert_eq!(rows(sent, r#"{"bid":"1.10","ask":"1.0","ts":-1,"crossed":true}"#), [changed]);
    }

    #[test]
    fn row_that_loses_a_value_is_sent_whole() {
        let text = |text: &str| Some(text.to_owned());
        let whole =
            WatchRow { number: 7, symbol: text("A"), status: text("ok"), bid: text("1"), ..WatchRow::default() };
        assert_eq!(rows(r#"{"bid":"1","ask":"2"}"#, r#"{"bid":"1"}"#), [whole]);
    }
}
