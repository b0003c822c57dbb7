//! The venues with which the names of recordings begin.

use crate::Symbol;

/// A venue in the name of a source: the part before the first `-`.
#[derive(Debug)]
pub struct Venue {
    /// In lower case.
    pub name: &'static str,
    /// The suffix for symbols of this venue. It separates the same instrument on two venues.
    suffix: &'static str,
    /// The time zone of the local midnight in its quote CSV files, in hours from UTC.
    pub utc_offset_hours: i64,
}

/// Symbols of Oanda and Binance spot have no suffix. `.P` marks perpetual futures, as in charting tools.
const VENUES: [Venue; 5] = [
    Venue { name: "oanda", suffix: "", utc_offset_hours: 0 },
    Venue { name: "fxcm", suffix: ".FXCM", utc_offset_hours: -5 },
    Venue { name: "spot", suffix: "", utc_offset_hours: 0 },
    Venue { name: "usdm", suffix: ".P", utc_offset_hours: 0 },
    Venue { name: "cm", suffix: ".P", utc_offset_hours: 0 },
];

impl Venue {
    /// The venue of a source in lower case, such as `oanda-eurusd`.
    #[must_use]
    pub fn of(source: &str) -> Option<&'static Self> {
        let (name, _) = source.split_once('-')?;
        VENUES.iter().find(|venue| venue.name == name)
    }
}

/// The symbol of a source in lower case, such as `EURUSD.FXCM` for `fxcm-eurusd`.
#[must_use]
pub fn symbol_of_source(source: &str) -> Option<Symbol> {
    let venue = Venue::of(source);
    let instrument = venue.map_or(source, |venue| &source[venue.name.len() + 1..]);

    let name = match instrument.strip_suffix("_perp") {
        Some(pair) => format!("{pair}.P"),
        None => format!("{instrument}{}", venue.map_or("", |venue| venue.suffix)),
    };
    name.to_uppercase().parse().ok()
}
