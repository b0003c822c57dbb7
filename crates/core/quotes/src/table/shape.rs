//! Layouts without a header. A table is recognised by a shape that can mean only one thing, or by its shape and the name of its file.

use super::{
    columns::Column,
    numbers,
    scale::FixedPoint,
    times,
    trades::{TradeColumn, TradeRows},
};
use crate::{Field, Symbol, decode::trade, parse_whole};

/// A layout without a header.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Shape {
    pub(super) columns: Vec<Column>,
    /// The time zone in minutes from UTC.
    pub(super) zone: Option<i64>,
    /// The unit in which the layout can count its prices.
    pub(super) fixed_point: Option<FixedPoint>,
    /// Whether a row changes only the sides that it has.
    pub(super) keeps_sides: bool,
    /// Whether the layout is the documented one for three numbers, so that its prices must be checked.
    pub(super) is_default: bool,
    pub(super) trades: Option<TradeRows>,
}

/// The kind of a cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Empty,
    /// A number that can be milliseconds since midnight.
    Small,
    /// A number that can be a Unix time.
    Epoch,
    Number,
    /// A date with a time of day.
    DateTime,
    /// `20120201 000003660`
    HistData,
    Date,
    Clock,
    /// `EUR/USD`
    Pair,
    Flag,
    Text,
}

impl Kind {
    pub(super) fn of(cell: &[u8]) -> Self {
        const DAY_MS: u128 = 86_400_000;
        if cell.is_empty() {
            return Self::Empty;
        }
        if numbers::is_number(cell) {
            let cell = numbers::unsigned(cell);
            // Nanoseconds have too many digits for a decimal.
            let whole = numbers::value(cell).map(|value| value.times(1)).or_else(|| parse_whole(cell).map(u128::from));
            return match whole {
                Some(..DAY_MS) => Self::Small,
                Some(whole) if matches!(whole.ilog10() + 1, 10 | 13 | 16 | 19) => Self::Epoch,
                None if numbers::is_ambiguous(cell) => Self::Small,
                _ => Self::Number,
            };
        }
        let is_letters = |text: &[u8]| text.len() == 3 && text.iter().all(u8::is_ascii_alphabetic);
        match cell {
            _ if [&b"true"[..], b"false"].iter().any(|flag| cell.eq_ignore_ascii_case(flag)) => Self::Flag,
            [first @ .., b'/', a, b, c] if is_letters(first) && is_letters(&[*a, *b, *c]) => Self::Pair,
            _ if times::is_clock(cell) => Self::Clock,
            _ if !times::is_calendar(cell) => Self::Text,
            _ if cell.len() == 18 && cell[8] == b' ' && cell[9..].iter().all(u8::is_ascii_digit) => Self::HistData,
            _ if cell.len() > 10 => Self::DateTime,
            _ => Self::Date,
        }
    }

    const fn is_number(self) -> bool {
        matches!(self, Self::Small | Self::Epoch | Self::Number)
    }
}

const TIME: Column = Column::Time;
const BID: Column = Column::Number(Field::Bid);
const ASK: Column = Column::Number(Field::Ask);
const BID_SIZE: Column = Column::Number(Field::BidSize);
const ASK_SIZE: Column = Column::Number(Field::AskSize);
const LAST: Column = Column::Number(Field::Last);
const LAST_SIZE: Column = Column::Number(Field::LastSize);
const ID: Column = Column::Trade(TradeColumn::Id);
const IS_SALE: Column = Column::Trade(TradeColumn::IsSale);
const FLAGS: Column = Column::Trade(TradeColumn::LeanFlags);
const SUSPICIOUS: Column = Column::Trade(TradeColumn::LeanSuspicious);
const NONE: Column = Column::Skipped;

/// The content of a file according to its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Content {
    Quotes,
    Trades,
    Unknown,
}

impl Content {
    fn of(file_name: &str) -> Self {
        match (file_name.contains("quote"), file_name.contains("trade")) {
            (true, false) => Self::Quotes,
            (false, true) => Self::Trades,
            _ => Self::Unknown,
        }
    }
}

/// The layout of a row, if it is known.
pub(super) fn detect(cells: &[&[u8]], file_name: &str) -> Option<Shape> {
    let kinds: Vec<_> = cells.iter().map(|cell| Kind::of(cell)).collect();
    let file_name = file_name.to_ascii_lowercase();
    let shape = |columns: &[Column]| Shape { columns: columns.to_vec(), ..Shape::default() };
    match kinds.as_slice() {
        // TrueFX
        [Kind::Pair, Kind::DateTime, bid, ask] if bid.is_number() && ask.is_number() => {
            Some(Shape { zone: Some(0), ..shape(&[Column::Symbol, TIME, BID, ASK]) })
        }
        // HistData writes Eastern Standard Time all year.
        [Kind::HistData, bid, ask, volume] if bid.is_number() && ask.is_number() && volume.is_number() => {
            Some(Shape { zone: Some(-5 * 60), ..shape(&[TIME, BID, ASK, NONE]) })
        }
        _ if kinds.iter().take(3).all(|kind| kind.is_number()) => {
            binance(&kinds).or_else(|| lean(cells, &kinds, &file_name))
        }
        _ => None,
    }
}

