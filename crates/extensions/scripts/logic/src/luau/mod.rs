//! Scripts in Luau.

mod decimal;
mod encoder;
mod inputs;
mod library;
mod lists;
mod numbers;
mod source;
mod values;

use std::{cell::RefCell, rc::Rc, sync::Arc};

use hashbrown::HashMap;
use mlua::{Error, Function, Lua, MultiValue, Table, Value, VmState, chunk::ChunkMode};
use tickwire_pubsub::Payload;

pub(crate) use self::source::LuauCode;
use self::{encoder::Form, inputs::KeptInputs, values::Values};
use crate::{
    Call, Effects, Failure, FailureKind, Hook,
    engine::Machine,
    json,
    manifest::{SETTINGS, unknown_key},
    scope::{ARGUMENTS_MEMORY_FACTOR, Scope},
};

/// A started script with its own Luau state.
struct LuauMachine {
    label: Arc<str>,
    /// The table that the script has returned.
    script: Table,
    /// Its functions at the end of its start, by hook.
    hooks: [Option<Function>; Hook::ALL.len()],
    derive: HashMap<String, Function>,
    kept_inputs: RefCell<KeptInputs>,
    values: Rc<Values>,
    /// The memory after the last complete collection.
    collected_bytes: usize,
    lua: Lua,
}

impl LuauMachine {
    fn start(label: &Arc<str>, bytecode: &[u8], scope: Scope, seed: u32) -> Result<Self, Failure> {
        let values = Rc::new(Values::new(RefCell::new(scope)));
        let started = || {
            let lua = library::sandbox(&values, seed)?;
            let kept_inputs = RefCell::new(KeptInputs::new(&lua)?);
            lua.set_memory_limit(values.scope.borrow().limits.memory_bytes)?;
            let watched = Rc::clone(&values);
            let script = Arc::clone(label);
            lua.set_interrupt(move |lua| match watched.check() {
                Ok(()) => Ok(VmState::Continue),
                Err(error) => {
                    Err(line_in(lua, &script).map_or(error, |line| Error::runtime(format!("{script}:{line}:"))))
                }
            });
            let chunk = lua.load(bytecode).set_name(format!("={label}")).set_mode(ChunkMode::Binary);
            let Value::Table(script) = chunk.call(())? else {
                return Err(Error::runtime(
                    "the script must return a table with its hooks: return { message = function(…) … end }",
                ));
            };
            values.check()?;
            let hooks = Hook::ALL.map(|hook| script.raw_get(hook.name()).ok());
            let derive = derived(&script)?.into_iter().map(|(symbol, (_, value))| (symbol, value)).collect();
            Ok((lua, script, hooks, derive, kept_inputs))
        };
        let started = started();
        values.forget_origins();
        let (lua, script, hooks, derive, kept_inputs) = started.map_err(|error| failure(label, &values, &error))?;
        Ok(Self { label: Arc::clone(label), script, hooks, derive, kept_inputs, values, collected_bytes: 0, lua })
    }

    fn description(&self) -> mlua::Result<Vec<u8>> {
        let mut hooks = Vec::new();
        let mut out = b"{".to_vec();
        for pair in self.script.pairs::<String, Value>() {
            let (key, value) = pair?;
            match (Hook::named(&key), &value) {
                (Some(Hook::Derive), _) => {
                    let inputs = derived(&self.script)?
                        .into_iter()
                        .map(|(symbol, (from, _))| (symbol, serde_json::json!({"from": from})));
                    out.extend_from_slice(b"\"derive\":");
                    json::write(&mut out, &inputs.collect::<serde_json::Map<_, _>>());
                }
                (Some(_), Value::Function(_)) => {
                    hooks.push(key);
                    continue;
                }
                (Some(_), _) => return Err(Error::runtime(format!("{key} must be a function"))),
                (None, _) if !SETTINGS.contains(&key.as_str()) => return Err(Error::runtime(unknown_key(&key))),
                (None, Value::Table(list)) if list.is_empty() => continue,
                (None, _) => {
                    out.extend_from_slice(format!("\"{key}\":").as_bytes());
                    json::write_payload(&mut out, &encoder::encode(&self.values, &value)?);
                }
            }
            out.push(b',');
        }
        out.extend_from_slice(b"\"hooks\":");
        json::write(&mut out, &hooks);
        out.push(b'}');
        Ok(out)
    }

