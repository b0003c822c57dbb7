//! The program `tickwire`. Each command is a module here, in `tickwire-commands` or in the folder of its extension.
//! This file selects one.

mod bars;
mod bench;
mod completions;
mod feed;
mod import;
mod init;
mod notices;
mod observe;
mod pages;
mod progress;
mod publish;
mod replay;
mod sink;
mod spreadsheet;
mod symbols;
mod times;
mod watch;
mod wire;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use tickwire_commands::{
    EXIT_CODES, check, cluster, config, connection,
    failure::{self, Outcome},
    output, plain, remote, run_async, serve, store, token, version,
};
use tickwire_custom::Program;
use tickwire_custom_commands as call;
use tickwire_device_commands::device;
use tickwire_pipeline_commands::{export, rewind};
use tickwire_script_commands as logic;

#[cfg(not(heap_profile))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(heap_profile)]
#[global_allocator]
static ALLOCATOR: dhat::Alloc = dhat::Alloc;

/// Distributes real-time market data: you publish quotes, and every subscribed client receives the latest value.
#[derive(Debug, Parser)]
#[command(name = "tickwire", version, propagate_version = true, max_term_width = 100, arg_required_else_help = true)]
#[command(after_help = EXIT_CODES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Init(init::Args),
    Serve(serve::Args),
    Replay(replay::Args),
    Import(import::Args),
    Export(export::Args),
    Rewind(rewind::Args),
    Feed(feed::Args),
    Publish(Box<publish::Args>),
    Watch(watch::Args),
    Symbols(symbols::Args),
    Bars(bars::Args),
    Check(check::Args),
    Bench(bench::Args),
    Cluster(cluster::Args),
    Call(call::Args),
    Device(device::Args),
    Logic(logic::Args),
    Observe(observe::Args),
    Store(store::Args),
    Config(config::Args),
    Token(token::Args),
    Completions(completions::Args),
    Version(version::Args),
}

impl Command {
    fn run(self) -> Outcome {
        match self {
            Self::Init(args) => init::run(&args),
            Self::Serve(args) => serve::run(args, Program::default()),
            Self::Replay(args) => run_async(replay::run(args)),
            Self::Feed(args) => run_async(feed::run(args)),
            Self::Import(args) => run_async(import::run(args)),
            Self::Export(args) => export::run(args),
            Self::Rewind(args) => run_async(rewind::run(args)),
            Self::Publish(args) => run_async(publish::run(*args)),
            Self::Watch(args) => run_async(watch::run(args)),
            Self::Symbols(args) => run_async(symbols::run(args)),
            Self::Bars(args) => run_async(bars::run(args)),
            Self::Check(args) => run_async(check::run(args)),
            Self::Bench(args) => run_async(bench::run(args)),
            Self::Cluster(args) => run_async(cluster::run(args)),
            Self::Call(args) => run_async(call::run(args)),
            Self::Device(args) => run_async(device::run(args)),
            Self::Logic(args) => logic::run(args),
            Self::Observe(args) => run_async(observe::run(args)),
            Self::Store(args) => run_async(store::run(args)),
            Self::Config(args) => config::run(args, &Program::default()),
            Self::Token(args) => token::run(&args),
            Self::Completions(args) => completions::run(&args),
            Self::Version(args) => version::run(&args, None),
        }
    }
}

fn main() -> ExitCode {
    // For errors in the arguments, `parse` prints a message and exits with code 2. For --help and --version it exits with 0.
    let cli = Cli::parse();
    tickwire_commands::run(|| cli.command.run())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::Cli;

    /// The commands that talk to no node. The `--url` of `feed try` is a venue's, and `token` only signs.
    const LOCAL: &str = "init, serve, export, feed, bench limit, bench compare, bench suite, logic test, store verify, \
        store import, store check, store compact, config, token, completions, version";

    #[test]
    fn every_command_that_talks_to_a_node_has_the_same_options() {
        let shared = [
            ("key", Some("TICKWIRE_KEY")),
            ("key-file", Some("TICKWIRE_KEY_FILE")),
            ("token", Some("TICKWIRE_TOKEN")),
            ("token-file", Some("TICKWIRE_TOKEN_FILE")),
            ("ca", Some("TICKWIRE_CA")),
            ("tls-cert", None),
            ("tls-key", None),
            ("config", Some("TICKWIRE_CONFIG")),
            ("set", None),
        ];
        let mut open = vec![(String::new(), Cli::command())];
        while let Some((path, command)) = open.pop() {
            if command.is_hide_set() || LOCAL.split(", ").any(|local| local == path) {
                continue;
            }
            if command.has_subcommands() {
                let path_of = |child: &clap::Command| format!("{path} {}", child.get_name()).trim().to_owned();
                open.extend(command.get_subcommands().map(|child| (path_of(child), child.clone())));
                continue;
            }

            let option = |flag| {
                let mut optional = command.get_arguments().filter(|argument| !argument.is_required_set());
                let found = optional.find(|it| it.get_long_and_visible_aliases().unwrap_or_default().contains(&flag));
                found.unwrap_or_else(|| panic!("{path} lacks --{flag}"))
            };
            for (flag, variable) in shared {
                assert_eq!(option(flag).get_env().and_then(|name| name.to_str()), variable, "{path} --{flag}");
            }
            assert_eq!(option("config").get_short(), Some('c'), "{path}");
            assert!(option("url").get_env().is_some(), "{path}");
        }
    }

    #[test]
    fn every_command_has_valid_arguments_and_examples() {
        let mut command = Cli::command();
        command.build();
        command.clone().debug_assert();
        for command in command.get_subcommands().filter(|command| command.get_name() != "help") {
            let help = command.clone().render_long_help().to_string();
            assert!(help.contains("Examples:"), "{}", command.get_name());
        }
    }
}
