//! Scripts as WebAssembly modules. Calls and results are JSON in the module's memory; docs/wasm.md describes the
//! interface.

use std::{collections::BTreeMap, sync::Arc};

use serde::Deserialize;
use serde_json::value::RawValue;
use tickwire_pubsub::Payload;
use wasmi::{
    Caller, CompilationMode, Config, Engine, Error, Extern, Linker, Memory, Module, Store, StoreLimits,
    StoreLimitsBuilder, TrapCode, TypedFunc, TypedResumableCall, WasmParams, WasmResults,
};

use crate::{
    Call, Effects, Failure, FailureKind,
    engine::{Code, Machine},
    failure::shown,
    json,
    scope::{ARGUMENTS_MEMORY_FACTOR, OUTPUT_BYTES_MAX, Scope},
};

/// About this many instructions run between two checks of the clock.
const FUEL_PER_SLICE: u64 = 20_000;

/// The fuel for a module's start section, which cannot be paused to check the clock.
const FUEL_OF_START: u64 = 10_000_000;

const TABLE_ELEMENTS_MAX: usize = 100_000;

/// A validated and translated module.
pub(crate) struct WasmCode {
    label: Arc<str>,
    module: Module,
    /// The names of effects that occur in the file.
    mentioned: Vec<&'static str>,
}

struct Host {
    scope: Scope,
    limits: StoreLimits,
}

struct WasmMachine {
    label: Arc<str>,
    store: Store<Host>,
    memory: Memory,
    alloc: TypedFunc<u32, u32>,
    call: TypedFunc<(u32, u32), u64>,
    /// The size of the longest call so far. The memory of a module never shrinks.
    call_bytes: usize,
}

/// The result of `tw_call` for a hook.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Returned<'a> {
    #[serde(borrow, default)]
    answer: Vec<&'a RawValue>,
    #[serde(default)]
    effects: Vec<BTreeMap<String, Vec<&'a RawValue>>>,
    error: Option<String>,
}

impl WasmCode {
    pub(crate) fn compile(label: &str, file: &[u8]) -> Result<Self, Failure> {
        let mut config = Config::default();
        config.consume_fuel(true).compilation_mode(CompilationMode::Eager).ignore_custom_sections(true);
        // The code of a branch grows with the results of its block, so a small module could need gigabytes.
        config.wasm_multi_value(false);
        // Each module has its own engine, because an engine never frees code.
        let module = Module::new(&Engine::new(&config), file);
        let module = module
            .map_err(|error| Failure::in_script(label, format_args!("not a valid WebAssembly module: {error}")))?;
        if let Some(import) =
            module.imports().find(|it| it.module() != "env" || !["tw_read", "abort"].contains(&it.name()))
        {
            let hint = match import.module().starts_with("wasi") {
                true => {
                    "scripts have no WASI; build for wasm32-unknown-unknown, or with clang --target=wasm32 -nostdlib"
                }
                false => "only env.tw_read and env.abort exist",
            };
            let name = format!("{}.{}", shown(import.module()), shown(import.name()));
            return Err(Failure::in_script(label, format_args!("the module imports {name}, but {hint}")));
        }
        let is_in_file = |name: &&str| {
            file.windows(name.len() + 2)
                .any(|it| it[0] == b'"' && it[1..].starts_with(name.as_bytes()) && it.ends_with(b"\""))
        };
        let mentioned =
            ["send", "command", "state.put", "state.patch", "state.drop"].into_iter().filter(is_in_file).collect();
        Ok(Self { label: label.into(), module, mentioned })
    }

    fn instantiate(&self, store: &mut Store<Host>) -> Result<wasmi::Instance, Error> {
        let mut linker = Linker::new(self.module.engine());
        linker.func_wrap("env", "tw_read", read_record)?;
        linker.func_wrap("env", "abort", |_: u32, _: u32, line: u32, _: u32| {
            Err::<(), _>(Error::new(format!("the module has aborted in line {line} of its source")))
        })?;
        store.set_fuel(FUEL_OF_START)?;
        let instance = linker.instantiate_and_start(&mut *store, &self.module)?;
        store.data_mut().scope.check().map_err(Error::new)?;
        if let Ok(initialize) = instance.get_typed_func::<(), ()>(&*store, "_initialize") {
            run(store, initialize, ())?;
        }
        Ok(instance)
    }
}

