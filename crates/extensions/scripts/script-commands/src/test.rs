//! `tickwire logic test`

use std::{
    future::ready,
    path::{Path, PathBuf},
    sync::{
        Arc,
        mpsc::{SyncSender, sync_channel},
    },
    time::Duration,
};

use serde_json::Value;
use tickwire_channels::json::canonical as canonical_json;
use tickwire_commands::{
    failure::{Failure, Outcome},
    output::{self, StdoutWriter},
    plain,
    recordings::{self, Recordings},
    remote, run_async,
};
use tickwire_config::{parse_duration, parse_size};
use tickwire_feeds::{
    Offered, QuoteSink, SinkError, Speed,
    replay::{Observer, Problem, Replay},
};
use tickwire_logic::{Compiled, Limits, NO_ENGINES, STACK_BYTES, TestRunner};
use tickwire_quotes::{Quote, text::Lines};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::read_script;

/// The number of differences that are shown.
const DIFFERENCES_MAX: u64 = 20;

/// Run a script without a server, on listed calls or on recorded quotes
///
/// Each call prints a line with its answer and its effects. Without --calls and --quotes, the script is only compiled and started.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire logic test words.luau --calls calls.ndjson
  tickwire logic test words.luau --calls calls.ndjson --expect results.ndjson
  tickwire logic test alerts.luau --calls alerts.ndjson --quotes day.csv.gz

