//! The meaning of columns, and the option that names them.

use std::str::FromStr;

use jiff::tz::TimeZone;

use super::{
    TableError,
    detect::Source,
    header,
    numbers::Decimals,
    small_times::SmallTime,
    times::DateOrder,
    trades::{self, TradeColumn, TradeLayout, TradeRows},
    volume::VolumeKind,
    zone,
};
use crate::Field;

/// The content of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Column {
    /// The column is not read.
    Skipped,
    Symbol,
    /// An id of the instrument, which must be the same in all rows.
    SoleInstrument,
    Number(Field),
    /// A time in any spelling. Small numbers are milliseconds since midnight.
    Time,
    /// The publisher's time as in all other formats, where small numbers are logical clocks.
    Ts,
    /// The day of a time whose clock is in another column.
    Date,
    /// The time of day. The day is in another column.
    Clock,
    Id,
    Publisher,
    Pseq,
    Trade(TradeColumn),
}

impl Column {
    /// Whether the column has a time or a part of one.
    pub(super) const fn is_time(self) -> bool {
        matches!(self, Self::Time | Self::Ts | Self::Date | Self::Clock)
    }

    /// Whether a row without this last cell is probably cut off.
    pub(super) const fn is_essential(self) -> bool {
        match self {
            Self::Symbol | Self::Time | Self::Ts | Self::Date | Self::Clock => true,
            Self::Number(field) => field.is_price(),
            Self::Skipped | Self::SoleInstrument | Self::Id | Self::Publisher | Self::Pseq | Self::Trade(_) => false,
        }
    }
}

/// The names of the columns for a table that does not name them, such as `time,bid,ask`.
///
/// `-` stands for a column to skip. Settings can follow or stand alone: `decimal=comma`, `date=dmy` or `date=mdy`, `zone=+02:00`,
/// `zone=America/New_York`, `volume=total` or `volume=size` for a volume that is a running total or is not,
/// `scale=10000` for prices that were multiplied by 10000, and `time=days`, `time=s`, `time=ms` or `time=hhmmss` for times that are small numbers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Columns {
    /// Empty if there are only settings.
    pub(super) columns: Vec<Column>,
    pub(super) trades: Option<TradeRows>,
    pub(super) decimals: Option<Decimals>,
    pub(super) dates: Option<DateOrder>,
    /// The time zone in minutes from UTC.
    pub(super) zone: Option<i64>,
    /// A zone with a name, instead of `zone`.
    pub(super) named_zone: Option<TimeZone>,
    pub(super) volume: Option<VolumeKind>,
    /// The number of decimal places by which prices are too large.
    pub(super) shift: Option<u8>,
    pub(super) small_times: Option<SmallTime>,
}

/// The names that an error lists.
const NAMES: &str = "time, date, symbol, bid, ask, bid_size, ask_size, last, last_size, ts, id, publisher, pseq, for trades price, size, trade, side, \
                     is_buyer_maker, effect, action, auction, and - for a column to skip";

impl FromStr for Columns {
    type Err = TableError;

    fn from_str(text: &str) -> Result<Self, TableError> {
        let mut columns = Self::default();
        let mut names = Vec::new();
        for item in text.split(',').map(str::trim) {
            match item.split_once('=') {
                Some((name, value)) => columns.set(name.trim(), value.trim())?,
                None => {
                    let of_trades = || trades::is_known(item.as_bytes()).then_some(Column::Skipped);
                    let column = header::column(item).or_else(of_trades).ok_or_else(|| {
                        TableError::new(format!("--columns: {item:?} is not a column; the columns are {NAMES}"))
                    })?;
                    if column != Column::Skipped && columns.columns.contains(&column) {
                        return Err(TableError::new(format!("--columns: {item:?} occurs twice")));
                    }
                    columns.columns.push(column);
                    names.push(item.as_bytes());
                }
            }
        }
        columns.find_trades(&names)?;
        let has_price =
            columns.columns.iter().any(|column| matches!(column, Column::Number(field) if field.is_price()));
        if columns.columns.is_empty() || has_price {
            return Ok(columns);
        }
        Err(TableError::new("--columns: names no price; add bid, ask or last".to_owned()))
    }
}

