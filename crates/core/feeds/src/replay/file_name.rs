//! Finds the instrument and the day of a recording in its file name.

use std::path::Path;

use tickwire_quotes::{
    internal::{days_from_civil, without_copy_marks},
    unstable::{FileFacts, is_generic_name},
};

use super::naming::{SymbolMap, source_of_stream, utc_offset_hours};

/// What the path of a table says about it. `member` is the name of the file in a zip archive.
#[must_use]
pub fn describe_file(path: &Path, member: Option<&str>) -> FileFacts {
    let parsed = FileName::parse(path, member);
    FileFacts {
        name: member.map(str::to_owned).or_else(|| Some(path.file_name()?.to_string_lossy().into_owned())),
        symbol: SymbolMap::default().symbol_of_file(&parsed).ok().map(|symbol| symbol.as_str().into()),
        day: parsed.is_day.then_some(parsed.day),
    }
}

/// The information in a file name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct FileName {
    /// Venue and instrument in lower case, such as `oanda-eurusd`. Files of one source with different days form a sequence.
    pub(super) source: String,
    /// The name that version 0.2.0 gave the source, if it is another one. Mappings of it still apply.
    pub(super) former_source: Option<String>,
    /// The day of the recording in days since the Unix epoch, or 0 if the name has no date.
    pub(super) day: i64,
    /// The start within the day in seconds, if the name has a time.
    pub(super) second: i64,
    /// Whether the name has a whole date, and not only a month or a year.
    is_day: bool,
}

impl FileName {
    /// Parses a name. For example, `oanda-eurusd-20140508-quote.csv.gz` has the source `oanda-eurusd` and the day 2014-05-08. `member` is
    /// the name of the file in a zip archive. If the file is named by its day alone, the name in the archive or the folder is the source.
    pub(super) fn parse(path: &Path, member: Option<&str>) -> Self {
        let outer = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        let inner = member.and_then(|member| member.rsplit(['/', '\\']).next()).map(str::to_lowercase);
        let folder = path.parent().and_then(Path::file_name).map(|folder| folder.to_string_lossy().to_lowercase());
        let former_source = former_source(&outer);
        let outer = Parts::of(&outer);
        let inner = inner.map(|inner| Parts::of(&inner)).unwrap_or_default();
        let starts = || outer.start.into_iter().chain(inner.start);
        let start = starts().find(Stamp::is_day).or_else(|| starts().next()).unwrap_or_default();
        let Stamp { day, second, .. } = start;
        let folder = folder.and_then(|folder| Parts::of(&folder).source).filter(|_| outer.start.is_some());
        let source = outer.source.or(inner.source).or(folder).unwrap_or_else(|| former_source.clone());
        Self {
            former_source: Some(former_source).filter(|former| *former != source),
            source,
            day,
            second,
            is_day: start.is_day(),
        }
    }

    /// The time zone of local midnight in this file, in hours from UTC.
    pub(super) fn utc_offset_hours(&self) -> i64 {
        utc_offset_hours(&self.source)
    }

    /// The source of one instrument in a file with several: the venue of the file and the instrument's name in the stream.
    pub(super) fn source_of_stream(&self, instrument: &str) -> String {
        source_of_stream(&self.source, instrument)
    }
}

/// The source of a name by the rules of version 0.2.0, which knew only a date of eight digits at the end.
fn former_source(name: &str) -> String {
    let stem = name.split('.').next().unwrap_or_default();
    let stem = stem.strip_suffix("-quote").or_else(|| stem.strip_suffix("_quote")).unwrap_or(stem);
    let without_date = stem.rsplit_once(['-', '_']).filter(|(_, end)| end.len() == 8 && date_of_digits(end).is_some());
    without_date.map_or(stem, |(source, _)| source).to_owned()
}

/// Words about the content of a file, which are not part of an instrument's name.
const CONTENT: [&str; 22] = [
    "quote",
    "quotes",
    "tick",
    "ticks",
    "trade",
    "trades",
    "bookticker",
    "aggtrades",
    "book",
    "ticker",
    "bbo",
    "nbbo",
    "orderbook",
    "data",
    "dat",
    "ascii",
    "histdata",
    "com",
    "csv",
    "t",
    "raw",
    "stream",
];

