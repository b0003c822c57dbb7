//! Converts between JSON and the values of Luau.
//!
//! Objects and lists become ordinary tables. During a call, each of them remembers its JSON. So members that the script has not changed keep their
//! order and their text, such as `1.10`, and `null` and `[]` stay what they were.

use std::{cell::RefCell, ffi::c_void};

use bytes::Bytes;
use hashbrown::{HashMap, HashSet};
use mlua::{Error, IntoLua as _, Lua, Table, Value};
use serde_json::value::RawValue;
use tickwire_pubsub::Payload;

use super::decimal::{EXACT_MAX, LuaDecimal};
use crate::{
    Client, FailureKind, QuoteValue,
    call::Argument,
    decimal::Decimal,
    json::{self, Members, NULL},
    scope::{OUTPUT_BYTES_MAX, Scope},
};

/// The deepest nesting. It also ends a table that contains itself.
const DEPTH_MAX: usize = 128;

/// Stopping the clock costs about as much as converting a record of this size.
const SMALL_RECORD_BYTES: usize = 128;

/// What a member with the value `null` becomes. In a list, it is always `json.null`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Nulls {
    Nil,
    Kept,
}

/// The scope of the running call, with the JSON that its tables came from.
pub(super) struct Values {
    pub(super) scope: RefCell<Scope>,
    origins: RefCell<HashMap<*const c_void, (Bytes, Nulls)>>,
    /// A list of these tables, so that no other one gets the address of one. A handle for each would take memory that Luau never frees.
    alive: RefCell<Option<Table>>,
}

impl Values {
    pub(super) fn new(scope: RefCell<Scope>) -> Self {
        Self { scope, origins: RefCell::default(), alive: RefCell::default() }
    }

    /// Runs a conversion outside of the script's time.
    pub(super) fn uncharged<T, E>(&self, convert: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        self.scope.borrow_mut().begin_conversion();
        let converted = convert();
        self.scope.borrow_mut().end_conversion(converted.is_err());
        converted
    }

    /// Fails once the call has exceeded a limit.
    pub(super) fn check(&self) -> mlua::Result<()> {
        self.scope.borrow_mut().check().map_err(Error::runtime)
    }

    /// Notes the JSON of a table until the end of the call.
    pub(super) fn remember(&self, lua: &Lua, table: &Table, json: Bytes, nulls: Nulls) -> mlua::Result<()> {
        match &mut *self.alive.borrow_mut() {
            Some(alive) => alive.raw_push(table)?,
            alive => *alive = Some(lua.create_sequence_from([table])?),
        }
        self.origins.borrow_mut().insert(table.to_pointer(), (json, nulls));
        Ok(())
    }

    pub(super) fn forget_origins(&self) {
        self.alive.take();
        let mut origins = self.origins.borrow_mut();
        origins.clear();
        origins.shrink_to(64);
    }

    pub(super) fn argument(&self, lua: &Lua, argument: Argument<'_>) -> mlua::Result<Value> {
        match argument {
            Argument::Client(client) => self.client(lua, client).map(Value::Table),
            Argument::Text(text) => text.into_lua(lua),
            Argument::Payload(Payload::Json(json)) => self.decode(lua, json, Nulls::Nil),
            Argument::Change(Payload::Json(json)) => self.decode(lua, json, Nulls::Kept),
            Argument::Payload(bytes) | Argument::Change(bytes) => lua.create_string(bytes.bytes()).map(Value::String),
            Argument::Quote(quote) => quote.map_or(Ok(Value::Nil), |quote| quote_table(lua, quote).map(Value::Table)),
            Argument::Time(time) => Ok(Value::Number(time as f64)),
        }
    }

    fn client(&self, lua: &Lua, client: &Client) -> mlua::Result<Table> {
        let table = lua.create_table_with_capacity(0, 4)?;
        table.raw_set("user", client.user.as_deref())?;
        table.raw_set("kind", client.kind.name())?;
        table.raw_set("address", client.address.map(|address| address.to_string()))?;
        if let Some(claims) = &client.claims {
            table.raw_set("claims", self.decode(lua, &Bytes::copy_from_slice(claims.get().as_bytes()), Nulls::Nil)?)?;
        }
        Ok(table)
    }

    /// Converts valid JSON.
    pub(super) fn decode(&self, lua: &Lua, json: &Bytes, nulls: Nulls) -> mlua::Result<Value> {
        match self.decode_part(lua, json, json.trim_ascii(), nulls, 0)? {
            Value::LightUserData(_) => Ok(Value::Nil),
            value => Ok(value),
        }
    }

    /// The same for a record of a state.
    pub(super) fn decode_record(&self, lua: &Lua, json: &Bytes) -> mlua::Result<Value> {
        let decode = || self.decode(lua, json, Nulls::Nil);
        if json.len() > SMALL_RECORD_BYTES { self.uncharged(decode) } else { decode() }
    }

