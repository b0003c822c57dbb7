//! Reads the lists of levels in a venue's book record.

use std::{borrow::Cow, collections::HashMap};

use smol_str::SmolStr;
use tickwire_quotes::{
    BookFields, BookKind, BookRecord, Decimal, JsonMessage, Level, PriceRange, Rejection, excerpt, invalid_book,
    json_elements, json_text,
};

use super::{
    record::translate,
    rule::{LEVEL_LISTS, Rule},
    scale::{Factor, Scale},
};

const BID_WORDS: [&str; 2] = ["buy", "bid"];
const ASK_WORDS: [&str; 3] = ["sell", "ask", "offer"];
const ID_BYTES_MAX: usize = 64;

/// The prices of a book by the side and the id of their levels.
pub(super) type PricesById = HashMap<(Side, SmolStr), Decimal>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Side {
    Bid,
    Ask,
}

/// Adds the levels of one record to `book`.
pub(super) struct LevelReader<'a, 'b> {
    pub(super) rule: &'a Rule,
    pub(super) scale: Scale,
    pub(super) prices: &'b mut PricesById,
    pub(super) book: &'b mut BookFields,
}

impl<'a> LevelReader<'a, '_> {
    /// A missing list is an error unless it has a default. Otherwise a damaged message would look like one without changes.
    pub(super) fn read(&mut self, source: &mut JsonMessage<'a>) -> Result<(), Rejection> {
        let rule = self.rule;
        let mut has_list = false;
        for name in LEVEL_LISTS {
            for path in rule.fields.get(name).into_iter().flat_map(|paths| paths.iter()) {
                match source.find(path) {
                    Some(list) if list.starts_with('[') => {
                        has_list = true;
                        json_elements(list).try_for_each(|level| self.read_level(name, level))?;
                    }
                    None | Some("null") if rule.defaults.0.contains_key(name) => {}
                    _ => return Err(invalid_book(format!("the record has no list of levels at {path}"))),
                }
            }
        }
        if has_list { Ok(()) } else { Err(invalid_book("the record has no list of levels")) }
    }

    fn read_level(&mut self, list: &str, json: &'a str) -> Result<(), Rejection> {
        let mut level = LevelJson::new(json);
        let (side, [price, size]) = self.layout(list, &mut level)?;
        let size = if list == "removals" { Decimal::ZERO } else { level.number(size, self.scale.size)? };
        let price = level.price(price, self.scale);
        let rule = self.rule;
        let Some(id) = &rule.level_id else { return self.add(side, Level { price: price?, size }) };
        let id = level.text(id)?;
        if id.len() > ID_BYTES_MAX {
            return Err(invalid_book(format!("the id of a level has more than {ID_BYTES_MAX} bytes")));
        }
        self.add_by_id(side, id.into(), price, size)
    }

    /// The side of a level, and the paths of its price and size.
    fn layout(&self, list: &str, level: &mut LevelJson<'a>) -> Result<(Side, [&'a str; 2]), Rejection> {
        let rule = self.rule;
        let paths = paths_or(rule.level.as_ref(), ["0", "1"]);
        match list {
            "bids" => Ok((Side::Bid, paths)),
            "asks" => Ok((Side::Ask, paths_or(rule.ask_level.as_ref(), paths))),
            _ => {
                let [side, price, size] = paths_or(rule.change.as_ref(), ["0", "1", "2"]);
                Ok((side_of(rule, &level.text(side)?)?, [price, size]))
            }
        }
    }

    fn add_by_id(
        &mut self,
        side: Side,
        id: SmolStr,
        price: Result<Decimal, Rejection>,
        size: Decimal,
    ) -> Result<(), Rejection> {
        let key = (side, id);
        let known = self.prices.remove(&key);
        let price = price.or_else(|problem| known.ok_or(problem))?;
        if known.is_some_and(|known| known != price) {
            return Err(invalid_book("the id of a level has a new price; level_id must name a price, not an order"));
        }
        if !size.is_zero() {
            self.prices.insert(key, price);
        }
        self.add(side, Level { price, size })
    }

    fn add(&mut self, side: Side, level: Level) -> Result<(), Rejection> {
        let BookFields { kind, bids, asks, .. } = &mut *self.book;
        if bids.len() + asks.len() == BookRecord::LEVELS_MAX || self.prices.len() > BookRecord::LEVELS_MAX {
            return Err(invalid_book("there are more than 100,000 levels; subscribe to fewer"));
        }
        // Some venues fill their lists with zeros.
        let removes_price = level.price.is_price() && *kind != BookKind::Snapshot;
        if !level.price.is_zero() || !level.size.is_zero() || removes_price {
            let levels = if side == Side::Bid { bids } else { asks };
            levels.push(level);
        }
        Ok(())
    }
}

fn paths_or<'a, const N: usize>(paths: Option<&'a [String; N]>, usual: [&'a str; N]) -> [&'a str; N] {
    paths.map_or(usual, |paths| paths.each_ref().map(String::as_str))
}

fn side_of(rule: &Rule, text: &str) -> Result<Side, Rejection> {
    let word = rule.values.get("side").and_then(|values| translate(values, text)).unwrap_or(text);
    let is_in = |words: &[&str]| words.iter().any(|known| known.eq_ignore_ascii_case(word));
    if is_in(&BID_WORDS) {
        Ok(Side::Bid)
    } else if is_in(&ASK_WORDS) {
        Ok(Side::Ask)
    } else {
        Err(invalid_book(format!("a side is {:?}, expected buy or sell; set values.side", excerpt(word.as_bytes()))))
    }
}

struct LevelJson<'a> {
    json: &'a str,
    parts: JsonMessage<'a>,
}

impl<'a> LevelJson<'a> {
    fn new(json: &'a str) -> Self {
        let object = json.starts_with('{').then(|| JsonMessage::object(json).ok()).flatten();
        Self { json, parts: object.unwrap_or_else(|| JsonMessage::array(json)) }
    }

    fn text(&mut self, path: &'a str) -> Result<Cow<'a, str>, Rejection> {
        self.parts.find(path).map(json_text).ok_or_else(|| self.refuse(path, "is missing"))
    }

    fn number(&mut self, path: &'a str, factor: Factor) -> Result<Decimal, Rejection> {
        factor.apply(&self.text(path)?).map_err(|problem| self.refuse(path, &problem.to_string()))
    }

    fn price(&mut self, path: &'a str, scale: Scale) -> Result<Decimal, Rejection> {
        let price = scale.price.apply_signed(&self.text(path)?).and_then(|price| scale.range.admit(price));
        price.map_err(|problem| self.refuse(path, &PriceRange::explain(problem)))
    }

    fn refuse(&self, path: &str, problem: &str) -> Rejection {
        invalid_book(format!("the value at {path:?} {problem} in the level {}", excerpt(self.json.as_bytes())))
    }
}
