//! Facts that QuantConnect Lean keeps in the names of folders, such as `equity/usa/minute/ibm`, instead of in its tables.

use super::{
    BarFile,
    layout::{Vendor, begins_like},
    spacing,
    starts::BarZone,
};
use crate::{Decimal, parse_whole, table::scale::FixedPoint};

/// The layout of Lean that has this first cell.
pub(super) fn vendor(time: &[u8], file: BarFile<'_>) -> Option<Vendor> {
    if has_time(time) {
        return Some(Vendor::Lean);
    }
    let is_clock = parse_whole(time).is_some_and(|millis| millis < 86_400_000 && millis.is_multiple_of(1_000));
    (is_clock && file.name(Vendor::LeanDay).certain_day().is_some()).then_some(Vendor::LeanDay)
}

/// Whether a cell has a time as Lean writes it for days and hours.
pub(super) fn has_time(cell: &[u8]) -> bool {
    cell.len() == 14 && begins_like(cell, "00000000 00:00")
}

/// The seconds of a bar according to a folder such as `minute`.
pub(super) fn resolution(file: BarFile<'_>, vendor: Vendor) -> Option<i64> {
    let folder = folders(file).nth(usize::from(vendor == Vendor::LeanDay))?;
    if vendor.is_lean() && folder.len() > 3 { spacing::named(folder) } else { None }
}

/// The names of the folders, from the innermost.
fn folders(file: BarFile<'_>) -> impl Iterator<Item = &str> {
    file.path.into_iter().flat_map(|path| path.iter().rev().skip(1)).filter_map(|folder| folder.to_str())
}

/// The kind of security and the market.
fn market(file: BarFile<'_>) -> Option<(&str, &str)> {
    let resolution = folders(file).take(2).position(|name| ["daily", "hour", "minute", "second"].contains(&name))?;
    Some((folders(file).nth(resolution + 2)?, folders(file).nth(resolution + 1)?))
}

pub(super) fn zone(file: BarFile<'_>) -> Option<BarZone> {
    let name = match market(file)? {
        ("equity" | "option", "usa") => "America/New_York",
        ("equity", "india") => "Asia/Kolkata",
        ("crypto" | "cryptofuture", _) | ("forex" | "cfd", "oanda") => "UTC",
        ("forex", "fxcm") => "-05:00",
        _ => return None,
    };
    name.parse().ok()
}

/// The number of decimal places by which the prices are too large. Lean scales only shares and options.
pub(super) fn shift(prices: &[Decimal], vendor: Vendor, file: BarFile<'_>) -> Result<u8, String> {
    let kind = market(file).map(|(kind, _)| kind);
    let is_plain = matches!(kind, Some("crypto" | "cryptofuture" | "forex" | "cfd" | "future" | "index"));
    if is_plain || prices.is_empty() {
        return Ok(0);
    }
    let shift = FixedPoint::LEAN.shift_of(prices).map_err(|error| error.to_string())?;
    let cents = prices.iter().filter(|price| price.times(1).is_multiple_of(100)).count();
    // Days and hours of coins and futures have `_trade` in their names, and those of shares do not.
    let name = file.path.and_then(|path| path.file_name()?.to_str()).unwrap_or_default();
    let may_be_share = vendor == Vendor::LeanDay || (vendor == Vendor::Lean && !name.contains("_trade"));
    if shift == 0 || matches!(kind, Some("equity" | "option")) || (may_be_share && 2 * cents > prices.len()) {
        return Ok(shift);
    }
    Err(format!(
        "the price {} can be plain, or in 1/10000 as Lean writes stock prices; add scale=10000 or scale=1 to --columns",
        prices[0]
    ))
}
