//! `tickwire config`

use std::path::{Path, PathBuf};

use clap::builder::{OsStringValueParser, TypedValueParser as _};
use serde_json::json;
use tickwire_config::{Config, ConfigErrors, Origin, Problem, Sources, default_text};
use tickwire_custom::Program;

use crate::{
    failure::{Failure, Outcome},
    output,
};

/// The file that `tickwire init` writes.
const USUAL_FILE: &str = "tickwire.toml";

/// Print the default configuration, or check or print yours
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire config default > tickwire.toml        every setting, with comments
  tickwire config check -c tickwire.toml         errors, warnings, and who has access
  tickwire config print -c tickwire.toml         active settings and their sources
  tickwire config print --set listen.http=0.0.0.0:4000 --json")]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List all errors of the file, the environment and --set, or show who can read, publish and administer
    #[command(after_help = "Examples:
  tickwire config check -c tickwire.toml
  TICKWIRE_LISTEN__HTTP=0.0.0.0:4000 tickwire config check --json")]
    Check(ConfigAndFormatArgs),
    /// Print the default configuration file, with comments
    #[command(after_help = "Examples:
  tickwire config default > tickwire.toml")]
    Default,
    /// Print the active settings and the source of each value. Secrets are masked
    #[command(after_help = "Examples:
  tickwire config print -c tickwire.toml
  tickwire config print --json | jq '.[] | select(.source != \"default\")'")]
    Print(ConfigAndFormatArgs),
}

/// The sources of the configuration, besides the environment.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ConfigArgs {
    /// The configuration file. `tickwire config default` explains every setting
    #[arg(id = "config", short = 'c', long = "config", value_name = "FILE", env = "TICKWIRE_CONFIG")]
    #[arg(value_parser = OsStringValueParser::new().try_map(config_path))]
    file: Option<PathBuf>,
    /// Change one setting. Takes precedence over the file and the environment; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    sets: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct ConfigAndFormatArgs {
    #[command(flatten)]
    layers: ConfigArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl ConfigArgs {
    /// The file, unless its path is empty.
    pub(crate) fn file(&self) -> Option<&Path> {
        self.file.as_deref().filter(|file| !file.as_os_str().is_empty())
    }

    pub(crate) fn has_sets(&self) -> bool {
        !self.sets.is_empty()
    }

    /// Loads the settings of the node from all sources.
    pub(crate) fn load(self) -> Result<Config, ConfigErrors> {
        Ok(self.load_for(&Program::default())?.0)
    }

    /// A user who forgets `-c` after `tickwire init` would run an open node. Reading the file unasked could open a
    /// node that other sources configure.
    pub(crate) fn refuse_unused_file(&self) -> Outcome {
        if self.file.is_some() || !Path::new(USUAL_FILE).is_file() {
            return Ok(());
        }
        Err(Failure::usage(format!(
            "./{USUAL_FILE} would not be used; add `-c {USUAL_FILE}`, or `-c /dev/null` to run without a file"
        )))
    }

    /// For commands that start no node.
    pub(crate) fn warn_about_unused_file(&self) {
        if self.file.is_none() && Path::new(USUAL_FILE).is_file() {
            let cure = format!("add `-c {USUAL_FILE}` to use it");
            output::print_warning(format_args!("./{USUAL_FILE} is not used, so its settings have no effect; {cure}"));
        }
    }

    /// Loads the configuration of a program, and returns its sources for a later reload.
    pub(crate) fn load_for(self, program: &Program) -> Result<(Config, Sources), ConfigErrors> {
        // All variables of Tickwire have names in Unicode.
        let named = std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
        let mut env = Vec::new();
        let mut unreadable = Vec::new();
        for (name, value) in named {
            match value.into_string() {
                Ok(value) => env.push((name, value)),
                Err(_) if name.starts_with("TICKWIRE_") => unreadable.push(Problem {
                    key: String::new(),
                    message: "the value is not valid UTF-8; set the variable to UTF-8 text".to_owned(),
                    origin: Origin::Env(name.into()),
                }),
                Err(_) => {}
            }
        }
        let sources = Sources { file: self.file.as_deref().map(crate::plain::path), env, sets: self.sets };
        let loaded = program.load(sources.clone(), tickwire_server::EXTENSIONS).map(|mut config| {
            config.warnings.extend(sources.file.as_deref().and_then(warning_if_empty));
            (config, sources)
        });
        if unreadable.is_empty() {
            return loaded;
        }
        // All problems are reported at once.
        unreadable.extend(loaded.err().into_iter().flat_map(|errors| errors.0));
        Err(ConfigErrors(unreadable))
    }
}

