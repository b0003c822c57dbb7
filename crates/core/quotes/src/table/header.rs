//! The names of columns in headers.

use smallvec::SmallVec;

use super::{
    TableError,
    columns::Column,
    ctp::{self, CtpTimes},
    detect::Source,
    instruments,
    named::{NamedColumns, field_of},
    numbers,
    status::StatusColumns,
    times,
    trades::{self, TradeLayout, TradeRows},
};
use crate::{
    Field,
    decode::misnamed::{Meant, TimeKey},
    named::FieldNames,
    rejection::excerpt,
};

/// The meaning of a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Meaning {
    Column(Column),
    /// The first level of an order book whose levels count from 1: the best price, unless a name without a level has it.
    FirstLevel(Field),
    /// A time. If a table has several, the one with the lowest number is read.
    Time(u8),
    /// A price or a size without a side: a trade, if the table has neither bid nor ask.
    Price,
    Size,
    /// An opening, highest, lowest or closing price.
    Bar,
    /// A sign that the rows are changes of an order book.
    Order,
    /// A named field that the node reads.
    Named,
    /// A known column that quotes do not need.
    Other,
    Unknown,
}

/// Names that can mean only one column, without blanks, underscores and capital letters.
const NAMES: &[(&str, Column)] = &[
    ("symbol", Column::Symbol),
    ("sym", Column::Symbol),
    ("symbolname", Column::Symbol),
    ("symbolid", Column::Symbol),
    ("ric", Column::Symbol),
    ("ticker", Column::Symbol),
    ("instrument", Column::Symbol),
    ("instrumentname", Column::Symbol),
    ("pair", Column::Symbol),
    ("currencypair", Column::Symbol),
    ("id", Column::Id),
    ("publisher", Column::Publisher),
    ("pseq", Column::Pseq),
    ("date", Column::Date),
    ("tradedate", Column::Date),
    ("dateg", Column::Date),
    ("dtyyyymmdd", Column::Date),
    ("ratebid", Column::Number(Field::Bid)),
    ("rateask", Column::Number(Field::Ask)),
    ("last", Column::Number(Field::Last)),
    ("lastprice", Column::Number(Field::Last)),
    ("lasttrade", Column::Number(Field::Last)),
    ("lasttradeprice", Column::Number(Field::Last)),
    ("tradeprice", Column::Number(Field::Last)),
    ("lastsize", Column::Number(Field::LastSize)),
    ("lastqty", Column::Number(Field::LastSize)),
    ("lastquantity", Column::Number(Field::LastSize)),
    ("lastvolume", Column::Number(Field::LastSize)),
    ("lasttradesize", Column::Number(Field::LastSize)),
    ("tradesize", Column::Number(Field::LastSize)),
    ("tradevolume", Column::Number(Field::LastSize)),
];

/// Names of times, best first. The time of the exchange comes before other clocks, except that databento's rows are in the order of
/// `ts_recv`.
const TIMES: &[&str] = &[
    "ts",
    "tsrecv",
    "timemsc",
    "timestamp",
    "datetime",
    "time",
    "gmttime",
    "utctime",
    "timegmt",
    "timeg",
    "timeutc",
    "timestamputc",
    "datetimeutc",
    "localtime",
    "dateandtime",
    "timestampms",
    "timestampus",
    "timestampns",
    "unixtime",
    "epoch",
    "exchangetimestamp",
    "exchangetime",
    "timeexchange",
    "siptimestamp",
    "transactiontime",
    "transacttime",
    "quotetime",
    "tradetime",
    "tradetimems",
    "ratedatetime",
    "tsevent",
    "eventtime",
    "participanttimestamp",
    "timecoinapi",
    "localtimestamp",
    "receivetime",
    "receivedat",
    "createdat",
    "createdtime",
];

