//! Reads the cells of one row, and repairs the conventions of vendors and spreadsheets.

use std::{borrow::Cow, time::Duration};

use csv::ByteRecord;
use smol_str::SmolStr;
use tickwire_quotes::{Verdict, excerpt};
use tickwire_timing::parse_duration;

use super::{
    Instrument,
    columns::Column,
    contract::{self, Contract, Right},
    expiry::{DateOrder, Expiry},
    foreign::Author,
    header::Header,
    positive_number,
};
use crate::Decimal;

/// The longest cell that is read. It has room for 200 splits.
const CELL_BYTES_MAX: usize = 4_096;

/// Databases and spreadsheets write these for an empty cell.
const NO_VALUE: [&str; 8] = ["-", "--", "n/a", "#n/a", "null", "nan", "none", "\\n"];

pub(super) struct Cells<'a> {
    pub(super) row: &'a ByteRecord,
    pub(super) header: &'a Header,
    pub(super) author: Author,
    pub(super) date_order: Option<DateOrder>,
    /// The latest repair, if there was one.
    pub(super) verdict: Verdict,
}

impl<'a> Cells<'a> {
    pub(super) fn instrument(&mut self) -> Result<Instrument, String> {
        if self.row.len() < self.header.cells.len() {
            self.verdict = Verdict::Repaired("with fewer cells than the header, by leaving the last columns empty");
        }
        Ok(Instrument {
            name: self.value(Column::Name)?,
            kind: self.value(Column::Type)?,
            exchange: self.value(Column::Exchange)?,
            currency: self.value(Column::Currency)?,
            tick_size: self.tick_size()?,
            market: self.value(Column::Market)?,
            splits: self.value(Column::Splits)?.parse()?,
            entitlement: self.value(Column::Entitlement)?,
            feed_delay: self.feed_delay()?,
            contract: self.contract(),
        })
    }

    /// Lists of other programs have many conventions for these columns, so a wrong cell costs only its own value.
    fn contract(&mut self) -> Option<Box<Contract>> {
        const EXPIRY: &str = "by leaving out an expiry that is unreadable or ambiguous; write it like 2027-03-19";
        const STRIKE: &str = "by leaving out a strike that is not a number such as 1000 or 742.5";
        const RIGHT: &str = "by leaving out a right that is neither call nor put";
        const MULTIPLIER: &str = "by leaving out a multiplier that is not a number such as 1000 or 0.1";

        let underlying = self.value(Column::Underlying).unwrap_or_default();
        let order = self.date_order;
        let delimiter = self.header.delimiter;
        let expiry = self.term(Column::Expiry, Expiry::is_placeholder, |text| Expiry::read(text, order), EXPIRY);
        let read_multiplier = |text: &str| contract::amount(text, delimiter);
        let multiplier = self.term(Column::Multiplier, contract::is_no_multiplier, read_multiplier, MULTIPLIER);
        let read_strike = |text: &str| contract::strike(text, delimiter);
        let strike = self.term(Column::Strike, contract::is_no_strike, read_strike, STRIKE);

        let right = match (strike, self.header.place(Column::Right)) {
            // Some lists have the right in place of a type.
            (Some(_), None) => Right::named(&self.value(Column::Type).ok()?),
            (Some(_), Some(place)) => {
                let read = if self.header.names[place].is("optionstype") { Right::numbered } else { Right::named };
                self.term(Column::Right, Right::is_placeholder, read, RIGHT)
            }
            (None, _) => Right::named(&self.value(Column::Right).unwrap_or_default()),
        };

        // A future has the strike 0 or -1 in a list with options.
        let strike = strike.filter(|it| right.is_some() || it.is_positive());
        let contract = Contract { underlying, expiry, strike, right, multiplier };
        (contract != Contract::default()).then(|| Box::new(contract))
    }

    fn term<T>(
        &mut self,
        column: Column,
        is_placeholder: fn(&str) -> bool,
        read: impl FnOnce(&str) -> Option<T>,
        repair: &'static str,
    ) -> Option<T> {
        let text = self.value(column).ok();
        if text.as_deref().is_some_and(|text| matches!(text, "" | "NA" | "NaT") || is_placeholder(text)) {
            return None;
        }

        let value = text.and_then(|text| read(&text));
        if value.is_none() {
            self.verdict = Verdict::Repaired(repair);
        }
        value
    }

    pub(super) fn bytes(&self, column: Column) -> &'a [u8] {
        self.header.place(column).and_then(|place| self.row.get(place)).unwrap_or_default()
    }

    /// The text of a cell in one line, without spaces around it.
    pub(super) fn text(&mut self, column: Column) -> Result<SmolStr, String> {
        let text = Self::decoded(self.bytes(column))?;
        // The reader keeps quotes that follow a space.
        let quoted = text.strip_prefix(' ').and_then(|text| text.trim().strip_prefix('"')?.strip_suffix('"'));
        let mut text = Cow::Borrowed(quoted.unwrap_or(&text).trim());
        if let Some(inner) = text.strip_prefix("=\"").and_then(|text| text.strip_suffix('"')) {
            self.verdict = Verdict::Repaired("by removing Excel's =\"…\" around a cell");
            text = Cow::Owned(inner.trim().to_owned());
        }
        if column == Column::Symbol && text.contains("&amp;") {
            self.verdict = Verdict::Repaired("by reading &amp; in a symbol as &");
            text = Cow::Owned(text.replace("&amp;", "&"));
        }
        if text.bytes().any(|byte| byte.is_ascii_control()) {
            return Ok(text.replace(char::is_control, " ").trim().into());
        }
        Ok(SmolStr::new(text))
    }

    fn decoded(bytes: &'a [u8]) -> Result<Cow<'a, str>, String> {
        if bytes.len() > CELL_BYTES_MAX {
            return Err(format!("the cell {:?} has more than {CELL_BYTES_MAX} bytes", excerpt(bytes)));
        }
        Ok(String::from_utf8_lossy(bytes))
    }

    fn value(&mut self, column: Column) -> Result<SmolStr, String> {
        let text = self.text(column)?;
        // R writes `NA` for an empty cell, but it is also a name and the code of an exchange.
        let is_empty = NO_VALUE.iter().any(|word| text.eq_ignore_ascii_case(word))
            || (text == "NA" && matches!(column, Column::Currency | Column::TickSize | Column::Splits));
        Ok(if is_empty { SmolStr::default() } else { text })
    }

    fn feed_delay(&mut self) -> Result<Duration, String> {
        let text = self.value(Column::FeedDelay)?;
        let wrong =
            || format!("feed_delay is {:?}, expected up to a day with its unit, such as 15m", excerpt(text.as_bytes()));
        let delay = if text.is_empty() { Some(Duration::ZERO) } else { parse_duration(&text.to_lowercase()) };
        delay.filter(|delay| *delay <= Duration::from_hours(24)).ok_or_else(wrong)
    }

    fn tick_size(&mut self) -> Result<Option<Decimal>, String> {
        let text = self.value(Column::TickSize)?;
        // Brokers write these for indices.
        if self.author == Author::Vendor && text.parse::<f64>().is_ok_and(|size| [0.0, -1.0].contains(&size)) {
            self.verdict = Verdict::Repaired("by treating a tick size of 0 or -1 as unknown");
            return Ok(None);
        }
        let wrong =
            || format!("tick_size is {:?}, expected a number above 0 such as 0.01 or 1000", excerpt(text.as_bytes()));
        (!text.is_empty()).then(|| positive_number(&text).ok_or_else(wrong)).transpose()
    }
}
