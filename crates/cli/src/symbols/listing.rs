//! Prints symbols as names, a table, CSV or JSON.

use std::{io::IsTerminal as _, time::Duration};

use jiff::Timestamp;
use tickwire_quotes::text_cell;

use super::{Args, Entry, Instrument};
use crate::{
    failure::{Failure, Outcome},
    output::{self, StdoutWriter, printable, table},
    spreadsheet::symbol_cell,
};

const CSV_HEADER: &str = "symbol,name,type,exchange,currency,bid,ask,last,ts,status,delay";
const TABLE_HEADER: [&str; 7] = ["SYMBOL", "BID", "ASK", "LAST", "TIME (UTC)", "STATUS", "NAME"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    Names,
    Table,
    Csv,
    Json,
}

impl Layout {
    pub(super) fn of(args: &Args) -> Self {
        match args {
            Args { json: true, .. } => Self::Json,
            Args { csv: true, .. } => Self::Csv,
            _ if std::io::stdout().is_terminal() => Self::Table,
            _ => Self::Names,
        }
    }
}

pub(super) struct Listing {
    layout: Layout,
    out: StdoutWriter,
    /// A table waits for all rows, which decide the widths of its columns.
    rows: Vec<Vec<String>>,
    count: usize,
}

impl Listing {
    pub(super) fn new(layout: Layout) -> Self {
        Self { layout, out: StdoutWriter::stdout(), rows: vec![TABLE_HEADER.map(str::to_owned).to_vec()], count: 0 }
    }

    pub(super) fn add(&mut self, entry: &Entry) -> Outcome {
        if self.count == 0 && self.layout == Layout::Csv {
            self.out.line(CSV_HEADER)?;
        }
        self.count += 1;

        match self.layout {
            Layout::Names => self.out.line(printable(&entry.symbol)),
            Layout::Json => self.out.line(&entry.json),
            Layout::Csv => self.out.line(printable(&csv_row(entry))),
            Layout::Table => {
                self.rows.push(table_row(entry));
                Ok(())
            }
        }
    }

    /// Returns the number of symbols.
    pub(super) fn finish(mut self) -> Result<usize, Failure> {
        match self.layout {
            Layout::Csv if self.count == 0 => self.out.line(CSV_HEADER)?,
            Layout::Table if self.count > 0 => output::print(table(&self.rows))?,
            _ => {}
        }
        self.out.flush()?;
        Ok(self.count)
    }
}

/// The time of the newest quote or trade, if its publisher has given one.
fn time(entry: &Entry) -> Option<Timestamp> {
    Timestamp::from_microsecond(entry.ts.max(entry.last_ts)?).ok()
}

fn csv_row(entry: &Entry) -> String {
    let Instrument { name, kind, exchange, currency } = &entry.instrument;
    let texts = [name, kind, exchange, currency].map(|text| text_cell(text));
    let values = [
        entry.bid.clone(),
        entry.ask.clone(),
        entry.last.clone(),
        time(entry).map(|time| time.to_string()),
        entry.status.clone(),
        entry.delay.map(|seconds| seconds.to_string()),
    ];
    format!("{},{},{}", symbol_cell(&entry.symbol), texts.join(","), values.map(Option::unwrap_or_default).join(","))
}

fn table_row(entry: &Entry) -> Vec<String> {
    let status = entry.status.as_deref().unwrap_or("no quote");
    let delay = entry.delay.map(|seconds| format!(", {seconds} s delayed")).unwrap_or_default();
    let accepted = || Timestamp::now().checked_sub(Duration::from_micros(entry.age_us?)).ok();
    let cells = [
        Some(entry.symbol.clone()),
        entry.bid.clone(),
        entry.ask.clone(),
        entry.last.clone(),
        time(entry).or_else(accepted).map(|time| time.strftime("%F %T").to_string()),
        Some(format!("{status}{delay}")),
        Some(entry.instrument.name.clone()),
    ];
    cells.iter().map(|cell| printable(cell.as_deref().unwrap_or("-"))).collect()
}
