//! `tickwire replay`

use std::{
    path::PathBuf,
    sync::Mutex,
    time::{Duration, Instant},
};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::json;
use tickwire_commands::recordings::{Recordings, failure};
use tickwire_feeds::{
    Speed, Warnings,
    replay::{Observer, Problem, Progress, Replay},
};
use tickwire_quotes::Symbol;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    connection::{PublicPort, Scope},
    failure::{Failure, Outcome},
    output,
    publish::signed_symbols_of,
    remote::{Protocol, Url},
    sink::ServerSink,
};

/// Largest number of problems that are listed. More are only counted.
const REPORTED_MAX: usize = 100;

/// Publish recorded quotes and trades at their recorded speed
///
/// PATH is a table of quotes or trades, a recorded Binance stream, or JSON with book records, also in a gzip or zip file, or a directory of such files.
/// All recordings start together, and the days of one instrument play one after the other. The times of the quotes are shifted to now, unless
/// --keep-times is set.
///
/// PATH can also be the directory of a tick log, or one of its segments. Several logs play as one market.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire replay ticks/
  tickwire replay oanda-eurusd-20140508-quote.csv.gz --url grpc://127.0.0.1:4001 --speed 10
  tickwire replay ticks/ --speed max --json
  tickwire replay ticks/ --only EURUSD --loop
  tickwire replay /var/lib/tickwire/ticks --keep-times

http:// publishes with POST /v1/quotes. grpc:// uses a faster stream with acknowledgements.
The exit code is 1 if a line could not be read or a quote was rejected. The other quotes are still
published.")]
#[command(mut_arg("url", |arg| arg.visible_alias("to").value_parser(Url::parse)))]
pub(crate) struct Args {
    /// Recordings, directories of recordings, or tick logs
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    #[command(flatten)]
    node: PublicPort,
    /// A multiple of the recorded speed, or max
    #[arg(long, default_value = "1")]
    speed: Speed,
    /// Start again at the end of the recordings, until interrupted
    #[arg(long = "loop")]
    repeat: bool,
    #[command(flatten)]
    recordings: Recordings,
    /// Start quote CSV at its first quote. By default it starts at 12:30 UTC, when the market is active
    #[arg(long)]
    from_start: bool,
    /// Keep the recorded times instead of shifting them to now, so that bars are the same at every speed. Implies --from-start
    #[arg(long, conflicts_with = "repeat")]
    keep_times: bool,
    /// Also publish the order books in recorded Binance streams
    #[arg(long)]
    books: bool,
    /// Print a JSON object at the end
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(args: Args) -> Outcome {
    let node = args.node.resolve(Scope::Publish)?;
    let named = args.recordings.signed()?;
    let asks_server = named.is_empty() && node.url.protocol() == Protocol::Http;
    let signed = if asks_server { signed_symbols_of(&node).await } else { Ok(named) };

    // A wrong path is reported before a missing server.
    let replay = args.recordings.open(&args.paths, signed.as_ref().cloned().unwrap_or_default(), |config| {
        config.speed = args.speed;
        config.repeat = args.repeat;
        config.keep_times = args.keep_times;
        if args.from_start || args.keep_times {
            config.csv_start = None;
        }
    })?;
    signed?;

    let sink = ServerSink::connect(&node.url, node.bearer()?, &node.ca).await?.with_books(args.books);
    let view = ProgressView::new(&replay, &sink, args.repeat);
    let (tracker, cancel) = (TaskTracker::new(), CancellationToken::new());
    let began = Instant::now();
    let play = replay.play("replay", &sink, &view, &tracker, &cancel);
    let mut play = std::pin::pin!(play);
    let mut interrupted = false;
    let played = tokio::select! {
        played = &mut play => played,
        _ = tokio::signal::ctrl_c() => {
            interrupted = true;
            cancel.cancel();
            play.await
        }
    };
    let problems = view.finish();
    let progress = match (played, sink.failure()) {
        (_, Some(failure)) => return Err(failure),
        (played, None) => played.map_err(failure)?,
    };
    report(&args, &progress, &problems, &sink, began.elapsed())?;
    if progress.accepted == 0 && !interrupted {
        return Err(nothing_played(&args.recordings.only));
    }
    Ok(())
}

/// The error if nothing was published, which usually means a mistake in a name.
fn nothing_played(only: &[Symbol]) -> Failure {
    if only.is_empty() {
        return Failure::failed("no quote was published: the recordings contain none");
    }
    let names: Vec<&str> = only.iter().map(Symbol::as_str).collect();
    Failure::failed(format!(
        "no quote was published: the recordings contain no quotes of {}; --only needs the symbol as the server shows it, for example EURUSD.FXCM",
        names.join(", ")
    ))
}

fn report(args: &Args, progress: &Progress, problems: &[String], sink: &ServerSink, took: Duration) -> Outcome {
    let Progress { accepted, rejected, problems: problem_count, .. } = *progress;
    let reasons = sink.reasons();
    for problem in problems {
        output::print_info(problem);
    }
    for (code, reason) in &reasons {
        output::print_info(format_args!("rejected {} × {code}, for example {}", reason.count, reason.example));
    }
    if sink.duplicates() > 0 {
        let trades = output::count(sink.duplicates(), "trade");
        output::print_info(format_args!("the server already had the ids of {trades}, which changed nothing"));
    }
    let seconds = took.as_secs_f64();
    if args.json {
        let reasons: serde_json::Map<_, _> = reasons
            .into_iter()
            .map(|(code, reason)| (code, json!({"count": reason.count, "example": reason.example})))
            .collect();
        output::print_json(&sink.notices().add_to(
            json!({"accepted": accepted, "rejected": rejected, "reasons": reasons, "bad_input": problem_count,
            "problems": problems, "seconds": seconds}),
        ))?;
    } else {
        output::print(format_args!(
            "accepted {accepted}, rejected {rejected}, unreadable {problem_count}, in {seconds:.1} s\n"
        ))?;
        sink.notices().print_without_bar()?;
    }
    if rejected == 0 && problem_count == 0 { Ok(()) } else { Err(Failure::Reported) }
}

/// Shows the progress: a bar on a terminal, and nothing elsewhere.
struct ProgressView<'a> {
    sink: &'a ServerSink,
    warnings: Warnings,
    bar: ProgressBar,
    problems: Mutex<Vec<String>>,
}

