//! A `[[read]]` of a profile: which messages it reads, and where their fields are.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use tickwire_quotes::unstable::{Fields, Filter, JsonMessage, json_text, match_pattern};

use super::{
    syntax::{List, Texts},
    template::Template,
};

const SYMBOL: &str = "{symbol}";

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Rule {
    pub(super) name: String,
    pub(super) subscribe: List<Template>,
    pub(super) item: Option<Template>,
    /// Chooses messages.
    pub(super) when: Condition,
    pub(super) each: Option<String>,
    /// Chooses among the records of a message.
    pub(super) keep: Condition,
    pub(super) fields: BTreeMap<String, List<String>>,
    pub(super) values: BTreeMap<String, Texts>,
    pub(super) defaults: Texts,
}

impl Rule {
    pub(super) fn has(&self, field: &str) -> bool {
        self.fields.contains_key(field) || self.defaults.0.contains_key(field)
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let paths =
            self.fields.iter().flat_map(|(name, paths)| paths.iter().map(move |path| (name.clone(), path.clone())));
        for (name, path) in paths.chain(self.defaults.0.keys().map(|name| (name.clone(), String::new()))) {
            if self.each.is_none() && path.starts_with("^.") {
                return Err(format!("fields.{name} begins with ^. but the rule has no `each`; remove ^."));
            }
            Fields::new([(name, path)])
                .and_then(|it| it.with_each(self.each.clone()))
                .map_err(|error| error.to_string())?;
        }
        if let Some(name) = self.values.keys().find(|name| !self.fields.contains_key(*name)) {
            return Err(format!("values.{name} translates nothing; add {name} to fields"));
        }
        let has_any = |fields: &[&str]| fields.iter().any(|field| self.has(field));
        let problem = if !self.has("symbol") && self.when.symbol.is_none() {
            "the symbol is missing; add it to fields, or {symbol} to a pattern of `when`"
        } else if !has_any(&["bid", "ask", "last", "action"]) {
            "the price is missing; add bid, ask or last to fields"
        } else if !self.has("trade") && has_any(&["side", "effect", "action", "auction"]) {
            "a trade needs its id in fields.trade, or defaults = { trade = true }"
        } else if self.item.is_some() && !self.subscribe.iter().any(|it| it.has("items")) {
            "item is not used; add {items} to subscribe"
        } else {
            return Ok(());
        };
        Err(problem.to_owned())
    }
}

/// Gives each rule a name of its own.
pub(super) fn name_all(rules: &mut [Rule]) {
    let mut taken = BTreeSet::new();
    for (index, rule) in rules.iter_mut().enumerate() {
        if rule.name.is_empty() {
            rule.name = String::from(if rule.has("trade") { "trades" } else { "quotes" });
        }
        while !taken.insert(rule.name.clone()) {
            rule.name = format!("{}-{}", rule.name, index + 1);
        }
    }
}

/// A filter that can also capture the symbol.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Texts")]
pub(super) struct Condition {
    filter: Filter,
    /// A path, and the pattern whose `*` is the symbol.
    symbol: Option<(String, String)>,
}

impl TryFrom<Texts> for Condition {
    type Error = String;

    fn try_from(Texts(mut patterns): Texts) -> Result<Self, String> {
        let mut symbol = None;
        for (path, pattern) in &mut patterns {
            if pattern.contains(SYMBOL) {
                *pattern = pattern.replace(SYMBOL, "*");
                symbol = Some((path.clone(), pattern.clone()));
            }
            if pattern.split('|').any(|choice| choice.matches('*').count() > 1) {
                return Err(format!("the pattern of {path} may have only one * or {SYMBOL} in each alternative"));
            }
        }
        Ok(Self { filter: Filter::new(patterns).map_err(|error| error.to_string())?, symbol })
    }
}

impl Condition {
    pub(super) fn is_empty(&self) -> bool {
        self.filter.is_empty()
    }

    pub(super) fn matches<'a>(&'a self, message: &mut JsonMessage<'a>) -> bool {
        self.filter.matches(message)
    }

    pub(super) fn symbol<'a>(&'a self, message: &mut JsonMessage<'a>) -> Option<String> {
        let (path, pattern) = self.symbol.as_ref()?;
        match_pattern(pattern, &json_text(message.find(path)?)).map(str::to_owned)
    }
}
