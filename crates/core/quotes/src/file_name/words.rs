//! Tells the words that name an instrument from those that describe a file.

use super::{Convention, Venue};
use crate::{Symbol, table::bars::named_seconds};

pub(super) const SEPARATORS: [char; 3] = ['-', '_', ' '];

/// Words about ticks. They are not part of a source, so a new entry would break the mappings of users.
const TICK_CONTENT: &str = "quote quotes tick ticks trade trades bookticker aggtrades book ticker bbo nbbo orderbook \
    data dat ascii histdata com csv raw stream";

/// The endings that any source loses, as QuantConnect Lean and Binance write them.
const ENDINGS: [&str; 4] = ["-quote", "_quote", "-trades", "-aggtrades"];

/// Words about the content of any file.
const CONTENT: &str = "backup bars candles chart daily data dataset days download dump example export file final fix \
    historical history hours import index input klines market merged minutes my ohlc ohlcv output price prices quote \
    quotes repair report result results sample sheet stdin stock stocks stooq table temp test tick ticks tmp trade \
    trades train untitled yahoo";

/// Words for an interval that can follow a count, as in `5_min`.
const UNITS: &str = "sec secs second seconds min mins minute minutes hour hours day days";

/// Other words for an interval that state no length.
const PERIODS: &str = "eod intraday week month";

/// The timeframes that MetaTrader writes with their unit first. Others, such as `H24`, are the months of contracts.
const TIMEFRAMES: &str = "m1 m5 m15 m30 h1 h4 d1 w1 mn1";

/// The intervals that MetaTrader and Kraken append to a pair of currencies.
const MINUTES: &str = "1 5 15 30 60 240 720 1440 10080 43200";

/// The endings by which a name is a pair of currencies.
const CURRENCIES: &str = "usd usdt usdc eur gbp jpy chf cad aud nzd btc eth";

/// How much the name of a file looks like a symbol.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Likeness {
    /// It could describe any instrument, or a part of one: `data`, `NASDAQ_AAPL`, `AAPL_2`.
    #[default]
    Description,
    /// It names one instrument, but probably not by its symbol: `Bitcoin`.
    Name,
    /// `RELIANCE.NS`, `brk-b`, `btcusdt`, `SH_600001`.
    Symbol,
}

/// The instrument in a source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Instrument {
    /// In lower case. Empty if the source only describes its content.
    pub(super) name: String,
    pub(super) likeness: Likeness,
    /// The length of a bar.
    pub(super) bar_seconds: Option<i64>,
    /// Whether even a folder would hardly have this name by chance.
    is_distinctive: bool,
}

/// A word, and the signs around it.
#[derive(Clone, Copy)]
struct Word<'a> {
    before: &'a str,
    text: &'a str,
    after: &'a str,
}

impl Instrument {
    pub(super) fn of(source: &str, is_dated: bool, convention: Convention) -> Self {
        let source = source.replace(',', " ");
        let words = split(&source);
        let is_joined = convention == Convention::MetaTrader && words.len() == 1 && !is_dated;
        if let Some(instrument) = Self::of_stooq(&source).or_else(|| Self::of_metatrader(&source, is_joined)) {
            return instrument;
        }

        let bar_seconds = (0..words.len()).find_map(|at| interval_at(&words, at));
        let mut kept: Vec<_> = (0..words.len()).filter(|at| !is_noise(&words, *at)).map(|at| words[at]).collect();
        if kept.is_empty() {
            kept.extend(words.first().filter(|word| is_short_symbol(word.text)));
        }

        // `data_1` and `data_2` are not the instruments 1 and 2.
        if kept.len() < words.len() && kept.iter().all(|word| is_number(word.text) && word.text.len() < 4) {
            kept.clear();
        }

        let name = join(&kept);
        // Only a pair of currencies shows where MetaTrader's symbol ends: `US305` does not.
        let likeness = if is_joined { Likeness::Description } else { likeness(&kept, convention) };
        Self { bar_seconds, ..Self::new(&name, likeness) }
    }

    fn new(name: &str, likeness: Likeness) -> Self {
        let is_distinctive = name.contains(char::is_uppercase) || is_pair(name);
        Self { name: name.to_lowercase(), likeness, bar_seconds: None, is_distinctive }
    }

