//! The globals of a script.

use std::{rc::Rc, sync::LazyLock};

use bytes::Bytes;
use mlua::{
    Error, Lua, LuaOptions, LuaString, MultiValue, StdLib, Table, Value,
    chunk::{ChunkMode, Compiler},
};
use serde_json::value::RawValue;
use tickwire_pubsub::Payload;

use super::{
    decimal::{LuaDecimal, Operand},
    encoder::{self, Form},
    values::Values,
};

/// The prefix of source locations in the prelude, as error messages show them.
pub(super) const PRELUDE_NAME: &str = "prelude:";

static PRELUDE: LazyLock<Vec<u8>> =
    LazyLock::new(|| Compiler::new().compile(include_str!("prelude.luau")).expect("the prelude is valid"));

/// No effect but `log` has more arguments.
const ARGUMENTS_MAX: usize = 3;

/// Globals that are removed, because they load code or reach the variables of other functions.
const REMOVED: [&str; 8] =
    ["require", "loadstring", "getfenv", "setfenv", "collectgarbage", "newproxy", "gcinfo", "_G"];

/// A Luau state that can only compute, and whose libraries cannot be changed.
pub(super) fn sandbox(values: &Rc<Values>, seed: u32) -> mlua::Result<Lua> {
    let libraries = StdLib::MATH | StdLib::STRING | StdLib::TABLE | StdLib::UTF8 | StdLib::BIT | StdLib::BUFFER;
    let lua = Lua::new_with(libraries, LuaOptions::default())?;
    let globals = lua.globals();
    for name in REMOVED {
        globals.raw_set(name, Value::Nil)?;
    }
    let state = lua.create_table()?;
    for name in ["send", "broadcast", "command", "log", "state.put", "state.patch", "state.drop"] {
        let values = Rc::clone(values);
        let effect = lua.create_function(move |_, arguments: MultiValue| {
            let arguments = effect_arguments(&values, name, &arguments)?;
            values.scope.borrow_mut().add(name, &arguments).map_err(Error::runtime)
        })?;
        match name.strip_prefix("state.") {
            Some(name) => state.raw_set(name, effect)?,
            None => globals.raw_set(name, effect)?,
        }
    }
    let reader = Rc::clone(values);
    let get = move |lua: &Lua, (state, key): (Value, Value)| {
        let (Value::String(state), Value::String(key)) = (&state, &key) else {
            return Err(Error::runtime(format!(
                "state.get needs a state and a key as strings, but the key is {}",
                key.type_name()
            )));
        };
        let record = reader.scope.borrow_mut().read(&state.to_string_lossy(), &key.to_string_lossy());
        record.map_err(Error::runtime)?.map_or(Ok(Value::Nil), |json| reader.decode_record(lua, &json))
    };
    state.raw_set("get", lua.create_function(get)?)?;
    globals.raw_set("state", state)?;
    globals.raw_set("json", json_library(&lua, values)?)?;
    globals.raw_set("print", globals.raw_get::<Value>("log")?)?;
    globals.raw_set("decimal", lua.create_function(|_, Operand(value)| Ok(LuaDecimal::new(value)))?)?;
    let clock = Rc::clone(values);
    globals.raw_set("now", lua.create_function(move |_, ()| Ok(clock.scope.borrow().now_us as f64))?)?;
    let prelude = lua.load(&**PRELUDE).set_name("=prelude").set_mode(ChunkMode::Binary);
    let (pcall, xpcall): (Value, Value) = prelude.call(seed >> 1)?;
    globals.raw_set("pcall", pcall)?;
    globals.raw_set("xpcall", xpcall)?;
    lua.sandbox(true)?;
    Ok(lua)
}

fn effect_arguments(values: &Values, name: &str, arguments: &MultiValue) -> mlua::Result<Vec<Payload>> {
    if name == "log" {
        return Ok(vec![encoder::log_line(values, arguments)?]);
    }
    let convert = |(index, value)| {
        let form = if (name, index) == ("command", 1) { Form::JsonOrBytes } else { Form::Json };
        encoder::output(values, value, form, None)
    };
    arguments.iter().take(ARGUMENTS_MAX).enumerate().map(convert).collect()
}

fn json_library(lua: &Lua, values: &Rc<Values>) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    library.raw_set("null", Value::NULL)?;
    let writer = Rc::clone(values);
    let encode = move |lua: &Lua, value: Value| lua.create_string(encoder::encode(&writer, &value)?.bytes());
    library.raw_set("encode", lua.create_function(encode)?)?;
    let decoder = Rc::clone(values);
    let decode = move |lua: &Lua, text: LuaString| {
        let text = text.as_bytes();
        let json: &RawValue =
            serde_json::from_slice(&text).map_err(|error| Error::runtime(format!("json.decode: {error}")))?;
        decoder.decode_copy(lua, &Bytes::copy_from_slice(json.get().as_bytes()))
    };
    library.raw_set("decode", lua.create_function(decode)?)?;
    let marker = Rc::clone(values);
    let array = move |lua: &Lua, table: Option<Table>| {
        let table = table.map_or_else(|| lua.create_table(), Ok)?;
        marker.lists(lua)?.mark(&table)?;
        Ok(table)
    };
    library.raw_set("array", lua.create_function(array)?)?;
    Ok(library)
}
