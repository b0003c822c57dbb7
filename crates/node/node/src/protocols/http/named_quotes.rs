//! The latest quotes of some symbols, for `GET /v1/quotes?symbols=` and for searches.

use std::collections::BTreeSet;

use axum::response::Response;
use futures_util::{StreamExt as _, future::join, stream};
use serde_json::{Value, json};
use tickwire_access::settings::ActiveSettings;
use tickwire_auth::Principal;
use tickwire_market::{LatestError, Symbol};
use tickwire_topics::{aggregates::payload, reading::Version};

use super::{
    listed_names,
    quotes::{json_response, write_quote},
};
use crate::{Node, protocols::problem::HttpProblem};

/// How many quotes are read from their owners at the same time.
const READS_AT_ONCE: usize = 64;

/// A JSON response with `quotes`, to which further members can be added.
#[derive(Debug)]
pub(super) struct NamedQuotes<'a> {
    json: Vec<u8>,
    /// The symbols without a quote.
    pub(super) unknown: Vec<&'a str>,
}

impl<'a> NamedQuotes<'a> {
    pub(super) async fn read(state: &Node, symbols: &'a [Symbol], settings: &ActiveSettings) -> Self {
        let read = |symbol| async move {
            join(state.market.latest(symbol).wait(), state.derived_source.statistics_of(symbol)).await
        };
        let reads: Vec<_> = symbols.iter().map(read).collect();
        let quotes: Vec<_> = stream::iter(reads).buffered(READS_AT_ONCE).collect().await;
        let mut unreachable = Vec::new();
        let mut answer = Self { json: Vec::from(b"{\"quotes\":["), unknown: Vec::new() };
        for (symbol, (latest, mut statistics)) in symbols.iter().zip(quotes) {
            match latest {
                Ok(latest) => {
                    statistics.halt.clone_from(&latest.halt);
                    write_quote(&mut answer.json, &latest, &statistics, settings);
                    answer.json.push(b',');
                }
                Err(LatestError::OwnerUnreachable) => unreachable.push(symbol.as_str()),
                Err(LatestError::UnknownSymbol) => answer.unknown.push(symbol.as_str()),
            }
        }
        answer.json.pop_if(|byte| *byte == b',');
        answer.json.push(b']');
        answer.with_list("unreachable", &unreachable)
    }

    pub(super) fn with(mut self, name: &str, value: impl serde::Serialize) -> Self {
        self.json.extend_from_slice(format!(",\"{name}\":{}", json!(value)).as_bytes());
        self
    }

    /// Adds a list, unless it is empty.
    pub(super) fn with_list(self, name: &str, list: &[impl serde::Serialize]) -> Self {
        if list.is_empty() { self } else { self.with(name, list) }
    }

    pub(super) fn finish(mut self) -> Response {
        self.json.push(b'}');
        json_response(self.json)
    }
}

/// The entries of symbols without a quote. Imported bars give them statistics.
pub(super) async fn unquoted_entries(state: &Node, symbols: &[Symbol], settings: &ActiveSettings) -> Vec<Value> {
    let reads: Vec<_> = symbols.iter().map(|symbol| state.derived_source.statistics_of(symbol)).collect();
    let statistics: Vec<_> = stream::iter(reads).buffered(READS_AT_ONCE).collect().await;
    let entries = symbols.iter().zip(statistics).map(|(symbol, statistics)| {
        let mut entry = json!({"symbol": symbol.as_str()});
        if let Some(delay) = settings.delay_of(symbol) {
            entry["delay"] = json!(delay);
        }
        if let Some(instrument) = settings.instruments.get(symbol) {
            entry["instrument"] = json!(instrument);
        }
        if let Some(halt) = &statistics.halt {
            entry["halt"] = json!(halt);
        }
        if statistics.has_figures() {
            entry["stats"] = payload::statistics_value(&statistics);
        }
        entry
    });
    entries.collect()
}

/// A page of `GET /v1/quotes` with the symbols of a list with commas.
pub(super) async fn list(
    state: &Node,
    principal: &Principal,
    names: &str,
    version: Version,
    after: Option<&str>,
    limit: usize,
) -> Result<Response, HttpProblem> {
    let settings = state.settings.load();
    let named = listed_names(names).filter_map(|name| Symbol::new(name).ok());
    let symbols: BTreeSet<_> =
        named.map(|symbol| version.symbol(&settings, principal, symbol)).collect::<Result<_, _>>()?;
    let symbols: Vec<_> = symbols.into_iter().filter(|symbol| Some(symbol.as_str()) > after).collect();
    let page = &symbols[..limit.min(symbols.len())];
    let next = page.last().filter(|_| symbols.len() > limit).map(Symbol::as_str);
    let mut quotes = NamedQuotes::read(state, page, &settings).await;
    let mut unknown = std::mem::take(&mut quotes.unknown);
    unknown.extend(listed_names(names).filter(|name| after.is_none() && Symbol::new(name).is_err()));
    Ok(quotes.with("next", next).with_list("unknown", &unknown).finish())
}