/// The endings that are removed from any name, as QuantConnect Lean and Binance write them.
const ENDINGS: [&str; 4] = ["-quote", "_quote", "-trades", "-aggtrades"];

/// A name without its extensions, taken apart.
#[derive(Debug, Default)]
struct Parts {
    /// `None` if there is nothing but a date and words about the content.
    source: Option<String>,
    /// The first date.
    start: Option<Stamp>,
}

impl Parts {
    fn of(name: &str) -> Self {
        let name = without_copy_marks(name);
        let (rest, start) = match contract_of(&name) {
            Some((name, contract)) => {
                let (rest, start) = without_dates(name.to_owned());
                (rest + contract, start)
            }
            None => without_dates(name),
        };
        let stem = without_extensions(&rest);
        let stem = stem.as_str();
        if start.is_none() {
            let stem = without_content(stem);
            return Self { source: Some(stem.to_owned()).filter(|stem| !stem.is_empty()), start };
        }
        let mut source = String::new();
        let mut separator = "";
        for word in stem.split_inclusive(SEPARATORS) {
            let (text, next_separator) = match word.strip_suffix(SEPARATORS) {
                Some(text) => (text, &word[text.len()..]),
                None => (word, ""),
            };
            if !text.is_empty() && !CONTENT.contains(&text) {
                if !source.is_empty() {
                    source.push_str(separator);
                }
                source.push_str(text);
                separator = next_separator;
            }
        }
        // AT&T has the symbol T.
        let letter = stem.split(SEPARATORS).find(|word| *word == "t").filter(|_| source.is_empty());
        Self { source: Some(letter.map_or(source, str::to_owned)).filter(|source| !source.is_empty()), start }
    }
}

/// Shortens `eurusd_tick_data` to `eurusd`. Without a date, a short word such as `t` can belong to the symbol.
fn without_content(name: &str) -> &str {
    let mut stem = name;
    while let Some((rest, _)) =
        stem.rsplit_once(SEPARATORS).filter(|(_, word)| word.len() > 3 && CONTENT.contains(word))
    {
        stem = rest;
    }
    // Running feeds have symbols such as `MY_TICKS`.
    if is_generic_name(name) {
        ENDINGS.iter().find_map(|ending| name.strip_suffix(ending)).unwrap_or(name)
    } else {
        stem
    }
}

/// Endings that name the format of a file. Any other word after a dot belongs to the instrument: `BRK.A.csv` is not `BRK.B.csv`.
const EXTENSIONS: [&str; 16] = [
    "csv", "tsv", "txt", "asc", "dat", "data", "log", "json", "jsonl", "ndjson", "gz", "gzip", "zip", "ticks",
    "quotes", "trades",
];

fn without_extensions(name: &str) -> String {
    let mut parts = name.split('.').map(|part| part.trim_matches(SEPARATORS)).filter(|part| !part.is_empty());
    let first = parts.next().unwrap_or_default().to_owned();
    parts.filter(|part| !EXTENSIONS.contains(part)).fold(first, |stem, part| stem + "." + part)
}

const SEPARATORS: [char; 3] = ['-', '_', ' '];

/// Divides the name of a future or option of QuantConnect Lean, `20131007_gc_tick_trade_201310.csv`, before its contract. The contract has
/// the date on which it expires, and belongs to the instrument.
fn contract_of(name: &str) -> Option<(&str, &str)> {
    let is_lean = digits_of(name).len() == 8 && date_of_digits(digits_of(name)).is_some();
    let contract = ["_tick_trade_", "_tick_quote_"].iter().find_map(|kind| Some(name.find(kind)? + kind.len() - 1));
    contract.filter(|_| is_lean).map(|at| name.split_at(at))
}

