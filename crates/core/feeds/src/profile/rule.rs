//! A `[[read]]` of a profile: which messages it reads, and where their fields are.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::{NonZeroU32, NonZeroUsize},
};

use serde::Deserialize;
use tickwire_quotes::{BookKind, Fields, Filter, JsonMessage, check_paths, json_text, match_pattern};

use super::{
    checksum::Checksum,
    http::RequestTemplate,
    order::TradeOrder,
    syntax::{List, Texts},
    template::Template,
};
use crate::subscriptions::Channel;

const SYMBOL: &str = "{symbol}";

/// The fields with levels, in the order in which they apply.
pub(super) const LEVEL_LISTS: [&str; 4] = ["removals", "changes", "bids", "asks"];
/// The other fields that only a book has.
const BOOK_FIELDS: [&str; 5] = ["book", "book_seq", "book_prev", "book_first", "checksum"];

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Rule {
    pub(super) name: String,
    pub(super) subscribe: List<Template>,
    pub(super) unsubscribe: List<Template>,
    pub(super) item: Option<Template>,
    /// The pattern of the symbols to which it subscribes. `None`: all.
    pub(super) only: Option<String>,
    /// Chooses messages.
    pub(super) when: Condition,
    /// Excludes some of them.
    unless: Option<Condition>,
    /// The rule reads the response to this request instead of messages.
    pub(super) request: Option<RequestTemplate>,
    /// The most levels on a side of that response.
    pub(super) depth: Option<NonZeroUsize>,
    pub(super) order: Option<TradeOrder>,
    pub(super) each: Option<String>,
    /// Chooses among the records of a message.
    pub(super) keep: Condition,
    pub(super) fields: BTreeMap<String, List<String>>,
    /// The paths of the named fields. After the checks, `fields` has them too.
    pub(super) named: BTreeMap<String, List<String>>,
    pub(super) values: BTreeMap<String, Texts>,
    pub(super) defaults: Texts,
    /// The paths of price and size in `bids` and `asks`.
    pub(super) level: Option<[String; 2]>,
    pub(super) ask_level: Option<[String; 2]>,
    /// The paths of side, price and size in `changes` and `removals`.
    pub(super) change: Option<[String; 3]>,
    pub(super) level_id: Option<String>,
    pub(super) window: Option<NonZeroU32>,
    pub(super) checksum: Option<Checksum>,
    pub(super) top: bool,
    /// The ids of a symbol's trades rise by one, so a jump shows a loss.
    pub(super) consecutive_ids: bool,
    /// A symbol's first trade on a connection ends its halt, because the resumption may have been missed.
    pub(super) resumed_by_trades: bool,
}

