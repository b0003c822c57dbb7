//! `GET /v1/symbols`: finds symbols by a part of the symbol, or of the name of their instrument.
//!
//! Every node knows the names of all symbols of its cluster, so a search asks other nodes only for the quotes of its
//! results.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, HashSet},
    sync::Arc,
};

use axum::{
    extract::{Query, State, rejection::QueryRejection},
    response::Response,
};
use serde::Deserialize;
use tickwire_auth::Principal;
use tickwire_market::{COPY_PREFIX, Moment, Symbol};

use super::{
    Client, limit, listed_names,
    named_quotes::{NamedQuotes, unquoted_entries},
};
use crate::{Node, protocols::problem::HttpProblem};

/// The default and the maximum number of results.
const RESULTS: usize = 100;
const RESULTS_MAX: usize = 500;

/// The most words in a query. Each one is compared with every name.
const WORDS_MAX: usize = 16;

#[derive(Debug, Deserialize)]
pub(super) struct SearchParams {
    #[serde(default)]
    query: String,
    names: Option<String>,
    unquoted_after: Option<String>,
    #[serde(default)]
    expired: bool,
    limit: Option<usize>,
}

/// Returns the latest quotes of the symbols that match best.
pub(super) async fn symbols(
    State(state): State<Arc<Node>>,
    client: Client,
    params: Result<Query<SearchParams>, QueryRejection>,
) -> Result<Response, HttpProblem> {
    state.settings.load().may_list(&client.principal)?;
    let Query(params) = params.map_err(|error| HttpProblem::bad_request("invalid_params", error.body_text()))?;
    let limit = limit(params.limit, RESULTS, RESULTS_MAX)?;
    let mut search = Search::new(&params.query)?;
    // Only a search for words hides expired contracts. A list of given names, or of all symbols, includes them.
    search.has_expired = params.expired || params.names.is_some() || params.unquoted_after.is_some();
    if let Some(after) = &params.unquoted_after {
        return Ok(unquoted_page(&state, &client.principal, &search, after, limit).await);
    }
    search.names_copies |= params.names.is_some();
    let settings = state.settings.load();
    let candidates = match &params.names {
        Some(names) => listed_names(names).filter_map(|name| Symbol::new(name).ok()).collect(),
        None => state.market.known_symbols(),
    };
    let mut found = search.best(&state, &client.principal, candidates, limit + 1);
    let has_more = found.len() > limit;
    found.truncate(limit);
    let quotes = NamedQuotes::read(&state, &found, &settings).await;
    let unknown: HashSet<_> = quotes.unknown.iter().copied().collect();
    let quoted: HashSet<_> = found.iter().map(Symbol::as_str).filter(|name| !unknown.contains(name)).collect();
    let may_be_shown = |symbol: &Symbol| match params.names {
        Some(_) => unknown.contains(symbol.as_str()),
        None => !quoted.contains(symbol.as_str()) && (!has_more || search.is_exact(symbol)),
    };
    let mut others = if params.names.is_some() && unknown.is_empty() { Vec::new() } else { unquoted_symbols(&state) };
    others.retain(may_be_shown);
    // Symbols with quotes come first, but must not hide the very symbol that was asked for.
    let room = (limit - quoted.len()).max(others.iter().filter(|symbol| search.is_exact(symbol)).take(limit).count());
    let others = search.best(&state, &client.principal, others, room + 1);
    let unquoted = unquoted_entries(&state, &others[..room.min(others.len())], &settings).await;
    Ok(quotes.with("more", has_more || others.len() > room).with_list("unquoted", &unquoted).finish())
}

/// The matches without a quote in alphabetical order. With `GET /v1/quotes`, a client can thus list all symbols.
async fn unquoted_page(state: &Node, principal: &Principal, search: &Search, after: &str, limit: usize) -> Response {
    let quoted: HashSet<_> = state.market.known_symbols().into_iter().collect();
    let mut candidates = unquoted_symbols(state);
    candidates.retain(|symbol| symbol.as_str() > after && !quoted.contains(symbol));
    candidates.sort_unstable();
    candidates.dedup();

    let matches = candidates.into_iter().flat_map(|symbol| search.best(state, principal, vec![symbol], 1));
    let mut found: Vec<_> = matches.take(limit + 1).collect();
    let has_more = found.len() > limit;
    found.truncate(limit);

    let settings = state.settings.load();
    let next = if has_more { found.last().map(Symbol::as_str) } else { None };
    let entries = unquoted_entries(state, &found, &settings).await;
    let page = NamedQuotes::read(state, &[], &settings).await;
    page.with("more", has_more).with("next", next).with_list("unquoted", &entries).finish()
}

/// The symbols that searches find although they may have no quote.
pub(super) fn unquoted_symbols(state: &Node) -> Vec<Symbol> {
    let imported = state.quotes.charts.imported.symbols();
    state.settings.load().instruments.iter().map(|(symbol, _)| symbol.clone()).chain(imported).collect()
}

