//! `tickwire symbols`

mod listing;

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::value::RawValue;
use tickwire_quotes::match_pattern;

use self::listing::{Layout, Listing};
use crate::{
    connection::PublicPort,
    failure::{Failure, Outcome},
    output,
    pages::{PageReader, incomplete},
};

/// The largest pages of `/v1/quotes` and `/v1/symbols`.
const QUOTES_PER_PAGE: usize = 1_000;
const UNQUOTED_PER_PAGE: usize = 500;

/// List the symbols of a cluster: a table with their latest prices on a terminal, otherwise one name per line
///
/// The list has every symbol that you may read and that has a quote, imported bars, or a row in the instruments file.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire symbols
  tickwire symbols apple                    a part of the symbol or of the instrument's name
  tickwire symbols 'EUR*' '*JPY'
  tickwire symbols AAPL,IBM
  tickwire symbols --csv > symbols.csv
  tickwire symbols --json | jq -r 'select(.status == \"stale\") | .symbol'

The exit code is 1 if the list may be incomplete, for example because a node did not answer.")]
pub(crate) struct Args {
    /// List only symbols that match one of these, in upper or lower case. One * stands for any characters
    #[arg(value_name = "PATTERN", value_parser = parse_patterns)]
    patterns: Vec<Patterns>,
    /// Print a table as CSV
    #[arg(long, conflicts_with = "json")]
    csv: bool,
    /// Print one JSON object per line, with all that the server knows about the symbol
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    node: PublicPort,
}

/// The patterns of one argument, in upper case.
#[derive(Debug, Clone)]
struct Patterns(Vec<String>);

/// Commas separate patterns, except in a name such as "Apple, Inc.".
fn parse_patterns(text: &str) -> Result<Patterns, &'static str> {
    let is_list = text.contains(',') && !text.contains(", ");
    let parts = if is_list { text.split(',').filter(|part| !part.is_empty()).collect() } else { vec![text] };
    parts.into_iter().map(parse_pattern).collect::<Result<_, _>>().map(Patterns)
}

fn parse_pattern(text: &str) -> Result<String, &'static str> {
    let part = text.strip_prefix('*').and_then(|rest| rest.strip_suffix('*')).filter(|part| !part.contains('*'));
    match part {
        Some(part) => Ok(part.to_uppercase()),
        None if text.matches('*').count() <= 1 => Ok(text.to_uppercase()),
        None => Err("expected a part of a name, or a pattern with one *, for example 'EUR*'"),
    }
}

/// A response of `/v1/quotes` or `/v1/symbols`.
#[derive(Deserialize)]
struct Page {
    quotes: Vec<Box<RawValue>>,
    #[serde(default)]
    unquoted: Vec<Box<RawValue>>,
    next: Option<String>,
    #[serde(default)]
    missing: Vec<String>,
}

/// A symbol, with the members that tables show.
#[derive(Deserialize)]
struct Entry {
    symbol: String,
    bid: Option<String>,
    ask: Option<String>,
    last: Option<String>,
    ts: Option<i64>,
    last_ts: Option<i64>,
    age_us: Option<u64>,
    status: Option<String>,
    delay: Option<u64>,
    #[serde(default)]
    instrument: Instrument,
    /// The server's text, which has the other members too.
    #[serde(skip)]
    json: Box<str>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Instrument {
    name: String,
    #[serde(rename = "type")]
    kind: String,
    exchange: String,
    currency: String,
}

impl Entry {
    fn read(json: Box<RawValue>) -> Result<Self, Failure> {
        let entry: Self = serde_json::from_str(json.get())
            .map_err(|error| Failure::failed(format!("the server has sent an unreadable symbol: {error}")))?;
        Ok(Self { json: json.into(), ..entry })
    }

    fn matches(&self, pattern: &str) -> bool {
        let symbol = self.symbol.to_uppercase();
        if pattern.contains('*') {
            return match_pattern(pattern, &symbol).is_some();
        }
        symbol.contains(pattern) || self.instrument.name.to_uppercase().contains(pattern)
    }
}

pub(crate) async fn run(args: Args) -> Outcome {
    let mut reader = PageReader::new(&args.node.resolve_for_reading()?).await?;
    let mut unquoted = read_unquoted(&mut reader).await?.into_iter().peekable();

    let mut listing = Listing::new(Layout::of(&args));
    let mut add = |entry: Entry| {
        let mut patterns = args.patterns.iter().flat_map(|patterns| &patterns.0);
        let is_wanted = args.patterns.is_empty() || patterns.any(|pattern| entry.matches(pattern));
        if is_wanted { listing.add(&entry) } else { Ok(()) }
    };
    let mut missing = BTreeSet::new();
    let mut position = Some(String::new());
    while let Some(after) = position {
        let query = vec![("limit", QUOTES_PER_PAGE.to_string()), ("after", after)];
        let page: Page = reader.get("/v1/quotes", &query).await?;
        for quote in page.quotes {
            let quote = Entry::read(quote)?;
            // A symbol is in both lists if its first quote has just arrived.
            while let Some(earlier) = unquoted.next_if(|entry| entry.symbol <= quote.symbol) {
                if earlier.symbol != quote.symbol {
                    add(earlier)?;
                }
            }
            add(quote)?;
        }
        missing.extend(page.missing);
        position = page.next;
    }
    unquoted.try_for_each(add)?;

    if listing.finish()? == 0 {
        output::print_info(if args.patterns.is_empty() { "there are no symbols" } else { "no symbol matches" });
    }
    if missing.is_empty() { Ok(()) } else { Err(Failure::failed(incomplete("the list", &missing))) }
}

/// The symbols without a quote, in alphabetical order.
async fn read_unquoted(reader: &mut PageReader) -> Result<Vec<Entry>, Failure> {
    let mut unquoted = Vec::new();
    let mut position = Some(String::new());
    while let Some(after) = position {
        let query = vec![("limit", UNQUOTED_PER_PAGE.to_string()), ("unquoted_after", after)];
        let page: Page = reader.get("/v1/symbols", &query).await?;
        for entry in page.unquoted {
            unquoted.push(Entry::read(entry)?);
        }
        position = page.next;
    }
    Ok(unquoted)
}