/// An empty file is valid, but usually the result of a failed copy or template.
fn warning_if_empty(file: &Path) -> Option<String> {
    let is_empty = file.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.len() == 0);
    is_empty.then(|| format!("{} is empty, so it changes no setting", file.display()))
}

/// Names the sources of the settings, such as "tickwire.toml and --set".
pub(crate) fn describe_sources(config: &Config, sources: &Sources) -> String {
    let mut names = vec![match &sources.file {
        Some(file) => file.display().to_string(),
        None => "the built-in defaults (no file)".to_owned(),
    }];
    if config.entries.iter().any(|entry| matches!(entry.origin, Origin::Env(_))) {
        names.push("environment variables".to_owned());
    }
    if !sources.sets.is_empty() {
        names.push("--set".to_owned());
    }
    names.join(" and ")
}

impl From<ConfigErrors> for Failure {
    fn from(errors: ConfigErrors) -> Self {
        let count = errors.0.len();
        let headline = if count == 1 {
            "the configuration has an error".to_owned()
        } else if errors.is_shortened() {
            "the configuration has more errors than can be listed".to_owned()
        } else {
            format!("the configuration has {count} errors")
        };
        Self::Usage(format!("{headline}\n{errors}"))
    }
}

fn config_path(path: std::ffi::OsString) -> Result<PathBuf, &'static str> {
    if path.is_empty() {
        return Err("the path is empty; name a file, or leave out this flag and unset TICKWIRE_CONFIG");
    }
    Ok(path.into())
}

/// Runs `tickwire config` with the settings that this program knows.
pub fn run(args: Args, program: &Program) -> Outcome {
    match args.command {
        Command::Default => output::print(default_text(tickwire_server::EXTENSIONS)),
        Command::Check(args) => check(args, program),
        Command::Print(args) => {
            args.layers.warn_about_unused_file();
            let (config, _) = args.layers.load_for(program)?;
            if args.json { output::print_json(&config.to_json()) } else { output::print(config.to_toml()) }
        }
    }
}

fn check(args: ConfigAndFormatArgs, program: &Program) -> Outcome {
    args.layers.refuse_unused_file()?;
    let loaded = args.layers.load_for(program).and_then(|(config, sources)| match config.defects.is_empty() {
        true => Ok((describe_sources(&config, &sources), config.access_summary(), config.warnings)),
        false => Err(ConfigErrors(config.defects)),
    });
    if !args.json {
        let (sources, access, warnings) = loaded?;
        // Scripts compare the standard output with "ok", so the summary goes where the warnings go.
        output::print_info(format_args!("configuration: {sources}"));
        let width = access.iter().map(|(what, _)| what.chars().count()).max().unwrap_or(0);
        for (what, who) in access {
            output::print_info(format_args!("{what:width$}  {who}"));
        }
        warnings.iter().for_each(output::print_warning);
        return output::print("ok\n");
    }
    match loaded {
        Ok((_, access, warnings)) => {
            let access: Vec<_> = access.iter().map(|(what, who)| json!({"what": what, "who": who})).collect();
            output::print_json(&json!({"ok": true, "problems": [], "warnings": warnings, "access": access}))
        }
        Err(errors) => {
            let problems: Vec<_> =
                errors.0.iter().map(|problem| problem_json(&problem.key, &problem.origin, &problem.message)).collect();
            output::print_json(&json!({"ok": false, "problems": problems}))?;
            Err(Failure::Usage(format!("{} errors", errors.0.len())))
        }
    }
}

fn problem_json(key: &str, origin: &Origin, message: &str) -> serde_json::Value {
    let mut problem = json!({"key": key, "message": message});
    match origin {
        Origin::File { file, line, column } => {
            problem["file"] = json!(file.as_ref());
            problem["line"] = json!(line);
            problem["column"] = json!(column);
        }
        Origin::Env(name) => problem["variable"] = json!(name.as_ref()),
        Origin::Set => problem["source"] = json!("set"),
        Origin::Default => {}
    }
    problem
}
