//! `tickwire export`

use std::path::PathBuf;

use tickwire_commands::failure::{Failure, Outcome};

/// Convert tick logs to Parquet files
///
/// LOG is the directory of a tick log (tick_log.path). You can export while the node is running. The command creates the directories quotes and trades in
/// the target, with one subdirectory for each day. Running it again with the same target adds only the new ticks.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire export /var/lib/tickwire/ticks --to history
  tickwire export node1/ticks node2/ticks node3/ticks --to history --json
  duckdb -c \"SELECT symbol, count(*) FROM 'history/quotes/*/*.parquet' GROUP BY symbol\"

The exit code is 1 if a log has a gap. The other ticks are still exported.")]
pub struct Args {
    /// Directories of tick logs
    #[arg(required = true, value_name = "LOG")]
    logs: Vec<PathBuf>,
    /// The directory for the Parquet files
    #[arg(long, value_name = "FOLDER")]
    to: PathBuf,
    /// Print a JSON object at the end
    #[arg(long)]
    json: bool,
}

#[cfg(not(feature = "parquet"))]
/// Runs `tickwire export`.
pub fn run(_: Args) -> Outcome {
    Err(Failure::usage("this build cannot write Parquet; use a released binary, or build with --features parquet"))
}

#[cfg(feature = "parquet")]
pub use self::parquet::run;

#[cfg(feature = "parquet")]
mod parquet {
    use std::path::{Path, PathBuf};

    use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
    use serde_json::json;
    use tickwire_commands::output;
    use tickwire_sinks::{
        export::{Export, Exported},
        log::{Gap, LogDirectory},
    };

    use super::{Args, Failure, Outcome};

    /// Runs `tickwire export`.
    pub fn run(args: Args) -> Outcome {
        if args.to.to_string_lossy().contains("://") {
            let cure = "export to a directory, and copy it to object storage with a tool such as rclone";
            return Err(Failure::usage(format!("--to is a URL; {cure}")));
        }
        let exports: Vec<_> = args.logs.iter().map(|log| open(log, &args.to)).collect::<Result<_, _>>()?;
        let total = exports.iter().map(Export::remaining).sum();
        let bar = ProgressBar::with_draw_target(Some(total), ProgressDrawTarget::stderr_with_hz(8));
        let style = ProgressStyle::with_template("{bar:30} {percent:>3} %  {human_pos} ticks  {eta} left");
        bar.set_style(style.expect("the template is a constant that every run uses"));
        let run = |(export, log): (Export, &PathBuf)| {
            let warn = |gap: &Gap| bar.suspend(|| output::print_warning(format_args!("{}: {gap}", log.display())));
            export.run(|ticks| bar.inc(ticks), warn)
        };
        let exported: Result<Vec<_>, _> = exports.into_iter().zip(&args.logs).map(run).collect();
        bar.finish_and_clear();
        report(&args, &exported.map_err(Failure::failed)?)
    }

    fn open(log: &Path, target: &Path) -> Result<Export, Failure> {
        // An export keeps one position for the whole log, so a single segment would hide the earlier ones from later calls.
        if log.is_file() {
            return Err(Failure::usage(format!("{} is a file; name the directory of the tick log", log.display())));
        }
        let has_logs =
            |mut entries: std::fs::ReadDir| entries.any(|it| it.is_ok_and(|it| LogDirectory::is_at(&it.path())));
        if !LogDirectory::is_at(log) && log.read_dir().is_ok_and(has_logs) {
            let log = log.display();
            return Err(Failure::usage(format!("{log} is not a tick log, but contains tick logs; try {log}/*")));
        }
        Export::open(LogDirectory::open(log).map_err(Failure::usage)?, target).map_err(Failure::failed)
    }

    fn report(args: &Args, exported: &[Exported]) -> Outcome {
        let quotes: u64 = exported.iter().map(|log| log.quotes).sum();
        let trades: u64 = exported.iter().map(|log| log.trades).sum();
        let files: Vec<_> = exported.iter().flat_map(|log| &log.files).map(|file| file.to_string_lossy()).collect();
        let mut gaps = Vec::new();
        for (log, exported) in args.logs.iter().zip(exported) {
            for gap in &exported.gaps {
                gaps.push(json!({"log": log.to_string_lossy(), "position": gap.start, "ticks": gap.ticks(), "cause": gap.cause.as_str()}));
            }
        }
        if args.json {
            output::print_json(&json!({"quotes": quotes, "trades": trades, "files": files, "gaps": gaps}))?;
        } else {
            let quotes = output::count(quotes, "quote");
            let trades = output::count(trades, "trade");
            output::print(format_args!("exported {quotes} and {trades} to {}\n", output::count(files.len(), "file")))?;
        }
        if gaps.is_empty() { Ok(()) } else { Err(Failure::Reported) }
    }
}