/// Replaces every date in a name by a separator. Returns the rest and the first date with its time.
fn without_dates(name: String) -> (String, Option<Stamp>) {
    let mut rest = String::with_capacity(name.len());
    let mut start = None;
    let mut at = 0;
    while let Some(character) = name[at..].chars().next() {
        let is_run_start = character.is_ascii_digit() && !rest.ends_with(|before: char| before.is_ascii_digit());
        match Stamp::at(&name, at).filter(|_| is_run_start) {
            Some(stamp) => {
                // The code of a share can look like a year or a month: `tse_2002_20240102.csv`.
                if start.is_none_or(|first: Stamp| !first.is_day() && stamp.is_day()) {
                    start = Some(stamp);
                }
                // The letter of HistData's `T201202`, and the separator before the date.
                rest.push('_');
                at += stamp.length;
            }
            None => {
                rest.push(character);
                at += character.len_utf8();
            }
        }
    }
    (rest, start)
}

/// A date in a name, with a time if one follows.
#[derive(Debug, Clone, Copy, Default)]
struct Stamp {
    day: i64,
    second: i64,
    length: usize,
}

impl Stamp {
    const fn is_day(&self) -> bool {
        self.length >= "20240102".len()
    }

    /// Finds a date that begins here.
    fn at(name: &str, at: usize) -> Option<Self> {
        let text = &name[at..];
        let digits = digits_of(text);
        let before = name[..at].chars().next_back();
        let is_word = before.is_none_or(|before| !before.is_ascii_alphanumeric()) || is_histdata(&name[..at]);
        let followed = text[digits.len()..].chars().next();
        let is_word = is_word && followed.is_none_or(|next| !next.is_ascii_alphanumeric() || next == 't');
        let stamp = |day, second, length| Some(Self { day, second, length });
        match digits.len() {
            8 => {
                let day = date_of_digits(digits)?;
                let (second, length) = time_after(&text[8..]);
                stamp(day, second, 8 + length)
            }
            12 | 14 => stamp(date_of_digits(&digits[..8])?, time_of_digits(&digits[8..])?, digits.len()),
            // Seconds and milliseconds since the Unix epoch, as recording programs put them into names.
            10 | 13 if is_word && digits.starts_with('1') => {
                let seconds: i64 = digits[..10].parse().ok()?;
                stamp(seconds.div_euclid(86_400), seconds.rem_euclid(86_400), digits.len())
            }
            6 if is_word => stamp(date(&digits[..4], &digits[4..], "01")?, 0, 6),
            4 if is_word => {
                let separated = year_first(text).or_else(|| Some((date(digits, "01", "01")?, 4)));
                // A year alone is a date only after the name of an instrument.
                let (day, length) = separated.filter(|(_, length)| *length > 4 || at > 0)?;
                let (second, time) = if length == 10 { time_after(&text[10..]) } else { (0, 0) };
                stamp(day, second, length + time)
            }
            2 if is_word => year_last(text).and_then(|day| stamp(day, 0, 10)),
            _ => None,
        }
    }
}

/// Whether this is the beginning of a name such as `HISTDATA_COM_ASCII_EURUSD_T201202`.
fn is_histdata(before: &str) -> bool {
    before.ends_with("_t") || before.ends_with("_m1")
}

fn digits_of(text: &str) -> &str {
    &text[..text.bytes().take_while(u8::is_ascii_digit).count()]
}

/// `2014-05-08`, `2014.05.08`, `2014_05_08` or `2014-05`, as the day and its length.
fn year_first(text: &str) -> Option<(i64, usize)> {
    let separator = text[4..].chars().next().filter(|next| "-._ ".contains(*next))?;
    let mut parts = text.splitn(4, separator);
    let (year, month) = (parts.next()?, digits_of(parts.next()?));
    let day = parts.next().map(digits_of).filter(|day| day.len() == 2);
    let month = Some(month).filter(|month| month.len() == 2)?;
    match day.and_then(|day| date(year, month, day)) {
        Some(day) if text[7..].starts_with(separator) => Some((day, 10)),
        _ => Some((date(year, month, "01")?, 7)),
    }
}

