//! The symbol, the interval and the day in the name of a file of bars.

use super::{
    BarFile,
    layout::{Vendor, begins_like, is_any},
    lean, spacing, starts,
};
use crate::{Symbol, table::row_ids::without_copy_marks};

const EXTENSIONS: [&str; 6] = ["csv", "tsv", "txt", "dat", "zip", "gz"];

/// Words about the content.
const CONTENT: &str = "backup bars candles chart daily data dataset days download dump example export file final fix historical history \
     hours import index input klines market merged minutes my ohlc ohlcv output price prices quote quotes repair report result results \
     sample sheet stdin stock stocks stooq table temp test tick ticks tmp trade trades train untitled yahoo";

/// The endings by which a long name in lower case is a pair of currencies.
const CURRENCIES: &str = "usd usdt usdc eur gbp jpy chf cad aud nzd btc eth";

/// Whether a name has only words about its content, such as `HistoricalQuotes`, `my_ticks` or `data2`.
#[must_use]
pub fn is_generic_name(name: &str) -> bool {
    let letters: Vec<u8> = name.bytes().filter(u8::is_ascii_alphabetic).take(Symbol::MAX_BYTES).collect();
    let mut ends = vec![0];
    for end in 1..=letters.len() {
        ends.extend(ends.iter().any(|start| is_any(&letters[*start..end], CONTENT)).then_some(end));
    }
    // Most short words are also stocks, such as FIX.
    letters.len() > 3 && ends.contains(&letters.len())
}

/// The parts of a name. Each one is `None` if the name leaves it open.
#[derive(Debug, Default)]
pub(super) struct FileName {
    pub(super) symbol: Option<Symbol>,
    /// Whether `symbol` does not look like one, and counts only if an instrument has it.
    pub(super) is_doubtful: bool,
    /// The length of a bar.
    pub(super) seconds: Option<i64>,
    /// Midnight of a date such as `20131007`, in microseconds.
    pub(super) day: Option<i64>,
}

impl FileName {
    pub(super) fn of(file: BarFile<'_>, vendor: Vendor) -> Self {
        let own = file.path.and_then(|path| path.file_name()?.to_str());
        let member = file.member.and_then(|member| member.rsplit(['/', '\\']).next());
        let mut found = Self::default();
        for name in [own, member].into_iter().flatten().map(|name| Self::parse(name, vendor)) {
            if found.symbol.is_none() || (found.is_doubtful && name.symbol.is_some()) {
                found.symbol = name.symbol;
                found.is_doubtful = name.is_doubtful;
            }
            found.seconds = found.seconds.or(name.seconds);
            found.day = found.day.or(name.day);
        }
        let folder = |depth| lean::folders(file).nth(depth).filter(|_| vendor.is_lean());
        let resolution = folder(usize::from(vendor == Vendor::LeanDay)).filter(|name| name.len() > 3);
        let seconds = resolution.and_then(spacing::named);
        if vendor == Vendor::LeanDay && seconds.is_some() {
            found.symbol = folder(0).and_then(symbol);
        }
        found.is_doubtful &= seconds.is_none();
        Self { seconds: found.seconds.or(seconds), ..found }
    }

    fn parse(name: &str, vendor: Vendor) -> Self {
        let name = without_copy_marks(name);
        let mut stem = name.as_str();
        while let Some((rest, _)) =
            stem.rsplit_once('.').filter(|(_, end)| EXTENSIONS.iter().any(|known| end.eq_ignore_ascii_case(known)))
        {
            stem = rest;
        }
        match *stem.split('_').collect::<Vec<_>>() {
            // Stooq writes `aapl_us_d` for AAPL.US.
            [name, country, period @ ("d" | "w" | "m")] if country.len() == 2 => Self {
                symbol: symbol(&format!("{name}.{country}")),
                seconds: spacing::named(period),
                ..Self::default()
            },
            [joined] if vendor == Vendor::MetaTrader && !joined.contains(['-', ',', ' ']) => Self::joined(joined),
            [joined]
                if joined.get(6..).is_some_and(|end| is_any(end.as_bytes(), "1 5 15 60 1440 m1 m5 m15 h1 d1"))
                    && is_pair(&joined[..6]) =>
            {
                Self::joined(joined)
            }
            _ => Self { day: day_in(stem), ..Self::of_words(stem, vendor) },
        }
    }

