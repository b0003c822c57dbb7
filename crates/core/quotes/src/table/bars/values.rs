//! Reads the prices and sums of a row, and repairs the conventions of vendors.

use super::{
    BarColumns, BarFile, TableBar,
    layout::{Group, Layout, Row, Vendor},
    lean,
    names::{PRICES, Role},
};
use crate::{
    Amount, Decimal, DecimalError, Field,
    rejection::excerpt,
    signed::{HOW_TO_ALLOW, PriceRange},
    table::{
        cells::Delimiter,
        numbers::{self, Decimals, Notation},
        scale::FixedPoint,
        verdicts::Verdict,
    },
};

/// An open or a close that is this many times beyond low or high is no settlement, but a slipped digit or column.
const OUTSIDE_FACTOR_MAX: f64 = 5.0;

/// Fewer rows can all have a settlement outside of their range.
const MIXED_UP_ROWS_MIN: usize = 10;

const BELOW_LOW: &str = "is below low";

const WIDENED: Verdict = Verdict::Repaired("by widening low and high to include the open and the close");
const NO_OPEN: Verdict = Verdict::Repaired("by taking the missing open from the close");
const NO_RANGE: Verdict = Verdict::Repaired("by taking the missing low or high from the other prices");
const NO_CLOSE: Verdict = Verdict::Repaired("by taking the missing close from the settlement price");
const NO_SUM: Verdict = Verdict::Repaired("by reading -1 as an unknown volume or count");
const SHORT: Verdict = Verdict::Repaired("by reading the missing last cell as empty");

/// Open, high, low and close, and the verdict on them.
type Prices = ([Decimal; 4], Verdict);

/// The notation of the numbers in a table.
#[derive(Debug, Clone, Copy)]
pub(super) struct Values {
    /// `None` if the first rows do not show it.
    decimals: Option<Decimals>,
    shift: u8,
    is_shift_given: bool,
    has_rounded_volume: bool,
    range: PriceRange,
}