/// Archives of Binance. Their Unix times and flags make the shapes unique.
fn binance(kinds: &[Kind]) -> Option<Shape> {
    let numbers = kinds.iter().take_while(|kind| kind.is_number()).count();
    let flags = kinds.len() - numbers;
    let ends_with_flags = (1..=2).contains(&flags) && kinds[numbers..].iter().all(|kind| *kind == Kind::Flag);
    let is_time = |at: usize| kinds.get(at) == Some(&Kind::Epoch);
    let (columns, trades): (&[Column], _) = match (numbers, flags) {
        // bookTicker
        (7, 0) if is_time(5) && is_time(6) => (&[NONE, BID, BID_SIZE, ASK, ASK_SIZE, TIME, NONE], None),
        // aggTrades
        (6, _) if ends_with_flags && is_time(5) => {
            (&[ID, LAST, LAST_SIZE, NONE, NONE, TIME, IS_SALE, NONE], Some(TradeRows::Aggregated))
        }
        // trades
        (5, _) if ends_with_flags && is_time(4) => {
            (&[ID, LAST, LAST_SIZE, NONE, TIME, IS_SALE, NONE], Some(TradeRows::All))
        }
        _ => return None,
    };
    Some(Shape { columns: columns[..kinds.len()].to_vec(), trades, ..Shape::default() })
}

/// Ticks of QuantConnect Lean, which begin with the milliseconds since midnight. Its currencies have the layout of quote CSV. For the other
/// ones, only the name of the file says whether they are quotes, trades or bars.
fn lean(cells: &[&[u8]], kinds: &[Kind], file_name: &str) -> Option<Shape> {
    if kinds[0] != Kind::Small {
        return None;
    }
    let content = Content::of(file_name);
    let is_bar = ["minute", "second", "hour", "daily"].iter().any(|resolution| file_name.contains(resolution));
    let numbers = kinds[1..].iter().take_while(|kind| kind.is_number()).count();
    let columns: &[Column] = match (content, numbers, cells.len()) {
        (Content::Trades, 2, 6) if !is_bar && !has_contract(file_name) => {
            &[TIME, LAST, LAST_SIZE, NONE, FLAGS, SUSPICIOUS]
        }
        (Content::Trades, 2, 3 | 6) | (Content::Trades, 3, 4) if !is_bar => &[TIME, LAST, LAST_SIZE, NONE, NONE, NONE],
        (Content::Quotes, 4, 5 | 7 | 8) | (Content::Quotes, 5, 6) if !is_bar => {
            &[TIME, BID, BID_SIZE, ASK, ASK_SIZE, NONE, NONE, NONE]
        }
        (Content::Quotes | Content::Unknown, 2, 3) => &[TIME, BID, ASK],
        _ => return None,
    };
    // Ticks of stocks and options have the exchange after the numbers. Their prices are multiplied by 10,000, unlike the prices of futures.
    let has_exchange = kinds.iter().any(|kind| !kind.is_number());
    let is_future = has_contract(file_name) && !["american", "european"].iter().any(|style| file_name.contains(style));
    Some(Shape {
        columns: columns[..cells.len()].to_vec(),
        fixed_point: (has_exchange && !is_future).then_some(FixedPoint::LEAN),
        keeps_sides: content == Content::Quotes && has_exchange,
        is_default: content == Content::Unknown,
        trades: (content == Content::Trades).then_some(TradeRows::All),
        ..Shape::default()
    })
}

/// Whether a name ends with a contract, such as `202403` or `ESH24`. Other endings, such as `_copy` or `_2`, say nothing about prices.
fn has_contract(file_name: &str) -> bool {
    let is_expiry = |part: &str| part.bytes().take_while(|byte| *byte != b'.').filter(u8::is_ascii_digit).count() >= 2;
    file_name.split('_').skip(4).any(is_expiry)
}

