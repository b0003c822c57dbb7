//! Finds the symbol for the source of a recording.

use std::collections::BTreeMap;

use tickwire_quotes::{FileName, Symbol, Venue, symbol_of_source};

/// The time zone of local midnight in the files of this source, in hours from UTC.
pub(super) fn utc_offset_hours(source: &str) -> i64 {
    Venue::of(source).map_or(0, |venue| venue.utc_offset_hours)
}

/// Whether the time zone of the files of this source is known.
pub(super) fn has_zone(source: &str) -> bool {
    Venue::of(source).is_some()
}

/// The source of one instrument in a file with several: the venue of the file and the instrument's name in the stream.
pub(super) fn source_of_stream(file_source: &str, instrument: &str) -> String {
    let instrument = instrument.to_lowercase();
    match Venue::of(file_source) {
        Some(venue) => format!("{}-{instrument}", venue.name),
        None => instrument,
    }
}

/// Maps the sources of recordings to symbols.
///
/// The built-in rules map `oanda-eurusd` to `EURUSD`, `fxcm-eurusd` to `EURUSD.FXCM`, `spot-btcusdt` to `BTCUSDT`, `usdm-btcusdt` to
/// `BTCUSDT.P` and `cm-btcusd_perp` to `BTCUSD.P`. Any other source becomes its own name in upper case. The configuration can override this
/// for each source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SymbolMap {
    overrides: BTreeMap<String, Symbol>,
    origin: MapOrigin,
}

/// Where the overrides and the other options of a replay come from. Errors say how to change them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MapOrigin {
    /// The setting `symbols` of a feed.
    #[default]
    Setting,
    /// The option `--map` of the command line.
    Option,
}

/// The name of a recording is not a valid symbol, or does not tell it from another instrument.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{problem} {}", advice(source_name, *origin))]
pub struct UnnamedSource {
    problem: String,
    source_name: String,
    origin: MapOrigin,
}

impl MapOrigin {
    /// Rewrites the advice of [`table`](tickwire_quotes::table), which names the option `--columns`, for users who have the setting `columns`.
    pub(super) fn advice_on_columns(self, text: &str) -> String {
        const OPTION: &str = "--columns";
        if self == Self::Option {
            return text.to_owned();
        }
        let mut parts = text.split(OPTION);
        let mut advice = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let word = part.strip_prefix(' ').and_then(|rest| rest.split(' ').next()).unwrap_or_default();
            let value = word.trim_end_matches([',', ';', '.', ')']);
            if value.contains([',', '=']) {
                advice.push_str(&format!("columns = {value:?}{}", &part[1 + value.len()..]));
            } else {
                advice.push_str("the setting columns");
                advice.push_str(part);
            }
        }
        advice
    }
}

fn advice(source: &str, origin: MapOrigin) -> String {
    let name = source.to_uppercase();
    let proposal = Symbol::new(&name).ok().or_else(|| Symbol::without_blanks(&name));
    let symbol = proposal.as_ref().map_or("BTCUSDT", Symbol::as_str);
    match origin {
        MapOrigin::Setting => {
            format!("in the feed's symbols, for example symbols = {{ {source:?} = \"{symbol}\" }}")
        }
        MapOrigin::Option => format!("with --map, for example --map '{source}={symbol}'"),
    }
}

impl SymbolMap {
    /// Creates a map with these overrides. Sources are compared in lower case.
    pub fn new(overrides: impl IntoIterator<Item = (String, Symbol)>) -> Self {
        let overrides = overrides.into_iter().map(|(source, symbol)| (source.to_lowercase(), symbol)).collect();
        Self { overrides, origin: MapOrigin::default() }
    }

    /// Sets where the overrides come from.
    #[must_use]
    pub fn from_origin(self, origin: MapOrigin) -> Self {
        Self { origin, ..self }
    }

    pub(super) fn origin(&self) -> MapOrigin {
        self.origin
    }

    /// The symbol of a file with one instrument.
    pub(super) fn symbol_of_file(&self, name: &FileName) -> Result<Symbol, UnnamedSource> {
        self.mapping_of(name).cloned().or_else(|| name.symbol()).ok_or_else(|| self.unnamed(name.source()))
    }

    /// The symbol to which the user has mapped a file.
    pub(super) fn mapping_of(&self, name: &FileName) -> Option<&Symbol> {
        name.mapping_keys().into_iter().find_map(|source| self.overrides.get(source))
    }

    /// The symbol of an instrument that is named in a table. A valid symbol stays as it is written.
    pub(super) fn symbol_of_cell(&self, cell: &str) -> Result<Symbol, UnnamedSource> {
        let named = self.overrides.get(&cell.to_lowercase()).cloned();
        named.or_else(|| cell.parse().ok()).ok_or_else(|| self.unnamed(cell))
    }

