//! Well-known keys and columns that a node does not read. Their publisher should learn how to send them.

use crate::named::{DayFigure, FieldNames};

/// Usual spellings without underscores and capital letters, and the field that takes such a value.
const WELL_KNOWN: [(&str, &str); 29] = [
    ("previousclose", "previous_close"),
    ("prevclose", "previous_close"),
    ("preclose", "previous_close"),
    ("presettlementprice", "previous_close"),
    ("settlementprice", "previous_close"),
    ("settlement", "previous_close"),
    ("settle", "previous_close"),
    ("open", "day_open"),
    ("dayopen", "day_open"),
    ("high", "day_high"),
    ("dayhigh", "day_high"),
    ("low", "day_low"),
    ("daylow", "day_low"),
    ("volume", "day_volume"),
    ("dayvolume", "day_volume"),
    ("totalvolume", "day_volume"),
    ("openinterest", "open_interest"),
    ("oi", "open_interest"),
    ("markprice", "mark_price"),
    ("indexprice", "index_price"),
    ("fundingrate", "funding_rate"),
    ("impliedvolatility", "implied_volatility"),
    ("upperlimit", "upper_limit"),
    ("lowerlimit", "lower_limit"),
    ("delta", "delta"),
    ("gamma", "gamma"),
    ("theta", "theta"),
    ("vega", "vega"),
    (NESTED, NESTED),
];

/// Statistics and gRPC have all named fields below this key.
const NESTED: &str = "fields";

/// Those of the keys that a body has had, each as it was first spelt.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct IgnoredFields(Vec<(usize, smol_str::SmolStr)>);

impl IgnoredFields {
    /// Notes a key that was not read.
    pub(crate) fn note(&mut self, key: &str) {
        let letters = || key.bytes().filter(|byte| !matches!(byte, b'_' | b' ')).map(|byte| byte.to_ascii_lowercase());
        let first = letters().next();
        let is_spelling = |usual: &str| usual.bytes().next() == first && usual.bytes().eq(letters());

        if let Some(index) = WELL_KNOWN.iter().position(|(usual, _)| is_spelling(usual))
            && self.0.iter().all(|(noted, _)| *noted != index)
        {
            self.0.push((index, crate::rejection::excerpt(key.as_bytes()).into()));
        }
    }

    /// Leaves out the keys for a field that another one has supplied.
    pub(crate) fn forget(&mut self, field: &str) {
        self.0.retain(|(index, _)| WELL_KNOWN[*index].1 != field);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// One warning for each key, which says what to change.
    pub(crate) fn warnings(&self, names: &FieldNames) -> impl Iterator<Item = String> {
        self.0.iter().map(|(index, key)| {
            let field = WELL_KNOWN[*index].1;
            if field == NESTED {
                return format!("{key} is not read; send each named field beside the symbol");
            }

            let renaming = (key != field).then(|| match DayFigure::named(field) {
                Some(DayFigure::PreviousClose) => format!("if the day's change counts from it, send it as {field}"),
                Some(_) => format!("if it covers the trading day, send it as {field}"),
                None => format!("send it as {field}"),
            });
            let enabling = (!names.contains(field)).then(|| FieldNames::how_to_enable(field));

            let steps: Vec<_> = renaming.into_iter().chain(enabling).collect();
            format!("{key} is not read; {}", steps.join(", and "))
        })
    }
}