/// The value of `--columns` that probably reads this row. `None` if it has too many similar prices for a quote, as bars and order books have.
/// `counts_up` says whether the column with an index numbers the rows.
pub(super) fn suggestion(cells: &[&[u8]], counts_up: impl Fn(usize) -> bool) -> Option<String> {
    let kinds: Vec<_> = cells.iter().map(|cell| Kind::of(cell)).collect();
    let find = |is_wanted: fn(&Kind) -> bool| kinds.iter().position(is_wanted);
    let clock = find(|kind| *kind == Kind::Clock);
    let is_day = |cell: &&[u8]| cell.len() == 8 && times::is_calendar(cell);
    let date = find(|kind| *kind == Kind::Date).or_else(|| clock.and_then(|_| cells.iter().position(is_day)));
    // An id can have as many digits as a Unix time.
    let epochs = (0..cells.len()).rev().filter(|at| kinds[*at] == Kind::Epoch);
    let epoch = epochs.max_by_key(|at| (cells[*at].starts_with(b"1"), cells[*at].len()));
    let time = find(|kind| matches!(kind, Kind::DateTime | Kind::HistData | Kind::Clock)).or(epoch).or(date);
    let has_more_numbers = kinds.iter().filter(|kind| kind.is_number()).count() > 1;
    let time = time.or_else(|| find(|kind| *kind == Kind::Small).filter(|_| has_more_numbers));
    let side = cells.iter().position(|cell| matches!(trade::side(cell), Ok(Some(_))));
    let symbol = (0..cells.len())
        .find(|&at| matches!(kinds[at], Kind::Pair | Kind::Text) && Some(at) != side && may_be_symbol(cells, at));
    let is_number = |at: &usize| kinds[*at].is_number() && ![time, date].contains(&Some(*at));
    let mut numbers: Vec<usize> = (0..cells.len()).filter(is_number).collect();
    let is_id = |at: usize| {
        cells[at].iter().all(u8::is_ascii_digit)
            && !similar(cells, &numbers).get(..2).is_some_and(|prices| prices.contains(&at))
            && (cells[at].len() > 7 || counts_up(at))
    };
    if numbers.len() > 2 && is_id(numbers[0]) {
        numbers.remove(0);
    }

    let mut names = vec!["-"; cells.len()];
    match *similar(cells, &numbers) {
        [first, second] => {
            // The lower price is the bid, unless the market is crossed. The user checks this before the columns are used.
            let is_ask_first = value(cells[first]) > value(cells[second]);
            let [one, other] = if is_ask_first {
                [["ask", "ask_size"], ["bid", "bid_size"]]
            } else {
                [["bid", "bid_size"], ["ask", "ask_size"]]
            };
            (names[first], names[second]) = (one[0], other[0]);
            let rest = |at: usize| numbers.contains(&at) && at != second;
            if rest(first + 1) && rest(second + 1) {
                (names[first + 1], names[second + 1]) = (one[1], other[1]);
            } else if second == first + 1 && rest(second + 1) && rest(second + 2) {
                (names[second + 1], names[second + 2]) = (one[1], other[1]);
            }
        }
        [last, bid, ask] => (names[last], names[bid], names[ask]) = ("last", "bid", "ask"),
        [] | [_] if numbers.len() == 1 => names[numbers[0]] = "last",
        [] | [_] => numbers.iter().zip(["price", "size"]).for_each(|(&at, name)| names[at] = name),
        _ => return None,
    }
    let side = side.filter(|_| names.contains(&"size"));
    for (at, name) in [(side, "side"), (symbol, "symbol"), (date, "date"), (time, "time")] {
        if let Some(at) = at {
            names[at] = name;
        }
    }
    Some(names.join(","))
}

/// Whether a text can be the symbol. A single letter after the first column is more often an exchange or a condition.
fn may_be_symbol(cells: &[&[u8]], at: usize) -> bool {
    let is_word = [&b"bid"[..], b"ask", b"limit", b"market", b"trade", b"quote"]
        .iter()
        .any(|word| cells[at].eq_ignore_ascii_case(word));
    let is_valid = std::str::from_utf8(cells[at]).is_ok_and(|text| Symbol::new(text).is_ok());
    let is_uuid = cells[at].len() >= 32;
    is_valid && !is_word && !is_uuid && (at == 0 || cells[at].len() > 1)
}

/// The largest group of columns whose numbers differ by less than a tenth: probably the prices.
fn similar(cells: &[&[u8]], numbers: &[usize]) -> Vec<usize> {
    const INTEGER_PRICE_MIN: f64 = 100.0;
    let has_point = |at: usize| cells[at].iter().any(|byte| matches!(byte, b'.' | b','));
    let are_similar = |one: usize, other: usize| {
        let (low, high) = (value(cells[one]).min(value(cells[other])), value(cells[one]).max(value(cells[other])));
        low > 0.0 && high < 1.1 * low && (has_point(one) == has_point(other) || low > INTEGER_PRICE_MIN)
    };
    let group = |&at: &usize| numbers.iter().copied().filter(|&other| are_similar(at, other)).collect::<Vec<_>>();
    numbers.iter().map(group).reduce(|best, next| if next.len() > best.len() { next } else { best }).unwrap_or_default()
}

