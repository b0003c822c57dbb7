//! Collects the texts of one record under the usual names, so that the usual decoder decides about the values.

use std::{borrow::Cow, collections::BTreeMap};

use tickwire_quotes::{
    BatchParts, DayFigure, Decimal, Field, FieldNames, JsonMessage, PriceRange, Quote, Rejection, Sides, Symbol,
    TradeEffect, excerpt, json_elements, json_text, match_pattern, parse_ts, refusal_notice,
};

use super::{
    rule::{LEVEL_LISTS, Rule},
    scale::{Factor, Scale},
    status,
    syntax::Texts,
};

/// The price and the size of each side.
const SIDES: [[&str; 2]; 2] = [["bid", "bid_size"], ["ask", "ask_size"]];

/// Only the fields that a rule lists. `null` is an empty text.
#[derive(Debug)]
pub(super) struct Record<'a>(BTreeMap<&'a str, Cow<'a, str>>);

impl<'a> Record<'a> {
    pub(super) fn read(rule: &'a Rule, source: &mut JsonMessage<'a>) -> Result<Self, Rejection> {
        let mut texts = BTreeMap::new();
        for (name, paths) in rule.fields.iter().filter(|(name, _)| !LEVEL_LISTS.contains(&name.as_str())) {
            if let Some(text) = joined(name, paths, rule.values.get(name), source)? {
                let is_cleared = text.is_empty() && rule.named.contains_key(name);
                texts.insert(name.as_str(), if is_cleared { "NaN".into() } else { text });
            }
        }
        for (name, text) in &rule.defaults.0 {
            texts.entry(name.as_str()).or_insert(Cow::Borrowed(text));
        }
        // Without its id, the trade would become a quote, and its volume would be lost.
        if rule.has("trade") && texts.get("trade").is_none_or(|id| id.is_empty()) {
            texts.insert("trade", "true".into());
        }

        let mut record = Self(texts);
        if rule.has_signed_size() {
            record.split_signed_size();
        }
        Ok(record)
    }

    /// A record that only resumes trading.
    pub(super) fn resumption(ts: Option<i64>) -> Self {
        let ts = ts.map(|ts| ("ts", ts.to_string().into()));
        Self([("status", "trading".into())].into_iter().chain(ts).collect())
    }

    /// A negative size is a sale, unless `values.side` has translated it.
    fn split_signed_size(&mut self) {
        let Some(signed) = self.get("last_size").map(str::to_owned) else { return };
        let (side, size) = signed.strip_prefix('-').map_or(("buy", &*signed), |size| ("sell", size));
        if self.get("side") == Some(&signed) {
            self.0.insert("side", side.into());
        }
        self.0.insert("last_size", size.to_owned().into());
    }