    fn arguments(&self, call: &Call, now_us: i64) -> Result<MultiValue, Failure> {
        let kept = match call {
            Call::Derive { symbol, inputs } => self.kept_inputs.borrow_mut().arguments(&self.lua, symbol, inputs),
            _ => Ok(None),
        };
        let convert = || call.arguments(now_us).into_iter().map(|it| self.values.argument(&self.lua, it)).collect();
        kept.transpose().unwrap_or_else(convert).and_then(|arguments| self.guard_sides(call, arguments)).map_err(
            |error| {
                let failure = failure(&self.label, &self.values, &error);
                // Memory can also be full of the script's own data.
                if failure.kind == FailureKind::Memory {
                    failure
                } else {
                    Failure { kind: FailureKind::Input, ..failure }
                }
            },
        )
    }

    fn guard_sides(&self, call: &Call, arguments: MultiValue) -> mlua::Result<MultiValue> {
        let positions = self.values.scope.borrow().manifest.unexpected_inputs(call);
        if !positions.is_empty() {
            let metatable = inputs::absent_sides(&self.lua)?;
            for input in positions.into_iter().filter_map(|position| arguments.get(position)?.as_table()) {
                input.set_metatable(Some(metatable.clone()))?;
            }
        }
        Ok(arguments)
    }

    /// Runs a hook with as much free memory as the script had without the arguments.
    fn convert_and_run(&self, call: &Call, now_us: i64) -> Result<Vec<Payload>, Failure> {
        let limit = self.own_limit();
        let used = self.lua.used_memory();
        self.lift_memory_limit();
        let arguments = self.values.uncharged(|| self.arguments(call, now_us))?;
        self.set_memory_limit(limit.saturating_add(self.lua.used_memory().saturating_sub(used)));
        let results = self.run(call, arguments);
        self.lift_memory_limit();
        results
            .and_then(|results| self.results(call, &results))
            .map_err(|error| failure(&self.label, &self.values, &error))
    }

    fn run(&self, call: &Call, arguments: MultiValue) -> mlua::Result<MultiValue> {
        let hook = call.hook();
        let function = match call {
            Call::Derive { symbol, .. } => self.derive.get(symbol.as_str()),
            _ => self.hooks[hook as usize].as_ref(),
        };
        let function = function.ok_or_else(|| Error::runtime(format!("the script has no hook {}", hook.name())))?;
        let results: MultiValue = function.call(arguments)?;
        self.values.check().map(|()| results)
    }

    fn results(&self, call: &Call, results: &MultiValue) -> mlua::Result<Vec<Payload>> {
        let used = if call.hook().is_guard() || call.hook() == Hook::Derive { 2 } else { 0 };
        let (form, original) = match call {
            Call::Message { payload: Payload::Json(json), .. } => (Form::Json, Some(&json[..])),
            _ if call.is_binary_message() => (Form::JsonOrBytes, None),
            _ => (Form::Json, None),
        };
        results.iter().take(used).map(|value| encoder::output(&self.values, value, form, original)).collect()
    }

    /// The memory that may be in use between calls.
    fn own_limit(&self) -> usize {
        self.values.scope.borrow().limits.memory_bytes.saturating_add(self.kept_inputs.borrow().bytes())
    }

    /// Raises the memory limit while the node converts arguments and results, which do not count as the script's
    /// memory.
    fn lift_memory_limit(&self) {
        let of_arguments = self.values.scope.borrow().limits.memory_bytes.saturating_mul(ARGUMENTS_MEMORY_FACTOR);
        self.set_memory_limit(self.own_limit().saturating_add(of_arguments));
    }

