//! `tickwire bars`

mod bar;
mod download;
mod lookup;
mod period;
mod range;

use std::num::NonZeroU64;

use jiff::Timestamp;
use tickwire_quotes::{BarColumns, Symbol};

use self::{
    bar::Layout,
    download::{Download, Downloader},
    period::Period,
    range::Range,
};
use crate::{
    connection::PublicPort,
    failure::{Failure, Outcome},
    import::Price,
    output,
    pages::{PageError, PageReader, incomplete},
};

/// Download OHLCV bars as CSV, oldest first
///
/// Without --from or --limit, you get all bars that the cluster has. The last one may still be open. Times are in UTC,
/// prices keep all their digits, and `tickwire import` reads the table back.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire bars EURUSD --limit 10
  tickwire bars AAPL IBM --interval 1d --from 2020 > days.csv
  tickwire bars AAPL --interval 1w --from 1y --adjusted
  tickwire bars IBM --from '2024-05-02 09:30' --until '2024-05-02 10:00' --zone America/New_York
  tickwire bars EURUSD --from yesterday --json | jq -r .close

TIME is a date, a month (2024-05), a year, a date with a time, a Unix timestamp, today, yesterday,
or a distance from now such as 90m, 1w, 3mo or 1y. A date is a whole trading day.
The exit code is 1 if a symbol was refused, or if bars may be missing because a node did not answer.")]
pub(crate) struct Args {
    /// The symbols, whose bars follow each other in one table
    #[arg(required = true, value_name = "SYMBOL", value_delimiter = ',')]
    symbols: Vec<Symbol>,
    /// The length of a bar: 1s, 5s, 1m, 5m, 15m, 1h or 1d, or one that is merged from these, such as 4h, 1w, 1mo or 1y
    #[arg(long, default_value = "1m")]
    interval: Period,
    /// Leave out bars before this date or time
    #[arg(long, value_name = "TIME")]
    from: Option<String>,
    /// Leave out bars after this date, or from this time on
    #[arg(long, visible_alias = "to", value_name = "TIME")]
    until: Option<String>,
    /// The time zone of a TIME that names none, such as America/New_York or +02:00
    #[arg(long, default_value = "UTC", value_parser = parse_zone, allow_hyphen_values = true)]
    zone: BarColumns,
    /// Download only the newest N bars of each symbol
    #[arg(long, value_name = "N")]
    limit: Option<NonZeroU64>,
    /// The series. By default, the one that charts show
    #[arg(long)]
    price: Option<Price>,
    /// Adjust prices and volumes for stock splits
    #[arg(long)]
    adjusted: bool,
    /// Accept the delayed copy of a symbol that you may not read live
    #[arg(long)]
    allow_delayed: bool,
    /// Print a table as CSV, which is the default
    #[arg(long, conflicts_with = "json")]
    csv: bool,
    /// Print one JSON object per bar
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    node: PublicPort,
}

fn parse_zone(text: &str) -> Result<BarColumns, &'static str> {
    format!("zone={text}").parse().map_err(|_| "expected a time zone such as America/New_York or +02:00")
}

pub(crate) async fn run(args: Args) -> Outcome {
    let range = Range::of(&args, Timestamp::now())?;
    let reader = PageReader::new(&args.node.resolve_for_reading()?).await?;
    let mut downloader = Downloader::new(reader, &args, range);
    let mut is_complete = true;

    // The header depends on the series of all symbols.
    let mut found = Vec::new();
    for (index, symbol) in args.symbols.iter().enumerate() {
        if args.symbols[..index].contains(symbol) {
            continue;
        }
        match downloader.series(symbol).await {
            Ok(price) => found.push((symbol, price)),
            Err(PageError { failure, concerns_symbol: true }) => {
                failure.message().iter().for_each(output::print_error);
                if let Some(other) = lookup::other_spelling(&mut downloader.reader, symbol).await {
                    output::print_info(format_args!("symbols are case-sensitive; did you mean {other}?"));
                }
                is_complete = false;
            }
            Err(error) => return Err(error.into()),
        }
    }

    let layout = match found.iter().any(|(_, price)| *price == Price::Trade) {
        _ if args.json => Layout::Json,
        true => Layout::TradeCsv,
        false => Layout::MidCsv,
    };
    let mut header = layout.header();
    for (symbol, price) in found {
        let mut download = downloader.download(symbol, price, layout).await?;
        output::print(std::mem::take(&mut header))?;
        download.print()?;

        report(symbol, args.interval, &download);
        if args.adjusted && lookup::lacks_splits(&mut downloader.reader, &download.symbol).await {
            output::print_warning(format_args!(
                "the node knows no splits of {symbol}, so --adjusted changes nothing; list any in the instruments file"
            ));
        }
        is_complete &= download.missing.is_empty();
    }
    if is_complete { Ok(()) } else { Err(Failure::Reported) }
}

/// Tells the user what the bars do not show at a glance.
fn report(symbol: &Symbol, interval: Period, download: &Download) {
    if download.bars == 0 {
        output::print_info(format_args!("{symbol} has no bars of {interval} in this range; see --interval and --from"));
    }
    if let Some(seconds) = download.delay {
        output::print_info(format_args!("the bars of {symbol} are delayed by {seconds} s"));
    }
    if download.gaps > 0 {
        let bars = output::count(download.gaps, "bar");
        output::print_warning(format_args!("{symbol} has {bars} flagged with gap, where quotes may be missing"));
    }
    if !download.missing.is_empty() {
        output::print_error(incomplete(&format!("the bars of {symbol}"), &download.missing));
    }
}
