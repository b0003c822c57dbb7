//! The scope of one call: its clock and limits, the states that it reads, and the effects that it requests. Both
//! engines use it.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tickwire_pubsub::Payload;

use crate::{
    Call, Effect, Effects, FailureKind, Hook, Limits, Manifest,
    effects::{Operation, patched},
    failure::shown,
    json, thread_time,
};

/// The most effects of one call.
const EFFECTS_MAX: usize = 1_000;

/// The maximum size of all effects of one call, and of each returned value.
pub(crate) const OUTPUT_BYTES_MAX: usize = 4 << 20;

/// The longest key of a record, as in states.
const KEY_BYTES_MAX: usize = 256;

/// Longer lines for the log are cut.
pub(crate) const LOG_BYTES_MAX: usize = 4_096;

/// How many times as long as a call the start of a script may take.
const START_FACTOR: u32 = 20;

/// How many times as long as a call the node may take to convert its arguments, results and effects.
const CONVERSION_FACTOR: u32 = 20;

/// The same for a call with a large payload.
const LARGE_CONVERSION_FACTOR: u32 = 200;

/// A formula gets `logic.call_time` once for every so many inputs, up to [`FORMULA_FACTOR_MAX`] times.
const INPUTS_PER_CALL_TIME: usize = 25;
const FORMULA_FACTOR_MAX: u32 = 40;

/// How many times as much memory as the script its arguments may have. As tables, a list of points is twenty times as
/// large as its JSON.
pub(crate) const ARGUMENTS_MEMORY_FACTOR: usize = 8;

/// The shared states, as a script sees them.
pub trait StateReader: Send + Sync {
    /// Reads a record of a state that the script lists.
    fn read(&self, state: &str, key: &str) -> Record;
}

/// A record that was read.
#[derive(Debug, Clone, Default)]
pub struct Record {
    /// `None` if it does not exist.
    pub json: Option<Bytes>,
    /// The position of its newest change. 0 if it does not exist.
    pub seq: u64,
    /// The epoch of that position.
    pub epoch: Option<Arc<str>>,
}

/// The clock of a script, while the node converts a value. Both are CPU times of the thread.
#[derive(Clone, Copy)]
struct StoppedClock {
    since: Duration,
    ends_at: Duration,
}

pub(crate) struct Scope {
    pub(crate) limits: Limits,
    pub(crate) manifest: Arc<Manifest>,
    states: Arc<dyn StateReader>,
    /// `None` while the script starts.
    hook: Option<Hook>,
    pub(crate) now_us: i64,
    /// The CPU time that the call may use.
    allowed: Duration,
    /// The CPU time of the thread at which the call is ended.
    ends_at: Duration,
    /// Before this time, the call cannot have used up its CPU time. Reading that costs a system call.
    check_at: Instant,
    /// The CPU time that conversions may still take.
    conversion_time: Duration,
    /// Set during a conversion, and after one that has exceeded a limit.
    stopped: Option<StoppedClock>,
    /// The first limit that the call has exceeded. The script can catch the error, but the call fails all the same.
    pub(crate) overrun: Option<FailureKind>,
    /// The records that the call has read, by state and key.
    reads: BTreeMap<(String, String), Option<Bytes>>,
    effects: Effects,
    effect_count: usize,
    /// The bytes that the node keeps for the call.
    kept_bytes: usize,
}

/// How many times `logic.call_time` a call may use. The work of a formula grows with its inputs.
fn time_factor(call: &Call) -> u32 {
    let Call::Derive { inputs, .. } = call else { return 1 };
    u32::try_from(inputs.len().div_ceil(INPUTS_PER_CALL_TIME)).unwrap_or(u32::MAX).clamp(1, FORMULA_FACTOR_MAX)
}

impl Scope {
    /// The scope of a script's start.
    pub(crate) fn new(limits: Limits, manifest: Arc<Manifest>, states: Arc<dyn StateReader>) -> Self {
        let time = limits.call_time * START_FACTOR;
        Self {
            limits,
            manifest,
            states,
            hook: None,
            now_us: 0,
            allowed: time,
            ends_at: thread_time() + time,
            check_at: Instant::now() + time,
            conversion_time: time,
            stopped: None,
            overrun: None,
            reads: BTreeMap::new(),
            effects: Effects::default(),
            effect_count: 0,
            kept_bytes: 0,
        }
    }