const PRICES: &[&str] = &["price", "px", "rate"];
const SIZES: &[&str] = &["size", "sz", "qty", "quantity", "amount", "baseamount", "volume", "vol"];
const BARS: &[&str] = &["open", "high", "low", "close", "tickvol", "bidopen", "askopen", "bidclose", "askclose"];
const ORDERS: &[&str] = &["issnapshot", "orderid", "updatetype", "action", "level"];
/// Columns of known layouts that need no warning. Columns without a name are often row numbers.
const OTHERS: &[&str] = &[
    "",
    "exchange",
    "flags",
    "side",
    "type",
    "sell",
    "mid",
    "spread",
    "depth",
    "rtype",
    "publisherid",
    "instrumentid",
    "tsindelta",
    "sequence",
    "sequencenumber",
    "bidct00",
    "askct00",
    "bidpb00",
    "askpb00",
    "updateid",
    "tradeid",
    "aggtradeid",
    "firsttradeid",
    "lasttradeid",
    "quoteqty",
    "isbuyermaker",
    "isbestmatch",
    "askexchange",
    "bidexchange",
    "conditions",
    "indicators",
    "tape",
    "trftimestamp",
    "idsitecoinapi",
    "per",
];

impl Meaning {
    fn of(name: &[u8]) -> Self {
        let name = normalized(name);
        let Ok(name) = std::str::from_utf8(&name) else { return Self::Unknown };
        let is = |names: &[&str]| names.contains(&name);
        if let Some((_, column)) = NAMES.iter().find(|(known, _)| *known == name) {
            return Self::Column(*column);
        }
        if let Some(field) = side_of(name) {
            return Self::Column(Column::Number(field));
        }
        if let Some(field) = name.strip_suffix('1').filter(|name| !name.ends_with('0')).and_then(side_of) {
            return Self::FirstLevel(field);
        }
        if let Some(rank) = TIMES.iter().position(|known| *known == name) {
            return Self::Time(u8::try_from(rank).unwrap_or(u8::MAX));
        }
        match name {
            _ if is(PRICES) => Self::Price,
            _ if is(SIZES) => Self::Size,
            _ if is(BARS) => Self::Bar,
            _ if is(ORDERS) => Self::Order,
            _ if is(OTHERS) => Self::Other,
            _ => Self::Unknown,
        }
    }

    /// The same if the node reads these named fields. They do not replace a column that is read otherwise.
    fn among(name: &[u8], fields: Option<&FieldNames>) -> Self {
        match Self::of(name) {
            Self::Other | Self::Unknown if field_of(name, fields).is_some() => Self::Named,
            meaning => meaning,
        }
    }

    const fn is_price(self) -> bool {
        match self {
            Self::Column(Column::Number(field)) | Self::FirstLevel(field) => field.is_price(),
            Self::Price | Self::Bar => true,
            _ => false,
        }
    }
}

/// A name without blanks, punctuation and capital letters. Units in brackets are dropped, and so is a translation after a `/`.
pub(super) fn normalized(name: &[u8]) -> SmallVec<u8, 32> {
    let translation = name.iter().position(|byte| *byte == b'/').filter(|at| !name[*at..].is_ascii());
    let name = &name[..translation.unwrap_or(name.len())];
    let end = name.iter().position(|byte| *byte == b'(').unwrap_or(name.len());
    let kept = |byte: &&u8| byte.is_ascii_alphanumeric() || !byte.is_ascii();
    name[..end].iter().filter(kept).map(u8::to_ascii_lowercase).collect()
}

/// The field of names such as `bid`, `bestbidprice`, `askpx00`, `bids0amount` and `offersize`.
fn side_of(name: &str) -> Option<Field> {
    let name = name.strip_prefix("best").unwrap_or(name);
    let (price, size, rest) = if let Some(rest) = name.strip_prefix("bid") {
        (Field::Bid, Field::BidSize, rest)
    } else {
        let rest = ["ask", "offer", "ofr"].iter().find_map(|side| name.strip_prefix(side))?;
        (Field::Ask, Field::AskSize, rest)
    };
    let rest =
        rest.strip_prefix("s0").or_else(|| rest.strip_suffix("00")).or_else(|| rest.strip_suffix('0')).unwrap_or(rest);
    if rest.is_empty() || rest == "quote" || PRICES.contains(&rest) {
        return Some(price);
    }
    (SIZES.contains(&rest) || matches!(rest, "siz" | "sx" | "amt")).then_some(size)
}