impl Code for WasmCode {
    fn start(&self, scope: Scope, _: u32) -> Result<Box<dyn Machine>, Failure> {
        let limits = store_limits(scope.limits.memory_bytes);
        let mut store = Store::new(self.module.engine(), Host { scope, limits });
        store.limiter(|host| &mut host.limits);
        let needed = self.module.get_export("memory").and_then(|export| Some(export.memory()?.minimum()));
        if needed.is_some_and(|pages| pages.saturating_mul(1 << 16) > store.data().scope.limits.memory_bytes as u64) {
            return Err(failure(&self.label, &mut store, &TrapCode::GrowthOperationLimited.into()));
        }
        let instance = self.instantiate(&mut store).map_err(|error| failure(&self.label, &mut store, &error))?;
        let missing = |export| Failure::in_script(&self.label, format_args!("the module must export {export}"));
        let memory = instance.get_memory(&store, "memory").ok_or_else(|| missing("its memory as memory"))?;
        let alloc = instance.get_typed_func(&store, "tw_alloc").map_err(|_| missing("tw_alloc(i32) -> i32"))?;
        let call = instance.get_typed_func(&store, "tw_call").map_err(|_| missing("tw_call(i32, i32) -> i64"))?;
        Ok(Box::new(WasmMachine { label: Arc::clone(&self.label), store, memory, alloc, call, call_bytes: 0 }))
    }

    fn mentions(&self, effect: &str) -> bool {
        self.mentioned.contains(&effect)
    }
}

fn store_limits(memory_bytes: usize) -> StoreLimits {
    let limits = StoreLimitsBuilder::new().memory_size(memory_bytes).memories(1);
    limits.tables(4).table_elements(TABLE_ELEMENTS_MAX).trap_on_grow_failure(true).build()
}

impl WasmMachine {
    /// Lets the memory grow beyond its limit by the size of a call.
    fn make_room(&mut self, call_bytes: usize) {
        let host = self.store.data_mut();
        let own = host.scope.limits.memory_bytes;
        self.call_bytes = self.call_bytes.max(call_bytes).min(own.saturating_mul(ARGUMENTS_MEMORY_FACTOR));
        host.limits = store_limits(own.saturating_add(self.call_bytes));
    }

    /// Gives the module a line, and copies its result.
    fn exchange(&mut self, line: &[u8]) -> Result<Vec<u8>, Failure> {
        let mut exchange = || {
            let length = u32::try_from(line.len()).map_err(|_| TrapCode::GrowthOperationLimited)?;
            let address = run(&mut self.store, self.alloc, length)?;
            let written = self.memory.write(&mut self.store, address as usize, line);
            written.map_err(|_| Error::new("tw_alloc has returned an address outside of the memory"))?;
            let packed = run(&mut self.store, self.call, (address, length))?;
            let result = part(self.memory.data(&self.store), (packed >> 32) as u32, (packed & 0xffff_ffff) as u32)?;
            if result.len() > OUTPUT_BYTES_MAX {
                return Err(Error::new(self.store.data_mut().scope.exceed(FailureKind::Effects)));
            }
            Ok(result.to_vec())
        };
        let result = exchange();
        result.map_err(|error| failure(&self.label, &mut self.store, &error))
    }

    fn read_result(&mut self, call: &Call, result: &[u8]) -> Result<Vec<Payload>, String> {
        let Returned { answer, effects, error } = serde_json::from_slice(result)
            .map_err(|error| format!("the result of tw_call is not {{\"answer\": […], \"effects\": […]}}: {error}"))?;
        if let Some(error) = error {
            return Err(error);
        }
        let takes_bytes = self.store.data().scope.manifest.takes_bytes();
        for (name, arguments) in effects.iter().flatten() {
            self.store.data_mut().scope.add(name, &values(arguments, takes_bytes && name == "command"))?;
        }
        Ok(values(&answer, takes_bytes && call.is_binary_message()))
    }
}

impl Machine for WasmMachine {
    fn describe(&mut self) -> Result<Vec<u8>, Failure> {
        let described = self.exchange(br#"{"describe":[]}"#)?;
        match serde_json::from_slice::<json::Members<'_>>(&described) {
            Ok(_) => Ok(described),
            Err(error) => Err(Failure::in_script(
                &self.label,
                format_args!("the result of describe is not a JSON object: {error}"),
            )),
        }
    }

