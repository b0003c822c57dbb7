//! The inputs of formulas as tables. Those of large formulas are kept, so that a call converts only the changed ones.

use hashbrown::HashMap;
use mlua::{Error, Function, Lua, MultiValue, Table, Value};
use tickwire_quotes::{Decimal, Symbol};

use super::values::quote_table;
use crate::QuoteValue;

/// Fewer inputs are converted for each call.
const INPUTS_MIN: usize = 8;

/// The most inputs that one instance of a script keeps.
const KEPT_MAX: usize = 8_192;

/// The memory of a table with eight decimals, rounded up.
const INPUT_BYTES: usize = 1_536;

/// A script gets copies, because it may change or keep its arguments.
const COPY_ALL: &str = "local clone, unpack = table.clone, table.unpack
return function(kept)
  local copies = clone(kept)
  for index, input in kept do copies[index] = clone(input) end
  return unpack(copies)
end";

pub(super) struct KeptInputs {
    /// The inputs of the last call of each formula, and the list of their tables.
    formulas: HashMap<Symbol, (Vec<QuoteValue>, Table)>,
    count: usize,
    copy_all: Function,
}

impl KeptInputs {
    /// Call it before the script runs, which can replace the libraries.
    pub(super) fn new(lua: &Lua) -> mlua::Result<Self> {
        Ok(Self { formulas: HashMap::new(), count: 0, copy_all: lua.load(COPY_ALL).set_name("=prelude").call(())? })
    }

    /// The memory of the kept tables. It does not belong to the script.
    pub(super) fn bytes(&self) -> usize {
        self.count * INPUT_BYTES
    }

    /// The arguments of a formula. `None` if its inputs are not kept.
    pub(super) fn arguments(
        &mut self,
        lua: &Lua,
        symbol: &Symbol,
        inputs: &[QuoteValue],
    ) -> mlua::Result<Option<MultiValue>> {
        if inputs.len() >= INPUTS_MIN && self.count + inputs.len() <= KEPT_MAX && !self.formulas.contains_key(symbol) {
            let tables = inputs.iter().map(|input| quote_table(lua, input)).collect::<mlua::Result<Vec<_>>>()?;
            self.formulas.insert(symbol.clone(), (inputs.to_vec(), lua.create_sequence_from(tables)?));
            self.count += inputs.len();
        }
        let Some((known, tables)) = self.formulas.get_mut(symbol).filter(|(known, _)| known.len() == inputs.len())
        else {
            return Ok(None);
        };
        for (index, (known, input)) in known.iter_mut().zip(inputs).enumerate() {
            if known != input || scales(known) != scales(input) {
                tables.raw_seti(index + 1, quote_table(lua, input)?)?;
                known.clone_from(input);
            }
        }
        self.copy_all.call(&*tables).map(Some)
    }
}

/// The metatable of an input without bid and ask. Reading them fails, because `nil` would silently drop out of a list
/// or a result.
pub(super) fn absent_sides(lua: &Lua) -> mlua::Result<Table> {
    let index = lua.create_function(|_, (_, key): (Value, Value)| match key {
        Value::String(key) if matches!(&*key.as_bytes(), b"bid" | b"ask") => {
            Err(Error::runtime("the input has only a last price; with optional_sides = true, its bid and ask are nil"))
        }
        _ => Ok(Value::Nil),
    })?;
    let metatable = lua.create_table_from([("__index", index)])?;
    metatable.set_readonly(true);
    Ok(metatable)
}

/// The number of decimal places of each value. `1.10` equals `1.1`, but gives other results.
fn scales(quote: &QuoteValue) -> impl Eq + use<> {
    [quote.bid, quote.ask, quote.bid_size, quote.ask_size, quote.last, quote.last_size].map(|it| it.map(Decimal::scale))
}
