//! `tickwire version`

use serde_json::json;

use crate::{failure::Outcome, output};

/// Print the version
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire version
  tickwire version --json | jq -r .version")]
pub struct Args {
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

const VERSION: &str = env!("CARGO_PKG_VERSION");
const BUILD: &str = if cfg!(debug_assertions) { "debug" } else { "release" };
const TARGET: (&str, &str) = (std::env::consts::ARCH, std::env::consts::OS);

/// `program` is the version of a program with own code.
pub fn run(args: &Args, program: Option<&str>) -> Outcome {
    let (arch, os) = TARGET;
    let rust = env!("CARGO_PKG_RUST_VERSION");
    if args.json {
        let mut version = json!({"version": VERSION, "build": BUILD, "arch": arch, "os": os, "rust_version": rust});
        if let Some(program) = program {
            version["program"] = program.into();
        }
        return output::print_json(&version);
    }
    let program = program.map(|program| format!("{program} with ")).unwrap_or_default();
    output::print(format_args!("{program}tickwire {VERSION} ({BUILD}, {os} {arch})\n"))
}
