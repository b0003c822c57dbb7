//! `tickwire feed`

mod recording;
mod report;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use tickwire_commands::recordings::signed_symbols;
use tickwire_feeds::{BUILT_IN, FeedBooks, Profile, Proxy, Reader, Secrets, Venue, listen};
use tickwire_quotes::Symbol;
use tokio_util::sync::CancellationToken;

use self::report::Report;
use crate::{
    failure::{Failure, Outcome},
    output, remote,
};

/// Test or print the profile of a venue's market data feed
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire feed try kraken --count 10
  tickwire feed show okx > venue.toml")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Try(Box<TryArgs>),
    /// Print a built-in profile, as a starting point for your own
    #[command(after_help = "Examples:\n  tickwire feed show okx > venue.toml")]
    Show {
        /// The venue
        #[arg(value_name = "NAME", value_parser = BUILT_IN.map(|(name, _)| name))]
        name: String,
    },
}

/// Show what a profile reads, live or from a recording
///
/// Records go to standard output as lines of JSON. Unmatched messages, problems and a summary go to standard error. The exit code is 1 if there
/// was no record, the venue reported an error, a book became stale, or the connection has ended. The command honours `HTTPS_PROXY`,
/// `HTTP_PROXY` and `NO_PROXY`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire feed try kraken --symbols BTC/USD --count 10
  tickwire feed try venue.toml --recording session.gz")]
struct TryArgs {
    /// A TOML file, or alpaca, bybit, coinbase, kraken or okx
    #[arg(value_name = "PROFILE")]
    profile: String,
    /// Read this file instead of the venue: one message per line, optionally compressed; - is standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["url", "duration"])]
    recording: Option<PathBuf>,
    /// The venue's symbols, separated by commas [default: those of the profile, or all of a recording]
    #[arg(long, value_name = "SYMBOLS", value_delimiter = ',')]
    symbols: Vec<String>,
    /// Connect to this address instead of the profile's
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    /// The file with the value of {secret.NAME}; can be repeated
    #[arg(long, value_name = "NAME=FILE", value_parser = secret_file)]
    secret_file: Vec<(String, PathBuf)>,
    /// A PEM file with the certificate authorities of the venue or relay. By default, the public ones
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    #[command(flatten)]
    identity: remote::IdentityArg,
    /// Leave out the rules for order books
    #[arg(long)]
    no_books: bool,
    /// Read zero and negative prices of this symbol or prefix, such as 'CL*'; may be repeated
    #[arg(long, value_name = "PATTERN")]
    signed: Vec<String>,
    /// Stop after this many records
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Stop after this time, such as 30s [default: at Ctrl-C]
    #[arg(long = "for", value_name = "TIME", value_parser = remote::parse_time)]
    duration: Option<Duration>,
    /// Print all unmatched messages and problems in full, instead of the starts of the first ten of each kind
    #[arg(long)]
    all: bool,
}

fn secret_file(text: &str) -> Result<(String, PathBuf), &'static str> {
    text.split_once('=').map(|(name, path)| (name.to_owned(), path.into())).ok_or("expected NAME=FILE")
}

pub(crate) async fn run(args: Args) -> Outcome {
    match args.command {
        Command::Try(args) => try_profile(&args).await,
        Command::Show { name } => {
            BUILT_IN.iter().filter(|(known, _)| *known == name).try_for_each(|(_, text)| output::print(text))
        }
    }
}

async fn try_profile(args: &TryArgs) -> Outcome {
    let signed = signed_symbols(&args.signed)?;
    let mut profile = Profile::load(&args.profile).map_err(Failure::usage)?.with_signed(signed.clone());
    if args.no_books {
        profile = profile.with_books(false).map_err(Failure::usage)?;
    }
    if let Some(warning) = profile.status_warning() {
        output::print_warning(warning);
    }
    let names = if args.symbols.is_empty() && args.recording.is_none() { &profile.symbols } else { &args.symbols };
    let symbols = names.iter().map(|name| Symbol::new(name.trim()).map(|symbol| (name.trim().to_owned(), symbol)));
    let symbols = symbols.collect::<Result<BTreeMap<_, _>, _>>().map_err(Failure::usage)?;
    let files = BTreeMap::from_iter(args.secret_file.clone());
    let mut reader =
        Reader::new(Arc::new(profile.clone()), symbols.clone(), FeedBooks::new("try", profile.numbering()));
    if let Some(path) = &args.recording {
        let mut report = Report::new(args, &profile, signed, Secrets::read(&files).map_err(Failure::usage)?);
        let outcome = recording::read(path, &mut reader, &mut report)
            .map_err(|error| Failure::failed(format!("cannot read {}: {error}", path.display())));
        return outcome.and(report.finish(&reader));
    }
    if symbols.is_empty() {
        return Err(Failure::usage("the profile has no symbols; add --symbols"));
    }
    if let Some(name) = profile.secret_names().into_iter().find(|name| !files.contains_key(*name)) {
        return Err(Failure::usage(format!("the profile needs a secret; add --secret-file {name}=FILE")));
    }
    let mut venue = Venue::new(profile.clone(), args.url.as_deref(), symbols, &files).map_err(Failure::usage)?;
    venue.options.proxy = Proxy::from_variables(|name| std::env::var(name).ok());
    venue.options.tls = args.identity.with_ca(args.ca.as_deref());
    let mut report = Report::new(args, &profile, signed, venue.secrets());
    read_live(&venue, args.duration, &mut reader, &mut report).await.and(report.finish(&reader))
}

async fn read_live(venue: &Venue, duration: Option<Duration>, reader: &mut Reader, report: &mut Report) -> Outcome {
    let done = CancellationToken::new();
    let connection = Box::pin(listen(venue, reader, |number, event, secrets| {
        report.secrets.clone_from(secrets);
        report.print(&format!("message {number}"), event);
        if report.is_done() {
            done.cancel();
        }
    }));
    tokio::select! {
        why = connection => if done.is_cancelled() { Ok(()) } else { Err(Failure::failed(why)) },
        () = done.cancelled() => Ok(()),
        () = tokio::time::sleep(duration.unwrap_or(Duration::MAX)) => Ok(()),
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}
