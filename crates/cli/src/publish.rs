//! `tickwire publish`

mod input;
mod json;
mod rows;

use std::{
    io::IsTerminal as _,
    path::PathBuf,
    time::{Duration, Instant},
};

use input::{Batch, Form, Format, InputQuote, ReadOptions};
use serde_json::{Value, json};
use tickwire_quotes::{Decimal, FieldNames, SignedSymbols, table::Columns};

use crate::{
    connection::{PublicPort, Remote, Scope},
    failure::{Failure, Outcome},
    notices::NoticeTally,
    output,
    progress::Progress,
    remote::{HttpPublisher, Notices, RejectedQuote},
};

/// Largest number of rejections that are listed. More are only counted.
const REPORTED_MAX: usize = 1000;

/// How long to retry if the server is at capacity. After that, the remaining quotes count as rejected.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// Publish quotes and trades from the command line, a file, or standard input (NDJSON)
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire publish EURUSD --bid 1.0842 --ask 1.0843
  tickwire publish BTCUSDT --last 61250.10 --last-size 0.5
  tickwire publish BTCUSDT --trade 4711 --last 61250.10 --last-size 0.5 --side buy
  tickwire publish BTCUSDT --trade 4711 --action cancel
  tickwire publish --file quotes.csv
  tickwire publish EURUSD --file ticks.csv                     the file names no symbol
  tickwire publish EURUSD --file ticks.txt --columns time,bid,ask
  echo '{\"symbol\":\"EURUSD\",\"bid\":\"1.0842\",\"ask\":\"1.0843\"}' | tickwire publish
  tickwire publish --url https://quotes.example --key \"$KEY\" --file quotes.ndjson --json

Fields of a quote: symbol, bid, ask, bid_size, ask_size, last, last_size, ts, id, publisher, pseq.
A trade also has: trade, side, effect, action, auction.
JSON and tables can also have the named fields that the server reads, such as previous_close or open_interest.
A trading halt has: symbol, status (halted or trading), reason.
A book record in JSON has: symbol, book, bids, asks, book_seq, book_prev, partial, window, ts, publisher.
The exit code is 1 if a quote was rejected, or if there was none.")]
#[command(mut_arg("url", |arg| arg.visible_alias("to")))]
pub(crate) struct Args {
    /// The symbol of a single quote, or of a file that names none
    #[arg(value_name = "SYMBOL")]
    symbol: Option<String>,
    #[command(flatten)]
    numbers: QuoteArgs,
    /// Read quotes from a file: JSON objects in any arrangement, or a table in any known layout, optionally compressed with gzip or zip. - means
    /// standard input
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// The format of the file. By default, it is detected from the content
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// The columns of a table that does not name them, such as time,bid,ask. - is a column to skip. Settings can follow: decimal=comma,
    /// date=dmy, zone=America/New_York, zone=+02:00, scale=10000, time=days, volume=total
    #[arg(long, value_name = "COLUMNS", allow_hyphen_values = true)]
    columns: Option<Columns>,
    #[command(flatten)]
    node: PublicPort,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// The fields of a single quote. They are sent as text, so that the server keeps every digit.
#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
#[command(next_help_heading = "One quote")]
struct QuoteArgs {
    /// The best price that a buyer offers
    #[arg(long, value_name = "PRICE", requires = "symbol", allow_negative_numbers = true)]
    bid: Option<String>,
    /// The best price that a seller asks
    #[arg(long, value_name = "PRICE", requires = "symbol", allow_negative_numbers = true)]
    ask: Option<String>,
    /// The size at the bid price
    #[arg(long, value_name = "SIZE", requires = "bid", allow_negative_numbers = true)]
    bid_size: Option<String>,
    /// The size at the ask price
    #[arg(long, value_name = "SIZE", requires = "ask", allow_negative_numbers = true)]
    ask_size: Option<String>,
    /// The price of the last trade
    #[arg(long, value_name = "PRICE", requires = "symbol", allow_negative_numbers = true)]
    last: Option<String>,
    /// The size of the last trade
    #[arg(long, value_name = "SIZE", requires = "last", allow_negative_numbers = true)]
    last_size: Option<String>,
    /// The time of the quote: microseconds since 1970, or RFC 3339
    #[arg(long, value_name = "TIME", requires = "symbol")]
    ts: Option<String>,
    /// An id for the quote. If it is published again with the same id, it counts as a duplicate
    #[arg(long, requires = "symbol")]
    id: Option<String>,
    /// Publish a trade with this id, which counts in the volume. Write true if the venue has no ids
    #[arg(long, value_name = "ID", requires = "symbol")]
    trade: Option<String>,
    /// The aggressor side of the trade: buy or sell
    #[arg(long, requires = "trade")]
    side: Option<String>,
    /// The statistics that the trade counts towards: all, volume or none
    #[arg(long, requires = "trade")]
    effect: Option<String>,
    /// The action for the trade: new, correct or cancel
    #[arg(long, requires = "trade")]
    action: Option<String>,
    /// The auction that produced the trade: open or close
    #[arg(long, requires = "trade")]
    auction: Option<String>,
}

/// The named fields and the signed symbols of a server.
async fn field_names(server: &HttpPublisher) -> Result<FieldNames, Failure> {
    let listed = server.listed_fields().await?;
    let signed = SignedSymbols::new(&listed.signed).map_err(|problem| {
        Failure::failed(format!(
            "cannot read the server's market.signed: {problem}; use the server's version of tickwire"
        ))
    })?;
    Ok(FieldNames::from_all(listed.fields).unwrap_or_default().with_signed(signed))
}

/// The symbols in `market.signed` of a node.
pub(crate) async fn signed_symbols_of(node: &Remote) -> Result<SignedSymbols, Failure> {
    let server = HttpPublisher::new(&node.url, node.bearer()?, &node.ca).await?;
    Ok(field_names(&server).await?.signed().clone())
}

impl QuoteArgs {
    fn is_crossed(&self) -> bool {
        let number = |text: &Option<String>| Decimal::parse_signed(text.as_deref()?.as_bytes()).ok();
        input::is_crossed(number(&self.bid), number(&self.ask))
    }

