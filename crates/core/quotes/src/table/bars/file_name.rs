//! The symbol, the interval and the day in the name of a file of bars.

use super::{BarFile, layout::Vendor, lean, spacing, starts};
use crate::{Symbol, table::row_ids::without_copy_marks};

const EXTENSIONS: [&str; 6] = ["csv", "tsv", "txt", "dat", "zip", "gz"];

/// Words about the content.
const CONTENT: &str = "bars candles chart data days download export file fix historical historicaldata history hours import input klines \
     minutes ohlc ohlcv output price prices quote quotes repair sample stdin stock stooq table test trade trades yahoo";

/// The parts of a name. Each one is `None` if the name leaves it open.
#[derive(Debug, Default)]
pub(super) struct FileName {
    pub(super) symbol: Option<Symbol>,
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
            found.symbol = found.symbol.or(name.symbol);
            found.seconds = found.seconds.or(name.seconds);
            found.day = found.day.or(name.day);
        }
        let folder = |depth| lean::folders(file).nth(depth).filter(|_| vendor.is_lean());
        let resolution = folder(usize::from(vendor == Vendor::LeanDay)).filter(|name| name.len() > 3);
        let seconds = resolution.and_then(spacing::named);
        if vendor == Vendor::LeanDay && seconds.is_some() {
            found.symbol = folder(0).and_then(symbol);
        }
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
            [name, country, period @ ("d" | "w" | "m")] if country.len() == 2 => {
                Self { symbol: symbol(&format!("{name}.{country}")), seconds: spacing::named(period), day: None }
            }
            [joined] if vendor == Vendor::MetaTrader && !joined.contains(['-', ',', ' ']) => Self::joined(joined),
            _ => Self::of_words(stem),
        }
    }

    /// MetaTrader writes `EURUSD60` and `EURUSDH1`. Only a pair of currencies shows where the symbol ends: `US305` does not.
    fn joined(stem: &str) -> Self {
        let is_pair = |(pair, _): &(&str, &str)| pair.bytes().all(|byte| byte.is_ascii_alphabetic());
        let Some((pair, period)) = stem.split_at_checked(6).filter(is_pair) else { return Self::default() };
        let seconds = spacing::in_cell(period.as_bytes());
        Self { symbol: symbol(pair).filter(|_| period.is_empty() || seconds.is_some()), seconds, day: None }
    }

    fn of_words(stem: &str) -> Self {
        let mut found = Self::default();
        let mut symbols = Vec::new();
        for (place, part) in stem.split(['_', ' ', ',']).enumerate() {
            let mut words = Vec::new();
            for (index, word) in part.split('-').enumerate() {
                let is_first = place + index == 0;
                // `D` and `BAC-M` are symbols.
                let seconds = spacing::named(word).filter(|_| word.len() > 1 || (place > 0 && index == 0));
                let is_number = word.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
                let is_code = is_first && word.len() >= 4 && !word.starts_with("19") && !word.starts_with("20");
                let is_content = CONTENT.split(' ').any(|known| word.eq_ignore_ascii_case(known));
                found.seconds = found.seconds.or(seconds);
                found.day = found.day.or_else(|| starts::date_in_digits(word.as_bytes()));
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
            found.symbol = symbol(&words.join("-")).filter(|_| words.len() <= 2);
        }
        found
    }
}

fn symbol(name: &str) -> Option<Symbol> {
    Symbol::new(&name.to_ascii_uppercase()).ok()
}