    fn set_memory_limit(&self, bytes: usize) {
        self.lua.set_memory_limit(bytes).expect("the start has set a limit in the same way");
    }

    /// Luau lets its memory double before it collects, and does not collect when it reaches the limit. Arguments that
    /// the script has kept are its own memory from here on.
    fn collect_near_limit(&mut self) -> Result<(), Failure> {
        let limit = self.own_limit();
        let used = self.lua.used_memory();
        let is_near = used > limit / 2 && used > self.collected_bytes + limit / 8;
        if (is_near || used > limit) && self.lua.gc_collect().is_ok() {
            self.collected_bytes = self.lua.used_memory();
        }
        if self.lua.used_memory() > limit {
            let failure = failure(&self.label, &self.values, &Error::MemoryError(String::new()));
            return Err(Failure { kind: FailureKind::Memory, ..failure });
        }
        Ok(())
    }
}

impl Machine for LuauMachine {
    fn describe(&mut self) -> Result<Vec<u8>, Failure> {
        self.description().map_err(|error| failure(&self.label, &self.values, &error))
    }

    fn call(&mut self, call: &Call, now_us: i64) -> Result<(Vec<Payload>, Effects), Failure> {
        self.values.scope.borrow_mut().begin(call, now_us);
        let results = self.convert_and_run(call, now_us);
        self.values.forget_origins();
        let effects = self.values.scope.borrow_mut().end();
        self.collect_near_limit()?;
        Ok((results?, effects))
    }

    fn memory_bytes(&self) -> usize {
        self.lua.used_memory()
    }
}

/// The line of the script that runs. The error of an interrupt has no traceback.
fn line_in(lua: &Lua, label: &str) -> Option<usize> {
    let line = |frame: &mlua::debug::Debug<'_>| {
        frame.current_line().filter(|_| frame.source().short_src.as_deref() == Some(label))
    };
    (0..8).find_map(|level| lua.inspect_stack(level, line).flatten())
}

/// The inputs and the function of each computed symbol.
fn derived(script: &Table) -> mlua::Result<HashMap<String, (Vec<String>, Function)>> {
    let read = || {
        let Some(derive) = script.raw_get::<Option<Table>>("derive")? else { return Ok(HashMap::new()) };
        let entry = |(symbol, entry): (String, Table)| Ok((symbol, (entry.raw_get("from")?, entry.raw_get("value")?)));
        derive.pairs().map(|pair| pair.and_then(entry)).collect::<mlua::Result<_>>()
    };
    read().map_err(|_| {
        Error::runtime("derive must have the form { SYMBOL = { from = {\"A\", \"B\"}, value = function(a, b) … end } }")
    })
}

/// The message of an error, after the label and the line of the script.
fn failure(label: &str, values: &Values, error: &Error) -> Failure {
    let mut cause = error;
    while let Error::CallbackError { cause: inner, .. } | Error::BadArgument { cause: inner, .. } = cause {
        cause = inner;
    }
    let mut scope = values.scope.borrow_mut();
    let overrun = scope.overrun.or(matches!(cause, Error::MemoryError(_)).then_some(FailureKind::Memory));
    let message = match (overrun, cause) {
        (Some(kind), _) => scope.exceed(kind),
        (None, Error::RuntimeError(text)) => text.split("\nstack traceback:").next().unwrap_or_default().to_owned(),
        (None, other) => other.to_string(),
    };
    let whole = error.to_string();
    let start = format!("{label}:");
    let digits = |text: &str| text.bytes().take_while(u8::is_ascii_digit).count();
    let line = whole.split(&start).skip(1).map(|rest| &rest[..digits(rest)]).find(|line| !line.is_empty());
    let without_place = message.strip_prefix(&start).or_else(|| message.strip_prefix(library::PRELUDE_NAME));
    let message = without_place.map_or(&*message, |rest| rest[digits(rest)..].trim_start_matches([':', ' ']));
    let line = line.map(|line| format!("{line}:")).unwrap_or_default();
    Failure::new(overrun.unwrap_or(FailureKind::Error), format_args!("{start}{line} {message}"))
}