/// `08.05.2014`, also with other separators. The day comes first, unless it can only be a month.
fn year_last(text: &str) -> Option<i64> {
    let separator = text[2..].chars().next().filter(|next| "-._ ".contains(*next))?;
    let mut parts = text.splitn(4, separator);
    let (first, second, year) = (parts.next()?, parts.next()?, digits_of(parts.next()?));
    let is_date = first.len() == 2 && second.len() == 2 && year.len() == 4;
    date(year, second, first).or_else(|| date(year, first, second)).filter(|_| is_date)
}

fn date_of_digits(digits: &str) -> Option<i64> {
    date(digits.get(..4)?, digits.get(4..6)?, digits.get(6..8)?)
}

fn date(year: &str, month: &str, day: &str) -> Option<i64> {
    let number = |text: &str| text.parse::<i64>().ok();
    let (year, month, day) = (number(year)?, number(month)?, number(day)?);
    let is_date = (1990..2050).contains(&year) && (1..=12).contains(&month) && (1..=31).contains(&day);
    is_date.then(|| days_from_civil(year, month, day))
}

/// The time after a date, such as `_130000`, `t13-00-00` or `-13`, as seconds and its length. Zeros if there is none.
fn time_after(text: &str) -> (i64, usize) {
    let Some(rest) = text.strip_prefix(['t', '_', '-', ' ']) else { return (0, 0) };
    let digits = digits_of(rest);
    let separated = || {
        let time = rest.get(..8).filter(|time| time.is_ascii() && digits.len() == 2)?;
        let second = time_of_digits(&[&time[..2], &time[3..5], &time[6..]].concat())?;
        Some((second, 8))
    };
    let together = || {
        let after = &rest.as_bytes()[digits.len()..];
        // `-2024` is the year of another date in `2024-01-02-2024-01-03`.
        let goes_on = after.first().is_some_and(u8::is_ascii_alphanumeric)
            || digits.len() == 4 && after.get(1).is_some_and(u8::is_ascii_digit);
        time_of_digits(digits).filter(|_| !goes_on).map(|second| (second, digits.len()))
    };
    separated().or_else(together).map_or((0, 0), |(second, length)| (second, length + 1))
}

