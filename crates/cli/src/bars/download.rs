//! Reads all pages of one symbol's bars. Nodes send the newest page first, so the pages wait until the oldest is there.

use std::{
    collections::BTreeSet,
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
};

use serde::Deserialize;
use tempfile::SpooledTempFile;
use tickwire_quotes::Symbol;

use super::{
    Args,
    bar::{Bar, Layout, LineWriter},
    period::Period,
    range::Range,
};
use crate::{
    failure::{Failure, Outcome},
    import::Price,
    output,
    pages::{PageError, PageReader, Query, symbol_path},
};

/// The largest page that every node sends at any time. Edge nodes refuse larger ones, and others ration them.
const BARS_PER_PAGE: u64 = 10_000;

/// A year of minutes needs no temporary file, for which many containers have no place.
const SPOOL_MEMORY_BYTES: usize = 64 << 20;

/// A response of `GET /v1/bars/SYMBOL`.
#[derive(Deserialize)]
struct Page {
    /// That of the delayed copy, if the node has chosen it.
    symbol: String,
    price: Price,
    bars: Vec<Bar>,
    next: Option<String>,
    delay: Option<u64>,
    #[serde(default)]
    missing: Vec<String>,
}

pub(super) struct Downloader {
    pub(super) reader: PageReader,
    /// The parameters of every request.
    query: Query,
    period: Period,
    limit: u64,
}

impl Downloader {
    pub(super) fn new(reader: PageReader, args: &Args, Range(mut query): Range) -> Self {
        query.push(("interval", args.interval.source().to_string()));
        query.extend(args.price.map(|price| ("price", price.name().to_owned())));
        query.extend(args.adjusted.then(|| ("adjusted", "true".to_owned())));
        query.extend(args.allow_delayed.then(|| ("allow_delayed", "true".to_owned())));
        Self { reader, query, period: args.interval, limit: args.limit.map_or(u64::MAX, u64::from) }
    }

    /// The series that the node chooses for a symbol.
    pub(super) async fn series(&mut self, symbol: &Symbol) -> Result<Price, PageError> {
        Ok(self.page(symbol, 1, None).await?.price)
    }

    pub(super) async fn download(
        &mut self,
        symbol: &Symbol,
        price: Price,
        layout: Layout,
    ) -> Result<Download, Failure> {
        let mut download = Download::new();
        let mut merger = Merger { period: self.period, oldest: None };
        let mut before = None;
        loop {
            let wanted = self.limit - download.bars;
            let size = if self.period.is_merged() { BARS_PER_PAGE } else { wanted.min(BARS_PER_PAGE) };
            let page = self.page(symbol, size, before).await?;
            if page.price != price {
                return Err(Failure::failed(format!("the series of {symbol} has changed meanwhile; add --price")));
            }

            let mut bars = merger.take(&page.bars, page.next.is_some());
            bars.truncate(usize::try_from(wanted).unwrap_or(usize::MAX));
            download.add_older(&bars, &LineWriter::new(layout, &page.symbol, self.period, price))?;
            download.missing.extend(page.missing);
            download.delay = page.delay;
            download.symbol = page.symbol;

            before = page.next;
            if before.is_none() || download.bars == self.limit {
                return Ok(download);
            }
        }
    }

    async fn page(&mut self, symbol: &Symbol, size: u64, before: Option<String>) -> Result<Page, PageError> {
        let mut query = self.query.clone();
        query.push(("limit", size.to_string()));
        query.extend(before.map(|before| ("before", before)));
        self.reader.get(&symbol_path("bars", symbol), &query).await
    }
}

/// Merges the bars of pages into periods.
struct Merger {
    period: Period,
    /// The period that an older page may continue.
    oldest: Option<Bar>,
}

impl Merger {
    /// Takes the next older page, and returns the bars that are whole, newest first.
    fn take(&mut self, page: &[Bar], has_more: bool) -> Vec<Bar> {
        let mut whole = Vec::new();
        for mut bar in page.iter().rev().copied() {
            bar.start = self.period.start(bar.start);
            match self.oldest.replace(bar) {
                Some(later) if later.start == bar.start => self.oldest = Some(bar.merged_with(later)),
                later => whole.extend(later),
            }
        }

        if !has_more || !self.period.is_merged() {
            whole.extend(self.oldest.take());
        }
        whole
    }
}

/// The bars of one symbol.
pub(super) struct Download {
    /// The lines of each page, from the newest page to the oldest.
    spool: SpooledTempFile,
    page_bytes: Vec<usize>,
    /// That of the delayed copy, if the node has chosen it.
    pub(super) symbol: String,
    pub(super) bars: u64,
    pub(super) gaps: usize,
    /// The nodes whose bars may be missing.
    pub(super) missing: BTreeSet<String>,
    pub(super) delay: Option<u64>,
}

impl Download {
    fn new() -> Self {
        Self {
            spool: SpooledTempFile::new(SPOOL_MEMORY_BYTES),
            page_bytes: Vec::new(),
            symbol: String::new(),
            bars: 0,
            gaps: 0,
            missing: BTreeSet::new(),
            delay: None,
        }
    }

    fn add_older(&mut self, newest_first: &[Bar], writer: &LineWriter) -> Outcome {
        let mut lines = String::new();
        newest_first.iter().rev().try_for_each(|bar| writer.write(bar, &mut lines)).map_err(Failure::failed)?;
        self.spool.write_all(lines.as_bytes()).map_err(spool_failure)?;

        self.page_bytes.push(lines.len());
        self.bars += newest_first.len() as u64;
        self.gaps += newest_first.iter().filter(|bar| bar.gap).count();
        Ok(())
    }

    /// Prints the bars, oldest first.
    pub(super) fn print(&mut self) -> Outcome {
        let mut position: usize = self.page_bytes.iter().sum();
        for bytes in self.page_bytes.iter().rev() {
            position -= bytes;
            let mut lines = vec![0; *bytes];
            self.spool.seek(SeekFrom::Start(position as u64)).map_err(spool_failure)?;
            self.spool.read_exact(&mut lines).map_err(spool_failure)?;
            output::print(String::from_utf8_lossy(&lines))?;
        }
        Ok(())
    }
}

fn spool_failure(error: io::Error) -> Failure {
    let folder = std::env::temp_dir();
    Failure::failed(format!(
        "cannot use a temporary file in {}: {error}; set TMPDIR to another directory",
        folder.display()
    ))
}
