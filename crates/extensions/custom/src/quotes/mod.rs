//! Quote functions, which process the updates of a symbol on its owner.
//!
//! Each function has a [tap](QuoteTap) on the market. The tap only conflates updates in its [queue], and a [thread]
//! with a low priority calls the function. So slow custom code delays no publisher and no client.

mod publish;
mod queue;
mod tap;
mod thread;
mod update;

use std::{fmt, sync::Arc};

use serde::{Serialize, de::DeserializeOwned};
use serde_json::value::RawValue;
use tickwire_pubsub::Pattern;

pub(crate) use self::publish::Publisher;
pub use self::{tap::QuoteTap, update::Update};
use super::{AppValue, Error};

/// A function of the program that follows the updates of symbols.
#[derive(Clone)]
pub struct QuotesEntry {
    pub(super) name: &'static str,
    symbols: &'static str,
    create: Arc<CreateState>,
}

/// Creates the state of a symbol: an empty one, or from its JSON.
type CreateState = dyn Fn(Option<&RawValue>) -> Result<Box<dyn SymbolState>, Error> + Send + Sync;

/// The state of one symbol together with its function, with their types erased.
trait SymbolState {
    fn update(&mut self, value: AppValue, update: &Update) -> Result<(), Error>;

    fn encode(&self) -> Result<Box<RawValue>, Error>;
}

struct TypedState<S, F> {
    state: S,
    work: Arc<F>,
}

impl QuotesEntry {
    /// A function for the symbols of a pattern.
    pub fn new<S, F>(name: &'static str, symbols: &'static str, work: F) -> Self
    where
        S: Default + Serialize + DeserializeOwned + 'static,
        F: Fn(AppValue, &mut S, &Update) -> Result<(), Error> + Send + Sync + 'static,
    {
        let work = Arc::new(work);
        let create = move |json: Option<&RawValue>| {
            let decoded = json.map(|json| serde_json::from_str::<S>(json.get())).transpose();
            let state = decoded.map_err(|error| format!("the state of the previous owner cannot be read: {error}"))?;
            Ok(Box::new(TypedState { state: state.unwrap_or_default(), work: Arc::clone(&work) })
                as Box<dyn SymbolState>)
        };
        Self { name, symbols, create: Arc::new(create) }
    }

    /// The pattern of the symbols, or a message if it is invalid.
    pub(super) fn pattern(&self) -> Result<Pattern, String> {
        let Self { name, symbols, .. } = *self;
        let is_of_symbols =
            |_: &Pattern| symbols == "*" || tickwire_market::Symbol::new(symbols.trim_end_matches('*')).is_ok();
        let invalid = || {
            format!(
                "the program's quotes {name:?} have the pattern {symbols:?}; expected for example \"EURUSD\" or \"EUR*\""
            )
        };
        Pattern::parse_strict(symbols).ok().filter(is_of_symbols).ok_or_else(invalid)
    }
}

impl<S: Serialize, F: Fn(AppValue, &mut S, &Update) -> Result<(), Error>> SymbolState for TypedState<S, F> {
    fn update(&mut self, value: AppValue, update: &Update) -> Result<(), Error> {
        (self.work)(value, &mut self.state, update)
    }

    fn encode(&self) -> Result<Box<RawValue>, Error> {
        Ok(serde_json::value::to_raw_value(&self.state)?)
    }
}

impl fmt::Debug for QuotesEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}