    /// MetaTrader writes `EURUSD60` and `EURUSDH1`. Only a pair of currencies shows where the symbol ends: `US305` does not.
    fn joined(stem: &str) -> Self {
        let has_letters = |(pair, _): &(&str, &str)| pair.bytes().all(|byte| byte.is_ascii_alphabetic());
        let Some((pair, period)) = stem.split_at_checked(6).filter(has_letters) else { return Self::default() };
        let seconds = spacing::in_cell(period.as_bytes());
        Self {
            is_doubtful: !looks_like_symbol(pair),
            symbol: symbol(pair).filter(|_| (period.is_empty() || seconds.is_some()) && !is_generic_name(pair)),
            seconds,
            ..Self::default()
        }
    }

    fn of_words(stem: &str, vendor: Vendor) -> Self {
        let mut found = Self::default();
        let mut symbols = Vec::new();
        for (place, part) in stem.split(['_', ' ', ',']).enumerate() {
            let mut words = Vec::new();
            for (index, word) in part.split('-').enumerate() {
                let is_first = place + index == 0;
                // `D` and `BAC-M` are symbols.
                let seconds = spacing::named(word).filter(|_| word.len() > 1 || (place > 0 && index == 0));
                let is_number = word.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
                let is_code =
                    is_first && (4..=7).contains(&word.len()) && !word.starts_with("19") && !word.starts_with("20");
                let is_content = is_generic_name(word)
                    || (is_any(word.as_bytes(), CONTENT) && (!is_first || word.contains(char::is_lowercase)));
                // The number in `FTSE 100` is a part of the name.
                found.is_doubtful |= place == 1 && index == 0 && matches!(word.parse(), Ok(30..=59 | 61..1_000_u16));
                found.seconds = found.seconds.or(seconds);
                if seconds.is_none() && !is_content && (!is_number || is_code) {
                    words.push(word);
                } else {
                    symbols.push(std::mem::take(&mut words));
                }
            }
            symbols.push(words);
        }
        symbols.retain(|words| !words.is_empty());
        if let [words] = symbols.as_slice() {
            let name = words.join("-");
            let is_of_stooq = vendor == Vendor::Stooq && !name.contains(char::is_uppercase);
            found.is_doubtful |= !is_of_stooq && !looks_like_symbol(&name);
            found.symbol = symbol(&name).filter(|_| words.len() <= 2);
        }
        if found.symbol.is_none()
            && !stem.contains(char::is_lowercase)
            && !stem.contains(['-', '_'])
            && day_in(stem).is_none()
        {
            found.symbol = symbol(stem).filter(|_| stem.contains(char::is_alphabetic));
            found.is_doubtful = true;
        }
        found
    }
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

fn is_pair(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    CURRENCIES.split(' ').any(|currency| name.ends_with(currency) || (name.len() == 6 && name.starts_with(currency)))
}

/// The first date in a name: `20240115`, `2024-01-15`, or `EQ150124` as the BSE writes it.
fn day_in(stem: &str) -> Option<i64> {
    let name = stem.to_ascii_uppercase();
    let of_bse =
        name.strip_prefix("EQ_ISINCODE_").or(name.strip_prefix("EQ")).map(|rest| rest.trim_end_matches("_CSV"));
    if let Some(date) = of_bse.filter(|date| date.len() == 6 && begins_like(date.as_bytes(), "000000")) {
        return starts::date_in_digits(["20", &date[4..], &date[2..4], &date[..2]].concat().as_bytes());
    }
    let numbers: Vec<_> = stem.split(|sign: char| !sign.is_ascii_digit()).collect();
    let separated = numbers.windows(3).filter(|parts| parts[0].len() == 4 && parts[1].len() == 2);
    numbers.chunks(1).chain(separated).find_map(|parts| starts::date_in_digits(parts.concat().as_bytes()))
}

fn symbol(name: &str) -> Option<Symbol> {
    Symbol::new(&name.to_ascii_uppercase()).ok()
}