impl<'a> ProgressView<'a> {
    fn new(replay: &Replay, sink: &'a ServerSink, repeat: bool) -> Self {
        // A repeating replay has no length, so it gets a spinner instead of a bar.
        let bar = ProgressBar::with_draw_target((!repeat).then_some(0), ProgressDrawTarget::stderr_with_hz(8));
        let style = match repeat {
            false => "{bar:30} {percent:>3} %  {msg}",
            true => "{spinner} {msg}",
        };
        bar.set_style(ProgressStyle::with_template(style).expect("both templates are constants that every run uses"));
        bar.set_message(format!("{} files", replay.files()));
        Self { sink, warnings: Warnings::collect(replay), bar, problems: Mutex::default() }
    }

    /// Removes the bar and returns the problems.
    fn finish(&self) -> Vec<String> {
        self.bar.finish_and_clear();
        self.sink.warn(self.warnings.take());
        self.problems.lock().map(|mut problems| std::mem::take(&mut *problems)).unwrap_or_default()
    }
}

impl Observer for ProgressView<'_> {
    fn progress(&self, progress: &Progress) {
        let warnings = self.warnings.take();
        if !warnings.is_empty() {
            self.bar.suspend(|| self.sink.warn(warnings));
        }
        if self.bar.is_hidden() {
            return;
        }
        self.bar.set_length(progress.bytes_total);
        self.bar.set_position(progress.bytes_read);
        let seconds = progress.position.as_secs();
        let (hours, minutes, seconds) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
        let elapsed = self.bar.elapsed().as_secs_f64().max(0.001);
        #[expect(clippy::cast_precision_loss, reason = "a rate for display")]
        let rate = progress.accepted as f64 / elapsed;
        let passes = if progress.passes > 0 { format!("  pass {}", progress.passes + 1) } else { String::new() };
        self.bar.set_message(format!(
            "{hours:02}:{minutes:02}:{seconds:02}  {} quotes  {rate:.0}/s{passes}",
            progress.accepted
        ));
    }

    fn problem(&self, problem: &Problem) {
        if let Ok(mut problems) = self.problems.lock()
            && problems.len() < REPORTED_MAX
        {
            problems.push(problem.to_string());
        }
    }
}
