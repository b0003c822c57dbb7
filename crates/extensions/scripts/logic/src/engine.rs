//! Compiles a file for its engine, and runs calls within their limits.

use std::{fmt, sync::Arc, time::Duration};

use tickwire_pubsub::Payload;
use tickwire_quotes::{FieldNames, SignedSymbols};

use crate::{Answer, Call, Effects, Failure, FailureKind, Manifest, Record, StateReader, scope::Scope};

/// The largest file. A module from Rust with a JSON library has about 100 KiB.
pub const FILE_BYTES_MAX: usize = 2 << 20;

/// The stack of a thread that compiles or runs scripts. Luau limits its recursion by a count, not by the size of the
/// stack.
pub const STACK_BYTES: usize = 32 << 20;

/// Why this build cannot run scripts. `None` if it can.
pub const NO_ENGINES: Option<&str> = match cfg!(feature = "engines") {
    true => None,
    false => {
        Some("this build cannot run scripts; use a released binary, or add them with: cargo build --features logic")
    }
};

/// The limits of one instance of a script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The CPU time of one call.
    pub call_time: Duration,
    /// The memory of the instance.
    pub memory_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { call_time: Duration::from_millis(5), memory_bytes: 4 << 20 }
    }
}

/// A compiled script in one of the two languages.
pub(crate) trait Code: Send + Sync {
    /// Runs the start of the script. Errors begin with the label.
    fn start(&self, scope: Scope, seed: u32) -> Result<Box<dyn Machine>, Failure>;

    /// Whether the script may call the effect with this name.
    fn mentions(&self, effect: &str) -> bool;

    /// Whether the script seems to ask if a value is a number of Luau.
    fn checks_for_numbers(&self) -> bool {
        false
    }
}

/// A started script.
pub(crate) trait Machine {
    /// The JSON of its manifest.
    fn describe(&mut self) -> Result<Vec<u8>, Failure>;

    /// Returns the values of a hook.
    fn call(&mut self, call: &Call, now_us: i64) -> Result<(Vec<Payload>, Effects), Failure>;

    fn memory_bytes(&self) -> usize;
}

const STATE_EFFECTS: [&str; 3] = ["state.put", "state.patch", "state.drop"];

/// A script that has been compiled, and started once. All threads share it.
pub struct Compiled {
    label: Arc<str>,
    code: Box<dyn Code>,
    manifest: Arc<Manifest>,
    limits: Limits,
    may_change_states: bool,
}

/// Stands in for the states while a script is started only to read its manifest.
struct NoStates;

impl StateReader for NoStates {
    fn read(&self, _: &str, _: &str) -> Record {
        Record::default()
    }
}

impl Compiled {
    /// Compiles Luau or WebAssembly. The messages of failures begin with the label. Call it on a thread with
    /// [`STACK_BYTES`].
    ///
    /// # Errors
    /// If the file is invalid or too large, or its start fails.
    pub fn new(
        label: &str,
        file: &[u8],
        limits: Limits,
        parse_duration: fn(&str) -> Option<Duration>,
    ) -> Result<Self, Failure> {
        if file.len() > FILE_BYTES_MAX {
            return Err(Failure::in_script(label, format_args!("the file has more than {} MiB", FILE_BYTES_MAX >> 20)));
        }
        let code = compile(label, file)?;
        let described = code.start(Scope::new(limits, Arc::default(), Arc::new(NoStates)), 0)?.describe()?;
        let manifest = Manifest::read(&described, parse_duration).map_err(|cause| Failure::in_script(label, cause))?;
        let is_named = |effect: &str| file.windows(effect.len()).any(|text| text == effect.as_bytes());
        let may_change_states = STATE_EFFECTS
            .into_iter()
            .any(|effect| code.mentions(effect) || (!manifest.states.is_empty() && is_named(effect)));
        Ok(Self { label: label.into(), code, manifest: Arc::new(manifest), limits, may_change_states })
    }

