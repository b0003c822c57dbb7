//! The one rule by which imports, replays and uploads find a symbol, a date and an interval in the name of a file.
//!
//! A name loses its extensions and dates, which leaves its *source*. The source then loses the words about its content
//! and its interval, which leaves its *instrument*. Everything else stays, because it may tell two instruments apart.

mod dates;
#[cfg(test)]
mod tests;
mod venues;
mod words;

use std::path::Path;

use self::{
    dates::{Stamp, begins_with_date, without_dates},
    words::{Instrument, SEPARATORS},
};
pub use self::{
    venues::{Venue, symbol_of_source},
    words::Likeness,
};
use crate::{
    Symbol,
    table::{reader::FileFacts, row_ids::without_copy_marks},
};

/// Endings that name the format of a file. Any other word after a dot belongs to the instrument: `BRK.A.csv` is not
/// `BRK.B.csv`.
const EXTENSIONS: [&str; 16] = [
    "csv", "tsv", "txt", "asc", "dat", "data", "log", "json", "jsonl", "ndjson", "gz", "gzip", "zip", "ticks",
    "quotes", "trades",
];

/// The program that has named a file, if the layout of its rows shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Convention {
    Unknown,
    /// It joins symbol and interval, as in `EURUSD60`.
    MetaTrader,
    /// It writes all symbols in lower case.
    Stooq,
    /// It appends the contract, as in `es_trade_201312`.
    Lean,
}

/// What the name of a file says.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileName {
    /// In lower case.
    source: String,
    /// See [`stem`]. A mapping with this key can separate two files of one source.
    stem: String,
    instrument: Instrument,
    start: Option<Stamp>,
}

impl FileName {
    /// Reads a path, and the name of the `member` if it is a zip archive. If a file is named by its date alone, the
    /// member or the folder names the instrument.
    #[must_use]
    pub fn parse(path: &Path, member: Option<&str>) -> Self {
        Self::with_convention(path, member, Convention::Unknown)
    }

    pub(crate) fn with_convention(path: &Path, member: Option<&str>, convention: Convention) -> Self {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let member = member.and_then(|member| member.rsplit(['/', '\\']).next());
        let outer = Parts::of(&name, convention);
        let inner = Parts::of(member.unwrap_or_default(), convention);
        let folder = outer.start.and(path.parent()).and_then(Path::file_name);
        let folder = Parts::of(&folder.unwrap_or_default().to_string_lossy(), convention);

        let starts = || outer.start.into_iter().chain(inner.start);
        let start = starts().find(Stamp::is_day).or_else(|| starts().next());

        let stem = stem(&name.to_lowercase());
        let source = [&outer, &inner, &folder].into_iter().map(|parts| &parts.source).find(|it| !it.is_empty());
        let source = source.map_or_else(|| stem.clone(), |source| source.to_lowercase());

        let bar_seconds = outer.instrument.bar_seconds.or(inner.instrument.bar_seconds);
        let is_member_better = inner.has_contract || inner.instrument.likeness > outer.instrument.likeness;
        let own = if is_member_better { inner.instrument } else { outer.instrument };
        let of_folder = folder.instrument.in_folder();
        let has_only_date = outer.source.is_empty() && inner.source.is_empty();
        let takes_folder = own.name.is_empty() && (has_only_date || of_folder.likeness == Likeness::Symbol);
        let mut instrument = if takes_folder { of_folder } else { own };
        if instrument.name.is_empty() {
            instrument.name.clone_from(&source);
        }
        instrument.bar_seconds = bar_seconds;

        Self { source, stem, instrument, start }
    }

    /// The name without its dates, such as `oanda-eurusd`. Users map it to a symbol of their choice.
    #[must_use]
    pub fn source(&self) -> &str {
        &self.source
    }

    /// The source without the words about its content and its interval. The files of one instrument form a sequence.
    #[must_use]
    pub fn instrument(&self) -> &str {
        &self.instrument.name
    }

    /// The names under which a user can map the file, the most specific one first.
    #[must_use]
    pub fn mapping_keys(&self) -> [&str; 3] {
        [&self.stem, &self.source, &self.instrument.name]
    }