/// The column with this name in `--columns`.
pub(super) fn column(name: &str) -> Option<Column> {
    if matches!(name, "-" | "_") {
        return Some(Column::Skipped);
    }
    match Meaning::of(name.as_bytes()) {
        Meaning::Column(column) => Some(column),
        Meaning::FirstLevel(field) => Some(Column::Number(field)),
        Meaning::Time(0) => Some(Column::Ts),
        Meaning::Time(_) => Some(Column::Time),
        Meaning::Price => Some(Column::Number(Field::Last)),
        Meaning::Size => Some(Column::Number(Field::LastSize)),
        _ => None,
    }
}

/// The field that a name stands for in tables, if the meaning of a record depends on that field.
pub(crate) fn meant_by(name: &[u8]) -> Option<Meant> {
    let letters = normalized(name);
    match Meaning::of(name) {
        Meaning::Column(Column::Number(Field::LastSize)) => Some(Meant::Size),
        Meaning::Column(Column::Number(field)) | Meaning::FirstLevel(field) => {
            field.is_price().then_some(Meant::Price(field))
        }
        Meaning::Price => Some(Meant::PossiblePrice(Field::Last)),
        Meaning::Size if is_volume(name) => Some(Meant::PossibleSize),
        Meaning::Size => Some(Meant::Size),
        // In the messages of this server, `epoch` is no time.
        Meaning::Time(rank) if name != b"epoch" => {
            Some(Meant::Time(TimeKey { rank, is_of_trade: letters.starts_with(b"trade") }))
        }
        _ if trades::is_trade_id(name) => Some(Meant::TradeId),
        _ => Meant::of_change(&letters).or_else(|| Meant::of_short(&letters)),
    }
}

/// Whether the name of a size can also mean the volume of the day.
fn is_volume(name: &[u8]) -> bool {
    matches!(normalized(name).as_slice(), b"volume" | b"vol")
}

/// Whether a name has a known meaning.
pub(super) fn is_known(name: &[u8]) -> bool {
    Meaning::of(name) != Meaning::Unknown || instruments::rank(name).is_some()
}

/// The number of known names, or `None` if these cells are not a header with a price, a named field or a trading
/// status.
pub(super) fn known_names(cells: &[&[u8]], fields: Option<&FieldNames>) -> Option<usize> {
    let starts_with_digit = |cell: &&[u8]| cell.first().is_some_and(u8::is_ascii_digit);
    if cells.len() < 2 || cells.iter().any(starts_with_digit) {
        return None;
    }
    let mut meanings = cells.iter().filter(|cell| !cell.is_empty()).map(|cell| Meaning::of(cell));
    let named = cells.iter().filter(|cell| !is_known(cell) && field_of(cell, fields).is_some()).count();
    let known = named + cells.iter().filter(|cell| !cell.is_empty() && is_known(cell)).count();
    let has_prices = known > 1 && (named > 0 || meanings.any(Meaning::is_price) || trades::has_actions(cells));
    let is_symbol = |cell: &&[u8]| Meaning::of(cell) == Meaning::Column(Column::Symbol);
    (has_prices || (StatusColumns::find(cells).is_some() && cells.iter().any(is_symbol))).then_some(known)
}

/// A further column with times.
#[derive(Debug, Clone, Copy)]
pub(super) struct SpareTime {
    /// The index of the column.
    pub(super) at: usize,
    /// Its time zone in minutes from UTC.
    pub(super) zone: Option<i64>,
}

/// Finds the first cell that passes a test in the column with this index.
pub(super) type FirstValue<'a> = &'a dyn Fn(usize, fn(&[u8]) -> bool) -> Option<&'a [u8]>;

