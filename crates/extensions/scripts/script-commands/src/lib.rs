//! `tickwire logic`

mod test;

use std::{
    io::Read as _,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use reqwest::Method;
use serde_json::Value;
use tickwire_commands::{
    connection::AdminPort,
    failure::{Failure, Outcome},
    output::{self, table, text},
    plain, run_async,
};
use tickwire_logic::{FILE_BYTES_MAX, Percentage, is_name};

/// Test scripts, and change the versions that a cluster runs
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire logic test words.luau --calls calls.ndjson --expect results.ndjson
  tickwire logic push words.luau --share 5%
  tickwire logic use words 3f2a9c1e
  tickwire logic back words
  tickwire observe logic")]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Test(test::Args),
    /// Send a script to all nodes, and run it. The key needs the scope `admin`
    Push {
        /// A Luau script or a WebAssembly module
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// The name of the script. By default, that of the file without its extension
        #[arg(long, value_name = "NAME", value_parser = parse_name)]
        name: Option<String>,
        #[command(flatten)]
        share: ShareArg,
        #[command(flatten)]
        target: Target,
    },
    /// Run one of the last 20 versions of a script
    Use {
        #[arg(value_name = "NAME", value_parser = parse_name)]
        name: String,
        /// The version, as `push` and `list` print it
        #[arg(id = "id", value_name = "VERSION")]
        version: String,
        #[command(flatten)]
        share: ShareArg,
        #[command(flatten)]
        target: Target,
    },
    /// Stop the canary version or, if there is none, roll back to the previous version
    Back {
        #[arg(value_name = "NAME", value_parser = parse_name)]
        name: String,
        #[command(flatten)]
        target: Target,
    },
    /// Remove a script with all its versions
    Remove {
        #[arg(value_name = "NAME", value_parser = parse_name)]
        name: String,
        #[command(flatten)]
        target: Target,
    },
    /// List the versions of all scripts
    List {
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, clap::Args)]
struct ShareArg {
    /// The canary percentage: how many of the users, symbols or devices use this version. The others keep their current version
    #[arg(long, value_name = "PERCENT", default_value = "100%")]
    share: Percentage,
}

impl ShareArg {
    fn param(&self) -> (&'static str, String) {
        ("share", format!("{}%", self.share.percent()))
    }
}

#[derive(Debug, clap::Args)]
struct Target {
    #[command(flatten)]
    admin: AdminPort,
    /// Print the response of the node as JSON
    #[arg(long)]
    json: bool,
}

fn parse_name(text: &str) -> Result<String, String> {
    let name = text.strip_suffix(".luau").or_else(|| text.strip_suffix(".wasm")).unwrap_or(text);
    match is_name(name) {
        true => Ok(name.to_owned()),
        false => {
            Err(format!("{text:?} is not the name of a script: expected up to 64 letters, digits, -, _ and points"))
        }
    }
}

/// Runs `tickwire logic`.
pub fn run(args: Args) -> Outcome {
    match args.command {
        Command::Test(args) => test::run(args),
        Command::Push { file, name, share, target } => {
            let stem = file.file_stem().unwrap_or_default().to_string_lossy();
            let name = name.map_or_else(
                || parse_name(&stem).map_err(|cause| Failure::usage(format!("{cause}; add --name"))),
                Ok,
            )?;
            let params = vec![share.param(), ("file", file.display().to_string())];
            run_async(target.change(&name, "", params, read_script(&file)?.into()))
        }
        Command::Use { name, version, share, target } => {
            run_async(target.change(&name, "/use", vec![share.param(), ("version", version)], Bytes::new()))
        }
        Command::Back { name, target } => run_async(target.change(&name, "/back", Vec::new(), Bytes::new())),
        Command::Remove { name, target } => run_async(async {
            target.report(&target.admin.resolve()?.request(Method::DELETE, &format!("/logic/{name}")).await?)
        }),
        Command::List { target } => run_async(target.list()),
    }
}

fn read_script(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut file = Vec::new();
    let read = std::fs::File::open(plain::path(path))
        .and_then(|opened| opened.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut file));
    match read.map_err(|error| Failure::usage(format!("{}: {error}", path.display())))? {
        ..=FILE_BYTES_MAX => Ok(file),
        _ => Err(Failure::failed(format!(
            "{}: a script may have {} MiB; build a module with optimisations and without debug information",
            path.display(),
            FILE_BYTES_MAX >> 20
        ))),
    }
}

impl Target {
    async fn change(&self, name: &str, action: &str, params: Vec<(&str, String)>, body: Bytes) -> Outcome {
        let url = reqwest::Url::parse_with_params(&format!("http://node/logic/{name}{action}"), params)
            .map_err(anyhow::Error::from)?;
        let path = format!("{}?{}", url.path(), url.query().unwrap_or_default());
        self.report(&self.admin.resolve()?.post(&path, body, Duration::ZERO).await?)
    }

    /// Prints the version that was chosen last. The shares go to standard error, so that a program can read the name alone.
    fn report(&self, response: &Value) -> Outcome {
        if self.json {
            return output::print_json(response);
        }
        let list = |key: &str| response[key].as_array().map(Vec::as_slice).unwrap_or_default();
        list("warnings").iter().filter_map(Value::as_str).for_each(output::print_warning);
        let label = |running: &Value| format!("{}@{}", text(&response["script"]), text(&running["version"]));
        let nodes = output::count(&response["nodes"], "node");
        let Some(newest) = list("running").last() else {
            output::print_info(format_args!("{} has ended on {nodes}", text(&response["script"])));
            return Ok(());
        };
        for running in list("running") {
            output::print_info(format_args!("{} runs for {} on {nodes}", label(running), percent(running)));
        }
        output::print(format_args!("{}\n", label(newest)))
    }

    async fn list(&self) -> Outcome {
        let response = self.admin.resolve()?.request(Method::GET, "/logic").await?;
        if self.json {
            return output::print_json(&response);
        }
        let mut rows =
            vec![["SCRIPT", "VERSION", "SHARE", "PUSHED (UTC)", "BY", "WITHDRAWN AFTER"].map(str::to_owned).to_vec()];
        for version in response["versions"].as_array().into_iter().flatten() {
            let pushed = version["pushed_at"].as_i64().and_then(|time| jiff::Timestamp::from_microsecond(time).ok());
            let pushed = pushed.map(|time| time.strftime("%F %T").to_string()).unwrap_or_default();
            let column = |key: &str| text(&version[key]);
            rows.push(vec![
                column("script"),
                column("version"),
                percent(version),
                pushed,
                column("pushed_by"),
                column("withdrawn"),
            ]);
        }
        output::print(table(&rows))
    }
}

fn percent(version: &Value) -> String {
    format!("{}%", version["share_percent"].as_f64().unwrap_or_default())
}
