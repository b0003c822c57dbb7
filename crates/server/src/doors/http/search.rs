//! `GET /v1/symbols`: finds symbols by a part of their name.
//!
//! Every node knows the names of all symbols of its cluster, so a search asks other nodes only for the quotes of its results.

use std::{cmp::Reverse, collections::BinaryHeap, sync::Arc};

use axum::{
    extract::{Query, State, rejection::QueryRejection},
    response::Response,
};
use futures_util::{StreamExt as _, future::join, stream};
use serde::Deserialize;
use serde_json::json;
use tickwire_market::{LatestError, Symbol};

use super::{
    Client, HttpState, limit, listed_names, may_read,
    quotes::{json_answer, write_quote},
};
use crate::{auth::Principal, doors::problem::HttpProblem};

/// The default and the maximum number of results.
const RESULTS: usize = 100;
const RESULTS_MAX: usize = 500;

/// How many results are read from their owners at the same time.
const READS_AT_ONCE: usize = 64;

/// The most words of a query. Each one is compared with every name.
const WORDS_MAX: usize = 16;

#[derive(Debug, Deserialize)]
pub(super) struct SearchParams {
    #[serde(default)]
    query: String,
    names: Option<String>,
    limit: Option<usize>,
}

/// Returns the latest quotes of the symbols that match best.
pub(super) async fn symbols(
    State(state): State<Arc<HttpState>>,
    client: Client,
    params: Result<Query<SearchParams>, QueryRejection>,
) -> Result<Response, HttpProblem> {
    client.principal.may_read()?;
    let Query(params) = params.map_err(|error| HttpProblem::bad_request("invalid_params", error.body_text()))?;
    let limit = limit(params.limit, RESULTS, RESULTS_MAX)?;
    let search = Search::new(&params.query)?;
    let candidates = match &params.names {
        Some(names) => listed_names(names).filter_map(|name| Symbol::new(name).ok()).collect(),
        None => state.market.known_symbols(),
    };
    let mut found = search.best(&state, &client.principal, candidates, limit + 1);
    let has_more = found.len() > limit;
    found.truncate(limit);
    Ok(json_answer(body(&state, &found, has_more).await))
}

async fn body(state: &HttpState, symbols: &[Symbol], has_more: bool) -> Vec<u8> {
    let read = |symbol| async move {
        join(state.market.latest(symbol).wait(), state.derived_source.statistics_of(symbol)).await
    };
    let reads: Vec<_> = symbols.iter().map(read).collect();
    let quotes: Vec<_> = stream::iter(reads).buffered(READS_AT_ONCE).collect().await;
    let mut unreachable = Vec::new();
    let mut out = Vec::from(b"{\"quotes\":[");
    for (symbol, (latest, statistics)) in symbols.iter().zip(quotes) {
        match latest {
            Ok(latest) => {
                if !out.ends_with(b"[") {
                    out.push(b',');
                }
                write_quote(&mut out, &latest, &statistics);
            }
            Err(LatestError::OwnerUnreachable) => unreachable.push(symbol.as_str()),
            // It was asked for by name, or was removed in the meantime.
            Err(LatestError::UnknownSymbol) => {}
        }
    }
    out.extend_from_slice(format!("],\"more\":{has_more}").as_bytes());
    if !unreachable.is_empty() {
        out.extend_from_slice(format!(",\"unreachable\":{}", json!(unreachable)).as_bytes());
    }
    out.push(b'}');
    out
}

/// A search for names that contain one of some words, in upper or lower case.
#[derive(Debug)]
pub(super) struct Search {
    /// In upper case. Without words, every name matches.
    words: Vec<String>,
}

/// How well a name matches a word, from the best match to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Equals,
    BeginsWith,
    Contains,
}

impl Search {
    /// Reads words that are separated by blanks or commas.
    pub(super) fn new(query: &str) -> Result<Self, HttpProblem> {
        let words: Vec<_> = query.split_whitespace().flat_map(listed_names).map(str::to_ascii_uppercase).collect();
        if words.len() > WORDS_MAX {
            let detail = format!("query has {} words, expected at most {WORDS_MAX}.", words.len());
            return Err(HttpProblem::bad_request("invalid_params", detail));
        }
        Ok(Self { words })
    }

    /// The best matches that a client may read. Equally good ones are sorted by name.
    pub(super) fn best(
        &self,
        state: &HttpState,
        principal: &Principal,
        candidates: Vec<Symbol>,
        limit: usize,
    ) -> Vec<Symbol> {
        let mut upper = String::new();
        let ranked = candidates.into_iter().filter_map(|symbol| {
            upper.replace_range(.., symbol.as_str());
            upper.make_ascii_uppercase();
            Some(Reverse((self.rank(&upper)?, symbol)))
        });
        // A heap sorts only as many as are taken from it.
        let mut matches: BinaryHeap<_> = ranked.collect();
        let live = state.live.load();
        let mut found = Vec::new();
        while found.len() < limit
            && let Some(Reverse((_, symbol))) = matches.pop()
        {
            if found.last() != Some(&symbol) && may_read(&live, principal, &symbol).is_ok() {
                found.push(symbol);
            }
        }
        found
    }

    /// How well a name in upper case matches. `None` if it does not.
    fn rank(&self, name: &str) -> Option<Rank> {
        let rank = |word: &String| match name.strip_prefix(word.as_str()) {
            Some("") => Some(Rank::Equals),
            Some(_) => Some(Rank::BeginsWith),
            None => name.contains(word.as_str()).then_some(Rank::Contains),
        };
        if self.words.is_empty() { Some(Rank::Contains) } else { self.words.iter().filter_map(rank).min() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn best_word_decides_the_rank() {
        let search = Search::new(" eur, ^gs ").unwrap();
        let ranks = ["EUR", "EURUSD", "CHFEUR", "^GSEUR", "GBPUSD"].map(|name| search.rank(name));
        assert_eq!(
            ranks,
            [Some(Rank::Equals), Some(Rank::BeginsWith), Some(Rank::Contains), Some(Rank::BeginsWith), None]
        );
        assert!(Search::new("").unwrap().rank("A").is_some());
        assert!(Search::new(&"a ".repeat(WORDS_MAX + 1)).is_err());
    }
}