    /// The name in messages.
    #[must_use]
    pub fn label(&self) -> &str {
        &self.label
    }

    /// Its hooks and settings.
    #[must_use]
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Whether the script seems to use an effect. This is only good enough for a warning.
    #[must_use]
    pub fn mentions(&self, effect: &str) -> bool {
        self.code.mentions(effect)
    }

    /// Whether the script evidently changes a state. This can miss a change, which is then refused when the script
    /// makes it.
    #[must_use]
    pub fn changes_states(&self) -> bool {
        STATE_EFFECTS.into_iter().any(|effect| self.mentions(effect))
    }

    /// Like [`changes_states`](Self::changes_states), but it also finds `local put = state.put`. It finds comments
    /// too, so it must not be used to refuse a script.
    #[must_use]
    pub fn may_change_states(&self) -> bool {
        self.may_change_states
    }

    /// Whether a script seems to check for numbers, and has not set `large_numbers`. This is only good enough for a
    /// warning.
    #[must_use]
    pub fn may_miss_large_numbers(&self) -> bool {
        self.manifest.large_numbers.is_none() && self.code.checks_for_numbers()
    }

    /// Starts an instance for this thread. `seed` initializes its random numbers, and its formulas may return zero and
    /// negative prices for the `signed` symbols.
    ///
    /// # Errors
    /// If the start fails.
    pub fn start(&self, states: Arc<dyn StateReader>, seed: u32, signed: SignedSymbols) -> Result<Instance, Failure> {
        let machine = self.code.start(Scope::new(self.limits, Arc::clone(&self.manifest), states), seed)?;
        let names = FieldNames::default().with_signed(signed);
        Ok(Instance { label: Arc::clone(&self.label), machine, needs_restart: false, names })
    }
}

#[cfg(feature = "engines")]
fn compile(label: &str, file: &[u8]) -> Result<Box<dyn Code>, Failure> {
    match file.starts_with(b"\0asm") {
        true => Ok(Box::new(crate::wasm::WasmCode::compile(label, file)?)),
        false => Ok(Box::new(crate::luau::LuauCode::compile(label, file)?)),
    }
}

#[cfg(not(feature = "engines"))]
fn compile(label: &str, _: &[u8]) -> Result<Box<dyn Code>, Failure> {
    Err(Failure::in_script(label, NO_ENGINES.unwrap_or_default()))
}

/// One instance of a script, with its own variables and memory.
pub struct Instance {
    label: Arc<str>,
    machine: Box<dyn Machine>,
    needs_restart: bool,
    /// Decodes the quotes that `derive` returns.
    names: FieldNames,
}

impl Instance {
    /// Calls a hook that the script [takes](Manifest::takes). `now_us` is the time that the script sees.
    ///
    /// # Errors
    /// If the hook fails, exceeds a limit or returns something else than it should. Then it has no effects.
    pub fn call(&mut self, call: &Call, now_us: i64) -> Result<(Answer, Effects), Failure> {
        let called = self.machine.call(call, now_us);
        let was_interrupted = |failure: &Failure| {
            matches!(failure.kind, FailureKind::Time | FailureKind::Memory | FailureKind::Trap | FailureKind::Input)
        };
        self.needs_restart |= called.as_ref().is_err_and(was_interrupted);
        let (values, effects) = called.map_err(|failure| match failure.is_overrun() && call.is_large() {
            true => Failure { kind: FailureKind::Input, ..failure },
            false => failure,
        })?;
        Ok((Answer::read(call, values, &self.names).map_err(|cause| Failure::in_script(&self.label, cause))?, effects))
    }

    /// Whether a call was interrupted, so that the script's variables may be inconsistent. The instance must then be
    /// replaced.
    #[must_use]
    pub fn needs_restart(&self) -> bool {
        self.needs_restart
    }

    /// The memory that it uses now.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.machine.memory_bytes()
    }
}

impl fmt::Debug for Compiled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.label)
    }
}

impl fmt::Debug for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.label)
    }
}
