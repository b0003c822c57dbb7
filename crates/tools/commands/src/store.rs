//! `tickwire store`

mod backup;

use reqwest::Method;
use serde_json::Value;
use tickwire_storage::stored_data::{StoredData, StoredDataError};
use tickwire_store::StoreError;

use crate::{
    config::ConfigArgs,
    connection::{AdminPort, PublicPort, Remote, Scope},
    failure::{Failure, Outcome},
    output::{self, table, text},
};

/// Show, check, copy or compact the persisted data, or remove a symbol
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire store status
  tickwire store export > backup.jsonl
  tickwire store verify backup.jsonl
  tickwire store import -c tickwire.toml backup.jsonl
  tickwire store forget EURUSD")]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Status(Status),
    Export(backup::Export),
    Verify(backup::Verify),
    Import(backup::Import),
    /// Read every stored record, and count the damaged ones. An embedded store must not be in use
    Check(Direct),
    /// Compact an embedded store that no node uses, or move values to the databases where they belong
    Compact(Compact),
    Forget(Forget),
}

/// Show the size and the format of the store of a running node
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire store status
  tickwire store status --offline -c tickwire.toml    without a node")]
struct Status {
    #[command(flatten)]
    source: Source,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// A store that the command opens itself.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire store check -c tickwire.toml")]
struct Direct {
    #[command(flatten)]
    config: ConfigArgs,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire store compact -c tickwire.toml")]
struct Compact {
    #[command(flatten)]
    config: ConfigArgs,
}

/// Remove a symbol from all nodes and their stores. Its next quote brings it back
///
/// The exit code is 1 if a node failed. If a node was absent, repeat the command when it is back.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire store forget EURUSD")]
struct Forget {
    /// The symbol to remove
    #[arg(value_name = "SYMBOL")]
    symbol: String,
    #[command(flatten)]
    port: PublicPort,
    /// Print the response of the node as JSON
    #[arg(long)]
    json: bool,
}

/// A running node, or the store itself.
#[derive(Debug, clap::Args)]
struct Source {
    #[command(flatten)]
    admin: AdminPort,
    /// Open the configured store directly, instead of asking a running node
    #[arg(long)]
    offline: bool,
}

impl Source {
    fn config(&self) -> ConfigArgs {
        self.admin.connection.config().clone()
    }