    /// Stooq writes `aapl_us_d` for the days of AAPL.US.
    fn of_stooq(source: &str) -> Option<Self> {
        let [name, country, period @ ("d" | "w" | "m")] = *source.split('_').collect::<Vec<_>>() else { return None };
        let is_country = country.len() == 2 && country.bytes().all(|byte| byte.is_ascii_alphabetic());
        let instrument = Self::new(&format!("{name}.{country}"), Likeness::Symbol);
        is_country.then_some(Self { bar_seconds: named_seconds(period), ..instrument })
    }

    /// MetaTrader writes `EURUSD60` and `EURUSDH1`. In its own layout, any six letters count as a pair.
    fn of_metatrader(source: &str, is_own_layout: bool) -> Option<Self> {
        let (pair, period) = source.split_at_checked(6)?;
        let has_letters = pair.bytes().all(|byte| byte.is_ascii_alphabetic()) && !is_generic(pair);
        if !has_letters || !(is_own_layout || is_pair(pair)) {
            return None;
        }

        let bar_seconds = minutes(period).or_else(|| if period.len() > 1 { interval(period) } else { None });
        let likeness = if looks_like_symbol(pair) { Likeness::Symbol } else { Likeness::Name };
        (period.is_empty() || bar_seconds.is_some()).then(|| Self { bar_seconds, ..Self::new(pair, likeness) })
    }

    /// The instrument as the name of a folder, which is more often `home` or `new` than a symbol.
    pub(super) fn in_folder(self) -> Self {
        let is_symbol = self.likeness == Likeness::Symbol && self.is_distinctive;
        Self { likeness: if is_symbol { Likeness::Symbol } else { Likeness::Description }, ..self }
    }
}

/// A name without its words about ticks. Without a date, a short word such as `raw` can belong to the symbol.
pub(super) fn source(stem: &str, is_dated: bool) -> String {
    if is_dated {
        let mut words = split(stem);
        words.retain(|word| !is_any(word.text, TICK_CONTENT));
        // HistData marks ticks with a T after the symbol, but it is also the symbol of AT&T.
        let first = words.first().copied();
        let others = words.into_iter().skip(1).filter(|word| !is_any(word.text, "t"));
        return join(&first.into_iter().chain(others).collect::<Vec<_>>());
    }

    // Running feeds have symbols such as `MY_TICKS`.
    if is_generic(stem) {
        let lower = stem.to_ascii_lowercase();
        let kept = ENDINGS.iter().find_map(|ending| lower.strip_suffix(ending)).unwrap_or(&lower);
        return stem[..kept.len()].to_owned();
    }

    let mut kept = stem;
    while let Some((rest, word)) = kept.rsplit_once(SEPARATORS)
        && word.len() > 3
        && is_any(word, TICK_CONTENT)
    {
        kept = rest;
    }
    kept.to_owned()
}

fn split(name: &str) -> Vec<Word<'_>> {
    let mut words = Vec::new();
    let mut before = "";
    for part in name.split_inclusive(SEPARATORS) {
        let text = part.strip_suffix(SEPARATORS).unwrap_or(part);
        let after = &part[text.len()..];
        if !text.is_empty() {
            words.push(Word { before, text, after });
        }
        before = after;
    }
    words
}