    fn call(&mut self, call: &Call, now_us: i64) -> Result<(Vec<Payload>, Effects), Failure> {
        // A module could take an absent price for zero.
        if !self.store.data().scope.manifest.unexpected_inputs(call).is_empty() {
            return Err(Failure::in_script(
                &self.label,
                "an input with only a last price needs the setting optional_sides",
            ));
        }
        let line = call.to_json(now_us);
        self.make_room(line.len());
        self.store.data_mut().scope.begin(call, now_us);
        let values = self.exchange(&line).and_then(|result| {
            self.read_result(call, &result).map_err(|cause| {
                let kind = self.store.data().scope.overrun.unwrap_or(FailureKind::Error);
                Failure::new(kind, format_args!("{}: {cause}", self.label))
            })
        });
        let effects = self.store.data_mut().scope.end();
        Ok((values?, effects))
    }

    fn memory_bytes(&self) -> usize {
        self.memory.data_size(&self.store)
    }
}

/// The values of a list. With `has_bytes`, the second one is a payload that can be `{"base64": "…"}`.
fn values(list: &[&RawValue], has_bytes: bool) -> Vec<Payload> {
    let mut values: Vec<_> = list.iter().take(16).map(|raw| json::payload_of(raw)).collect();
    if let Some(bytes) = values.get(1).filter(|_| has_bytes).and_then(json::from_base64) {
        values[1] = Payload::Binary(bytes);
    }
    values
}

/// Runs a function in slices, until it returns or its time is used up.
fn run<P: WasmParams, R: WasmResults>(
    store: &mut Store<Host>,
    function: TypedFunc<P, R>,
    params: P,
) -> Result<R, Error> {
    store.set_fuel(FUEL_PER_SLICE)?;
    let mut progress = function.call_resumable(&mut *store, params)?;
    loop {
        progress = match progress {
            TypedResumableCall::Finished(result) => return Ok(result),
            TypedResumableCall::HostTrap(trap) => return Err(Error::new(trap.host_error().to_string())),
            TypedResumableCall::OutOfFuel(paused) => {
                store.data_mut().scope.check().map_err(Error::new)?;
                store.set_fuel(FUEL_PER_SLICE.max(paused.required_fuel()))?;
                paused.resume(&mut *store)?
            }
        };
    }
}

/// `tw_read`: copies a record to `out` if it fits. Returns its length, or -1 if there is none.
fn read_record(
    mut caller: Caller<'_, Host>,
    state: u32,
    state_length: u32,
    key: u32,
    key_length: u32,
    out: u32,
    capacity: u32,
) -> Result<i32, Error> {
    let memory = caller.get_export("memory").and_then(Extern::into_memory).ok_or(TrapCode::MemoryOutOfBounds)?;
    let (bytes, host) = memory.data_and_store_mut(&mut caller);
    host.scope.check().map_err(Error::new)?;
    let text = |address, length| part(bytes, address, length).map(String::from_utf8_lossy);
    let record = host.scope.read(&text(state, state_length)?, &text(key, key_length)?).map_err(Error::new)?;
    let Some(record) = record else { return Ok(-1) };
    if record.len() <= capacity as usize {
        let place = bytes.get_mut(out as usize..).and_then(|rest| rest.get_mut(..record.len()));
        place.ok_or(TrapCode::MemoryOutOfBounds)?.copy_from_slice(&record);
    }
    Ok(i32::try_from(record.len()).unwrap_or(i32::MAX))
}

fn part(memory: &[u8], address: u32, length: u32) -> Result<&[u8], Error> {
    let part = memory.get(address as usize..).and_then(|rest| rest.get(..length as usize));
    part.ok_or_else(|| Error::new(format!("{length} bytes at the address {address} are outside of the memory")))
}

fn failure(label: &str, store: &mut Store<Host>, error: &Error) -> Failure {
    let scope = &mut store.data_mut().scope;
    let overrun = scope.overrun.or(match error.as_trap_code() {
        Some(TrapCode::GrowthOperationLimited) => Some(FailureKind::Memory),
        Some(TrapCode::OutOfFuel) => Some(FailureKind::Time),
        _ => None,
    });
    let message = overrun.map_or_else(|| error.to_string(), |kind| scope.exceed(kind));
    Failure::new(overrun.unwrap_or(FailureKind::Trap), format_args!("{label}: {message}"))
}
