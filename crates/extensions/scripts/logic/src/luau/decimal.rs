//! Decimals as values of Luau.

use mlua::{Error, FromLua, Lua, LuaString, MetaMethod, UserData, UserDataFields, UserDataMethods, Value};

use crate::{
    decimal::{Decimal, DecimalError},
    failure::shown,
};

/// Whole numbers up to this one are exact as floats.
pub(super) const EXACT_MAX: u64 = 1 << 53;

#[derive(Debug, Clone, Copy)]
pub(super) struct LuaDecimal {
    pub(super) value: Decimal,
    /// Whether it was a number in JSON, and is written as one. Other decimals are strings there, like prices.
    pub(super) is_number: bool,
}

impl LuaDecimal {
    pub(super) fn new(value: Decimal) -> Self {
        Self { value, is_number: false }
    }
}

/// A decimal, a whole number, or a string with a number.
pub(super) struct Operand(pub(super) Decimal);

impl Operand {
    fn read(value: &Value) -> Result<Self, String> {
        match value {
            Value::UserData(data) => {
                data.borrow::<LuaDecimal>().map(|it| Self(it.value)).map_err(|error| error.to_string())
            }
            Value::Integer(whole) if whole.unsigned_abs() <= EXACT_MAX => Ok(Self(Decimal::from(*whole))),
            Value::Number(zero) if *zero == 0.0 => Ok(Self(Decimal::from(0))),
            Value::Integer(_) | Value::Number(_) => {
                let number = value.to_string().unwrap_or_default();
                Err(format!("the number {number} is a float, and may not be exact; write it as a string: \"{number}\""))
            }
            Value::String(text) => {
                let text = text.to_string_lossy();
                Decimal::parse(&text)
                    .map(Self)
                    .ok_or_else(|| format!("{:?} is not a decimal such as \"1.0825\"", shown(&text)))
            }
            other => Err(format!("expected a decimal, but got {}", other.type_name())),
        }
    }
}

impl FromLua for Operand {
    fn from_lua(value: Value, _: &Lua) -> mlua::Result<Self> {
        Self::read(&value).map_err(Error::runtime)
    }
}

fn result(result: Result<Decimal, DecimalError>) -> mlua::Result<LuaDecimal> {
    result.map(LuaDecimal::new).map_err(Error::runtime)
}

fn digits(value: &Value) -> mlua::Result<u32> {
    value.as_u32().ok_or_else(|| Error::runtime("name the digits after the point, as in a:div(b, 5) or a:round(5)"))
}

fn text(lua: &Lua, value: Value) -> mlua::Result<LuaString> {
    match value {
        Value::UserData(_) => lua.create_string(Operand::from_lua(value, lua)?.0.to_string()),
        other => LuaString::from_lua(other, lua),
    }
}

impl UserData for LuaDecimal {
    fn add_fields<F: UserDataFields<Self>>(fields: &mut F) {
        fields.add_meta_field(MetaMethod::Type, "decimal");
    }

    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        type Both = (Operand, Operand);
        methods.add_meta_function(MetaMethod::Add, |_, (left, right): Both| result(left.0.plus(right.0)));
        methods.add_meta_function(MetaMethod::Sub, |_, (left, right): Both| result(left.0.minus(right.0)));
        methods.add_meta_function(MetaMethod::Mul, |_, (left, right): Both| result(left.0.times(right.0)));
        methods.add_meta_function(MetaMethod::Div, |_, ()| {
            Err::<(), _>(Error::runtime("a quotient of decimals needs its number of digits: write a:div(b, 5)"))
        });
        methods.add_meta_function(MetaMethod::Eq, |_, (left, right): Both| Ok(left.0 == right.0));
        methods.add_meta_function(MetaMethod::Lt, |_, (left, right): Both| Ok(left.0 < right.0));
        methods.add_meta_function(MetaMethod::Le, |_, (left, right): Both| Ok(left.0 <= right.0));
        methods.add_meta_function(MetaMethod::Concat, |lua, (left, right): (Value, Value)| {
            lua.create_string([&*text(lua, left)?.as_bytes(), &*text(lua, right)?.as_bytes()].concat())
        });
        methods.add_meta_method(MetaMethod::Unm, |_, this, ()| Ok(Self::new(this.value.negated())));
        methods.add_meta_method(MetaMethod::ToString, |_, this, ()| Ok(this.value.to_string()));
        methods.add_method("div", |_, this, (divisor, count): (Operand, Value)| {
            result(this.value.divided(divisor.0, digits(&count)?))
        });
        methods.add_method("round", |_, this, count: Value| result(this.value.rounded(digits(&count)?)));
        methods.add_method("abs", |_, this, ()| Ok(Self::new(this.value.abs())));
        methods.add_method("number", |_, this, ()| Ok(this.value.to_f64()));
    }
}
