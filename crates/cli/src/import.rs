//! `tickwire import`: reads all files, lets the node check all bars, and only then changes them.

mod calendar;
mod files;
mod merge;
mod node;
mod report;
mod series;
mod spool;
mod upload;

use std::{path::PathBuf, time::Instant};

use tickwire_quotes::{BarColumns, BarTimes, Interval, Symbol};

pub(crate) use self::series::Price;
use self::{
    calendar::NodeCalendar,
    node::{Mode, Node},
    series::Input,
    upload::Upload,
};
use crate::{
    connection::{PublicPort, Scope},
    failure::{Failure, Outcome},
    output,
    progress::Progress,
    publish::signed_symbols_of,
};

/// Import historical OHLCV bars from files, or repair stored bars
///
/// PATH is a table of bars as Yahoo, Stooq, Binance, MetaTrader or Lean save it, or any table that names its columns. It can also be a gzip or
/// zip file, a directory, or - for standard input.
///
/// All bars are checked before the first one is stored. Existing bars stay unless --replace is set, so a repeated import changes nothing.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire import AAPL.csv
  tickwire import prices.csv --symbol AAPL --interval 1m --columns zone=America/New_York
  tickwire import klines/ --dry-run
  tickwire import AAPL.csv --replace --from 2024-05-02 --until 2024-05-02

The key needs the scope admin, and the server needs a store.")]
#[command(mut_arg("url", |arg| arg.visible_alias("to")))]
pub(crate) struct Args {
    /// Tables of bars, or directories of them
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    #[command(flatten)]
    node: PublicPort,
    /// The symbol to import the bars into. By default, it comes from the table or the file name
    #[arg(long)]
    symbol: Option<Symbol>,
    /// Import only this symbol of the files; may be repeated
    #[arg(long, value_name = "SYMBOL")]
    only: Vec<String>,
    /// The bar interval: 1s, 5s, 1m, 5m, 15m, 1h or 1d. By default, it is detected from the table
    #[arg(long)]
    interval: Option<Interval>,
    /// The series to import the bars into. By default, trade if the table has volume
    #[arg(long)]
    price: Option<Price>,
    /// Replace all stored bars between the first and last row of each file with the file's bars. --from and --until set another range
    #[arg(long)]
    replace: bool,
    /// Leave out bars before this date or time
    #[arg(long, value_name = "TIME")]
    from: Option<String>,
    /// Leave out bars after this date, or from this time on
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// The columns of a table that does not name them, such as date,open,high,low,close,volume. - skips a column. Settings can follow or stand
    /// alone: zone=America/New_York, date=dmy, decimal=comma, scale=10000, time=days
    #[arg(long, value_name = "NAMES", allow_hyphen_values = true)]
    columns: Option<BarColumns>,
    /// Whether the time of a row is the start of its bar, which is the default, or its end
    #[arg(long, value_name = "start|end", value_parser = parse_times)]
    times: Option<BarTimes>,
    /// List invalid rows and leave them out, instead of stopping
    #[arg(long, conflicts_with = "replace")]
    skip_invalid: bool,
    /// Validate the files locally and on the server, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Print a JSON object at the end
    #[arg(long)]
    json: bool,
}

impl Args {
    /// Whether `--only` admits a symbol.
    fn selects(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|wanted| wanted.eq_ignore_ascii_case(name))
    }
}

fn parse_times(text: &str) -> Result<BarTimes, &'static str> {
    match text {
        "start" => Ok(BarTimes::Start),
        "end" => Ok(BarTimes::End),
        _ => Err("expected start or end"),
    }
}

pub(crate) async fn run(args: Args) -> Outcome {
    let began = Instant::now();
    let remote = args.node.resolve(Scope::Admin)?;
    let node = Node::new(&remote).await?;
    let signed = signed_symbols_of(&remote).await?;

    let progress = Progress::new();
    let asked = node.clone();
    let reading = tokio::task::spawn_blocking(move || {
        let input = Input::read(&args, &NodeCalendar::new(asked, signed), &progress);
        (input, args, progress)
    });
    let (input, args, progress) = reading.await.map_err(|error| Failure::failed(error.to_string()))?;
    let input = input.map_err(report::unchanged)?;
    progress.suspend(|| input.warnings().for_each(output::print_warning));
    let mut upload = Upload::new(&node, &input, &args, &progress);
    upload.run(Mode::Check).await.map_err(report::unchanged)?;
    upload.check_sessions().map_err(report::unchanged)?;
    if let Some(doubt) = upload.other_series().filter(|_| args.price.is_none()) {
        if args.replace {
            return Err(report::unchanged(Failure::failed(doubt)));
        }
        progress.suspend(|| output::print_warning(doubt));
    }
    if !args.dry_run {
        upload.run(Mode::Apply).await.map_err(|failure| report::broken_off(failure, &input, &upload))?;
    }
    progress.clear();
    upload.warnings.iter().for_each(output::print_warning);
    report::print(&args, &input, &upload, began.elapsed())
}