    /// The symbol, unless the name has unsupported characters.
    #[must_use]
    pub fn symbol(&self) -> Option<Symbol> {
        symbol_of_source(&self.instrument.name)
    }

    /// How much the name looks like a symbol.
    #[must_use]
    pub fn likeness(&self) -> Likeness {
        self.instrument.likeness
    }

    /// The first day of the year, month or date in the name, in days since the Unix epoch. It is 0 without a date.
    #[must_use]
    pub fn day(&self) -> i64 {
        self.start.map_or(0, |start| start.day)
    }

    /// The time after the date, in seconds since midnight.
    #[must_use]
    pub fn second(&self) -> i64 {
        self.start.map_or(0, |start| start.second)
    }

    /// The day of a whole date that has only one reading.
    pub(crate) fn certain_day(&self) -> Option<i64> {
        self.start.filter(|start| start.is_day() && !start.is_vague).map(|start| start.day)
    }

    /// The length of a bar.
    pub(crate) fn bar_seconds(&self) -> Option<i64> {
        self.instrument.bar_seconds
    }
}

/// What the path of a table says about it. `member` is the name of the file in a zip archive.
#[must_use]
pub fn describe_file(path: &Path, member: Option<&str>) -> FileFacts {
    let parsed = FileName::parse(path, member);
    FileFacts {
        name: member.map(str::to_owned).or_else(|| Some(path.file_name()?.to_string_lossy().into_owned())),
        symbol: parsed.symbol().map(|symbol| symbol.as_str().into()),
        day: parsed.start.filter(Stamp::is_day).map(|start| start.day),
    }
}

/// The name of a file, a member or a folder, taken apart.
struct Parts {
    /// Empty if there is nothing but a date and words about ticks.
    source: String,
    instrument: Instrument,
    has_contract: bool,
    /// The first date.
    start: Option<Stamp>,
}

impl Parts {
    fn of(name: &str, convention: Convention) -> Self {
        let name = without_copy_marks(name);
        let (dated, contract) = name.split_at(contract_start(&name, convention).unwrap_or(name.len()));
        let (rest, start) = without_dates(dated);
        let stem = without_extensions(&(rest + contract));

        let source = words::source(&stem, start.is_some());
        let day_of_bse = Stamp::of_bse(&stem);
        let instrument = match day_of_bse {
            Some(_) => Instrument::default(),
            None => Instrument::of(&source, start.is_some(), convention),
        };
        Self { source, instrument, has_contract: !contract.is_empty(), start: day_of_bse.or(start) }
    }
}

/// Finds the contract in the name of a future or option of QuantConnect Lean, `20131007_gc_tick_trade_201310.csv`. It
/// has the date on which it expires, and belongs to the instrument.
fn contract_start(name: &str, convention: Convention) -> Option<usize> {
    let name = name.to_ascii_lowercase();
    let (at, kind) = ["_trade_", "_quote_"].into_iter().find_map(|kind| Some((name.find(kind)?, kind)))?;

    let has_resolution = ["_tick", "_second", "_minute"].iter().any(|resolution| name[..at].ends_with(resolution));
    let is_lean = if begins_with_date(&name) { has_resolution } else { convention == Convention::Lean };
    is_lean.then_some(at + kind.len() - 1)
}

fn without_extensions(name: &str) -> String {
    let mut parts = name.split('.').map(|part| part.trim_matches(SEPARATORS)).filter(|part| !part.is_empty());
    let first = parts.next().unwrap_or_default().to_owned();
    let is_extension = |part: &str| EXTENSIONS.iter().any(|known| part.eq_ignore_ascii_case(known));
    parts.filter(|part| !is_extension(part)).fold(first, |stem, part| stem + "." + part)
}

/// A name without its extensions, and without a date of eight digits at its end.
fn stem(name: &str) -> String {
    let stem = name.split('.').next().unwrap_or_default();
    let stem = stem.strip_suffix("-quote").or_else(|| stem.strip_suffix("_quote")).unwrap_or(stem);
    let without_date = stem.rsplit_once(['-', '_']).filter(|(_, end)| end.len() == 8 && begins_with_date(end));
    without_date.map_or(stem, |(source, _)| source).to_owned()
}