    fn unnamed(&self, source: &str) -> UnnamedSource {
        // A cell of a wrong file can have megabytes, and no file name is longer than this.
        const CHARS_MAX: usize = 255;
        let source_name: String = source.chars().take(CHARS_MAX).collect();
        let problem = format!("no symbol can be made of {source_name:?}; name one");
        UnnamedSource { problem, source_name, origin: self.origin }
    }

    /// The error for two files that cannot both be of this symbol. It proposes a mapping for the `second` one.
    pub(super) fn contradiction(&self, symbol: &Symbol, files: [&str; 2], second: &FileName) -> UnnamedSource {
        let [one, other] = files;
        let problem = format!(
            "{one} and {other} have different prices at the same time, but both names give the symbol {symbol}; \
             rename a file, or name its symbol"
        );
        let [source_name, ..] = second.mapping_keys();
        UnnamedSource { problem, source_name: source_name.to_owned(), origin: self.origin }
    }

    /// The symbol of a source such as `oanda-eurusd`.
    ///
    /// # Errors
    /// If the name of the source cannot be a symbol.
    pub fn symbol_of(&self, source: &str) -> Result<Symbol, UnnamedSource> {
        let mapped = self.overrides.get(source).cloned();
        mapped.or_else(|| symbol_of_source(source)).ok_or_else(|| self.unnamed(source))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn symbol_of_file(name: &str) -> String {
        SymbolMap::default().symbol_of_file(&FileName::parse(Path::new(name), None)).unwrap().to_string()
    }

    #[test]
    fn file_names_map_to_symbols() {
        for (file, symbol) in [
            ("fx-ticks/oanda-eurusd-20140508-quote.csv.gz", "EURUSD"),
            ("fxcm-eurusd-20140508-quote.csv.gz", "EURUSD.FXCM"),
            ("oanda-xauusd-20140508-quote.csv", "XAUUSD"),
            ("spot-btcusdt_20240808.jsonl.gz", "BTCUSDT"),
            ("usdm-ethusdt_20240808.jsonl.gz", "ETHUSDT.P"),
            ("cm-btcusd_perp_20240809.jsonl.gz", "BTCUSD.P"),
            ("gbpjpy.csv", "GBPJPY"),
            ("^GSPC.csv", "^GSPC"),
            ("EURUSD=X_2024-01-02.csv.gz", "EURUSD=X"),
            ("ES=F (1).csv", "ES=F"),
            ("M&M.NS.csv", "M&M.NS"),
            ("EURUSD-2014-05-07.csv", "EURUSD"),
        ] {
            assert_eq!(symbol_of_file(file), symbol, "{file}");
        }
    }

    #[test]
    fn configured_symbols_override_the_rules() {
        let map = SymbolMap::new([("OANDA-EURUSD".to_owned(), "EUR/USD".parse().unwrap())]);
        assert_eq!(map.symbol_of("oanda-eurusd").unwrap().to_string(), "EUR/USD");
        assert_eq!(map.symbol_of("oanda-gbpusd").unwrap().to_string(), "GBPUSD");
        assert_eq!(map.symbol_of_cell("Oanda-EURUSD").unwrap().to_string(), "EUR/USD");
        assert_eq!(map.symbol_of_cell("eur/usd").unwrap().to_string(), "eur/usd");
    }

    #[test]
    fn override_of_a_name_with_its_date_still_applies() {
        let map = SymbolMap::new([("EURUSD-2014-05-07".to_owned(), "EUR/USD".parse().unwrap())]);
        let name = FileName::parse(Path::new("EURUSD-2014-05-07.csv"), None);
        assert_eq!(map.symbol_of_file(&name).unwrap().to_string(), "EUR/USD");
    }

    #[test]
    fn unnamed_source_error_says_where_to_name_it() {
        let setting = SymbolMap::default().symbol_of("my prices").unwrap_err().to_string();
        assert!(setting.contains("symbols = { \"my prices\""), "{setting}");
        let option =
            SymbolMap::default().from_origin(MapOrigin::Option).symbol_of("my prices").unwrap_err().to_string();
        assert!(option.contains("--map 'my prices=MYPRICES'"), "{option}");
        assert!(SymbolMap::default().symbol_of("").is_err());
    }

    #[test]
    fn streams_in_one_file_are_named_by_venue_and_instrument() {
        assert_eq!(source_of_stream("usdm-all", "ETHUSDT"), "usdm-ethusdt");
        assert_eq!(source_of_stream("capture", "ETHUSDT"), "ethusdt");
    }

    #[test]
    fn fxcm_midnight_is_utc_minus_5() {
        assert_eq!(utc_offset_hours("fxcm-eurusd"), -5);
        assert_eq!(utc_offset_hours("oanda-eurusd"), 0);
    }
}