/// The columns of a header.
pub(super) struct Header {
    pub(super) columns: Vec<Column>,
    /// The names of unknown columns.
    pub(super) ignored: Vec<String>,
    /// The columns with times that are read if the best one is empty, best first.
    pub(super) spare_times: Vec<SpareTime>,
    /// The time zone that the name of the time column says, in minutes from UTC.
    pub(super) zone: Option<i64>,
    /// Whether prices may be integers in units of 1e-9, as databento writes them.
    pub(super) may_be_fixed: bool,
    /// Whether an empty cell means that the side did not change, as in MetaTrader.
    pub(super) keeps_sides: bool,
    /// A column of trades that says who bought, unless the rows are orders.
    pub(super) side: Option<usize>,
    pub(super) trades: Option<TradeRows>,
    /// Whether the rows of a body would be trades in a file.
    pub(super) has_lost_trades: bool,
    /// A column of instruments that stands in for the symbols.
    pub(super) instrument: Option<usize>,
    pub(super) ctp: Option<CtpTimes>,
    pub(super) named: NamedColumns,
}

/// Whether all names are those of the product's own layout.
fn has_own_names(names: &[&[u8]], fields: Option<&FieldNames>) -> bool {
    const OTHERS: [&str; 5] = ["symbol", "ts", "id", "publisher", "pseq"];
    let of_trades: &[&str] =
        if trades::is_marked(names) { &["trade", "side", "effect", "action", "auction"] } else { &[] };
    // Many foreign tables have a column `status`, so it counts only together with `reason`.
    let has_reason = StatusColumns::find(names).is_some_and(|columns| columns.reason.is_some());
    let of_halts: &[&str] = if has_reason { &StatusColumns::NAMES } else { &[] };
    let own =
        || Field::ALL.iter().map(|field| field.name()).chain(OTHERS).chain(of_trades.iter().chain(of_halts).copied());
    let named = || fields.into_iter().flat_map(FieldNames::all);
    let is_own = |name: &[u8]| own().chain(named()).any(|own| name.eq_ignore_ascii_case(own.as_bytes()));
    names.iter().all(|name| name.is_empty() || is_own(name))
}