impl Columns {
    fn find_trades(&mut self, names: &[&[u8]]) -> Result<(), TableError> {
        if let Some(layout) = TradeLayout::find(names, &self.columns, Source::File) {
            layout.apply(&mut self.columns);
            self.trades = Some(layout.rows);
        }
        let is_unread = |(name, column): &(&&[u8], &Column)| **column == Column::Skipped && trades::is_known(name);
        let Some((name, _)) = names.iter().zip(&self.columns).find(is_unread) else { return Ok(()) };
        Err(TableError::new(format!(
            "--columns: {:?} is a column of trades, and is not read with these columns; name price and size, or last and trade",
            String::from_utf8_lossy(name)
        )))
    }

    fn set_zone(&mut self, name: &str) -> Result<(), TableError> {
        self.zone = zone_minutes(name);
        self.named_zone = zone::named(name);
        if self.zone.is_some() || self.named_zone.is_some() {
            return Ok(());
        }
        Err(TableError::new(format!(
            "--columns: zone={name} is not a time zone; write a name such as America/New_York, an offset such as +02:00, or UTC"
        )))
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), TableError> {
        let known = match (name, value) {
            ("decimal", "comma") => self.decimals.replace(Decimals::Comma).is_none(),
            ("date", "dmy") => self.dates.replace(DateOrder::DayFirst).is_none(),
            ("date", "mdy") => self.dates.replace(DateOrder::MonthFirst).is_none(),
            ("zone", zone) if self.zone.is_none() && self.named_zone.is_none() => return self.set_zone(zone),
            ("volume", "size") => self.volume.replace(VolumeKind::Size).is_none(),
            ("volume", "total") => self.volume.replace(VolumeKind::Total).is_none(),
            ("scale", scale) => power_of_ten(scale).is_some_and(|shift| self.shift.replace(shift).is_none()),
            ("time", unit) => SmallTime::named(unit).is_some_and(|unit| self.small_times.replace(unit).is_none()),
            _ => false,
        };
        if known {
            return Ok(());
        }
        Err(TableError::new(format!(
            "--columns: {name}={value} is not a setting, or occurs twice; the settings are decimal=comma, date=dmy, date=mdy, \
             zone=+02:00, zone=America/New_York, scale=10000, time=days, time=s, time=ms, time=hhmmss, volume=total, volume=size"
        )))
    }
}

/// Parses `Z`, `+02:00`, `+0200` or `+02`.
pub(super) fn zone_minutes(zone: &str) -> Option<i64> {
    if matches!(zone, "Z" | "z" | "UTC" | "GMT") {
        return Some(0);
    }
    let (sign, digits) = zone.strip_prefix('-').map_or_else(|| (1, zone.strip_prefix('+')), |rest| (-1, Some(rest)));
    let digits = digits?.replace(':', "");
    let number: i64 = digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())??;
    let minutes = match digits.len() {
        1 | 2 => number * 60,
        3 | 4 => number / 100 * 60 + number % 100,
        _ => return None,
    };
    (minutes < 24 * 60).then_some(sign * minutes)
}

fn power_of_ten(scale: &str) -> Option<u8> {
    let zeros = scale.strip_prefix('1')?;
    let shift = u8::try_from(zeros.len()).ok()?;
    (zeros.bytes().all(|byte| byte == b'0') && shift <= 12).then_some(shift)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_and_settings_are_named_in_one_option() {
        let columns: Columns = "time, Bid Size,-,ask,decimal=comma,date=dmy,zone=-05:00,scale=10000".parse().unwrap();
        assert_eq!(
            columns.columns,
            [Column::Time, Column::Number(Field::BidSize), Column::Skipped, Column::Number(Field::Ask)]
        );
        assert_eq!(columns.decimals, Some(Decimals::Comma));
        assert_eq!((columns.dates, columns.zone, columns.shift), (Some(DateOrder::DayFirst), Some(-300), Some(4)));
        assert!("date=mdy".parse::<Columns>().unwrap().columns.is_empty());
        for (text, problem) in [
            ("time,bod,ask", "\"bod\" is not a column"),
            ("bid,ask,bid", "\"bid\" occurs twice"),
            ("time,-", "names no price"),
            ("bid,date=ymd", "date=ymd is not a setting"),
            ("bid,scale=20", "scale=20"),
            ("bid,zone=CET", "zone=CET"),
        ] {
            let error = text.parse::<Columns>().unwrap_err().to_string();
            assert!(error.contains(problem), "{error}");
        }
    }
}