    pub(crate) fn begin(&mut self, call: &Call, now_us: i64) {
        let factor = if call.is_large() { LARGE_CONVERSION_FACTOR } else { CONVERSION_FACTOR };
        self.conversion_time = self.limits.call_time * factor;
        self.stopped = None;
        self.hook = Some(call.hook());
        self.now_us = now_us;
        self.allowed = self.limits.call_time * time_factor(call);
        self.ends_at = thread_time() + self.allowed;
        self.check_at = Instant::now() + self.allowed;
        self.overrun = None;
        self.effect_count = 0;
        self.kept_bytes = 0;
    }

    /// Ends the call, and returns its effects.
    pub(crate) fn end(&mut self) -> Effects {
        self.reads.clear();
        std::mem::take(&mut self.effects)
    }

    /// Stops the clock of the script. The time for conversions runs instead.
    pub(crate) fn begin_conversion(&mut self) {
        if self.overrun.is_none() {
            let now = thread_time();
            self.stopped = Some(StoppedClock { since: now, ends_at: self.ends_at });
            self.set_end(now + self.conversion_time, now);
        }
    }

    /// Starts the clock of the script again. A failed conversion is charged to it, because it can catch the error and
    /// try again.
    pub(crate) fn end_conversion(&mut self, has_failed: bool) {
        let Some(StoppedClock { since, ends_at }) = self.stopped.take_if(|_| self.overrun.is_none()) else { return };
        let now = thread_time();
        let took = now.saturating_sub(since);
        self.conversion_time = self.conversion_time.saturating_sub(took);
        self.set_end(if has_failed { ends_at } else { ends_at + took }, now);
    }

    fn set_end(&mut self, ends_at: Duration, now: Duration) {
        self.ends_at = ends_at;
        self.check_at = Instant::now() + ends_at.saturating_sub(now);
    }

    /// Fails once the call has exceeded a limit.
    pub(crate) fn check(&mut self) -> Result<(), String> {
        let now = Instant::now();
        if self.overrun.is_none() && now >= self.check_at {
            match self.ends_at.checked_sub(thread_time()) {
                Some(left) => self.check_at = now + left,
                None => self.overrun = Some(FailureKind::Time),
            }
        }
        self.overrun.map_or(Ok(()), |kind| Err(self.describe(kind)))
    }

    /// Notes that a limit is exceeded, and returns the message.
    pub(crate) fn exceed(&mut self, kind: FailureKind) -> String {
        let first = *self.overrun.get_or_insert(kind);
        self.describe(first)
    }

    fn describe(&self, kind: FailureKind) -> String {
        let Limits { memory_bytes, .. } = self.limits;
        let allowed = self.allowed;
        match (kind, self.hook) {
            (FailureKind::Time, _) if self.stopped.is_some() => {
                "the values of the call take too long to convert; make them smaller, or raise logic.call_time"
                    .to_owned()
            }
            (FailureKind::Memory, _) if self.stopped.is_some() => {
                "the values of the call need too much memory; make them smaller, or raise logic.memory".to_owned()
            }
            (FailureKind::Time, Some(_)) => {
                format!("the call has used more than {allowed:?} of processor time (logic.call_time)")
            }
            (FailureKind::Time, None) => {
                format!("the start has used more than {allowed:?} of processor time ({START_FACTOR} × logic.call_time)")
            }
            (FailureKind::Memory, _) => {
                format!("the script needs more than {} KiB of memory (logic.memory)", memory_bytes >> 10)
            }
            _ => format!(
                "the call has more than {EFFECTS_MAX} effects, or more than {} MiB of results",
                OUTPUT_BYTES_MAX >> 20
            ),
        }
    }

