//! Converts the values of Luau to JSON, to bytes, and to lines of the log.

use bytes::Bytes;
use hashbrown::HashSet;
use mlua::{Error, LuaString, MultiValue, Table, Value};
use serde_json::value::RawValue;
use tickwire_pubsub::Payload;

use super::{
    decimal::LuaDecimal,
    numbers::is_large,
    values::{Nulls, Values},
};
use crate::{
    FailureKind,
    json::{self, Members, NULL},
    scope::{LOG_BYTES_MAX, OUTPUT_BYTES_MAX},
};

/// Shorter strings are converted in the script's own time, because stopping its clock would cost more than that.
const SHORT_STRING_BYTES: usize = 1_024;

/// The representation that the receiver of a value accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Json,
    /// A buffer, and a string that is not UTF-8, stay bytes.
    JsonOrBytes,
    /// For the log, which accepts every value.
    Log,
}

/// Converts a result, or an argument of an effect. `original` is the JSON that it replaces.
pub(super) fn output(values: &Values, value: &Value, form: Form, original: Option<&[u8]>) -> mlua::Result<Payload> {
    let convert = || Encoder::new(values, form).payload(value, original);
    match value {
        Value::Boolean(true) => Ok(Payload::Json(Bytes::from_static(b"true"))),
        Value::Table(_) | Value::Buffer(_) => values.uncharged(convert),
        Value::String(text) if text.as_bytes().len() > SHORT_STRING_BYTES => values.uncharged(convert),
        _ => convert(),
    }
}

/// Converts a value in the script's own time.
pub(super) fn encode(values: &Values, value: &Value) -> mlua::Result<Payload> {
    Encoder::new(values, Form::Json).payload(value, None)
}

/// Joins the arguments of `log`. It fails only if the call has exceeded a limit.
pub(super) fn log_line(values: &Values, arguments: &MultiValue) -> mlua::Result<Payload> {
    let mut encoder = Encoder::new(values, Form::Log);
    for (index, value) in arguments.iter().enumerate() {
        encoder.out.extend((index > 0).then_some(b' '));
        match value {
            _ if encoder.out.len() > LOG_BYTES_MAX => break,
            Value::String(text) => encoder.out.extend_from_slice(&text.as_bytes()),
            Value::Buffer(buffer) => encoder.out.extend(buffer.to_vec()),
            Value::UserData(_) => encoder.out.extend(value.to_string()?.bytes()),
            // Of a table that is too long or too deep, the beginning stays.
            Value::Table(_) => values.uncharged(|| encoder.write(value, None, 0).or_else(|_| values.check()))?,
            _ => encoder.write(value, None, 0).or_else(|_| values.check())?,
        }
    }
    encoder.out.truncate(LOG_BYTES_MAX);
    Ok(Payload::Binary(encoder.out.into()))
}

struct Encoder<'a> {
    values: &'a Values,
    form: Form,
    out: Vec<u8>,
}

impl<'a> Encoder<'a> {
    fn new(values: &'a Values, form: Form) -> Self {
        Self { values, form, out: Vec::new() }
    }

    fn payload(mut self, value: &Value, original: Option<&[u8]>) -> mlua::Result<Payload> {
        let bytes = match value {
            Value::String(text) if text.to_str().is_err() => text.as_bytes().to_vec(),
            Value::Buffer(buffer) => buffer.to_vec(),
            _ => return self.write(value, original, 0).map(|()| Payload::Json(self.out.into())),
        };
        if self.form == Form::JsonOrBytes {
            return Ok(Payload::Binary(bytes.into()));
        }
        self.write_text(&bytes).map(|()| Payload::Json(self.out.into()))
    }

    /// `original` is the text that was at this place.
    fn write(&mut self, value: &Value, original: Option<&[u8]>, depth: usize) -> mlua::Result<()> {
        match (value, original) {
            (Value::Table(table), _) => self.write_table(table, depth)?,
            (_, Some(original)) if is_unchanged(value, original) => self.out.extend_from_slice(original),
            (Value::Nil | Value::LightUserData(_), _) => self.out.extend_from_slice(NULL),
            (Value::Boolean(truth), _) => json::write(&mut self.out, truth),
            (Value::Integer(whole), _) => self.write_number(*whole as f64, whole)?,
            (Value::Number(float), _) => self.write_number(*float, float)?,
            (Value::String(text), _) => self.write_text(&text.as_bytes())?,
            (Value::UserData(data), _) => match *data.borrow::<LuaDecimal>()? {
                LuaDecimal { value, is_number: true } => self.out.extend_from_slice(value.to_string().as_bytes()),
                LuaDecimal { value, .. } => json::write(&mut self.out, &value.to_string()),
            },
            (other, _) if self.form == Form::Log => self.out.extend_from_slice(other.type_name().as_bytes()),
            (other, _) => return Err(Error::runtime(format!("JSON has no form for a {}", other.type_name()))),
        }
        self.check_size()
    }

    fn check_size(&self) -> mlua::Result<()> {
        match self.form {
            Form::Log if self.out.len() > LOG_BYTES_MAX => Err(Error::runtime("the line is full")),
            _ if self.out.len() > OUTPUT_BYTES_MAX => {
                Err(Error::runtime(self.values.scope.borrow_mut().exceed(FailureKind::Effects)))
            }
            _ => Ok(()),
        }
    }

