//! What a script says about itself: its hooks, and the symbols, devices and states that they are for.

use std::{collections::BTreeMap, time::Duration};

use hashbrown::HashSet;
use serde::Deserialize;
use serde_json::Value;
use tickwire_pubsub::Pattern;
use tickwire_quotes::Symbol;

use crate::{Call, Hook, failure::shown};

const PATTERNS_MAX: usize = 10_000;
const STATES_MAX: usize = 64;
const DERIVED_MAX: usize = 10_000;
const INPUTS_MAX: usize = 1_000;
const EVERY_MIN: Duration = Duration::from_millis(10);

/// The description of a script.
#[derive(Debug, Default)]
pub struct Manifest {
    hooks: Vec<Hook>,
    symbols: Names,
    devices: Names,
    /// The states that it reads or changes, the private ones included.
    pub states: Vec<String>,
    /// The states that clients must not read.
    pub private: Vec<String>,
    pub(crate) every: Option<Duration>,
    /// The computed symbols, with their inputs.
    pub derive: BTreeMap<Symbol, Vec<Symbol>>,
    /// Whether edge nodes run it too.
    pub is_for_edge: bool,
    pub(crate) payloads: Payloads,
    /// Whether its formulas handle inputs without a bid and ask.
    pub(crate) optional_sides: bool,
    /// `None` if the script has not chosen. Then they are decimals.
    pub(crate) large_numbers: Option<LargeNumbers>,
}

/// The form in which a script gets the messages of devices. These have no type.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Payloads {
    /// As JSON if they are valid JSON, and otherwise as bytes.
    #[default]
    Auto,
    Bytes,
}

/// The type of whole numbers beyond 2^53 in Luau.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LargeNumbers {
    Decimal,
    Float,
}

/// Exact names and prefixes.
#[derive(Debug, Default)]
struct Names {
    exact: HashSet<Box<str>>,
    prefixes: Vec<Box<str>>,
}

impl Names {
    fn is_empty(&self) -> bool {
        self.exact.is_empty() && self.prefixes.is_empty()
    }

