//! Reads a calendar file.

use std::{io::Read as _, path::Path};

use flate2::read::MultiGzDecoder;
use tickwire_auth::files::{read_file_of, unreadable};
use tickwire_calendar::{Calendar, CalendarError};
use tickwire_trust::decode_text;

use super::file::FENCE_HINT;

/// LEAN's calendar of more than 500 markets and symbols has 4 MB. A larger file is probably a mistake.
const CALENDAR_BYTES_MAX: u64 = 64 << 20;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Reads a file, which can be compressed with gzip. The error message and the warning are meant to follow the name of a setting.
pub(super) fn read_calendar(path: &Path, extended_hours: bool, warn: impl FnOnce(String)) -> Result<Calendar, String> {
    let text = read_text(path)?;
    let text = text.as_str();
    let calendar = Calendar::parse(text, extended_hours).map_err(|CalendarError { line, column, message }| {
        format!("{}:{line}:{column}: {message}{}", path.display(), hint(text, line))
    })?;
    if let Some(date) = ambiguous_date(text) {
        let cure = "write dates as 2026-12-25 if the day comes first";
        warn(format!("{} has dates such as {date}, which are read as month/day/year; {cure}", path.display()));
    }
    Ok(calendar)
}

fn read_text(path: &Path) -> Result<String, String> {
    const EXPECTED: &str = "a file with trading hours";
    let mut bytes = read_file_of(path, CALENDAR_BYTES_MAX, EXPECTED)?;
    if bytes.starts_with(&GZIP_MAGIC) {
        let compressed = std::mem::take(&mut bytes);
        let unpacked = MultiGzDecoder::new(&compressed[..]).take(CALENDAR_BYTES_MAX + 1).read_to_end(&mut bytes);
        if unpacked.map_err(|error| unreadable(path, &error))? as u64 > CALENDAR_BYTES_MAX {
            return Err(format!(
                "{} has more than {CALENDAR_BYTES_MAX} bytes when decompressed; name {EXPECTED}",
                path.display()
            ));
        }
    }
    decode_text(&bytes).map_err(|error| unreadable(path, &error))
}

/// Names a usual cause of an error in a line, counted from 1. Empty if there is none.
fn hint(text: &str, line: usize) -> &'static str {
    let Some(line) = text.lines().skip(line.saturating_sub(1)).map(str::trim).find(|line| !line.is_empty()) else {
        return if text.trim().is_empty() { "; the file is empty" } else { "" };
    };
    if line.starts_with("```") {
        FENCE_HINT
    } else if line.starts_with('#') || line.contains("//") || line.contains("/*") {
        "; remove the comment, because JSON has none"
    } else {
        ""
    }
}

/// A date such as `03/04/2026` in a valid calendar, unless another one such as `12/25/2026` shows that the month comes first.
fn ambiguous_date(text: &str) -> Option<&str> {
    let month_and_day = |string: &str| {
        let (month, rest) = string.trim().split_once('/')?;
        Some((month.parse::<u8>().ok()?, rest.split_once('/')?.0.parse::<u8>().ok()?))
    };
    let mut dates = text.split('"').filter_map(|string| Some((string, month_and_day(string)?)));
    if dates.clone().any(|(_, (_, day))| day > 12) {
        return None;
    }
    dates.find(|(_, (month, day))| month != day).map(|(date, _)| date)
}