    /// Removes a status that neither halts nor resumes, and returns it.
    pub(super) fn take_unknown_status(&mut self) -> Option<Cow<'a, str>> {
        if self.get("status").is_none_or(status::is_known) { None } else { self.0.remove("status") }
    }

    /// Whether it has nothing but an empty status.
    pub(super) fn is_without_effect(&self, rule: &Rule) -> bool {
        let is_context = |name: &str| ["symbol", "ts", "id", "reason"].contains(&name);
        rule.has("status")
            && self.0.iter().all(|(name, text)| is_context(name) || (*name == "status" && text.is_empty()))
    }

    /// Reads only the symbol, so that an error in another field can be traced to its book.
    pub(super) fn read_symbol(rule: &'a Rule, source: &mut JsonMessage<'a>) -> Result<Option<Cow<'a, str>>, Rejection> {
        let found = rule.fields.get("symbol").map(|paths| joined("symbol", paths, rule.values.get("symbol"), source));
        Ok(found.transpose()?.flatten().or_else(|| rule.defaults.0.get("symbol").map(Cow::from)))
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|text| &**text).filter(|text| !text.is_empty())
    }

    pub(super) fn ts(&self) -> Option<i64> {
        parse_ts(self.get("ts")?.as_bytes()).ok()
    }

    /// The notice that the previous price is no longer live, if this record should have replaced it.
    pub(super) fn refusal(&self, symbol: &Symbol, rejection: &Rejection) -> Option<Quote> {
        let is = |name, usual| self.get(name).is_none_or(|word| word.eq_ignore_ascii_case(usual));
        let prices = Field::ALL.into_iter().filter_map(|field| Some((field, self.get(field.name())?.as_bytes())));
        refusal_notice(symbol.clone(), self.ts(), prices, rejection)
            .filter(|_| is("action", "new") && is("effect", "all"))
    }

    pub(super) fn scale(&mut self, scale: Scale) -> Result<(), Rejection> {
        for field in Field::ALL {
            let factor = if field.is_price() { scale.price } else { scale.size };
            if factor != Factor::ONE
                && let Some(text) = self.get(field.name())
            {
                let number =
                    factor.apply_signed(text).map_err(|problem| Rejection::number(field, problem, text.as_bytes()))?;
                self.0.insert(field.name(), number.to_string().into());
            }
        }

        // The decoder reports a figure that is no number.
        for figure in DayFigure::ALL {
            let factor = if figure.is_price() { scale.price } else { scale.size };
            if factor != Factor::ONE
                && let Some(text) =
                    self.get(figure.name()).filter(|text| Decimal::parse_signed(text.as_bytes()).is_ok())
            {
                let too_long = |problem| Rejection::malformed(format!("{} cannot be scaled: {problem}", figure.name()));
                let number = factor.apply_signed(text).map_err(too_long)?;
                self.0.insert(figure.name(), number.to_string().into());
            }
        }
        Ok(())
    }

    /// Adds the parts of bid and ask that an update leaves out, because a quote replaces both sides.
    pub(super) fn complete(&mut self, rule: &Rule, known: &Sides, range: PriceRange) {
        if !SIDES.as_flattened().iter().any(|name| self.0.contains_key(name)) {
            return;
        }
        let levels = [(known.bid, known.bid_size), (known.ask, known.ask_size)];
        for ([price, size], (known_price, known_size)) in SIDES.into_iter().zip(levels) {
            match self.0.get_mut(price) {
                Some(text) if text.is_empty() => {
                    // For a signed symbol, the price alone would be a real one.
                    *text = "0".into();
                    if range == PriceRange::Signed || self.get(size).is_none() {
                        self.0.insert(size, "0".into());
                    }
                }
                Some(text) if range.parse(text.as_bytes()).is_ok_and(|price| !price.is_price()) => {}
                Some(_) if rule.has(size) => self.fill(size, known_size),
                Some(_) => {}
                None => {
                    self.fill(price, known_price);
                    self.fill(size, known_size);
                }
            }
        }
    }

    fn fill(&mut self, name: &'a str, known: Option<Decimal>) {
        if let Some(number) = known {
            self.0.entry(name).or_insert_with(|| number.to_string().into());
        }
    }

    pub(super) fn decode(&mut self, symbol: &Symbol, names: &FieldNames) -> Result<Quote, Rejection> {
        self.0.insert("symbol", symbol.as_str().to_owned().into());
        self.0.retain(|_, text| !text.is_empty());
        let json = serde_json::to_vec(&self.0).expect("a map of texts is JSON");
        let batch = names.decode_json(&json, 1).map_err(|error| Rejection::malformed(error.to_string()))?;
        let BatchParts { mut quotes, mut rejected, .. } = batch.into();
        quotes
            .pop()
            .map(|it| it.quote)
            .ok_or_else(|| rejected.pop().expect("an object is a quote or is rejected").rejection)
    }
}

/// The texts at the paths of a field, with colons between them. `None` if one is missing.
fn joined<'a>(
    name: &str,
    paths: &'a [String],
    values: Option<&'a Texts>,
    source: &mut JsonMessage<'a>,
) -> Result<Option<Cow<'a, str>>, Rejection> {
    let mut whole = None;
    for path in paths {
        let Some(json) = source.find(path) else { return Ok(None) };
        let part = text_of(name, json, values)?;
        whole = Some(match whole {
            Some(start) => Cow::Owned(format!("{start}:{part}")),
            None => part,
        });
    }
    Ok(whole)
}

fn text_of<'a>(name: &str, json: &'a str, values: Option<&'a Texts>) -> Result<Cow<'a, str>, Rejection> {
    match (json.as_bytes(), values) {
        (b"null", _) => Ok("".into()),
        ([b'[', ..], Some(values)) => {
            let words = json_elements(json).filter_map(|code| translate(values, &json_text(code)));
            Ok(words.max_by_key(|word| strictness(word)).unwrap_or_default().into())
        }
        ([b'[' | b'{', ..], _) => {
            Err(Rejection::malformed(format!("{name} must be a text or a number, seen {}", excerpt(json.as_bytes()))))
        }
        _ => {
            let text = json_text(json);
            Ok(values.and_then(|values| translate(values, &text)).map_or(text, Cow::Borrowed))
        }
    }
}

/// The pattern that leaves the least to its `*` wins.
pub(super) fn translate<'a>(values: &'a Texts, text: &str) -> Option<&'a str> {
    let matches = values.0.iter().filter_map(|(pattern, word)| Some((match_pattern(pattern, text)?.len(), word)));
    matches.min().map(|(_, word)| word.as_str())
}

fn strictness(word: &str) -> Option<usize> {
    [TradeEffect::All, TradeEffect::Volume, TradeEffect::None]
        .iter()
        .position(|effect| effect.as_str().eq_ignore_ascii_case(word))
}