    fn contains(&self, name: &str) -> bool {
        self.prefixes.iter().any(|prefix| name.starts_with(&**prefix)) || self.exact.contains(name)
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Described {
    hooks: Vec<Hook>,
    symbols: Vec<String>,
    devices: Vec<String>,
    states: Vec<String>,
    private: Vec<String>,
    every: Option<Value>,
    edge: bool,
    optional_sides: bool,
    payloads: Payloads,
    large_numbers: Option<LargeNumbers>,
    derive: BTreeMap<String, Derived>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Derived {
    from: Vec<String>,
}

/// The keys of a description besides its hooks.
pub(crate) const SETTINGS: [&str; 10] = [
    "symbols",
    "devices",
    "states",
    "private",
    "every",
    "edge",
    "payloads",
    "large_numbers",
    "optional_sides",
    "derive",
];

impl Manifest {
    /// Reads and checks a description.
    pub(crate) fn read(json: &[u8], parse_duration: fn(&str) -> Option<Duration>) -> Result<Self, String> {
        let members: BTreeMap<String, Value> = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        // One key after the other, so that the error can name it.
        for (key, value) in &members {
            if key != "hooks" && !SETTINGS.contains(&key.as_str()) {
                return Err(unknown_key(key));
            }
            Described::deserialize(serde_json::json!({key: value})).map_err(|error| format!("{key}: {error}"))?;
        }

        let Described {
            mut hooks,
            symbols,
            devices,
            mut states,
            private,
            every,
            edge,
            optional_sides,
            payloads,
            large_numbers,
            derive,
        } = serde_json::from_slice(json).map_err(|error| error.to_string())?;

        hooks.retain(|hook| *hook != Hook::Derive);
        hooks.extend((!derive.is_empty()).then_some(Hook::Derive));
        states.extend(private.iter().cloned());
        states.sort();
        states.dedup();

        let manifest = Self {
            hooks,
            symbols: patterns("symbols", &symbols)?,
            devices: patterns("devices", &devices)?,
            states,
            private,
            every: every.map(|every| interval(&every, parse_duration)).transpose()?,
            derive: derived_symbols(derive)?,
            is_for_edge: edge,
            optional_sides,
            payloads,
            large_numbers,
        };
        manifest.check().map(|()| manifest)
    }

    fn check(&self) -> Result<(), String> {
        if self.hooks.is_empty() {
            return Err(format!("the script has no hook; expected one of {}", Hook::ALL.map(Hook::name).join(", ")));
        }
        for (hook, key, is_set, example) in [
            (Hook::Quote, "symbols", !self.symbols.is_empty(), "EUR* or *"),
            (Hook::Device, "devices", !self.devices.is_empty(), "thermo-* or *"),
            (Hook::Timer, "every", self.every.is_some(), "10s"),
        ] {
            match (self.has(hook), is_set) {
                (true, false) => return Err(format!("the hook {} needs {key}, for example {example}", hook.name())),
                (false, true) => return Err(format!("{key} has no effect without the hook {}", hook.name())),
                _ => {}
            }
        }

        if self.is_for_edge && self.has(Hook::Derive) {
            return Err("edge nodes take no quotes, so a script with edge = true cannot have derive".to_owned());
        }
        if self.states.len() > STATES_MAX {
            return Err(format!("states has {} names, but at most {STATES_MAX} are allowed", self.states.len()));
        }
        let is_wrong =
            |name: &&String| name.is_empty() || name.len() > 200 || name.starts_with("state:") || name.contains('*');
        if let Some(name) = self.states.iter().find(is_wrong) {
            return Err(format!("states has {:?}; expected the name after state:, such as \"alerts\"", shown(name)));
        }
        find_cycle([self]).map_or(Ok(()), Err)
    }

    /// Whether the script has a hook.
    #[must_use]
    pub fn has(&self, hook: Hook) -> bool {
        self.hooks.contains(&hook)
    }

    /// The next time of `timer` after this one. It is a multiple of `every` since 1970, so a new version or node keeps
    /// the schedule.
    #[must_use]
    pub(crate) fn next_timer(&self, since_1970: Duration) -> Option<Duration> {
        let every = self.every?.as_micros();
        u64::try_from((since_1970.as_micros() / every + 1) * every).ok().map(Duration::from_micros)
    }

    /// The positions of the inputs of a call that lack bid and ask, unless the script expects that.
    pub(crate) fn unexpected_inputs(&self, call: &Call) -> Vec<usize> {
        match call {
            Call::Derive { inputs, .. } if !self.optional_sides => {
                (0..inputs.len()).filter(|position| inputs[*position].has_only_last()).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Whether a script gets the messages of devices as bytes, also if they are valid JSON.
    #[must_use]
    pub fn takes_bytes(&self) -> bool {
        self.payloads == Payloads::Bytes
    }

    /// Whether `quote` is called for a symbol.
    #[must_use]
    pub fn follows_symbol(&self, symbol: &Symbol) -> bool {
        self.symbols.contains(symbol.as_str())
    }

    /// The same, counting only the patterns that begin with a prefix.
    #[must_use]
    pub fn follows_symbol_below(&self, prefix: &str, symbol: &Symbol) -> bool {
        let mut narrow = self.symbols.prefixes.iter().filter(|pattern| pattern.starts_with(prefix));
        narrow.any(|pattern| symbol.as_str().starts_with(&**pattern)) || self.symbols.exact.contains(symbol.as_str())
    }

    /// Whether `device` is called for a device.
    #[must_use]
    pub fn follows_device(&self, device: &str) -> bool {
        self.devices.contains(device)
    }

    /// Whether the script has the hook of a call, and wants its symbol or device.
    #[must_use]
    pub fn takes(&self, call: &Call) -> bool {
        match call {
            Call::Quote { quote, .. } => self.follows_symbol(&quote.symbol),
            Call::Device { device, .. } => self.follows_device(device),
            Call::Derive { symbol, inputs } => {
                self.derive.get(symbol).is_some_and(|from| from.iter().eq(inputs.iter().map(|input| &input.symbol)))
            }
            call => self.has(call.hook()),
        }
    }
}

pub(crate) fn unknown_key(key: &str) -> String {
    let hooks = Hook::ALL.map(Hook::name).join(", ");
    format!(
        "{:?} is unknown; the hooks are {hooks}, and the settings are {}",
        shown(key),
        SETTINGS[..SETTINGS.len() - 1].join(", ")
    )
}

/// Whether a text can be the name of a script.
#[must_use]
pub fn is_name(text: &str) -> bool {
    (1..=64).contains(&text.len())
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

fn patterns(key: &str, texts: &[String]) -> Result<Names, String> {
    if texts.len() > PATTERNS_MAX {
        return Err(format!("{key} has {} patterns, but at most {PATTERNS_MAX} are allowed", texts.len()));
    }
    let parse = |text: &String| {
        let is_topic = ["ticker:", "device:"].iter().any(|prefix| text.starts_with(prefix));
        let pattern = Pattern::parse_strict(text).ok().filter(|_| !is_topic);
        pattern.ok_or_else(|| {
            format!("{key} has {:?}; expected a name without its kind of topic, or its beginning with *", shown(text))
        })
    };
    let mut names = Names::default();
    for text in texts {
        match parse(text)? {
            Pattern::Exact(name) => names.exact.extend([name]),
            Pattern::Prefix(prefix) => names.prefixes.push(prefix),
        }
    }
    Ok(names)
}

fn interval(every: &Value, parse_duration: fn(&str) -> Option<Duration>) -> Result<Duration, String> {
    let interval = every.as_str().and_then(parse_duration);
    let interval = interval.filter(|interval| (EVERY_MIN..=Duration::from_hours(366 * 24)).contains(interval));
    interval.ok_or_else(|| {
        format!("every is {}; expected a time with a unit from \"10ms\" to \"366d\"", shown(&every.to_string()))
    })
}

fn derived_symbols(derive: BTreeMap<String, Derived>) -> Result<BTreeMap<Symbol, Vec<Symbol>>, String> {
    if derive.len() > DERIVED_MAX {
        return Err(format!("derive has {} symbols, but at most {DERIVED_MAX} are allowed", derive.len()));
    }
    let symbol = |text: &String| Symbol::new(text).map_err(|error| format!("derive: {error}"));
    let read = |(name, Derived { from })| {
        if !(1..=INPUTS_MAX).contains(&from.len()) {
            return Err(format!("derive: from has {} symbols, expected 1 to {INPUTS_MAX}", from.len()));
        }
        Ok((symbol(&name)?, from.iter().map(symbol).collect::<Result<_, _>>()?))
    };
    derive.into_iter().map(read).collect()
}

/// Describes a computed symbol that depends on itself, if these scripts have one.
pub fn find_cycle<'a>(manifests: impl IntoIterator<Item = &'a Manifest>) -> Option<String> {
    let mut inputs: BTreeMap<&Symbol, Vec<&Symbol>> = BTreeMap::new();
    for (symbol, from) in manifests.into_iter().flat_map(|manifest| &manifest.derive) {
        inputs.entry(symbol).or_default().extend(from);
    }
    // A depth-first search, which removes each input that it has visited.
    while let Some(first) = inputs.keys().next().copied() {
        let mut path = vec![first];
        let mut on_path = HashSet::<_>::from_iter([first]);
        while let Some(last) = path.last().copied() {
            match inputs.get_mut(last).and_then(Vec::pop) {
                Some(input) if !on_path.insert(input) => {
                    let cycle: Vec<_> = path.iter().skip_while(|it| **it != input).map(|it| it.as_str()).collect();
                    return Some(format!("{input} depends on itself: {} from {input}", cycle.join(" from ")));
                }
                Some(input) => path.push(input),
                None => {
                    inputs.remove(last);
                    on_path.remove(last);
                    path.pop();
                }
            }
        }
    }
    None
}
