//! Searches the symbols of a node, to explain a download. A refused search yields no hint.

use serde::{Deserialize, de::IgnoredAny};
use tickwire_quotes::Symbol;

use crate::pages::PageReader;

/// Symbols that differ from the query only in case come first.
const RESULTS: usize = 5;

/// A response of `GET /v1/symbols`.
#[derive(Deserialize)]
struct Results {
    quotes: Vec<Entry>,
    #[serde(default)]
    unquoted: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    symbol: String,
    #[serde(default)]
    instrument: Instrument,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Instrument {
    splits: Vec<IgnoredAny>,
}

/// A symbol that differs from this one only in case.
pub(super) async fn other_spelling(reader: &mut PageReader, symbol: &Symbol) -> Option<String> {
    let mut names = search(reader, "query", symbol.as_str()).await?.map(|entry| entry.symbol);
    names.find(|name| name != symbol.as_str() && name.eq_ignore_ascii_case(symbol.as_str()))
}

/// Whether the node lists the symbol without splits.
pub(super) async fn lacks_splits(reader: &mut PageReader, symbol: &str) -> bool {
    let Some(mut entries) = search(reader, "names", symbol).await else { return false };
    entries.any(|entry| entry.symbol == symbol && entry.instrument.splits.is_empty())
}

async fn search(reader: &mut PageReader, parameter: &'static str, text: &str) -> Option<impl Iterator<Item = Entry>> {
    let query = vec![(parameter, text.to_owned()), ("limit", RESULTS.to_string())];
    let results: Results = reader.get("/v1/symbols", &query).await.ok()?;
    Some(results.quotes.into_iter().chain(results.unquoted))
}
