//! Converts JSON to the values of Luau.
//!
//! Objects and lists become ordinary tables. During a call, each of them remembers its JSON. So members that the script
//! has not changed keep their order and their text, such as `1.10`, and `null` stays what it was.

use std::{
    cell::{OnceCell, RefCell},
    ffi::c_void,
};

use bytes::Bytes;
use hashbrown::HashMap;
use mlua::{Error, IntoLua as _, Lua, Table, Value};
use serde_json::value::RawValue;
use tickwire_pubsub::Payload;

use super::{
    decimal::LuaDecimal,
    lists::ListMarks,
    numbers::{RoundedNumbers, is_large},
};
use crate::{
    Client, QuoteValue, call::Argument, decimal::Decimal, json::Members, manifest::LargeNumbers, scope::Scope,
};

/// The deepest nesting. It also ends a table that contains itself.
const DEPTH_MAX: usize = 128;

/// Smaller records are converted in the script's own time, because stopping its clock would cost more than that.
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
    /// Keeps these tables alive, so that no other table reuses the address of one. A separate handle for each would
    /// take memory that Luau never frees.
    alive: RefCell<Option<Table>>,
    lists: OnceCell<ListMarks>,
    pub(super) rounded: RefCell<RoundedNumbers>,
}

impl Values {
    pub(super) fn new(scope: RefCell<Scope>) -> Self {
        Self {
            scope,
            origins: RefCell::default(),
            alive: RefCell::default(),
            lists: OnceCell::new(),
            rounded: RefCell::default(),
        }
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
    fn remember(&self, lua: &Lua, table: &Table, json: Bytes, nulls: Nulls) -> mlua::Result<()> {
        match &mut *self.alive.borrow_mut() {
            Some(alive) => alive.raw_push(table)?,
            alive => *alive = Some(lua.create_sequence_from([table])?),
        }
        self.origins.borrow_mut().insert(table.to_pointer(), (json, nulls));
        Ok(())
    }

    /// The JSON of a table of this call. It is empty for other tables.
    pub(super) fn origin_of(&self, table: &Table) -> (Bytes, Nulls) {
        self.origins.borrow().get(&table.to_pointer()).cloned().unwrap_or((Bytes::new(), Nulls::Nil))
    }

    pub(super) fn lists(&self, lua: &Lua) -> mlua::Result<&ListMarks> {
        match self.lists.get() {
            Some(lists) => Ok(lists),
            None => ListMarks::new(lua).map(|lists| self.lists.get_or_init(|| lists)),
        }
    }

    pub(super) fn is_marked_as_list(&self, table: &Table) -> mlua::Result<bool> {
        self.lists.get().map_or(Ok(false), |lists| lists.include(table))
    }

    pub(super) fn forget_origins(&self) {
        self.rounded.take();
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

    /// The same for JSON that the script has made. Its copy is outside of the script's memory, so it counts as a
    /// result.
    pub(super) fn decode_copy(&self, lua: &Lua, json: &Bytes) -> mlua::Result<Value> {
        self.scope.borrow_mut().count_bytes(json.len()).map_err(Error::runtime)?;
        self.decode(lua, json, Nulls::Nil)
    }

    fn decode_part(&self, lua: &Lua, whole: &Bytes, part: &[u8], nulls: Nulls, depth: usize) -> mlua::Result<Value> {
        if !part.starts_with(b"{") && !part.starts_with(b"[") {
            return self.scalar(lua, std::str::from_utf8(part).map_err(Error::runtime)?);
        }
        self.enter(depth)?;
        let inner = |raw: &RawValue| self.decode_part(lua, whole, raw.get().as_bytes(), nulls, depth + 1);
        let table = if part.starts_with(b"[") {
            let items: Vec<&RawValue> = serde_json::from_slice(part).map_err(Error::runtime)?;
            let table = lua.create_table_with_capacity(items.len(), 0)?;
            self.lists(lua)?.mark_new(&table)?;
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

    fn scalar(&self, lua: &Lua, json: &str) -> mlua::Result<Value> {
        match json {
            "null" => Ok(Value::NULL),
            "true" | "false" => Ok(Value::Boolean(json == "true")),
            _ if json.starts_with('"') => serde_json::from_str::<String>(json).map_err(Error::runtime)?.into_lua(lua),
            _ => self.number(lua, json),
        }
    }

    fn number(&self, lua: &Lua, json: &str) -> mlua::Result<Value> {
        let float = json.parse().map_err(Error::runtime)?;
        if is_large(json) {
            if self.scope.borrow().manifest.large_numbers == Some(LargeNumbers::Float) {
                self.rounded.borrow_mut().add(float, json);
            } else if let Some(value) = Decimal::parse(json) {
                return LuaDecimal { value, is_number: true }.into_lua(lua);
            }
        }
        Ok(Value::Number(float))
    }

    pub(super) fn enter(&self, depth: usize) -> mlua::Result<()> {
        if depth >= DEPTH_MAX {
            return Err(Error::runtime(format!(
                "a value is nested more than {DEPTH_MAX} levels deep, or contains itself"
            )));
        }
        self.check()
    }

    pub(super) fn check_at_times(&self, index: usize) -> mlua::Result<()> {
        if index % 256 == 255 { self.check() } else { Ok(()) }
    }
}

pub(super) fn quote_table(lua: &Lua, quote: &QuoteValue) -> mlua::Result<Table> {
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