A line of --calls:
  {\"message\": [{\"user\": \"ann\"}, \"room:1\", \"shout\", {\"body\": \"spam\"}]}
  {\"state.put\": [\"plans\", \"ann\", \"pro\"]}
The exit code is 1 if a result differs from --expect, or without --expect if a call fails.")]
pub(super) struct Args {
    /// Luau or a WebAssembly module
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// A file with one call or one change of a state in each line. They run before the quotes
    #[arg(long, value_name = "FILE")]
    calls: Option<PathBuf>,
    /// Recordings or tick logs, as for `tickwire replay`. They play at full speed, and the script sees their times
    #[arg(long, value_name = "PATH", num_args = 1..)]
    quotes: Vec<PathBuf>,
    #[command(flatten)]
    recordings: Recordings,
    /// Compare the results with the lines of this file, instead of printing them
    #[arg(long, value_name = "FILE")]
    expect: Option<PathBuf>,
    /// The setting logic.call_time [default: 5ms]
    #[arg(long, value_name = "TIME", value_parser = remote::parse_time)]
    call_time: Option<Duration>,
    /// The setting logic.memory [default: 4MiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_memory)]
    memory: Option<usize>,
}

fn parse_memory(text: &str) -> Result<usize, String> {
    let bytes = parse_size(text).and_then(|bytes| usize::try_from(bytes).ok()).filter(|bytes| *bytes >= 1 << 20);
    bytes.ok_or_else(|| format!("{text:?} is not a size of at least 1MiB"))
}

pub(super) fn run(args: Args) -> Outcome {
    if let Some(reason) = NO_ENGINES {
        return Err(Failure::usage(reason));
    }
    let thread =
        std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || test(&args)).map_err(anyhow::Error::from)?;
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn test(args: &Args) -> Outcome {
    let default = Limits::default();
    let limits = Limits {
        call_time: args.call_time.unwrap_or(default.call_time),
        memory_bytes: args.memory.unwrap_or(default.memory_bytes),
    };
    // Errors are part of the expected results, so they must not depend on the folder.
    let label = args.file.file_name().unwrap_or_default().to_string_lossy();
    let script = Compiled::new(&label, &read_script(&args.file)?, limits, parse_duration).map_err(Failure::failed)?;
    let signed = args.recordings.signed()?;
    let mut runner = TestRunner::new(script, signed.clone());
    let mut results = Results {
        out: StdoutWriter::stdout(),
        expected: args.expect.as_deref().map(JsonLines::open).transpose()?,
        differences: 0,
    };
    if let Some(path) = &args.calls {
        let mut calls = JsonLines::open(path)?;
        while let Some(line) = calls.next()? {
            let result = runner.line(&as_on_a_node(line)).map_err(|cause| calls.mistake(&cause))?;
            result.map_or(Ok(()), |result| results.add(&result))?;
        }
    }
    let mut is_complete = true;
    if !args.quotes.is_empty() {
        let replay = args.recordings.open(&args.quotes, signed, |config| {
            config.speed = Speed::MAX;
            config.keep_times = true;
            config.csv_start = None;
        })?;
        is_complete = play(replay, &mut runner, &mut results)?;
        runner.uncomputed_symbols().iter().for_each(output::print_warning);
    }
    let differences = results.finish()?;
    output::print_info(format_args!("{label}: {}, {} failed", output::count(runner.calls, "call"), runner.failures));
    if runner.calls == 0 && (args.calls.is_some() || !args.quotes.is_empty()) {
        output::print_warning(
            "the input has called no hook; compare the symbols of the script with those of the input",
        );
    }
    match args.expect {
        Some(_) if differences > 0 => {
            Err(Failure::failed(format!("{} not as expected", output::count(differences, "result"))))
        }
        None if runner.failures > 0 => Err(Failure::Reported),
        _ if !is_complete => Err(Failure::Reported),
        _ => Ok(()),
    }
}

/// A node removes spaces, needless escapes and repeated keys before a script sees JSON. The runner describes the mistake in an invalid line.
fn as_on_a_node(line: String) -> String {
    canonical_json(&line.clone().into()).map_or(line, |json| String::from_utf8_lossy(&json).into_owned())
}

/// Returns whether all lines of the recordings could be read.
fn play(replay: Replay, runner: &mut TestRunner, results: &mut Results) -> Result<bool, Failure> {
    let (sender, batches) = sync_channel(4);
    let reader = std::thread::spawn(move || {
        let mut problems = 0;
        let played = run_async(async {
            let progress =
                replay.play("test", &ToRunner(sender), &Problems, &TaskTracker::new(), &CancellationToken::new()).await;
            let progress = progress.map_err(recordings::failure)?;
            problems = progress.problems;
            if progress.accepted == 0 { Err(Failure::failed("the recordings contain no quotes")) } else { Ok(()) }
        });
        played.map(|()| problems == 0)
    });
    let mut lines = Vec::new();
    let mut has_books = false;
    for quote in batches.iter().flatten() {
        has_books |= quote.book().is_some();
        runner.quote(&quote, &mut lines);
        lines.drain(..).try_for_each(|line| results.add(&line))?;
    }
    if has_books {
        output::print_warning("the recordings have book records, which scripts do not get");
    }
    runner.finish(&mut lines);
    lines.iter().try_for_each(|line| results.add(line))?;
    reader.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// The thread of the replay has nothing else to do, so it can block until the script has taken the quotes.
struct ToRunner(SyncSender<Vec<Quote>>);

impl QuoteSink for ToRunner {
    fn offer(&self, quotes: Vec<Quote>) -> impl Future<Output = Result<Offered, SinkError>> + Send {
        let offered = Offered { accepted: quotes.len() as u64, ..Offered::default() };
        ready(self.0.send(quotes).map(|()| offered).map_err(|_| SinkError::from(Box::from("the test has ended"))))
    }
}

struct Problems;

impl Observer for Problems {
    fn problem(&self, problem: &Problem) {
        output::print_info(problem);
    }
}

/// The lines of a file that are not empty.
struct JsonLines {
    path: PathBuf,
    lines: Lines,
}

impl JsonLines {
    fn open(path: &Path) -> Result<Self, Failure> {
        let lines = Lines::open(&plain::path(path), Arc::default())
            .map_err(|error| Failure::usage(format!("{}: {error}", path.display())))?;
        Ok(Self { path: path.to_owned(), lines })
    }

    fn next(&mut self) -> Result<Option<String>, Failure> {
        loop {
            let line = self
                .lines
                .next_line()
                .map(|line| line.map(|it| (String::from_utf8_lossy(it.bytes).trim().to_owned(), it.too_long)));
            match line.map_err(|error| self.mistake(&error.to_string()))? {
                Some((_, true)) => return Err(self.mistake("the line is too long")),
                Some((line, _)) if line.is_empty() => {}
                line => return Ok(line.map(|(line, _)| line)),
            }
        }
    }

    fn place(&self) -> String {
        format!("{}:{}", self.path.display(), self.lines.number())
    }

    fn mistake(&self, cause: &str) -> Failure {
        Failure::usage(format!("{}: {cause}", self.place()))
    }
}

/// Prints results, or compares them.
struct Results {
    out: StdoutWriter,
    expected: Option<JsonLines>,
    differences: u64,
}

impl Results {
    fn add(&mut self, result: &str) -> Outcome {
        if self.expected.is_some() { self.compare(Some(result)).map(drop) } else { self.out.line(result) }
    }

    /// The order of keys and the spaces do not count. Returns whether there was an expected line.
    fn compare(&mut self, result: Option<&str>) -> Result<bool, Failure> {
        let Some(lines) = &mut self.expected else { return Ok(false) };
        let line = lines.next()?;
        let expected = line
            .as_deref()
            .map(serde_json::from_str::<Value>)
            .transpose()
            .map_err(|error| lines.mistake(&error.to_string()))?;
        if expected != result.map(|result| serde_json::from_str(result).unwrap_or_default()) {
            self.differences += 1;
            if self.differences <= DIFFERENCES_MAX {
                let nothing = "no further result";
                let expected = line.as_deref().unwrap_or(nothing);
                output::print_info(format_args!(
                    "{}:\nexpected {expected}\nbut got  {}",
                    lines.place(),
                    result.unwrap_or(nothing)
                ));
            }
        }
        Ok(line.is_some())
    }

    /// Returns the number of differences.
    fn finish(mut self) -> Result<u64, Failure> {
        while self.compare(None)? {}
        self.out.flush().map(|()| self.differences)
    }
}