impl Header {
    /// Finds the meaning of each name.
    pub(super) fn new(
        names: &[&[u8]],
        first_value: FirstValue<'_>,
        source: Source,
        fields: Option<&FieldNames>,
    ) -> Result<Self, TableError> {
        let is_ctp = CtpTimes::find(names).is_some();
        let names: SmallVec<&[u8], 16> =
            names.iter().map(|name| if is_ctp { ctp::field_name(name, fields) } else { name }).collect();
        let names = names.as_slice();

        let mut meanings: SmallVec<Meaning, 16> = names.iter().map(|name| Meaning::among(name, fields)).collect();
        settle_levels(&mut meanings);
        let instrument = settle_instrument(names, &mut meanings, first_value);
        // A body with a column of symbols is accepted without these times, which have no zone.
        let ctp = if source == Source::File || instrument.is_some() { settle_ctp(names, &mut meanings) } else { None };
        let has = |wanted: Column| meanings.contains(&Meaning::Column(wanted));
        let has_quote = has(Column::Number(Field::Bid)) || has(Column::Number(Field::Ask));
        let is_trade = !has_quote && !has(Column::Number(Field::Last));
        if is_trade && !trades::has_actions(names) {
            refuse_other_tables(names, &meanings, first_value)?;
        }
        let has_only_fields = is_trade && meanings.contains(&Meaning::Named) && !meanings.contains(&Meaning::Price);
        let is_trade = is_trade && !has_only_fields;
        let is_metatrader = names.iter().any(|name| name.starts_with(b"<") && name.ends_with(b">"));
        let is_marked = trades::is_marked(names);
        let has_trade_ids = is_marked || (!has_quote && names.iter().any(|name| trades::is_trade_id(name)));
        let lacks_trade_size =
            has_trade_ids && has(Column::Number(Field::Last)) && !has(Column::Number(Field::LastSize));
        let has_size = || names.iter().any(|name| is_size(name) && !is_volume(name));
        let times = times_by_rank(&meanings, first_value, source);
        let time = times.first().map(|(rank, _)| *rank);
        let clock = has(Column::Date)
            && times.first().is_some_and(|(_, at)| first_value(*at, has_digit).is_none_or(is_time_of_day));
        let spare = |&(_, at): &(u8, usize)| SpareTime { at, zone: zone_of(names[at]) };
        let mut header = Self {
            columns: Vec::with_capacity(names.len()),
            ignored: Vec::new(),
            spare_times: times.iter().skip(1).map(spare).collect(),
            zone: None,
            may_be_fixed: false,
            keeps_sides: is_metatrader,
            side: None,
            trades: None,
            has_lost_trades: false,
            instrument,
            ctp,
            named: named_columns(names, &meanings, fields)?,
        };
        for (name, meaning) in names.iter().zip(&meanings) {
            let column = match *meaning {
                Meaning::Time(rank) if Some(rank) == time => {
                    header.zone = zone_of(name);
                    if clock {
                        Column::Clock
                    } else if rank == 0 {
                        Column::Ts
                    } else {
                        Column::Time
                    }
                }
                Meaning::Column(Column::Date) if time.is_none() => Column::Time,
                Meaning::Column(Column::Date) if !clock => Column::Skipped,
                // The `id` of a trade numbers the exchange's trades, and not the publisher's quotes.
                Meaning::Column(Column::Id)
                    if is_trade && (StatusColumns::find(names).is_none() || meanings.contains(&Meaning::Price)) =>
                {
                    Column::Skipped
                }
                // Other tables number their rows. The second file would have the same numbers, and all its quotes would be duplicates.
                Meaning::Column(Column::Id) if !has_own_names(names, fields) => {
                    header.ignored.push(excerpt(name));
                    Column::Skipped
                }
                Meaning::Column(column) => column,
                Meaning::Price if is_trade => Column::Number(Field::Last),
                Meaning::Size if is_trade || is_metatrader => Column::Number(Field::LastSize),
                Meaning::Size if lacks_trade_size && !is_volume(name) => Column::Number(Field::LastSize),
                Meaning::Size if lacks_trade_size && is_marked && !has_size() => {
                    return Err(TableError::new(format!(
                        "column {:?} can be the size of a trade or the volume of the day; name it last_size or \
                         day_volume",
                        excerpt(name)
                    )));
                }
                Meaning::Size
                    if (has_only_fields || has(Column::Number(Field::Last)) || meanings.contains(&Meaning::Price))
                        && !has(Column::Number(Field::LastSize)) =>
                {
                    header.ignored.push(excerpt(name));
                    Column::Skipped
                }
                Meaning::Unknown => {
                    header.ignored.push(excerpt(name));
                    Column::Skipped
                }
                _ => Column::Skipped,
            };
            header.push(name, column, names)?;
            header.may_be_fixed |= normalized(name).ends_with(b"px00") || normalized(name).as_slice() == b"tsrecv";
        }
        if let Some(layout) = TradeLayout::find(names, &header.columns, source) {
            layout.apply(&mut header.columns);
            header.ignored.retain(|ignored| !layout.columns.iter().any(|(at, _)| excerpt(names[*at]) == *ignored));
            header.trades = Some(layout.rows);
            // Conditions can say that a row is an auction, or no trade at all.
            header
                .ignored
                .extend(names.iter().filter(|name| name.eq_ignore_ascii_case(b"conditions")).map(|name| excerpt(name)));
        } else if source == Source::Body && !has_quote {
            header.has_lost_trades = TradeLayout::find(names, &header.columns, Source::File).is_some();
        }
        if is_trade && !meanings.contains(&Meaning::Order) && header.trades != Some(TradeRows::Marked) {
            header.side = names.iter().position(|name| matches!(normalized(name).as_slice(), b"side" | b"type"));
        }
        Ok(header)
    }

