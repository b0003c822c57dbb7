//! The options of the commands that play recordings.

use std::path::PathBuf;

use tickwire_feeds::replay::{MapOrigin, Replay, ReplayConfig, ReplayError, SymbolMap};
use tickwire_quotes::{SignedSymbols, Symbol, table::Columns};
use tickwire_sinks::{log::LogDirectory, playback::replay_logs};

use crate::failure::{Failure, Outcome};

/// Largest number of sources that an error names.
const SOURCES_SHOWN_MAX: usize = 30;

/// How recordings are read.
#[derive(Debug, clap::Args)]
pub struct Recordings {
    /// Play only this symbol; may be repeated
    #[arg(long, value_name = "SYMBOL")]
    pub only: Vec<Symbol>,
    /// Play a recording under another symbol, such as oanda-eurusd=EUR/USD; may be repeated
    #[arg(long = "map", value_name = "SOURCE=SYMBOL", value_parser = parse_mapping)]
    mappings: Vec<(String, Symbol)>,
    /// The columns of a table that does not name them, such as time,bid,ask or time,price,size. - skips a column. Settings can follow:
    /// decimal=comma, date=dmy, zone=America/New_York, zone=+02:00, scale=10000, time=days, volume=total
    #[arg(long, value_name = "NAMES", allow_hyphen_values = true)]
    columns: Option<Columns>,
    /// Read zero and negative prices of this symbol or prefix, such as 'CL*'; may be repeated. By default, a replay over HTTP takes the
    /// server's market.signed
    #[arg(long, value_name = "PATTERN")]
    signed: Vec<String>,
}

fn parse_mapping(text: &str) -> Result<(String, Symbol), String> {
    let (source, symbol) = split_mapping(text)
        .ok_or_else(|| format!("{text:?} is not SOURCE=SYMBOL, for example oanda-eurusd=EUR/USD"))?;
    let symbol = symbol.parse().map_err(|error| format!("{symbol:?}: {error}"))?;
    Ok((source.to_owned(), symbol))
}

/// Splits at the first `=` that does not belong to the source. Names such as `ES=F` and `EUR=` end with a `=` and at most one letter.
fn split_mapping(text: &str) -> Option<(&str, &str)> {
    let (source, symbol) = text.split_once('=')?;
    let suffix = symbol.find('=').filter(|length| *length <= 1 && length + 1 < symbol.len());
    let end = suffix.map_or(source.len(), |length| source.len() + 1 + length);
    Some((&text[..end], &text[end + 1..]))
}

/// The failure for an error of a replay. A wrong path or name counts as wrong usage.
pub fn failure(error: ReplayError) -> Failure {
    match error {
        ReplayError::Recording(_) | ReplayError::Unnamed(_) => Failure::usage(error),
        ReplayError::NoQuotes { .. } | ReplayError::Sink(_) => Failure::failed(error),
    }
}

/// Parses the values of `--signed`.
pub fn signed_symbols(patterns: &[String]) -> Result<SignedSymbols, Failure> {
    SignedSymbols::new(patterns).map_err(|problem| Failure::usage(format!("--signed: {problem}")))
}

impl Recordings {
    /// The value of `--signed`.
    pub fn signed(&self) -> Result<SignedSymbols, Failure> {
        signed_symbols(&self.signed)
    }

    /// Opens recordings or tick logs. `set` chooses how they play.
    pub fn open(
        &self,
        paths: &[PathBuf],
        signed: SignedSymbols,
        set: impl FnOnce(&mut ReplayConfig),
    ) -> Result<Replay, Failure> {
        let mut config = ReplayConfig::new(paths.to_vec());
        config.only.clone_from(&self.only);
        config.columns.clone_from(&self.columns);
        config.symbols = SymbolMap::new(self.mappings.clone()).from_origin(MapOrigin::Option);
        set(&mut config);
        if paths.iter().any(|path| LogDirectory::is_at(path)) {
            let logs = paths.iter().map(|path| LogDirectory::open(path)).collect::<Result<_, _>>();
            return Ok(replay_logs(logs.map_err(Failure::usage)?, &config, self.mappings.clone()));
        }
        let replay = Replay::open(config, signed).map_err(failure)?;
        check_mappings(&self.mappings, &replay)?;
        Ok(replay)
    }
}

/// Rejects a mapping whose source does not exist, which usually means a typing error. The instruments in Binance streams and in tables with
/// a column of symbols are known only after they were read.
fn check_mappings(mappings: &[(String, Symbol)], replay: &Replay) -> Outcome {
    let unknown = mappings.iter().find(|(source, _)| !replay.has_source(&source.to_lowercase()));
    unknown.map_or(Ok(()), |(source, symbol)| {
        let mut sources = replay.sources().unwrap_or_default();
        if sources.len() > SOURCES_SHOWN_MAX {
            sources.truncate(SOURCES_SHOWN_MAX);
            sources.push("…");
        }
        Err(Failure::usage(format!(
            "--map {source}={symbol}: no recording has the source {source:?}; the sources are {}",
            sources.join(", ")
        )))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mapping_has_a_source_and_a_symbol() {
        let (source, symbol) = parse_mapping("oanda-eurusd=EUR/USD").unwrap();
        assert_eq!((source.as_str(), symbol.as_str()), ("oanda-eurusd", "EUR/USD"));
        for bad in ["oanda-eurusd", "a=b c"] {
            assert!(parse_mapping(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn both_sides_of_a_mapping_can_have_an_equals_sign() {
        for (source, symbol) in [
            ("gold", "GC=F"),
            ("es=f", "ES"),
            ("eurusd=x", "EUR=X"),
            ("eur=", "EURUSD"),
            ("euro", "EUR="),
            ("ford", "F"),
        ] {
            assert_eq!(parse_mapping(&format!("{source}={symbol}")), Ok((source.to_owned(), symbol.parse().unwrap())));
        }
    }
}
