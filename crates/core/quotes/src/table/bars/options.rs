//! The user's statements about a table of bars.

use std::str::FromStr;

use super::{
    BarTableError,
    names::Role,
    starts::{self, BarZone},
};
use crate::{
    Interval,
    rejection::excerpt,
    table::{Columns, numbers::Decimals},
};

/// How to read a table. `None` leaves the decision to the table.
#[derive(Debug, Clone, Default)]
pub struct BarOptions {
    /// The interval of the bars.
    pub interval: Option<Interval>,
    /// Names of columns, and settings.
    pub columns: BarColumns,
    /// The meaning of the times.
    pub times: Option<BarTimes>,
}

/// The moment of a bar that its time names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BarTimes {
    /// The minute from 09:30 has the time 09:30.
    Start,
    /// The minute from 09:30 has the time 09:31.
    End,
}

/// The option `--columns` for bars, such as `date,open,high,low,close,-,volume,date=dmy`. It has the settings of [`Columns`].
#[derive(Debug, Clone, Default)]
pub struct BarColumns {
    /// Empty if there are only settings.
    pub(super) names: Vec<String>,
    pub(super) settings: Columns,
    pub(super) zone: Option<BarZone>,
    /// The day of a table without dates.
    pub(super) day: Option<i64>,
}

impl FromStr for BarColumns {
    type Err = BarTableError;

    fn from_str(text: &str) -> Result<Self, BarTableError> {
        let mut columns = Self::default();
        let mut settings = Vec::new();
        let mut decimals = None;
        for item in text.split(',').map(str::trim) {
            match item.split_once('=').map(|(name, value)| (name.trim(), value.trim())) {
                Some(("zone", _)) if columns.zone.is_some() => {
                    return Err("--columns: zone= occurs twice".to_owned().into());
                }
                Some(("zone", zone)) => columns.zone = Some(zone.parse()?),
                Some(("date", date)) if date.starts_with(char::is_numeric) => {
                    columns.day = Some(starts::limit(date.as_bytes(), BarTimes::Start, Interval::Day, None)?);
                }
                Some(("decimal", "point")) => decimals = Some(Decimals::Point),
                Some(_) => settings.push(item),
                None if item == "-" || Role::of(item.as_bytes()).is_some() => columns.names.push(item.to_owned()),
                None => {
                    return Err(BarTableError::from(format!(
                        "--columns: {:?} is not a column of bars; the columns are date, time, symbol, open, high, low, close, volume, \
                         turnover, trades, and - for a column to skip",
                        excerpt(item.as_bytes())
                    )));
                }
            }
        }
        if !settings.is_empty() {
            columns.settings = Columns::from_str(&settings.join(",")).map_err(|error| error.to_string())?;
        }
        columns.settings.decimals = columns.settings.decimals.or(decimals);
        Ok(columns)
    }
}

impl BarColumns {
    /// Reads the limit of a range of bars. A date or a time without a zone is in the zone of these settings, or else in UTC.
    /// A range that ends with a date includes that day.
    ///
    /// # Errors
    /// If the text is not a time, or not a date for days.
    pub fn limit(&self, text: &str, side: BarTimes, interval: Interval) -> Result<i64, BarTableError> {
        Ok(starts::limit(text.as_bytes(), side, interval, self.zone.clone())?)
    }
}