fn value(cell: &[u8]) -> f64 {
    std::str::from_utf8(cell).ok().and_then(|text| text.replace(',', ".").parse().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn columns(line: &str, file_name: &str) -> Option<Shape> {
        detect(&line.split(',').map(str::as_bytes).collect::<Vec<_>>(), file_name)
    }

    #[test]
    fn shapes_with_one_meaning_need_no_file_name() {
        for (line, expected) in [
            ("28800780,1.09542,1.09554", &[TIME, BID, ASK][..]),
            ("EUR/USD,20240102 00:00:00.123,1.09542,1.09554", &[Column::Symbol, TIME, BID, ASK]),
            ("20240102 000003660,1.09542,1.09554,0", &[TIME, BID, ASK, NONE]),
            ("7,42000.1,2,42000.2,3,1704186000000,1704186000004", &[NONE, BID, BID_SIZE, ASK, ASK_SIZE, TIME, NONE]),
            ("7,42000.1,0.5,9,9,1704186000000,true", &[ID, LAST, LAST_SIZE, NONE, NONE, TIME, IS_SALE]),
            ("7,42000.1,0.5,21000.05,1704186000000000,True,True", &[ID, LAST, LAST_SIZE, NONE, TIME, IS_SALE, NONE]),
        ] {
            assert_eq!(columns(line, "x.csv").unwrap().columns, expected, "{line}");
        }
    }

    #[test]
    fn file_name_tells_quotes_from_trades() {
        let quotes = "28800780,42000.1,2,42000.2,3";
        assert_eq!(columns(quotes, "btcusd.csv"), None);
        assert_eq!(columns(quotes, "20240102_btcusd_minute_quote.csv"), None);
        let shape = columns(quotes, "20240102_btcusd_tick_quote.csv").unwrap();
        assert_eq!((shape.columns.as_slice(), shape.fixed_point), (&[TIME, BID, BID_SIZE, ASK, ASK_SIZE][..], None));
        let shape = columns("28800780,42000.1,2", "20240102_BTCUSD_TICK_TRADE.csv").unwrap();
        assert_eq!(shape.columns, [TIME, LAST, LAST_SIZE]);
    }

    #[test]
    fn prices_of_stocks_are_scaled_and_those_of_futures_are_not() {
        let quote = "34200009.367,137450,100,0,0,D,1,0";
        let shape = columns(quote, "20240102_bac_Quote_Tick.csv").unwrap();
        assert_eq!((shape.columns.len(), shape.fixed_point, shape.keeps_sides), (8, Some(FixedPoint::LEAN), true));
        assert_eq!(
            columns("34200009.367,137450,100,D,1,0", "20240102_bac_Trade_Tick.csv").unwrap().fixed_point,
            Some(FixedPoint::LEAN)
        );
        assert_eq!(
            columns("34200009,4780.25,1,CME,0,0", "20240102_es_tick_trade_202403.csv").unwrap().fixed_point,
            None
        );
        for contract in ["202403", "2024-03", "ESH24"] {
            let name = format!("20240102_es_tick_trade_{contract}.csv");
            assert_eq!(columns("34200009,4780,1,CME,0,0", &name).unwrap().fixed_point, None, "{name}");
        }
    }

    #[test]
    fn suggestion_names_every_column() {
        for (line, expected) in [
            ("1704186000.5,42000.1,0.5", "time,price,size"),
            ("2024.01.02,09:30:00,1.09,1.10", "date,time,bid,ask"),
            ("EURUSD,x,2024-01-02 09:30:00,1.09,1,1.10,2,7", "symbol,-,time,bid,bid_size,ask,ask_size,-"),
            ("2024-01-02 09:30:00,1211.84,1211.53,370,400", "time,ask,bid,ask_size,bid_size"),
            ("01/02/2024,09:30:00,50.79,50.7,50.79,100", "date,time,last,bid,ask,-"),
            ("20240102,09:30:00,1.09,1.10", "date,time,bid,ask"),
            ("470000001,buy,42900.1,0.01,1704326400194", "-,side,price,size,time"),
            ("3370000001,42900.1,0.01,1704326400,s,l", "-,price,size,time,side,-"),
            ("ACME,12.5", "symbol,last"),
        ] {
            let seen = suggestion(&line.split(',').map(str::as_bytes).collect::<Vec<_>>(), |_| false);
            assert_eq!(seen.as_deref(), Some(expected), "{line}");
        }
        let bar = [&b"20240102 093000"[..], b"1.3066", b"1.3068", b"1.3065", b"1.3067", b"0"];
        assert_eq!(suggestion(&bar, |_| false), None);
    }
}