    fn quote(&self, symbol: &str) -> Result<Value, Failure> {
        if self.bid.is_none() && self.ask.is_none() && self.last.is_none() && self.action.is_none() {
            return Err(Failure::usage(format!(
                "{symbol} has no price; add --bid and --ask, or --last, for example --bid 1.0842 --ask 1.0843, or --file - to read standard input"
            )));
        }
        let mut quote = json!({"symbol": symbol});
        let fields = [
            ("bid", &self.bid),
            ("ask", &self.ask),
            ("bid_size", &self.bid_size),
            ("ask_size", &self.ask_size),
            ("last", &self.last),
            ("last_size", &self.last_size),
            ("id", &self.id),
            ("trade", &self.trade),
            ("side", &self.side),
            ("effect", &self.effect),
            ("action", &self.action),
            ("auction", &self.auction),
        ];
        for (name, value) in fields {
            if let Some(value) = value {
                quote[name] = json!(value);
            }
        }
        if let Some(ts) = &self.ts {
            quote["ts"] = ts.parse::<i64>().map_or_else(|_| json!(ts), |micros| json!(micros));
        }
        Ok(quote)
    }
}

pub(crate) async fn run(args: Args) -> Outcome {
    let node = args.node.resolve(Scope::Publish)?;
    let publisher = HttpPublisher::new(&node.url, node.bearer()?, &node.ca).await?;
    let mut source = source(&args, &publisher).await?;
    let mut tally = Tally::default();
    let outcome = publish_all(&publisher, &mut source, &mut tally).await;
    source.progress.clear();
    if tally.accepted == 0 && tally.rejected == 0 {
        outcome?;
        if args.json {
            tally.report(true)?;
        }
        return Err(Failure::failed("there are no quotes in the input"));
    }
    let reported = tally.report(args.json);
    outcome.and(reported)
}

/// The quotes that the arguments name.
async fn source(args: &Args, publisher: &HttpPublisher) -> Result<input::Source, Failure> {
    if let (Some(symbol), None) = (&args.symbol, &args.file) {
        let text = args.numbers.quote(symbol)?.to_string();
        let is_crossed = args.numbers.is_crossed();
        return Ok(input::Source::one(InputQuote { location: symbol.clone(), text, form: Form::Json, is_crossed }));
    }
    if args.file.is_some() && args.numbers != QuoteArgs::default() {
        return Err(Failure::usage("prices and other values are in the file; leave out the flags of a single quote"));
    }
    let path = args.file.clone().filter(|file| file.as_os_str() != "-");
    if path.is_none() && std::io::stdin().is_terminal() {
        output::print_info("reading quotes from the terminal, one JSON object per line; press Ctrl-D to end");
    }
    let columns = args.columns.clone();
    let symbol = args.symbol.clone();
    let options = ReadOptions { format: args.format, columns, symbol, path, fields: FieldNames::default() };
    input::Source::open(options, field_names(publisher)).await
}

async fn publish_all(publisher: &HttpPublisher, source: &mut input::Source, tally: &mut Tally) -> Outcome {
    while let Some(mut batch) = source.next().await? {
        for (location, rejection) in batch.unreadable.drain(..) {
            tally.reject(location, rejection);
        }
        tally.add_notices(Notices { warnings: std::mem::take(&mut batch.warnings), without_bar: 0 }, &source.progress);
        tally.note_crossed(&batch);
        if !batch.items.is_empty() {
            publish(publisher, batch, tally, &source.progress).await?;
        }
        source.show_progress(format_args!("{} accepted, {} rejected", tally.accepted, tally.rejected));
    }
    Ok(())
}

/// Publishes a batch. If the server is at capacity, the quotes that it did not accept are sent again.
async fn publish(publisher: &HttpPublisher, mut batch: Batch, tally: &mut Tally, progress: &Progress) -> Outcome {
    let began = Instant::now();
    loop {
        let mut report = publisher.send(batch.content_type(), batch.body(), batch.items.len()).await?;
        tally.accepted += report.accepted;
        tally.duplicates += report.duplicates;
        if batch.has_rows() {
            // The reader has given its warnings. Those of the server would be about the rewritten rows.
            report.notices.warnings.clear();
        }
        tally.add_notices(report.notices, progress);
        let again = |rejection: &RejectedQuote| rejection.retryable && began.elapsed() < RETRY_TIMEOUT;
        let (retry, rejected): (Vec<_>, Vec<_>) = report.rejected.into_iter().partition(again);
        for rejection in rejected {
            match batch.items.get(rejection.index) {
                // The reader has reported the row for which it stands.
                Some(item) if item.form == Form::StandIn => {}
                Some(item) => tally.reject(item.location.clone(), rejection),
                None => tally.reject(format!("quote {}", rejection.index + 1), rejection),
            }
        }
        if retry.is_empty() {
            return Ok(());
        }
        batch.retain(&retry);
        tokio::time::sleep(report.retry_after.unwrap_or(Duration::from_millis(100))).await;
    }
}

/// Removes the line number from an error of the server. The server counts lines in a request, but the user needs the line in the file.
fn without_line(error: &str) -> &str {
    let rest = error.strip_prefix("line ").and_then(|rest| rest.split_once(": "));
    rest.filter(|(number, _)| number.bytes().all(|byte| byte.is_ascii_digit())).map_or(error, |(_, rest)| rest)
}

/// The results of all batches.
#[derive(Debug, Default)]
struct Tally {
    accepted: u64,
    /// Accepted quotes that had been accepted before.
    duplicates: u64,
    rejected: u64,
    rejections: Vec<(String, RejectedQuote)>,
    /// Quotes whose bid is above the ask.
    crossed: u64,
    first_crossed: Option<String>,
    notices: NoticeTally,
}

impl Tally {
    fn add_notices(&mut self, notices: Notices, progress: &Progress) {
        // Hiding the bar for every batch would make it flicker.
        if notices.warnings.is_empty() {
            self.notices.add(notices);
        } else {
            progress.suspend(|| self.notices.add(notices));
        }
    }