/// A search for symbols that contain one of some words, and for instruments whose name contains all of them. Case and
/// accents do not count.
#[derive(Debug)]
pub(super) struct Search {
    /// In upper case. Without words, every name matches.
    words: Vec<String>,
    /// The same words, grouped by the commas between them.
    phrases: Vec<Vec<String>>,
    /// Whether the client spells out the names of delayed copies. Otherwise a copy is found by its original's name, and
    /// only in its place.
    names_copies: bool,
    /// Whether expired contracts are found too.
    has_expired: bool,
}

/// How well a name matches a word, from the best match to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Equals,
    /// "Bank of America" is a name, and not a search for symbols that begin with `OF`.
    NameHasWords,
    BeginsWith,
    NameBeginsWith,
    Contains,
    NameContains,
}

impl Search {
    /// Reads words that are separated by spaces or commas.
    pub(super) fn new(query: &str) -> Result<Self, HttpProblem> {
        let mut upper = String::new();
        fold(query, &mut upper);
        let phrases: Vec<Vec<_>> =
            listed_names(&upper).map(|phrase| phrase.split_whitespace().map(str::to_owned).collect()).collect();
        let words = phrases.concat();
        if words.len() > WORDS_MAX {
            let detail = format!("query has {} words, expected at most {WORDS_MAX}.", words.len());
            return Err(HttpProblem::bad_request("invalid_params", detail));
        }
        Ok(Self { names_copies: upper.contains(COPY_PREFIX), has_expired: false, words, phrases })
    }

    /// The best matches that a client may read. Equally good ones are sorted by name.
    pub(super) fn best(
        &self,
        state: &Node,
        principal: &Principal,
        candidates: Vec<Symbol>,
        limit: usize,
    ) -> Vec<Symbol> {
        let settings = state.settings.load();
        let mut upper = String::new();
        let now_us = Moment::now().unix_us;
        let is_current = |symbol: &Symbol| {
            self.has_expired || !state.quotes.sessions.has_expired(symbol, settings.instruments.get(symbol), now_us)
        };
        let ranked = candidates.into_iter().filter_map(|symbol| {
            let original = settings.delays.original_of(&symbol).filter(|_| !self.names_copies);
            fold(original.unwrap_or(symbol.as_str()), &mut upper);
            let by_symbol = self.rank(&upper);
            let instrument = if self.words.is_empty() { None } else { settings.instruments.get(&symbol) };
            let by_name = instrument.and_then(|instrument| {
                fold(&instrument.name, &mut upper);
                self.rank_of_name(&upper)
            });
            Some(Reverse((by_symbol.into_iter().chain(by_name).min()?, symbol)))
        });
        // A heap sorts only as many as are taken from it.
        let mut matches: BinaryHeap<_> = ranked.collect();
        let mut found = Vec::new();
        while found.len() < limit
            && let Some(Reverse((_, symbol))) = matches.pop()
        {
            let is_shown = match self.names_copies {
                true => settings.is_readable(principal, symbol.as_str()),
                false => settings.is_listed_for(principal, &symbol),
            };
            if found.last() != Some(&symbol) && is_shown && is_current(&symbol) {
                found.push(symbol);
            }
        }
        found
    }

    fn is_exact(&self, symbol: &Symbol) -> bool {
        self.words.iter().any(|word| word.eq_ignore_ascii_case(symbol.as_str()))
    }

    /// How well the name of an instrument matches, after [`fold`].
    fn rank_of_name(&self, name: &str) -> Option<Rank> {
        let rank = |phrase: &Vec<String>| match &phrase[..] {
            [word] if name.starts_with(word.as_str()) => Rank::NameBeginsWith,
            [_] => Rank::NameContains,
            _ => Rank::NameHasWords,
        };
        self.phrases.iter().filter(|phrase| phrase.iter().all(|word| name.contains(word.as_str()))).map(rank).min()
    }

    /// How well a symbol in upper case matches. `None` if it does not.
    fn rank(&self, name: &str) -> Option<Rank> {
        let rank = |word: &String| match name.strip_prefix(word.as_str()) {
            Some("") => Some(Rank::Equals),
            Some(_) => Some(Rank::BeginsWith),
            None => name.contains(word.as_str()).then_some(Rank::Contains),
        };
        if self.words.is_empty() { Some(Rank::Contains) } else { self.words.iter().filter_map(rank).min() }
    }
}

/// Replaces `upper` by a text in upper case, without the accents of Western languages.
fn fold(text: &str, upper: &mut String) {
    upper.clear();
    if text.is_ascii() {
        upper.push_str(text);
        return upper.make_ascii_uppercase();
    }
    upper.extend(text.chars().flat_map(char::to_uppercase).filter_map(|letter| match letter {
        'À'..='Å' => Some('A'),
        'Ç' => Some('C'),
        'È'..='Ë' => Some('E'),
        'Ì'..='Ï' => Some('I'),
        'Ñ' => Some('N'),
        'Ò'..='Ö' | 'Ø' => Some('O'),
        'Ù'..='Ü' => Some('U'),
        '’' => Some('\''),
        '\u{300}'..='\u{36f}' => None,
        letter => Some(letter),
    }));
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