    fn push(&mut self, name: &[u8], column: Column, names: &[&[u8]]) -> Result<(), TableError> {
        let same = self.columns.iter().position(|other| *other == column).filter(|_| column != Column::Skipped);
        let Some(same) = same else {
            self.columns.push(column);
            return Ok(());
        };
        // Two names have to fit into the message.
        let short = |name: &[u8]| excerpt(&name[..name.len().min(20)]);
        let (first, second) = (short(names[same]), short(name));
        Err(TableError::new(if first == second {
            format!("column {second:?} occurs twice")
        } else {
            format!("columns {first:?} and {second:?} mean the same; remove or rename one of them")
        }))
    }
}

fn named_columns(
    names: &[&[u8]],
    meanings: &[Meaning],
    fields: Option<&FieldNames>,
) -> Result<NamedColumns, TableError> {
    let mut columns = NamedColumns::default();
    for (at, name) in names.iter().enumerate().filter(|(at, _)| meanings[*at] == Meaning::Named) {
        let field = field_of(name, fields).unwrap_or_default();
        if columns.0.iter().any(|(_, earlier)| earlier == field) {
            return Err(TableError::new(format!("two columns mean {field}; remove or rename one of them")));
        }
        columns.0.push((at, field.into()));
    }
    Ok(columns)
}

/// Whether a column with this name can have a meaning of its own, so that it cannot be a named field.
pub(crate) fn is_read_in_tables(name: &str) -> bool {
    !matches!(Meaning::of(name.as_bytes()), Meaning::Other | Meaning::Unknown) || trades::is_known(name.as_bytes())
}

/// Whether a name can be the size of a trade. Such a column has its own warnings.
pub(super) fn is_size(name: &[u8]) -> bool {
    Meaning::of(name) == Meaning::Size
}

/// The rank and index of each column with times, best first. In a file, a column that is empty in the first rows is not the best one.
fn times_by_rank(meanings: &[Meaning], first_value: FirstValue<'_>, source: Source) -> SmallVec<(u8, usize), 4> {
    let time =
        |(at, meaning): (usize, &Meaning)| if let Meaning::Time(rank) = meaning { Some((*rank, at)) } else { None };
    let mut times: SmallVec<(u8, usize), 4> = meanings.iter().enumerate().filter_map(time).collect();
    times.sort_unstable();
    if times.len() > 1 && source == Source::File {
        let filled = times.iter().position(|(_, at)| first_value(*at, has_digit).is_some()).unwrap_or_default();
        times[..=filled].rotate_right(1);
    }
    times
}

fn has_digit(cell: &[u8]) -> bool {
    cell.iter().any(u8::is_ascii_digit)
}

/// Whether a cell beside a date is a clock, or the fraction of a day that spreadsheets have for it.
fn is_time_of_day(cell: &[u8]) -> bool {
    times::is_clock(cell) || numbers::value(cell).is_some_and(|value| value.times(1) == 0 && !value.is_zero())
}

/// Decides whether the first level of an order book is its best price.
fn settle_levels(meanings: &mut [Meaning]) {
    for at in 0..meanings.len() {
        if let Meaning::FirstLevel(field) = meanings[at] {
            let best = Meaning::Column(Column::Number(field));
            meanings[at] = if meanings.contains(&best) { Meaning::Other } else { best };
        }
    }
}

/// Takes the best column of instruments for the symbols, if these have no column. Returns its index.
fn settle_instrument(names: &[&[u8]], meanings: &mut [Meaning], first_value: FirstValue<'_>) -> Option<usize> {
    if meanings.contains(&Meaning::Column(Column::Symbol)) {
        return None;
    }
    let ranked = names.iter().enumerate().filter_map(|(at, name)| Some((instruments::rank(name)?, at)));
    let (_, at) = ranked.filter(|(_, at)| first_value(*at, |cell| !numbers::is_missing(cell)).is_some()).min()?;
    meanings[at] = Meaning::Column(Column::Symbol);
    Some(at)
}