fn join(words: &[Word<'_>]) -> String {
    let Some((last, others)) = words.split_last() else { return String::new() };
    others.iter().flat_map(|word| [word.text, word.after]).chain([last.text]).collect()
}

/// Whether a word says nothing about the instrument.
fn is_noise(words: &[Word<'_>], at: usize) -> bool {
    let Word { before, text, .. } = words[at];
    let is_content = [CONTENT, UNITS, PERIODS].iter().any(|list| is_any(text, list)) || is_generic(text);
    // `FIX-B` and `DAY-USD` are symbols, unlike `daily-KO`.
    let is_root = at == 0 && is_short_symbol(text) && words[at].after == "-";
    // Browsers and scripts number copies and parts: `AAPL-2`.
    let is_part = before == "-" && text.len() == 1 && is_number(text) && at + 1 == words.len();

    (is_content && !is_root) || is_part || is_early_date(words, at) || interval_at(words, at).is_some()
}

/// Whether a word belongs to a date before 1990, which only bars have.
fn is_early_date(words: &[Word<'_>], at: usize) -> bool {
    let text = words[at].text;
    match text.len() {
        _ if at == 0 || !is_number(text) => false,
        4 | 8 => text.starts_with("19"),
        2 => is_early_date(words, at - 1),
        _ => false,
    }
}

/// The seconds of the interval that begins with a word.
fn interval_at(words: &[Word<'_>], at: usize) -> Option<i64> {
    let Word { before, text, .. } = words[at];
    if is_number(text) {
        let unit = words.get(at + 1).filter(|unit| text.len() <= 2 && is_any(unit.text, UNITS));
        let follows_pair = at > 0 && is_pair(words[at - 1].text);
        return match unit {
            Some(unit) => interval(&format!("{text}{}", unit.text)),
            None if follows_pair => minutes(text),
            None => None,
        };
    }

    // `D`, `BAC-D` and `ES_M` are symbols.
    let is_symbol = text.len() == 1 && !(is_any(text, "d") && matches!(before, "_" | " "));
    if is_symbol { None } else { interval(text) }
}

fn interval(word: &str) -> Option<i64> {
    if word.ends_with(|sign: char| sign.is_ascii_digit()) && !is_any(word, TIMEFRAMES) {
        return None;
    }

    let may_be_plural = word.len() > 3 && !is_any(word, "days hours minutes");
    let singular = if may_be_plural { word.strip_suffix(['s', 'S']) } else { None };
    named_seconds(word).or_else(|| named_seconds(singular?))
}

fn minutes(word: &str) -> Option<i64> {
    let count: i64 = word.parse().ok()?;
    is_any(word, MINUTES).then_some(count * 60)
}

fn likeness(words: &[Word<'_>], convention: Convention) -> Likeness {
    let name = join(words);
    if Venue::of(&name.to_ascii_lowercase()).is_some() {
        return Likeness::Symbol;
    }

    // Eight digits can be a date that begins with its day.
    let is_code = |word: &str| is_number(word) && (4..=7).contains(&word.len());
    let root = match words {
        // `2024` is a year, and `7203` a share.
        [word] if word.text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') => {
            let is_share = (4..=7).contains(&word.text.len()) && !["19", "20"].iter().any(|it| name.starts_with(it));
            return if is_share { Likeness::Symbol } else { Likeness::Description };
        }
        [word] => word.text,
        [word, last] if !is_number(word.text) && (is_code(last.text) || is_any(last.text, "perp")) => word.text,
        [word, last] if word.after == "-" && last.before == "-" && !is_number(last.text) => &name,
        _ => return Likeness::Description,
    };

    let is_of_stooq = convention == Convention::Stooq && !root.contains(char::is_uppercase);
    if is_of_stooq || looks_like_symbol(root) { Likeness::Symbol } else { Likeness::Name }
}

/// `RELIANCE.NS`, `brk-b` and `btcusdt` do, but `Apple` and `bitcoin` do not.
fn looks_like_symbol(name: &str) -> bool {
    let base = name.trim_start_matches('^').split(['.', '=']).next().unwrap_or(name);
    let (root, class) = base.split_once('-').unwrap_or((base, ""));
    match (base.contains(char::is_lowercase), base.contains(char::is_uppercase)) {
        (false, _) => true,
        (true, false) => (root.matches(char::is_alphabetic).count() <= 5 && class.len() <= 2) || is_pair(base),
        (true, true) => false,
    }
}

/// Most short words are also stocks if they are in capitals, such as `FIX` and `MIN`.
fn is_short_symbol(word: &str) -> bool {
    word.len() <= 3 && word.bytes().all(|byte| byte.is_ascii_uppercase()) && word != "MY"
}

fn is_pair(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    CURRENCIES.split(' ').any(|currency| name.ends_with(currency) || (name.len() == 6 && name.starts_with(currency)))
}

/// Whether a name has only words about its content, such as `HistoricalQuotes`, `my_ticks` or `data2`.
fn is_generic(name: &str) -> bool {
    let letters: String = name.chars().filter(char::is_ascii_alphabetic).take(Symbol::MAX_BYTES).collect();
    let mut ends = vec![0];
    for end in 1..=letters.len() {
        if ends.iter().any(|start| is_any(&letters[*start..end], CONTENT)) {
            ends.push(end);
        }
    }
    letters.len() > 3 && ends.contains(&letters.len())
}

fn is_number(word: &str) -> bool {
    word.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_any(word: &str, list: &str) -> bool {
    list.split(' ').any(|known| word.eq_ignore_ascii_case(known))
}
