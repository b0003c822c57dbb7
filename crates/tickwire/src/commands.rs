//! The command line of a program with custom code.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use tickwire_commands::{
    EXIT_CODES, check, cluster, config, failure::Failure, run_async, serve, store, token, version,
};
use tickwire_custom::Program;
use tickwire_custom_commands as call;

/// A Tickwire node with custom code. In the examples below each command, write the name of this program in place of
/// `tickwire`.
#[derive(Debug, Parser)]
#[command(version, propagate_version = true, max_term_width = 100, arg_required_else_help = true)]
#[command(after_help = EXIT_CODES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Serve(serve::Args),
    Check(check::Args),
    Cluster(cluster::Args),
    Call(call::Args),
    Store(store::Args),
    Config(config::Args),
    Token(token::Args),
    Version(version::Args),
    /// Only the program `tickwire` has this command
    #[command(hide = true)]
    #[command(alias = "logic")]
    Observe {
        #[arg(allow_hyphen_values = true)]
        _arguments: Vec<String>,
    },
}

/// Runs the command that the arguments of the process name.
pub(crate) fn run(program: Program) -> ExitCode {
    let Cli { command } = Cli::parse();
    tickwire_commands::run(|| match command {
        Command::Serve(args) => serve::run(args, program),
        Command::Check(args) => run_async(check::run(args)),
        Command::Cluster(args) => run_async(cluster::run(args)),
        Command::Call(args) => run_async(call::run(args)),
        Command::Store(args) => run_async(store::run(args)),
        Command::Config(args) => config::run(args, &program),
        Command::Token(args) => token::run(&args),
        Command::Version(args) => version::run(&args, program.version),
        Command::Observe { .. } => Err(Failure::usage(
            "this program has no commands observe and logic; use `tickwire observe`, the page of the admin port, or curl 127.0.0.1:4040/observe/tasks, and `tickwire logic`",
        )),
    })
}