    /// Reads a record. All reads of one call get the same value, apart from its own changes.
    pub(crate) fn read(&mut self, state: &str, key: &str) -> Result<Option<Bytes>, String> {
        self.check_state("state.get", state)?;
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Ok(None);
        }
        let known = self.reads.entry((state.to_owned(), key.to_owned()));
        let json = known.or_insert_with(|| self.states.read(state, key).json).clone();
        let change = self.effects.changes.iter().find(|change| *change.state == *state);
        let record = match change.and_then(|change| change.operations.get(key)) {
            None => return Ok(json),
            Some(Operation::Drop) => return Ok(None),
            Some(Operation::Put(record)) => record.clone(),
            Some(Operation::Patch(fields)) => patched(json.as_deref().unwrap_or_default(), fields.clone()),
        };
        self.count_bytes(record.get().len())?;
        Ok(Some(Bytes::copy_from_slice(record.get().as_bytes())))
    }

    fn check_state(&self, function: &str, state: &str) -> Result<(), String> {
        if self.hook.is_none() {
            return Err(format!("{function} can only be used in a hook"));
        }
        if !self.manifest.states.iter().any(|listed| listed == state) {
            return Err(format!("{function}: {:?} is not in the script's list states", shown(state)));
        }
        Ok(())
    }

    /// Counts bytes that the node keeps until the end of the call.
    pub(crate) fn count_bytes(&mut self, bytes: usize) -> Result<(), String> {
        self.kept_bytes += bytes;
        if self.kept_bytes > OUTPUT_BYTES_MAX { Err(self.exceed(FailureKind::Effects)) } else { Ok(()) }
    }

    /// Adds the effect with this name.
    pub(crate) fn add(&mut self, name: &str, arguments: &[Payload]) -> Result<(), String> {
        match self.hook {
            None => return Err(format!("{name} can only be used in a hook")),
            Some(Hook::Derive) if name != "log" => return Err(format!("{name} cannot be used in derive")),
            Some(_) => {}
        }

        self.effect_count += 1;
        let bytes = arguments.iter().map(|argument| argument.bytes().len()).sum();
        self.effects.bytes += bytes;
        self.count_bytes(bytes)?;
        if self.effect_count > EFFECTS_MAX {
            return Err(self.exceed(FailureKind::Effects));
        }

        let value = |index: usize, what: &str| {
            let given = arguments.get(index).filter(|value| !json::is_null(value));
            given.ok_or_else(|| format!("{name}: the {what} is missing"))
        };
        let text = |index, what| {
            json::text_of(value(index, what)?).ok_or_else(|| format!("{name}: the {what} must be a string"))
        };
        let payload = |index| value(index, "payload").map(json::json_of);

        let effect = match name {
            "send" => Effect::Send { user: text(0, "user")?, payload: payload(1)? },
            "broadcast" => {
                Effect::Broadcast { topic: text(0, "topic")?, event: text(1, "event")?, payload: payload(2)? }
            }
            "command" => Effect::Command { device: text(0, "device")?, payload: json::bytes_of(value(1, "payload")?) },
            "log" => Effect::Log(log_line(arguments)),
            "state.put" | "state.patch" | "state.drop" => {
                let state = text(0, "state")?;
                self.check_state(name, &state)?;
                let (key, operation) = operation(name, text(1, "key")?, || value(2, "value").map(json::json_of))?;
                self.effects.change(&state, key, operation);
                return Ok(());
            }
            _ => return Err(format!("{:?} is not an effect", shown(name))),
        };
        self.effects.others.push(effect);
        Ok(())
    }
}

/// The operation of `state.put`, `state.patch` or `state.drop`.
pub(crate) fn operation(
    name: &str,
    key: String,
    value: impl Fn() -> Result<Bytes, String>,
) -> Result<(String, Operation), String> {
    if key.is_empty() || key.len() > KEY_BYTES_MAX {
        return Err(format!("{name}: the key has {} bytes, expected 1 to {KEY_BYTES_MAX}", key.len()));
    }
    let operation = match name {
        "state.put" => serde_json::from_slice(&value()?).map(Operation::Put),
        "state.patch" => serde_json::from_slice(&value()?).map(Operation::Patch),
        _ => Ok(Operation::Drop),
    };
    Ok((key, operation.map_err(|_| format!("{name}: the value must be an object with fields"))?))
}

fn log_line(arguments: &[Payload]) -> String {
    let texts: Vec<_> = arguments.iter().map(json::bytes_of).collect();
    let line = texts.join(&b' ');
    String::from_utf8_lossy(&line[..line.len().min(LOG_BYTES_MAX)]).into_owned()
}