/// Finds the columns of CTP in a table without another time.
fn settle_ctp(names: &[&[u8]], meanings: &mut [Meaning]) -> Option<CtpTimes> {
    if meanings.iter().any(|meaning| matches!(meaning, Meaning::Time(_) | Meaning::Column(Column::Date))) {
        return None;
    }
    let ctp = CtpTimes::find(names)?;
    ctp.action_day.into_iter().chain(ctp.milliseconds).for_each(|at| meanings[at] = Meaning::Other);
    meanings[ctp.date] = Meaning::Column(Column::Date);
    meanings[ctp.clock] = Meaning::Time(u8::MAX);
    Some(ctp)
}

/// Refuses tables whose prices are neither quotes nor trades.
fn refuse_other_tables(names: &[&[u8]], meanings: &[Meaning], first_value: FirstValue<'_>) -> Result<(), TableError> {
    if meanings.contains(&Meaning::Bar) {
        return Err(TableError::new(
            "the table has bars (open, high, low, close), not quotes; load them with tickwire import".to_owned(),
        ));
    }
    let is_order = |(at, meaning): &(usize, &Meaning)| {
        // databento marks its trades with the action T.
        let is_trade = normalized(names[*at]).as_slice() == b"action"
            && first_value(*at, |cell| !cell.is_empty()).is_none_or(|cell| cell == b"T");
        **meaning == Meaning::Order && !is_trade
    };
    match meanings.iter().enumerate().find(is_order) {
        Some((at, _)) => Err(order_book(names[at])),
        None => Ok(()),
    }
}

/// The error for a table of orders.
pub(super) fn order_book(column: &[u8]) -> TableError {
    TableError::new(format!(
        "the table has changes of an order book (column {:?}), not quotes; use a file with the best bid and ask, or with trades",
        excerpt(column)
    ))
}

/// The time zone in a name such as `Gmt time` or `timestamp (UTC)`.
fn zone_of(name: &[u8]) -> Option<i64> {
    let name = name.to_ascii_lowercase();
    let has = |word: &[u8]| name.windows(word.len()).any(|part| part == word);
    // CoinAPI writes all times in UTC.
    [&b"gmt"[..], b"utc", b"time_exchange", b"coinapi"].into_iter().any(has).then_some(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_understood_in_any_spelling() {
        for (names, column) in [
            ("bid BID Bid <BID> best_bid_price bidPrice bid_px_00 bids[0].price", Column::Number(Field::Bid)),
            ("ask askPrice offer OFR ask_px best_ask_price", Column::Number(Field::Ask)),
            (
                "BID_SIZE bidSize best_bid_qty bid_amount BidVolume bid_sz_00 bid_sx BIDSIZ",
                Column::Number(Field::BidSize),
            ),
            ("last Last_Price price", Column::Number(Field::Last)),
            ("ticker Symbol INSTRUMENT", Column::Symbol),
            ("timestamp time Gmt-time transaction_time", Column::Time),
            ("RIC #RIC", Column::Symbol),
            ("created_time Time[G] RateDateTime time_msc trade_time_ms", Column::Time),
            ("bid_price_1 BidPrice1 bid1 bid_price_0 RateBid", Column::Number(Field::Bid)),
            ("ask_volume_1 AskVolume1 ask_volume_0", Column::Number(Field::AskSize)),
            ("ts TS", Column::Ts),
        ] {
            for name in names.split(' ') {
                assert_eq!(super::column(name), Some(column), "{name}");
            }
        }
        for name in [
            "bidder",
            "asking",
            "mid",
            "close",
            "publisher_id",
            "bid_ct_00",
            "bids[1].price",
            "bid_px_01",
            "ask_price_2",
            "",
        ] {
            assert_eq!(super::column(name), None, "{name}");
        }
    }
}