    fn write_number(&mut self, float: f64, number: &impl serde::Serialize) -> mlua::Result<()> {
        let is_for_log = self.form == Form::Log;
        match self.values.rounded.borrow().digits_of(float) {
            Ok(Some(digits)) => self.out.extend_from_slice(digits.as_bytes()),
            Err(error) if !is_for_log => return Err(error),
            _ if float.is_finite() => json::write(&mut self.out, number),
            _ if is_for_log => self.out.extend(float.to_string().to_lowercase().bytes()),
            _ => return Err(Error::runtime(format!("JSON has no form for the number {float}"))),
        }
        Ok(())
    }

    /// Invalid UTF-8 is usually a character that was cut in two, and is replaced. With `payloads = "bytes"`, replacing
    /// it would lose data, so it is an error.
    fn write_text(&mut self, bytes: &[u8]) -> mlua::Result<()> {
        match std::str::from_utf8(bytes) {
            Ok(text) => json::write(&mut self.out, text),
            Err(_) if self.form != Form::Log && self.values.scope.borrow().manifest.takes_bytes() => {
                return Err(Error::runtime(
                    "JSON has no form for bytes that are not UTF-8; write them as numbers or in hex",
                ));
            }
            Err(_) => json::write(&mut self.out, &String::from_utf8_lossy(bytes)),
        }
        Ok(())
    }

    fn write_table(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        self.values.enter(depth)?;
        let (origin, nulls) = self.values.origin_of(table);
        let names = match self.names_in(table) {
            Err(_) if self.form == Form::Log => return self.write_pairs(table, depth),
            names => names?,
        };
        if names.is_empty()
            && (table.raw_len() > 0 || origin.starts_with(b"[") || self.values.is_marked_as_list(table)?)
        {
            return self.write_list(table, &origin, depth);
        }
        let Members(known) = serde_json::from_slice(&origin).unwrap_or(Members(Vec::new()));
        let known = known.iter().map(|(name, original)| (name.as_bytes(), Some(original.get().as_bytes())));
        self.write_object(table, known.chain(names.iter().map(|name| (&name[..], None))), nulls, depth)
    }

    /// The sorted keys of an object. A list has none.
    fn names_in(&self, table: &Table) -> mlua::Result<Vec<Vec<u8>>> {
        let length = table.raw_len();
        let mut names = Vec::new();
        let mut keys = 0;
        table.for_each(|key: Value, _: Value| {
            keys += 1;
            match key {
                Value::String(_) if length > 0 => {
                    return Err(Error::runtime("a table has both names and numbers as keys"));
                }
                Value::String(name) => names.push(name.as_bytes().to_vec()),
                key if key.as_usize().is_some_and(|index| (1..=length).contains(&index)) => {}
                _ => return Err(Error::runtime("the keys of a table must be strings, or 1, 2, 3 … for a list")),
            }
            self.values.check_at_times(keys)
        })?;
        names.sort_unstable();
        Ok(names)
    }

    /// `members` has the names with their original values. The first one of each name counts.
    fn write_object<'m>(
        &mut self,
        table: &Table,
        members: impl Iterator<Item = (&'m [u8], Option<&'m [u8]>)>,
        nulls: Nulls,
        depth: usize,
    ) -> mlua::Result<()> {
        self.out.push(b'{');
        let start = self.out.len();
        let mut seen = HashSet::new();
        for (index, (name, original)) in members.filter(|(name, _)| seen.insert(*name)).enumerate() {
            self.values.check_at_times(index)?;
            let value: Value = table.raw_get(LuaString::wrap(name))?;
            if !value.is_nil() || (nulls == Nulls::Nil && original == Some(NULL)) {
                self.separate(start);
                self.write_text(name)?;
                self.out.push(b':');
                self.write(&value, original, depth + 1)?;
            }
        }
        self.out.push(b'}');
        Ok(())
    }

    fn write_list(&mut self, table: &Table, origin: &[u8], depth: usize) -> mlua::Result<()> {
        let originals: Vec<&RawValue> = serde_json::from_slice(origin).unwrap_or_default();
        let length = table.raw_len();
        // After an insertion or a removal, the same float at a place can be another large number.
        let is_reliable = |original: &&str| originals.len() == length || !is_large(original);
        self.out.push(b'[');
        let start = self.out.len();
        for index in 0..length {
            self.values.check_at_times(index)?;
            self.separate(start);
            let original = originals.get(index).map(|original| original.get()).filter(is_reliable);
            self.write(&table.raw_get(index + 1)?, original.map(str::as_bytes), depth + 1)?;
        }
        self.out.push(b']');
        Ok(())
    }

    /// Writes a table that is neither an object nor a list to the log.
    fn write_pairs(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        self.out.push(b'{');
        let start = self.out.len();
        for pair in table.pairs::<Value, Value>() {
            let (key, value) = pair?;
            self.separate(start);
            self.write(&key, None, depth + 1)?;
            self.out.push(b':');
            self.write(&value, None, depth + 1)?;
        }
        self.out.push(b'}');
        Ok(())
    }

    /// Adds a comma, unless nothing was written since `start`.
    fn separate(&mut self, start: usize) {
        if self.out.len() > start {
            self.out.push(b',');
        }
    }
}

/// Whether a number or a string equals its original JSON.
fn is_unchanged(value: &Value, original: &[u8]) -> bool {
    let number = || std::str::from_utf8(original).ok()?.parse::<f64>().ok();
    match value {
        Value::Integer(whole) => number() == Some(*whole as f64),
        Value::Number(float) => number() == Some(*float),
        Value::String(bytes) => {
            serde_json::from_slice::<String>(original).is_ok_and(|text| *bytes.as_bytes() == *text.as_bytes())
        }
        _ => false,
    }
}
