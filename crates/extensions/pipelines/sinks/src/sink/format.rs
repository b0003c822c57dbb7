//! Writes rows as JSON, in the line protocol, or as protobuf messages.

use std::io::Write as _;

use prost::encoding::{WireType, encode_key, encode_varint};
use serde::Serialize;
use tickwire_bars::Amount;
use tickwire_market::Decimal;

use super::Format;

/// The name of a column, and its field number in `market.proto`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Column(pub(super) &'static str, pub(super) u32);

/// Appends the columns of one row. A row begins with its labels, and has at least one other column.
pub(super) trait RowWriter {
    /// A text that identifies the series. It has only the characters of symbols.
    fn label(&mut self, column: Column, text: &str);
    /// Any text.
    fn text(&mut self, column: Column, text: &str);
    /// A number whose digits `write` appends.
    fn number(&mut self, column: Column, write: impl FnOnce(&mut Vec<u8>));
    fn integer(&mut self, column: Column, value: u64);
    fn flag(&mut self, column: Column, value: bool);

    fn decimal(&mut self, column: Column, value: Option<Decimal>) {
        if let Some(value) = value {
            self.number(column, |out| value.write(out));
        }
    }

    fn amount(&mut self, column: Column, value: Amount) {
        self.number(column, |out| write!(out, "{value}").expect("a vector takes all bytes"));
    }

    /// A time in microseconds. No time of the market is before 1970.
    fn time(&mut self, column: Column, unix_us: i64) {
        self.integer(column, unix_us.max(0).cast_unsigned());
    }
}

/// Something that a sink sends.
pub(super) trait Row {
    fn write(&self, writer: &mut impl RowWriter);
    /// The time of its point in the line protocol, in nanoseconds.
    fn time_ns(&self) -> i64;
}

impl Format {
    /// Appends a row as a part of a request: with a newline after it, or with its length before it.
    pub(super) fn append(&self, row: &impl Row, out: &mut Vec<u8>) {
        match self {
            Self::Json => {
                row.write(&mut JsonWriter { out, separator: b'{' });
                out.extend_from_slice(b"}\n");
            }
            Self::Line { table } => {
                out.extend_from_slice(table.as_bytes());
                row.write(&mut LineWriter { out, separator: b' ' });
                out.push(b' ');
                write_json(out, &row.time_ns());
                out.push(b'\n');
            }
            Self::Protobuf => write_with_length(out, |out| row.write(&mut ProtobufWriter { out })),
        }
    }

    /// An appended row without its newline or its length.
    pub(super) fn message<'a>(&self, row: &'a [u8]) -> &'a [u8] {
        match self {
            Self::Json | Self::Line { .. } => row.strip_suffix(b"\n").unwrap_or(row),
            Self::Protobuf => row.iter().position(|byte| *byte < 0x80).map_or(row, |last| &row[last + 1..]),
        }
    }

    pub(super) fn content_type(&self) -> &'static str {
        match self {
            Self::Json => "application/x-ndjson",
            Self::Line { .. } => "text/plain; charset=utf-8",
            Self::Protobuf => "application/x-protobuf",
        }
    }
}

fn write_json(out: &mut Vec<u8>, value: &(impl Serialize + ?Sized)) {
    serde_json::to_writer(out, value).expect("a vector takes all texts and numbers");
}

struct JsonWriter<'a> {
    out: &'a mut Vec<u8>,
    separator: u8,
}

impl JsonWriter<'_> {
    #[inline]
    fn key(&mut self, Column(name, _): Column) {
        self.out.extend_from_slice(&[std::mem::replace(&mut self.separator, b','), b'"']);
        self.out.extend_from_slice(name.as_bytes());
        self.out.extend_from_slice(b"\":");
    }
}

impl RowWriter for JsonWriter<'_> {
    fn label(&mut self, column: Column, text: &str) {
        self.text(column, text);
    }

    fn text(&mut self, column: Column, text: &str) {
        self.key(column);
        write_json(self.out, text);
    }

    /// In quotes, because many readers of JSON would round it.
    fn number(&mut self, column: Column, write: impl FnOnce(&mut Vec<u8>)) {
        self.key(column);
        self.out.push(b'"');
        write(self.out);
        self.out.push(b'"');
    }

    fn integer(&mut self, column: Column, value: u64) {
        self.key(column);
        write_json(self.out, &value);
    }

    fn flag(&mut self, column: Column, value: bool) {
        self.key(column);
        write_json(self.out, &value);
    }
}

struct LineWriter<'a> {
    out: &'a mut Vec<u8>,
    separator: u8,
}

impl LineWriter<'_> {
    #[inline]
    fn key(&mut self, separator: u8, Column(name, _): Column) {
        self.out.push(separator);
        self.out.extend_from_slice(name.as_bytes());
        self.out.push(b'=');
    }

    #[inline]
    fn field(&mut self, column: Column) {
        let separator = std::mem::replace(&mut self.separator, b',');
        self.key(separator, column);
    }
}

impl RowWriter for LineWriter<'_> {
    fn label(&mut self, column: Column, text: &str) {
        self.key(b',', column);
        for byte in text.bytes() {
            if matches!(byte, b'=' | b',' | b' ') {
                self.out.push(b'\\');
            }
            self.out.push(byte);
        }
    }

    fn text(&mut self, column: Column, text: &str) {
        self.field(column);
        self.out.push(b'"');
        for byte in text.bytes() {
            match byte {
                b'"' | b'\\' => self.out.extend_from_slice(&[b'\\', byte]),
                // Receivers disagree about escaped line breaks. So the value gets the visible text `\x0a`.
                ..b' ' => write!(self.out, "\\\\x{byte:02x}").expect("a vector takes all bytes"),
                _ => self.out.push(byte),
            }
        }
        self.out.push(b'"');
    }

    fn number(&mut self, column: Column, write: impl FnOnce(&mut Vec<u8>)) {
        self.field(column);
        write(self.out);
    }

    /// Not all receivers have unsigned integers. A publisher's number from 2^63 on becomes negative, and stays unique.
    fn integer(&mut self, column: Column, value: u64) {
        self.field(column);
        write_json(self.out, &value.cast_signed());
        self.out.push(b'i');
    }

    fn flag(&mut self, column: Column, value: bool) {
        self.field(column);
        write_json(self.out, &value);
    }
}

/// The generated types would need an allocation for each text and price.
struct ProtobufWriter<'a> {
    out: &'a mut Vec<u8>,
}

impl RowWriter for ProtobufWriter<'_> {
    fn label(&mut self, column: Column, text: &str) {
        self.text(column, text);
    }

    fn text(&mut self, column: Column, text: &str) {
        self.number(column, |out| out.extend_from_slice(text.as_bytes()));
    }

    fn number(&mut self, Column(_, field): Column, write: impl FnOnce(&mut Vec<u8>)) {
        encode_key(field, WireType::LengthDelimited, self.out);
        write_with_length(self.out, write);
    }

    fn integer(&mut self, Column(_, field): Column, value: u64) {
        encode_key(field, WireType::Varint, self.out);
        encode_varint(value, self.out);
    }

    fn flag(&mut self, column: Column, value: bool) {
        self.integer(column, value.into());
    }
}

fn write_with_length(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    write(out);
    let end = out.len();
    encode_varint((end - start) as u64, out);
    let length_bytes = out.len() - end;
    out[start..].rotate_right(length_bytes);
}
