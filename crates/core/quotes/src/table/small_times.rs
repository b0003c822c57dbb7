//! Times that are written as numbers too small for a Unix time. They are milliseconds since midnight, unless the first rows make no sense that way.

use super::{RowTime, columns::Column};
use crate::{
    Decimal,
    timestamp::{SERIAL_DAYS, is_date_in_digits},
};

const MILLISECOND_NS: u64 = 1_000_000;
const SECOND_NS: u64 = 1_000 * MILLISECOND_NS;
const DAY_MS: u64 = 86_400_000;

/// The end of a day in the digits of hours, minutes and seconds.
const DIGITS_END: u64 = 240_000;

/// Smaller numbers can be the digits of a clock with milliseconds. As seconds since 1970, this is August 1977.
pub(super) const UNIX_TIMES_START: u128 = 240_000_000;

/// The largest usual step between two rows that count days or seconds.
const STEP_MAX: u128 = 60;

/// The meaning of a small number in a column of times.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum SmallTime {
    /// Since midnight.
    #[default]
    Milliseconds,
    /// Since midnight.
    Seconds,
    /// Since 1899-12-30, as spreadsheets count. A number below 1 is a time of day.
    Days,
    /// `93000` or `93000250` for half past nine.
    ClockDigits,
    /// `20240102`
    DateDigits,
}

impl SmallTime {
    /// The meaning with this name in `--columns`.
    pub(super) fn named(name: &str) -> Option<Self> {
        match name {
            "ms" => Some(Self::Milliseconds),
            "s" => Some(Self::Seconds),
            "days" => Some(Self::Days),
            "hhmmss" => Some(Self::ClockDigits),
            _ => None,
        }
    }

    /// The meaning of the first numbers in a column. `None` if the user has to name it.
    pub(super) fn of(column: Column, numbers: &[Decimal]) -> Option<Self> {
        let all = |holds: fn(u128) -> bool| !numbers.is_empty() && numbers.iter().all(|number| holds(number.times(1)));
        let has_fraction = numbers.iter().any(|number| !number.is_whole());
        let are_serial = all(|whole| SERIAL_DAYS.contains(&whole));
        let is_open = match column {
            Column::Time if !has_fraction && all(is_date) => return Some(Self::DateDigits),
            Column::Time | Column::Clock if has_fraction && all(|whole| whole == 0) => true,
            // Seconds since midnight from 01:00 on.
            Column::Time if has_fraction && all(|whole| (3_600..86_400).contains(&whole)) => {
                median_step(numbers) <= STEP_MAX
            }
            // No market is silent for the first half minute of a day and then sends a burst.
            Column::Time if all(|whole| (SERIAL_DAYS.start..DIGITS_END.into()).contains(&whole)) => {
                (has_fraction || numbers.len() > 1) && median_step(numbers) <= STEP_MAX
            }
            Column::Time => all(|whole| (DAY_MS.into()..UNIX_TIMES_START).contains(&whole)),
            // Whole numbers are logical clocks here.
            Column::Ts => has_fraction && are_serial,
            Column::Date => are_serial,
            _ => false,
        };
        (!is_open).then_some(Self::Milliseconds)
    }

    /// The time that a number means, without a time zone. `None` if the number is not in the range of this meaning.
    pub(super) fn time(self, number: Decimal) -> Option<RowTime> {
        match self {
            Self::Milliseconds => of_day(number.times(MILLISECOND_NS)),
            Self::Seconds => of_day(number.times(SECOND_NS)),
            Self::Days => serial(number),
            Self::ClockDigits => clock_digits(number),
            Self::DateDigits => None,
        }
    }
}

fn is_date(whole: u128) -> bool {
    u64::try_from(whole).is_ok_and(|whole| is_date_in_digits(whole.saturating_mul(1_000_000)))
}

/// The usual distance of two rows with different times, rounded down.
fn median_step(numbers: &[Decimal]) -> u128 {
    let steps = numbers.windows(2).filter(|pair| pair[0] != pair[1]);
    let mut steps: Vec<_> = steps.map(|pair| pair[0].distance(pair[1]).times(1)).collect();
    steps.sort_unstable();
    steps.get(steps.len() / 2).copied().unwrap_or_default()
}

fn of_day(nanoseconds: u128) -> Option<RowTime> {
    let is_in_day = nanoseconds < u128::from(DAY_MS * MILLISECOND_NS);
    i64::try_from(nanoseconds).ok().filter(|_| is_in_day).map(RowTime::OfDay)
}

fn serial(days: Decimal) -> Option<RowTime> {
    // Spreadsheets keep milliseconds, and their fraction of a day is only close to them.
    let milliseconds = days.times(2 * DAY_MS).div_ceil(2);
    if days.times(1) == 0 {
        return of_day(milliseconds * u128::from(MILLISECOND_NS));
    }
    let since_1970 = milliseconds.checked_sub(SERIAL_DAYS.start * u128::from(DAY_MS))?;
    i64::try_from(since_1970 * u128::from(MILLISECOND_NS)).ok().map(RowTime::Local)
}

fn clock_digits(number: Decimal) -> Option<RowTime> {
    let has_milliseconds = number.times(1) >= DIGITS_END.into();
    let digits = number.times(if has_milliseconds { MILLISECOND_NS } else { SECOND_NS });
    let fraction = digits % u128::from(SECOND_NS);
    let digits = digits / u128::from(SECOND_NS);
    let minute = Some(digits / 100 % 100).filter(|minute| *minute < 60)?;
    let second = Some(digits % 100).filter(|second| *second < 60)?;
    of_day((digits / 10_000 * 3_600 + minute * 60 + second) * u128::from(SECOND_NS) + fraction)
}
