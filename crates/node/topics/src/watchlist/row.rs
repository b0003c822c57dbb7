//! Writes the event `rows`, which docs/watchlists.md specifies. Pure.

use bytes::Bytes;
use tickwire_channels::json::write_string;
use tickwire_market::write_integer;

use super::{
    Options,
    fields::{Cell, Field},
    list::RowsWriter,
    symbol::Values,
};

/// The three lists of an event. Each item has a comma in front.
#[derive(Debug, Default)]
pub(super) struct RowsEvent {
    removed: Vec<u8>,
    whole: Vec<u8>,
    changed: Vec<u8>,
}

impl RowsWriter for RowsEvent {
    fn for_rows(rows: usize) -> Self {
        Self { changed: Vec::with_capacity(rows * 48), ..Self::default() }
    }

    fn len(&self) -> usize {
        self.removed.len() + self.whole.len() + self.changed.len()
    }

    fn remove(&mut self, row: usize) {
        self.removed.push(b',');
        write_integer(&mut self.removed, row as u64);
    }

    fn update(&mut self, row: usize, name: &str, options: &Options, sent: Option<&Values>, newest: &Values) {
        let fields = &options.fields;
        if !sent.is_some_and(|sent| write_changes(&mut self.changed, row, fields, sent, newest)) {
            begin_row(&mut self.whole, row);
            self.whole.push(b',');
            write_string(&mut self.whole, name);
            fields.iter().for_each(|field| write_cell(&mut self.whole, newest.get(*field)));
            self.whole.push(b']');
        }
    }

    fn finish(self) -> Option<Bytes> {
        let mut out = Vec::with_capacity(self.len() + 40);
        for (name, items) in [("removed", self.removed), ("whole", self.whole), ("changed", self.changed)] {
            if let [_comma, items @ ..] = &items[..] {
                out.push(if out.is_empty() { b'{' } else { b',' });
                for part in [b"\"", name.as_bytes(), b"\":[", items, b"]"] {
                    out.extend_from_slice(part);
                }
            }
        }
        out.first()?;
        out.push(b'}');
        Some(out.into())
    }
}

/// `false` if the client needs the whole row, because a number has no earlier one to which it could be added.
fn write_changes(out: &mut Vec<u8>, row: usize, fields: &[Field], sent: &Values, newest: &Values) -> bool {
    let start = out.len();
    let mut end = start;
    begin_row(out, row);
    for &field in fields {
        match (sent.get(field), newest.get(field)) {
            (old, new) if old.is_same(new) => {
                out.push(b',');
                out.push(b'0');
                continue;
            }
            (Cell::Number(old), Cell::Number(new)) => write_cell(out, Cell::Number(new - old)),
            (_, Cell::Number(_)) => {
                out.truncate(start);
                return false;
            }
            (_, new) => write_cell(out, new),
        }
        end = out.len();
    }
    out.truncate(end);
    if end > start {
        out.push(b']');
    }
    true
}

fn begin_row(out: &mut Vec<u8>, row: usize) {
    out.push(b',');
    out.push(b'[');
    write_integer(out, row as u64);
}

#[inline(always)]
fn write_cell(out: &mut Vec<u8>, cell: Cell<'_>) {
    out.push(b',');
    match cell {
        Cell::Null => out.extend_from_slice(b"null"),
        Cell::Json(json) => out.extend_from_slice(json),
        Cell::Status(status) => write_string(out, status),
        Cell::Number(number) => {
            if number < 0 {
                out.push(b'-');
            }
            write_integer(out, number.unsigned_abs());
        }
    }
}

#[cfg(test)]
mod tests {
    use tickwire_market::FieldNames;

    use super::*;
    use crate::watchlist::fields::{Cells, QUOTE_FIELDS};

    fn event(sent: &str, newest: &str, status: &'static str) -> String {
        let values = |json: &str, status| Values {
            quote: Some(Cells::of(json.as_bytes(), QUOTE_FIELDS).into()),
            day: None,
            delay: None,
            halt: None,
            status,
        };
        let options = Options::read(["bid", "ask", "ts", "crossed"].into_iter(), None, &FieldNames::default()).unwrap();
        let mut event = RowsEvent::default();
        event.update(7, "A\"", &options, Some(&values(sent, "ok")), &values(newest, status));
        String::from_utf8(event.finish().unwrap_or_default().to_vec()).unwrap()
    }

    #[test]
    fn changed_row_has_new_texts_and_the_differences_of_numbers() {
        let sent = r#"{"symbol":"A,}:","bid":"1.10","ask":"1.2","ts":500,"seq":1}"#;
        for (newest, status, row) in [
            (r#"{"bid":"1.1","ask":"1.2","ts":500}"#, "ok", r#"[7,"1.1"]"#),
            (r#"{"bid":"1.10","ask":"1.0","ts":750,"crossed":true}"#, "ok", r#"[7,0,"1.0",250,true]"#),
            (r#"{"ask":"1.2","ts":400}"#, "ok", "[7,null,0,-100]"),
            (sent, "stale", r#"[7,0,0,0,0,"stale"]"#),
        ] {
            assert_eq!(event(sent, newest, status), format!(r#"{{"changed":[{row}]}}"#));
        }
    }

    #[test]
    fn change_of_another_field_sends_nothing() {
        assert_eq!(event(r#"{"bid":"1","seq":1}"#, r#"{"bid":"1","bid_size":"5","seq":2}"#, "ok"), "");
    }

    #[test]
    fn first_number_comes_in_a_whole_row() {
        assert_eq!(event("{}", r#"{"bid":"1","ts":0}"#, "ok"), r#"{"whole":[[7,"A\"","1",null,0,null,"ok"]]}"#);
    }
}
