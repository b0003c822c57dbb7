//! Finds dates and times in the name of a file.

use crate::timestamp::days_from_civil;

/// Replaces every date in a name by a separator. Returns the rest and the first date with its time.
pub(super) fn without_dates(name: &str) -> (String, Option<Stamp>) {
    let lower = name.to_ascii_lowercase();
    let mut rest = String::with_capacity(name.len());
    let mut start = None;
    let mut at = 0;

    while let Some(character) = name[at..].chars().next() {
        let is_run_start = character.is_ascii_digit() && !rest.ends_with(|before: char| before.is_ascii_digit());
        let stamp = if is_run_start { Stamp::at(&lower, at) } else { None };
        match stamp {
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
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Stamp {
    /// Days since the Unix epoch.
    pub(super) day: i64,
    pub(super) second: i64,
    /// Whether the day could be another one: day and month may be swapped, and a Unix time may be that of a download.
    pub(super) is_vague: bool,
    length: usize,
}

impl Stamp {
    /// Whether it is a whole date, and not only a month or a year.
    pub(super) const fn is_day(&self) -> bool {
        self.length >= "20240102".len()
    }

    /// The date in a name such as `EQ150124`, as the BSE writes it.
    pub(super) fn of_bse(stem: &str) -> Option<Self> {
        let stem = stem.to_ascii_lowercase();
        let digits = stem.strip_prefix("eq_isincode_").or_else(|| stem.strip_prefix("eq"))?.trim_end_matches("_csv");
        if digits.len() != 6 || digits_of(digits) != digits {
            return None;
        }

        let day = date(&format!("20{}", &digits[4..]), &digits[2..4], &digits[..2])?;
        Some(Self { day, length: "20240115".len(), ..Self::default() })
    }

    /// Finds a date that begins here.
    fn at(name: &str, at: usize) -> Option<Self> {
        let text = &name[at..];
        let digits = digits_of(text);
        let before = name[..at].chars().next_back();
        let is_word = before.is_none_or(|before| !before.is_ascii_alphanumeric()) || is_histdata(&name[..at]);
        let followed = text[digits.len()..].chars().next();
        let is_word = is_word && followed.is_none_or(|next| !next.is_ascii_alphanumeric() || next == 't');
        let stamp = |day, second, length| Some(Self { day, second, is_vague: false, length });
        let vague = |day, second, length| Some(Self { day, second, is_vague: true, length });

        match digits.len() {
            8 => {
                let day = date_of_digits(digits)?;
                let (second, length) = time_after(&text[8..]);
                stamp(day, second, 8 + length)
            }
            12 | 14 => vague(date_of_digits(&digits[..8])?, time_of_digits(&digits[8..])?, digits.len()),
            // Seconds and milliseconds since the Unix epoch, as recording programs put them into names.
            10 | 13 if is_word && digits.starts_with('1') => {
                let seconds: i64 = digits[..10].parse().ok()?;
                vague(seconds.div_euclid(86_400), seconds.rem_euclid(86_400), digits.len())
            }
            6 if at == 0 && has_exchange(&text[6..]) => None,
            6 if is_word => stamp(date(&digits[..4], &digits[4..], "01")?, 0, 6),
            4 if is_word => {
                let separated = year_first(text).or_else(|| Some((date(digits, "01", "01")?, 4)));
                // A year alone is a date only after the name of an instrument.
                let (day, length) = separated.filter(|(_, length)| *length > 4 || at > 0)?;
                let (second, time) = if length == 10 { time_after(&text[10..]) } else { (0, 0) };
                stamp(day, second, length + time)
            }
            2 if is_word => year_last(text).and_then(|day| vague(day, 0, 10)),
            _ => None,
        }
    }
}

/// Whether a name begins with a date such as `20131007`.
pub(super) fn begins_with_date(name: &str) -> bool {
    digits_of(name).len() == 8 && date_of_digits(name).is_some()
}

/// Whether the suffix of an exchange follows, which makes `200012.SZ` a share and not a month.
fn has_exchange(text: &str) -> bool {
    let suffix = text.strip_prefix('.').and_then(|rest| rest.split(|sign: char| !sign.is_ascii_alphabetic()).next());
    suffix.is_some_and(|suffix| suffix.len() == 2 && suffix != "gz")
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
    let year = parts.next()?;
    let month = digits_of(parts.next()?);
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
    let first = parts.next()?;
    let second = parts.next()?;
    let year = digits_of(parts.next()?);

    let is_date = first.len() == 2 && second.len() == 2 && year.len() == 4;
    if is_date { date(year, second, first).or_else(|| date(year, first, second)) } else { None }
}

fn date_of_digits(digits: &str) -> Option<i64> {
    date(digits.get(..4)?, digits.get(4..6)?, digits.get(6..8)?)
}

fn date(year: &str, month: &str, day: &str) -> Option<i64> {
    let number = |text: &str| text.parse::<i64>().ok();
    let year = number(year)?;
    let month = number(month)?;
    let day = number(day)?;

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
        if goes_on { None } else { Some((time_of_digits(digits)?, digits.len())) }
    };
    separated().or_else(together).map_or((0, 0), |(second, length)| (second, length + 1))
}

/// `13`, `1300` or `130000` as seconds.
fn time_of_digits(digits: &str) -> Option<i64> {
    let part = |at: usize| digits.get(at..at + 2).map_or(Some(0), |part| part.parse::<i64>().ok());
    let hour = part(0)?;
    let minute = part(2)?;
    let second = part(4)?;

    let is_time = matches!(digits.len(), 2 | 4 | 6) && hour < 24 && minute < 60 && second < 60;
    is_time.then_some(hour * 3_600 + minute * 60 + second)
}