    fn reject(&mut self, location: String, mut rejection: RejectedQuote) {
        self.rejected += 1;
        rejection.error = without_line(&rejection.error).to_owned();
        if self.rejections.len() < REPORTED_MAX {
            self.rejections.push((location, rejection));
        }
    }

    /// Counts quotes whose bid is above the ask. The server accepts them, but usually the sides are swapped.
    fn note_crossed(&mut self, batch: &Batch) {
        for item in batch.items.iter().filter(|item| item.is_crossed) {
            self.crossed += 1;
            self.first_crossed.get_or_insert_with(|| item.location.clone());
        }
    }

    fn report(&self, json: bool) -> Outcome {
        if json {
            let rejected: Vec<_> = self
                .rejections
                .iter()
                .map(|(location, rejection)| json!({"place": location, "error": rejection.error, "code": rejection.code, "retryable": rejection.retryable}))
                .collect();
            output::print_json(
                &self.notices.add_to(json!({"accepted": self.accepted, "duplicates": self.duplicates, "rejected_total": self.rejected, "rejected": rejected})),
            )?;
        } else {
            for (location, rejection) in &self.rejections {
                output::print_info(format_args!("{location}: {}", rejection.error));
            }
            let unlisted = self.rejected - self.rejections.len() as u64;
            if unlisted > 0 {
                output::print_info(format_args!("and {unlisted} more; only the first {REPORTED_MAX} are listed"));
            }
            if let Some(first) = &self.first_crossed {
                let count = output::count(self.crossed, "quote");
                output::print_info(format_args!(
                    "{first}: the bid is above the ask ({count}); check that the sides are not swapped"
                ));
            }
            let duplicates = match self.duplicates {
                0 => String::new(),
                1 => " (1 a duplicate)".to_owned(),
                count => format!(" ({count} duplicates)"),
            };
            output::print(format_args!("accepted {}{duplicates}, rejected {}\n", self.accepted, self.rejected))?;
            self.notices.print_without_bar()?;
        }
        if self.rejected == 0 { Ok(()) } else { Err(Failure::Reported) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_number_of_the_server_is_removed() {
        assert_eq!(without_line("line 2: expected an object"), "expected an object");
        assert_eq!(without_line("line of sight: no"), "line of sight: no");
        assert_eq!(without_line("bid must be above zero"), "bid must be above zero");
    }
}