    /// The same for JSON that the script has made. Its copy is outside of the script's memory, so it counts as a result.
    pub(super) fn decode_copy(&self, lua: &Lua, json: &Bytes) -> mlua::Result<Value> {
        self.scope.borrow_mut().count_bytes(json.len()).map_err(Error::runtime)?;
        self.decode(lua, json, Nulls::Nil)
    }

    fn decode_part(&self, lua: &Lua, whole: &Bytes, part: &[u8], nulls: Nulls, depth: usize) -> mlua::Result<Value> {
        if !part.starts_with(b"{") && !part.starts_with(b"[") {
            return scalar(part)?.into_lua(lua);
        }
        self.enter(depth)?;
        let inner = |raw: &RawValue| self.decode_part(lua, whole, raw.get().as_bytes(), nulls, depth + 1);
        let table = if part.starts_with(b"[") {
            let items: Vec<&RawValue> = serde_json::from_slice(part).map_err(Error::runtime)?;
            let table = lua.create_table_with_capacity(items.len(), 0)?;
            for (index, item) in items.into_iter().enumerate() {
                self.check_at_times(index)?;
                table.raw_seti(index + 1, inner(item)?)?;
            }
            table
        } else {
            let Members(members) = serde_json::from_slice(part).map_err(Error::runtime)?;
            let table = lua.create_table_with_capacity(0, members.len())?;
            for (index, (name, value)) in members.iter().enumerate() {
                self.check_at_times(index)?;
                let is_absent = nulls == Nulls::Nil && value.get() == "null";
                table.raw_set(&**name, if is_absent { Value::Nil } else { inner(value)? })?;
            }
            table
        };
        self.remember(lua, &table, whole.slice_ref(part), nulls)?;
        Ok(Value::Table(table))
    }

    fn enter(&self, depth: usize) -> mlua::Result<()> {
        if depth >= DEPTH_MAX {
            return Err(Error::runtime(format!(
                "a value is nested more than {DEPTH_MAX} levels deep, or contains itself"
            )));
        }
        self.check()
    }

    fn check_at_times(&self, index: usize) -> mlua::Result<()> {
        if index % 256 == 255 { self.check() } else { Ok(()) }
    }

    /// Converts a result, or an argument of an effect.
    pub(super) fn output(&self, value: &Value) -> mlua::Result<Payload> {
        if value.is_table() { self.uncharged(|| self.encode(value)) } else { self.encode(value) }
    }

    /// Converts a value to JSON. A string that is not UTF-8 stays bytes, unless it is within a table.
    pub(super) fn encode(&self, value: &Value) -> mlua::Result<Payload> {
        match value {
            Value::Boolean(true) => Ok(Payload::Json(Bytes::from_static(b"true"))),
            Value::String(text) if text.to_str().is_err() => {
                Ok(Payload::Binary(Bytes::copy_from_slice(&text.as_bytes())))
            }
            Value::Buffer(buffer) => Ok(Payload::Binary(buffer.to_vec().into())),
            _ => {
                let mut out = Vec::new();
                self.write(&mut out, value, None, 0)?;
                Ok(Payload::Json(out.into()))
            }
        }
    }

    /// `original` is the text that was at this place.
    fn write(&self, out: &mut Vec<u8>, value: &Value, original: Option<&RawValue>, depth: usize) -> mlua::Result<()> {
        let original = original.map(|original| original.get().as_bytes());
        match (value, original) {
            (Value::Table(table), _) => self.write_table(out, table, depth)?,
            (_, Some(original)) if is_unchanged(value, original) => out.extend_from_slice(original),
            (Value::Nil | Value::LightUserData(_), _) => out.extend_from_slice(NULL),
            (Value::Boolean(truth), _) => json::write(out, truth),
            (Value::Integer(whole), _) => json::write(out, whole),
            (Value::Number(number), _) if number.is_finite() => json::write(out, number),
            (Value::Number(number), _) => {
                return Err(Error::runtime(format!("JSON has no form for the number {number}")));
            }
            (Value::String(text), _) => json::write(out, &String::from_utf8_lossy(&text.as_bytes())),
            (Value::UserData(data), _) => match *data.borrow::<LuaDecimal>()? {
                LuaDecimal { value, is_number: true } => out.extend_from_slice(value.to_string().as_bytes()),
                LuaDecimal { value, .. } => json::write(out, &value.to_string()),
            },
            (other, _) => return Err(Error::runtime(format!("JSON has no form for a {}", other.type_name()))),
        }
        if out.len() > OUTPUT_BYTES_MAX {
            return Err(Error::runtime(self.scope.borrow_mut().exceed(FailureKind::Effects)));
        }
        Ok(())
    }