impl Rule {
    pub(super) fn matches<'a>(&'a self, message: &mut JsonMessage<'a>) -> bool {
        self.request.is_none()
            && self.when.matches(message)
            && !self.unless.as_ref().is_some_and(|unless| unless.matches(message))
    }

    pub(super) fn has(&self, field: &str) -> bool {
        self.fields.contains_key(field) || self.defaults.0.contains_key(field)
    }

    fn has_any(&self, fields: &[&str]) -> bool {
        fields.iter().any(|field| self.has(field))
    }

    fn field_names(&self) -> impl Iterator<Item = &String> {
        self.fields.keys().chain(self.defaults.0.keys())
    }

    /// Whether a record has one of the rule's `fields`. A joined text needs all its paths, but levels only one.
    pub(super) fn finds<'a>(&'a self, field: &str, source: &mut JsonMessage<'a>) -> bool {
        let paths = &self.fields[field];
        let found = paths.iter().filter_map(|path| source.find(path)).count();
        found == paths.len() || (found > 0 && LEVEL_LISTS.contains(&field))
    }

    pub(super) fn is_book(&self) -> bool {
        self.has("book")
    }

    /// `false` if it reads only named fields.
    pub(super) fn has_prices(&self) -> bool {
        self.has_any(&["bid", "ask", "last", "action", "status", "book"])
    }

    /// Whether the sign of a trade's size is its side.
    pub(super) fn has_signed_size(&self) -> bool {
        self.fields.get("side").is_some_and(|paths| self.fields.get("last_size") == Some(paths))
    }

    /// The start of its name, up to a dot.
    pub(super) fn group(&self) -> &str {
        self.name.split('.').next().unwrap_or_default()
    }

    pub(super) fn subscribes_to(&self, symbol: &str) -> bool {
        self.only.as_ref().is_none_or(|pattern| match_pattern(pattern, symbol).is_some())
    }

    pub(super) fn channel(&self) -> Channel {
        if self.is_book() {
            Channel::Book
        } else if self.has("trade") {
            Channel::Trades
        } else {
            Channel::Quotes
        }
    }

    /// Whether its records can be of this kind.
    pub(super) fn can_read(&self, kind: BookKind) -> bool {
        let default = self.defaults.0.get("book");
        self.fields.contains_key("book") || default.is_some_and(|word| word.eq_ignore_ascii_case(kind.as_str()))
    }

    pub(super) fn has_symbol_in_each_record(&self) -> bool {
        let paths = self.fields.get("symbol");
        self.each.is_some() && paths.is_some_and(|paths| paths.iter().any(|path| !path.starts_with("^.")))
    }

    pub(super) fn check(&self) -> Result<(), String> {
        for (name, paths) in self.fields.iter().chain(&self.named) {
            if self.each.is_none() && paths.iter().any(|path| path.starts_with("^.")) {
                return Err(format!("fields.{name} begins with ^. but the rule has no `each`; remove ^."));
            }
            check_paths(paths.iter().chain(&self.each)).map_err(|error| error.to_string())?;
        }
        let is_read = |name: &str| self.fields.contains_key(name) || (name == "side" && self.has_changes());
        if let Some(name) = self.values.keys().find(|name| !is_read(name)) {
            return Err(format!("values.{name} translates nothing; add {name} to fields"));
        }
        if self.is_book() { self.check_book() } else { self.check_quote() }?;
        let problem = if !self.has("symbol") && self.when.symbol.is_none() && self.request.is_none() {
            "the symbol is missing; add it to fields, or {symbol} to a pattern of `when`"
        } else if self.item.is_some() && !self.subscribe.iter().any(|it| it.has("items")) {
            "item is not used; add {items} to subscribe"
        } else if !self.unsubscribe.is_empty() && self.subscribe.is_empty() {
            "unsubscribe belongs to the rule that has subscribe"
        } else if self.only.is_some() && (self.subscribe.is_empty() || self.has_prices()) {
            "only belongs to a rule that subscribes to nothing but named fields"
        } else if self.is_book() && !self.named.is_empty() {
            "a book cannot have named fields; read them in another rule"
        } else if self.order.is_some() && !(self.has("trade") && self.each.is_some()) {
            "order belongs to a rule that reads a list of trades with `each`"
        } else if self.request.is_some() && (!self.is_book() || self.can_read(BookKind::Delta)) {
            r#"a rule with a request needs defaults = { book = "snapshot" }"#
        } else if self.depth.is_some() && self.request.is_none() {
            "depth belongs to the rule that has a request; for a subscription, set window"
        } else if self.consecutive_ids && !self.fields.contains_key("trade") {
            "consecutive_ids needs fields.trade"
        } else if self.resumed_by_trades && !self.has("status") {
            "resumed_by_trades belongs to a rule that reads the status"
        } else {
            return Ok(());
        };
        Err(problem.to_owned())
    }

    fn has_changes(&self) -> bool {
        self.has_any(&["changes", "removals"])
    }

    fn has_parts_of_book(&self) -> bool {
        let has_layout =
            self.level.is_some() || self.ask_level.is_some() || self.change.is_some() || self.level_id.is_some();
        let has_options = self.window.is_some() || self.checksum.is_some() || self.top;
        has_layout || has_options || self.has_any(&LEVEL_LISTS) || self.has_any(&BOOK_FIELDS)
    }

    fn check_quote(&self) -> Result<(), String> {
        if self.has_parts_of_book() {
            return Err(r#"a book needs fields.book, or defaults = { book = "snapshot" } or "delta""#.to_owned());
        }
        Fields::new(self.field_names().map(|name| (name.clone(), String::new()))).map_err(|error| error.to_string())?;
        let problem = if !self.has_prices() && self.named.is_empty() {
            "the price is missing; add bid, ask or last to fields"
        } else if !self.has("trade") && self.has_any(&["side", "effect", "action", "auction"]) {
            "a trade needs its id in fields.trade, or defaults = { trade = true }"
        } else {
            return Ok(());
        };
        Err(problem.to_owned())
    }

    fn check_book(&self) -> Result<(), String> {
        let known = [&["symbol", "ts"][..], &BOOK_FIELDS, &LEVEL_LISTS].concat();
        if let Some(name) = self.field_names().find(|name| !known.contains(&name.as_str())) {
            return Err(format!("{name:?} is not a field of a book; the fields are {}", known.join(", ")));
        }
        let problem = if !self.has_any(&LEVEL_LISTS) {
            "the levels are missing; add bids and asks, or changes, to fields"
        } else if LEVEL_LISTS.iter().filter_map(|name| self.defaults.0.get(*name)).any(|default| default != "[]") {
            r#"the default of a list of levels must be "[]""#
        } else if self.level.is_some() && !self.has_any(&["bids", "asks"]) {
            "level is for bids and asks; for changes, set change = [side, price, size]"
        } else if self.checksum.is_some() != self.fields.contains_key("checksum") {
            "checksum and fields.checksum need each other"
        } else if !self.has("book_seq") && self.has_any(&["book_prev", "book_first"]) {
            "book_prev and book_first need book_seq"
        } else if self.window.is_some() && !self.can_read(BookKind::Snapshot) {
            "window belongs to the rule that reads the snapshots"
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
            rule.name = rule.channel().name().into();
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

    /// The symbol in a value that matches its pattern.
    pub(super) fn symbol_in<'a>(&self, text: &'a str) -> Option<&'a str> {
        match_pattern(&self.symbol.as_ref()?.1, text)
    }

    pub(super) fn symbol<'a>(&'a self, message: &mut JsonMessage<'a>) -> Option<String> {
        let (path, _) = self.symbol.as_ref()?;
        self.symbol_in(&json_text(message.find(path)?)).map(str::to_owned)
    }
}