    fn node(mut self) -> Result<Remote, Failure> {
        self.admin.connection.treat_config_as_default();
        self.admin.resolve()
    }
}

/// Runs `tickwire store`.
pub async fn run(args: Args) -> Outcome {
    match args.command {
        Command::Status(status) => show_status(status).await,
        Command::Export(export) => backup::export(export).await,
        Command::Verify(verify) => backup::verify(verify),
        Command::Import(import) => backup::import(import).await,
        Command::Check(direct) => check(direct).await,
        Command::Compact(args) => compact(args).await,
        Command::Forget(forget) => remove(forget).await,
    }
}

impl From<StoredDataError> for Failure {
    fn from(error: StoredDataError) -> Self {
        match error {
            StoredDataError::NoStore => Self::usage(error),
            StoredDataError::Io(error) => output::write_failure(error),
            error => Self::failed(error),
        }
    }
}

fn opened(opened: Result<StoredData, StoredDataError>) -> Result<StoredData, Failure> {
    opened.map_err(|error| match error {
        StoredDataError::Store(StoreError::InUse(path)) => Failure::Failed(anyhow::anyhow!(
            "{} is in use by a running node; stop the node first. Only `store status` and `store export` can ask the node, if you leave out --offline",
            path.display()
        )),
        error => error.into(),
    })
}

async fn open(config: ConfigArgs) -> Result<StoredData, Failure> {
    config.warn_about_unused_file();
    opened(StoredData::open(config.load()?.store).await)
}

async fn open_for_reading(config: ConfigArgs) -> Result<StoredData, Failure> {
    config.warn_about_unused_file();
    opened(StoredData::open_for_reading(config.load()?.store).await)
}

async fn show_status(Status { source, json }: Status) -> Outcome {
    let status = match source.offline {
        true => open_for_reading(source.config()).await?.status().await?,
        false => source.node()?.request(Method::GET, "/store").await?,
    };
    if json { output::print_json(&status) } else { output::print(describe(&status)) }
}

/// Formats the state of a store, one line for each property.
fn describe(status: &Value) -> String {
    if status["kind"] == "none" {
        return "no store: the node loses all data when it stops\n".to_owned();
    }
    let mebibytes = |key: &str| status[key].as_f64().map(|bytes| format!("{:.1} MiB", bytes / f64::from(1 << 20)));
    let mut rows = Vec::new();
    let mut row = |name: &str, value: Option<String>| {
        rows.extend(value.map(|value| vec![name.to_owned(), value]));
    };
    row("store", status["place"].as_str().map(str::to_owned));
    row("entries", Some(text(&status["entries"])));
    let size = mebibytes("bytes").map(|size| match mebibytes("bytes_max") {
        Some(max) => format!("{size} of {max}"),
        None => size,
    });
    row("size", size);
    row("on disk", mebibytes("file_bytes"));
    row("free on disk", mebibytes("disk_free_bytes"));
    row(
        "format",
        Some(format!(
            "{}, can be read by Tickwire {} and later",
            text(&status["format"]),
            text(&status["oldest_version"])
        )),
    );
    row("waiting to be saved", status["lag_s"].as_f64().map(|lag| format!("for {lag:.1} s")));
    row("problem", status["problem"].as_str().map(str::to_owned));
    row("history", status["history"].as_str().map(str::to_owned));
    for warning in status["warnings"].as_array().into_iter().flatten() {
        row("warning", Some(text(warning)));
    }
    for node in status["absent_nodes"].as_array().into_iter().flatten() {
        let hours = node["last_seen_s"].as_f64().unwrap_or_default() / 3600.0;
        row(
            "absent node",
            Some(format!("{}, last seen {hours:.0} h ago; its data directory still holds values", text(&node["node"]))),
        );
    }
    for node in status["lost_folders"].as_array().into_iter().flatten() {
        row("lost data", Some(format!("{} has returned without some of its history", text(node))));
    }
    table(&rows)
}

async fn check(Direct { config }: Direct) -> Outcome {
    let (entries, findings) = open_for_reading(config).await?.check(tickwire_server::is_damaged_row).await?;
    for finding in &findings {
        output::print_warning(finding);
    }
    output::print(format!(
        "{}, {}\n",
        output::count(entries, "value"),
        output::count(findings.len() as u64, "problem")
    ))?;
    if findings.is_empty() { Ok(()) } else { Err(Failure::Reported) }
}

async fn compact(Compact { config }: Compact) -> Outcome {
    let data = open(config).await?;
    let before = data.status().await?;
    data.compact().await?;
    let after = data.status().await?;

    let size = |status: &Value| status["file_bytes"].as_f64().unwrap_or_default() / f64::from(1 << 20);
    output::print(format!("{:.1} MiB before, {:.1} MiB now\n", size(&before), size(&after)))?;
    let warnings = after["warnings"].as_array().map(Vec::as_slice).unwrap_or_default();
    warnings.iter().for_each(|warning| output::print_warning(text(warning)));
    Ok(())
}

async fn remove(Forget { symbol, port, json }: Forget) -> Outcome {
    // Otherwise, `EUR#1` would remove the symbol `EUR`.
    let encoded = symbol.replace('%', "%25").replace('#', "%23").replace('?', "%3F");
    let response = port.resolve(Scope::Admin)?.request(Method::DELETE, &format!("/v1/quotes/{encoded}")).await?;
    let nodes = response["nodes"].as_array().map(Vec::as_slice).unwrap_or_default();
    if json {
        output::print_json(&response)?;
    } else {
        let mut rows = vec![vec!["NODE".to_owned(), "RESULT".to_owned()]];
        rows.extend(nodes.iter().map(|node| vec![text(&node["node"]), text(&node["result"])]));
        output::print(table(&rows))?;
    }
    if nodes.iter().all(|node| node["result"] == "ok") { Ok(()) } else { Err(Failure::Reported) }
}