impl Values {
    pub(super) fn find(
        layout: &Layout,
        sample: &[Row<'_>],
        file: BarFile<'_>,
        options: &BarColumns,
    ) -> Result<Self, String> {
        let cells = |is_wanted: fn(Role) -> bool| {
            let columns = layout.groups.iter().flat_map(|group| &group.columns);
            let wanted = columns.filter(move |(role, _)| is_wanted(*role));
            wanted.flat_map(|(_, column)| sample.iter().map(|row| row.cell(*column)))
        };
        let volumes = || cells(|role| role == Role::Volume);
        let shown = || cells(Role::is_price).chain(volumes()).find_map(decimals_of);
        let likely = || cells(Role::is_price).any(|cell| cell.contains(&b'.')).then_some(Decimals::Point);
        // Spreadsheets with decimal commas write semicolons, and points between thousands.
        if layout.delimiter == Delimiter::Byte(b';')
            && options.settings.decimals.or_else(shown).is_none()
            && let Some(cell) = cells(Role::is_price).find(|cell| cell.contains(&b'.'))
        {
            return Err(format!(
                "{:?} can have a decimal point or a thousands separator; add --columns decimal=point or decimal=comma",
                excerpt(cell)
            ));
        }
        let mut values = Self {
            decimals: options.settings.decimals.or_else(shown).or_else(likely),
            shift: 0,
            is_shift_given: options.settings.shift.is_some(),
            has_rounded_volume: volumes().any(|cell| split_unit(cell).1 > 1),
            range: PriceRange::Positive,
        };
        let signed = values.in_range(PriceRange::Signed);
        let prices = || cells(Role::is_price).filter_map(|cell| signed.price("", cell).ok()?).collect::<Vec<_>>();
        let is_lean = layout.vendor.is_lean() || sample.first().is_some_and(|row| lean::has_time(row.cell(0)));
        values.shift = match (options.settings.shift, layout.vendor) {
            (Some(shift), _) => shift,
            (None, Vendor::Databento) => {
                FixedPoint::DATABENTO.shift_of(&prices()).map_err(|error| error.to_string())?
            }
            (None, vendor) if is_lean => lean::shift(&prices(), vendor, file)?,
            _ => 0,
        };
        values.check_order(&layout.groups[0], sample)?;
        Ok(values)
    }

    /// The notation for a symbol with these prices.
    pub(super) fn in_range(self, range: PriceRange) -> Self {
        Self { range, ..self }
    }

    /// Settlements lie outside of the range on some days. If nearly all prices do, the columns are mixed up.
    fn check_order(&self, group: &Group, sample: &[Row<'_>]) -> Result<(), String> {
        let moving = sample.iter().filter(|row| group.cell(Role::Price(1), row) != group.cell(Role::Price(2), row));
        let is_outside = |row| match self.bar(group, row) {
            Ok(bar) => bar.map(|(_, verdict)| verdict == WIDENED),
            Err(message) => message.contains(BELOW_LOW).then_some(true),
        };
        let rows: Vec<_> = moving.filter_map(is_outside).collect();
        let outside = rows.iter().filter(|is_outside| **is_outside).count();
        if outside >= MIXED_UP_ROWS_MIN && 5 * outside > 4 * rows.len() {
            return Err("the open or the close of nearly every row is outside of low and high; check whether only some columns are adjusted, \
                        or set their order with --columns".to_owned());
        }
        Ok(())
    }

    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        let scaled = self.guessed_scale().map(|scale| {
            format!(
                "the prices are read in units of 1/{scale}, as this layout has them; --columns scale=1 turns this off"
            )
        });
        let rounded = self.has_rounded_volume.then(|| "the vendor has rounded the volumes, such as 1.25M".to_owned());
        scaled.into_iter().chain(rounded)
    }

    fn guessed_scale(&self) -> Option<u64> {
        (self.shift > 0 && !self.is_shift_given).then(|| 10_u64.pow(self.shift.into()))
    }

    /// The bar of a row, without its start. `None` if the row has no prices.
    pub(super) fn bar(&self, group: &Group, row: &Row<'_>) -> Result<Option<(TableBar, Verdict)>, String> {
        let has_quotes = group.has_quotes();
        let prices = if has_quotes {
            let sides = self.prices(Role::Bid, group, row)?.zip(self.prices(Role::Ask, group, row)?);
            sides.map(|((bids, of_bids), (asks, of_asks))| {
                (std::array::from_fn(|price| bids[price].midpoint(asks[price])), of_bids.max(of_asks))
            })
        } else if group.has_one_price() {
            self.one_price(group, row)?
        } else {
            self.prices(Role::Price, group, row)?
        };
        let Some(([open, high, low, close], mut verdict)) = prices else {
            let is_zero = |role| Some(self.sum("", group.cell(role, row)?).ok()??.is_zero());
            let has_traded = is_zero(Role::Price(3)) == Some(true) && is_zero(Role::Volume) == Some(false);
            let refusal = || format!("all prices are 0, but the row has a volume; {HOW_TO_ALLOW}");
            return if has_traded { Err(refusal()) } else { Ok(None) };
        };
        if row.lacks_last_cell && std::mem::replace(&mut verdict, SHORT) != Verdict::Taken {
            return Err("the row lacks a cell, and its prices do not fit their columns".to_owned());
        }
        let mut sum = |role, name| match group.cell(role, row).filter(|_| !has_quotes).unwrap_or_default() {
            [b'-', digits @ ..] if numbers::value(digits) == Decimal::from_parts(1, 0) => {
                verdict = verdict.max(NO_SUM);
                Ok(None)
            }
            cell => self.sum(name, cell),
        };
        // MetaTrader writes 0 if the broker reports no volume.
        let is_known = |volume: &Decimal| !volume.is_zero() || group.column(Role::TickVolume).is_none();
        let volume = sum(Role::Volume, "volume")?.filter(is_known).map(Amount::from);
        let turnover = if low.is_positive() { sum(Role::Turnover, "turnover")?.map(Amount::from) } else { None };
        let whole = |trades: Decimal| {
            let count = u64::try_from(trades.times(1)).ok().filter(|_| trades.is_whole());
            count.ok_or_else(|| format!("the number of trades {trades} is not a whole number"))
        };
        let trades = sum(Role::Trades, "trades")?.map(whole).transpose()?;
        Ok(Some((TableBar { line: row.line, start: 0, open, high, low, close, volume, turnover, trades }, verdict)))
    }

    fn one_price(&self, group: &Group, row: &Row<'_>) -> Result<Option<Prices>, String> {
        let price = |role, name| match group.cell(role, row).unwrap_or_default() {
            // FRED writes a point on holidays.
            b"." => Ok(None),
            cell => self.price(name, cell).map(|price| price.filter(|price| price.is_price())),
        };

        match price(Role::Price(3), "close")? {
            Some(close) => Ok(Some(([close; 4], Verdict::Taken))),
            None => Ok(price(Role::Settlement, "settlement")?.map(|settlement| ([settlement; 4], NO_CLOSE))),
        }
    }

    fn prices(&self, role: fn(usize) -> Role, group: &Group, row: &Row<'_>) -> Result<Option<Prices>, String> {
        let mut found = [None; 4];
        for (index, price) in found.iter_mut().enumerate() {
            *price = self.price(PRICES[index], group.cell(role(index), row).unwrap_or_default())?;
        }
        let known = found.map(|price| price.filter(|price| price.is_price()));
        let missing = |index: usize| match found[index] {
            Some(_) => format!("{} is 0; {HOW_TO_ALLOW}", PRICES[index]),
            None => format!("{} is missing", PRICES[index]),
        };
        let (prices, verdict) = match known {
            [None, None, None, None] => return Ok(None),
            // On a thin day, Yahoo has the settlement of a future in three cells, and its only trade in the fourth.
            [Some(open), Some(high), Some(low), Some(close)]
                if high < low && open == close && [high, low].contains(&close) =>
            {
                ([open, low, high, close], WIDENED)
            }
            [Some(open), Some(high), Some(low), Some(close)] => ([open, high, low, close], Verdict::Taken),
            [None, Some(high), Some(low), Some(close)] => ([close, high, low, close], NO_OPEN),
            [open, None, None, Some(close)] => ([open.unwrap_or(close), close, close, close], NO_RANGE),
            [open, Some(high), Some(low), None] => {
                let close = self.settlement(group, row)?.ok_or_else(|| missing(3))?;
                ([open.unwrap_or(close), high, low, close], NO_CLOSE)
            }
            [Some(open), None, None, None] => {
                let close = self.settlement(group, row)?.ok_or_else(|| missing(1))?;
                ([open, close, close, close], NO_CLOSE)
            }
            [Some(open), Some(only), None, Some(close)] | [Some(open), None, Some(only), Some(close)]
                if !found.contains(&None) =>
            {
                ([open, only, only, close], NO_RANGE)
            }
            [_, None, ..] => return Err(missing(1)),
            [_, _, None, _] => return Err(missing(2)),
        };
        let wide = widened(prices, self.range)?;
        Ok(Some((wide, if verdict == Verdict::Taken && wide != prices { WIDENED } else { verdict })))
    }

    fn settlement(&self, group: &Group, row: &Row<'_>) -> Result<Option<Decimal>, String> {
        let price = self.price("settlement", group.cell(Role::Settlement, row).unwrap_or_default())?;
        Ok(price.filter(|price| price.is_price()))
    }

    fn price(&self, name: &str, cell: &[u8]) -> Result<Option<Decimal>, String> {
        if let Some(scale) = self.guessed_scale()
            && let Some(plain) =
                self.number(name, Field::LastSize, numbers::unsigned(cell))?.filter(|plain| !plain.is_whole())
        {
            return Err(format!(
                "{name} {plain} has a fraction, but the first rows count in 1/{scale}; set scale= in --columns"
            ));
        }

        let digits = numbers::without_minus(cell);
        let Some(magnitude) = self.number(name, Field::Last, digits.unwrap_or(cell))? else { return Ok(None) };
        let price = self.range.admit(if digits.is_some() { magnitude.negated() } else { magnitude });
        price.map(Some).map_err(|problem| format!("{name} {:?} {}", excerpt(cell), PriceRange::explain(problem)))
    }

    fn sum(&self, name: &str, cell: &[u8]) -> Result<Option<Decimal>, String> {
        let (digits, unit) = split_unit(cell);
        match self.number(name, Field::LastSize, digits)? {
            Some(number) if unit > 1 => {
                let product = Decimal::from_parts(number.times(unit), 0);
                product.map(Some).ok_or_else(|| format!("{name} {:?} is too large", excerpt(cell)))
            }
            number => Ok(number),
        }
    }

    /// Only prices are scaled, so `field` says whether the number is one.
    fn number(&self, name: &str, field: Field, cell: &[u8]) -> Result<Option<Decimal>, String> {
        if cell.is_empty() {
            return Ok(None);
        }
        let notation =
            Notation { decimals: self.decimals.unwrap_or_default(), shift: self.shift, ..Notation::default() };
        let without_separator = || {
            let separator = if self.decimals? == Decimals::Point { b',' } else { b'.' };
            let at = cell.len().checked_sub(4).filter(|at| cell[*at] == separator && cell[0] != b'0')?;
            notation.parse(field, &[&cell[..at], &cell[at + 1..]].concat()).ok().filter(|_| decimals_of(cell).is_none())
        };
        notation
            .parse(field, cell)
            .ok()
            .or_else(without_separator)
            .or_else(|| notation.parse(field, &without_lakhs(cell)?).ok())
            .ok_or_else(|| {
                let reason = match Decimal::parse(cell) {
                _ if numbers::is_ambiguous(cell) => {
                    "can have a decimal comma or a thousands separator; add --columns decimal=comma or decimal=point"
                        .to_owned()
                }
                Ok(_) if self.decimals == Some(Decimals::Comma) => {
                    "has a point, but the table has decimal commas".to_owned()
                }
                result => result.err().unwrap_or(DecimalError::TooSmall).to_string(),
            };
                format!("{name} {:?} {reason}", excerpt(cell))
            })
    }
}

/// The decimal sign that a cell shows, also by two separators of thousands.
fn decimals_of(cell: &[u8]) -> Option<Decimals> {
    let (cell, _) = split_unit(numbers::unsigned(cell));
    let has_two = |sign| memchr::memchr_iter(sign, cell).nth(1).is_some() && numbers::is_number(cell);
    numbers::decimals_of(cell).or(has_two(b',').then_some(Decimals::Point)).or(has_two(b'.').then_some(Decimals::Comma))
}

/// Removes the commas of the Indian notation `12,34,567.5`.
fn without_lakhs(cell: &[u8]) -> Option<Vec<u8>> {
    let groups: Vec<_> = cell.split(|byte| *byte == b',').collect();
    let [_, pairs @ .., last] = &groups[..] else { return None };
    let ends_with_three = last.iter().take_while(|byte| byte.is_ascii_digit()).count() == 3;
    (ends_with_three && !pairs.is_empty() && pairs.iter().all(|pair| pair.len() == 2)).then(|| groups.concat())
}

/// Splits `1.25M` into its digits and its unit.
fn split_unit(cell: &[u8]) -> (&[u8], u64) {
    match cell {
        [_] => (cell, 1),
        [digits @ .., b'K' | b'k'] => (digits, 1_000),
        [digits @ .., b'M'] => (digits, 1_000_000),
        [digits @ .., b'B'] => (digits, 1_000_000_000),
        _ => (cell, 1),
    }
}

fn widened([open, high, low, close]: [Decimal; 4], range: PriceRange) -> Result<[Decimal; 4], String> {
    if high < low {
        return Err(format!("high {high} {BELOW_LOW} {low}"));
    }

    let plausible = match range {
        PriceRange::Positive => low.to_f64() / OUTSIDE_FACTOR_MAX..high.to_f64() * OUTSIDE_FACTOR_MAX,
        PriceRange::Signed => {
            // Near zero, any factor is possible.
            let reach = low.magnitude().max(high.magnitude()).to_f64().max(1.0) * OUTSIDE_FACTOR_MAX;
            -reach..reach
        }
    };
    for (name, price) in [("open", open), ("close", close)] {
        if !(low..=high).contains(&price) && !plausible.contains(&price.to_f64()) {
            return Err(format!("{name} {price} is far outside of low {low} and high {high}"));
        }
    }
    // Of equal prices, `max` returns the last and `min` the first, so high and low keep their digits.
    Ok([open, open.max(close).max(high), low.min(open).min(close), close])
}