    fn write_table(&self, out: &mut Vec<u8>, table: &Table, depth: usize) -> mlua::Result<()> {
        self.enter(depth)?;
        let origin = self.origins.borrow().get(&table.to_pointer()).cloned();
        let (origin, nulls) = origin.unwrap_or((Bytes::new(), Nulls::Nil));
        let length = table.raw_len();
        let mut names = Vec::new();
        let mut keys = 0;
        table.for_each(|key: Value, _: Value| {
            keys += 1;
            match key {
                Value::String(name) => names.push(name),
                key if key.as_usize().is_some_and(|index| (1..=length).contains(&index)) => {}
                _ => return Err(Error::runtime("the keys of a table must be strings, or 1, 2, 3 … for a list")),
            }
            self.check_at_times(keys)
        })?;
        if names.is_empty() && (length > 0 || origin.starts_with(b"[")) {
            return self.write_list(out, table, &origin, depth);
        }
        if length > 0 {
            return Err(Error::runtime("a table has both names and numbers as keys"));
        }
        let Members(known) = serde_json::from_slice(&origin).unwrap_or(Members(Vec::new()));
        let mut written = HashSet::new();
        let mut members = Vec::new();
        for (name, original) in known.iter().filter(|(name, _)| written.insert(&**name)) {
            let value: Value = table.raw_get(&**name)?;
            if !value.is_nil() || (nulls == Nulls::Nil && original.get() == "null") {
                members.push((name.to_string(), value, Some(*original)));
            }
        }
        let old = members.len();
        for (text, name) in names.iter().map(|name| (name.to_string_lossy(), name)) {
            if written.contains(&*text) {
                continue;
            }
            members.push((text, table.raw_get(name)?, None));
            self.check_at_times(members.len())?;
        }
        members[old..].sort_by(|one, other| one.0.cmp(&other.0));
        out.push(b'{');
        for (index, (name, value, original)) in members.iter().enumerate() {
            self.check_at_times(index)?;
            out.extend((index > 0).then_some(b','));
            json::write(out, name);
            out.push(b':');
            self.write(out, value, *original, depth + 1)?;
        }
        out.push(b'}');
        Ok(())
    }

    fn write_list(&self, out: &mut Vec<u8>, table: &Table, origin: &[u8], depth: usize) -> mlua::Result<()> {
        let originals: Vec<&RawValue> = serde_json::from_slice(origin).unwrap_or_default();
        out.push(b'[');
        for index in 0..table.raw_len() {
            self.check_at_times(index)?;
            out.extend((index > 0).then_some(b','));
            self.write(out, &table.raw_get(index + 1)?, originals.get(index).copied(), depth + 1)?;
        }
        out.push(b']');
        Ok(())
    }
}

/// A value of JSON that is not a table.
enum Scalar {
    Null,
    Boolean(bool),
    Number(f64),
    /// A whole number that a float would change, such as an id of 19 digits.
    Large(Decimal),
    Text(String),
}

fn scalar(json: &[u8]) -> mlua::Result<Scalar> {
    let text = std::str::from_utf8(json).map_err(Error::runtime)?;
    Ok(match text {
        "null" => Scalar::Null,
        "true" | "false" => Scalar::Boolean(text == "true"),
        _ if text.starts_with('"') => Scalar::Text(serde_json::from_str(text).map_err(Error::runtime)?),
        _ => match text
            .parse::<i128>()
            .ok()
            .filter(|whole| whole.unsigned_abs() > EXACT_MAX.into())
            .and_then(|_| Decimal::parse(text))
        {
            Some(large) => Scalar::Large(large),
            None => Scalar::Number(text.parse().map_err(Error::runtime)?),
        },
    })
}

impl mlua::IntoLua for Scalar {
    fn into_lua(self, lua: &Lua) -> mlua::Result<Value> {
        match self {
            Self::Null => Ok(Value::NULL),
            Self::Boolean(truth) => Ok(Value::Boolean(truth)),
            Self::Number(number) => Ok(Value::Number(number)),
            Self::Large(value) => LuaDecimal { value, is_number: true }.into_lua(lua),
            Self::Text(text) => text.into_lua(lua),
        }
    }
}

/// Whether a number or a string is the one that a text of JSON stands for.
fn is_unchanged(value: &Value, original: &[u8]) -> bool {
    match (value, scalar(original)) {
        (Value::Integer(whole), Ok(Scalar::Number(number))) => *whole as f64 == number,
        (Value::Number(float), Ok(Scalar::Number(number))) => *float == number,
        (Value::String(bytes), Ok(Scalar::Text(text))) => *bytes.as_bytes() == *text.as_bytes(),
        _ => false,
    }
}

fn quote_table(lua: &Lua, quote: &QuoteValue) -> mlua::Result<Table> {
    let table = lua.create_table_with_capacity(0, 12)?;
    table.raw_set("symbol", quote.symbol.as_str())?;
    for (name, value) in quote.decimals() {
        table.raw_set(name, LuaDecimal::new(value.into()))?;
    }
    table.raw_set("ts", quote.ts.map(|ts| ts as f64))?;
    table.raw_set("seq", quote.seq as f64)?;
    table.raw_set("n", quote.n as f64)?;
    Ok(table)
}