/// `13`, `1300` or `130000` as seconds.
fn time_of_digits(digits: &str) -> Option<i64> {
    let part = |at: usize| digits.get(at..at + 2).map_or(Some(0), |part| part.parse::<i64>().ok());
    let (hour, minute, second) = (part(0)?, part(2)?, part(4)?);
    let is_time = matches!(digits.len(), 2 | 4 | 6) && hour < 24 && minute < 60 && second < 60;
    is_time.then_some(hour * 3_600 + minute * 60 + second)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(path: &str) -> FileName {
        FileName::parse(Path::new(path), None)
    }

    #[test]
    fn names_have_a_source_and_a_day() {
        let day = |year, month, day| days_from_civil(year, month, day);
        for (name, source, expected) in [
            ("fx/oanda-eurusd-20140508-quote.csv.gz", "oanda-eurusd", day(2014, 5, 8)),
            ("spot-btcusdt_20240808.jsonl.gz", "spot-btcusdt", 19_943),
            ("cm-btcusd_perp_20240809.jsonl.gz", "cm-btcusd_perp", 19_944),
            ("EURUSD-2014-05-07.csv", "eurusd", day(2014, 5, 7)),
            ("2014-05-07-EURUSD.csv", "eurusd", day(2014, 5, 7)),
            ("EURUSD_2014_05_07.csv", "eurusd", day(2014, 5, 7)),
            ("EURUSD 2014.05.07.csv", "eurusd", day(2014, 5, 7)),
            ("EURUSD_07.05.2014.csv", "eurusd", day(2014, 5, 7)),
            ("EURUSD_05-30-2014.csv", "eurusd", day(2014, 5, 30)),
            ("eurusd20140507.csv", "eurusd", day(2014, 5, 7)),
            ("20180404_BTCUSD_TICK_TRADE.csv", "btcusd", day(2018, 4, 4)),
            ("20140508_eurusd_tick_quote.csv", "eurusd", day(2014, 5, 8)),
            ("DAT_ASCII_EURUSD_T_201202.csv", "eurusd", day(2012, 2, 1)),
            ("HISTDATA_COM_ASCII_EURUSD_T201202.zip", "eurusd", day(2012, 2, 1)),
            ("BTCUSDT-bookTicker-2023-05.zip", "btcusdt", day(2023, 5, 1)),
            ("BTCUSDT-bookTicker-2023-05-16.zip", "btcusdt", day(2023, 5, 16)),
            ("EURUSD_Ticks_2024.01.02-2024.01.03.csv", "eurusd", day(2024, 1, 2)),
            ("eurusd-tick-2024-01-02-2024-01-03.csv", "eurusd", day(2024, 1, 2)),
            ("EURUSD_202401020000_202401032359.csv", "eurusd", day(2024, 1, 2)),
            ("EURUSD_2012.csv", "eurusd", day(2012, 1, 1)),
            ("eurusd (1).csv", "eurusd", 0),
            ("EURUSD - Copy.csv", "eurusd", 0),
            ("EURUSD-2014-05-07 (2).csv", "eurusd", day(2014, 5, 7)),
            ("us2000_20240102.csv", "us2000", day(2024, 1, 2)),
            ("BTCUSDT_240628.jsonl", "btcusdt_240628", 0),
            ("600519.csv", "600519", 0),
            ("T_20240102.csv", "t", day(2024, 1, 2)),
            ("my_ticks.csv", "my_ticks", 0),
            ("BTCUSDT-trades.csv", "btcusdt", 0),
            ("BTCUSDT-aggTrades.zip", "btcusdt", 0),
            ("BRK.A.csv", "brk.a", 0),
            ("000001.SZ.csv.gz", "000001.sz", 0),
            ("000001.SH_20240102.csv", "000001.sh", day(2024, 1, 2)),
            ("USA500.IDXUSD_Ticks_02.01.2024-02.01.2024.csv", "usa500.idxusd", day(2024, 1, 2)),
            ("eurusd.ticks.csv", "eurusd", 0),
            ("20131007_gc_tick_trade_201310.csv", "gc_201310", day(2013, 10, 7)),
            ("EURUSD_tick_quote_20240102.csv", "eurusd", day(2024, 1, 2)),
            ("abc-20141308.csv", "abc-20141308", 0),
            ("oanda/eurusd/20140508_quote.zip", "eurusd", day(2014, 5, 8)),
            ("EURUSD/2014-05-08.csv", "eurusd", day(2014, 5, 8)),
            ("20140508.csv", "20140508", day(2014, 5, 8)),
            ("", "", 0),
        ] {
            let seen = parsed(name);
            assert_eq!((seen.source.as_str(), seen.day), (source, expected), "{name}");
        }
    }

    #[test]
    fn names_of_recording_programs_have_a_time() {
        for (name, second) in [
            ("btcusdt_20240102_130500.jsonl", 47_100),
            ("btcusdt-2024-01-02T13-05-00.jsonl", 47_100),
            ("btcusdt_2024-01-02-13.jsonl.gz", 46_800),
            ("btcusdt_1704200700.jsonl", 47_100),
            ("btcusdt_1704200700123.jsonl", 47_100),
            ("btcusdt_202401021305.jsonl", 47_100),
        ] {
            let seen = parsed(name);
            let expected = ("btcusdt", days_from_civil(2024, 1, 2), second);
            assert_eq!((seen.source.as_str(), seen.day, seen.second), expected, "{name}");
        }
    }

    #[test]
    fn archive_named_by_its_day_has_the_source_of_its_file() {
        let name = FileName::parse(Path::new("x/20140508_quote.zip"), Some("a/20140508_eurusd_tick_quote.csv"));
        assert_eq!(name.source, "eurusd");
    }

    #[test]
    fn former_source_is_known_if_it_was_another_one() {
        assert_eq!(parsed("EURUSD-2014-05-07.csv").former_source.as_deref(), Some("eurusd-2014-05-07"));
        assert_eq!(parsed("oanda-eurusd-20140508-quote.csv").former_source, None);
    }

    proptest::proptest! {
        #[test]
        fn any_name_is_accepted(name in "[a-zA-Z0-9äT_. ()-]{0,40}") {
            let _ = parsed(&name);
        }
    }
}
