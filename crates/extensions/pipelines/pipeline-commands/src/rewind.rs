//! `tickwire rewind`

use std::time::Duration;

use serde_json::{Value, json};
use tickwire_commands::{
    connection::AdminPort,
    failure::{Failure, Outcome},
    output::{self, table, text},
};

/// The time that the nodes get.
const DEADLINE: Duration = Duration::from_secs(20);

/// Move a sink or a message broker feed to another point in time, on all nodes
///
/// A feed reads the records from that time on again, and a sink sends its rows again. Moving forward skips the backlog. The exit code is 1 if a
/// node did not move the feed or sink.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire rewind sink quotes --to oldest
  tickwire rewind feed kafka --to 2027-01-04T09:30:00Z")]
pub struct Args {
    /// What to move
    #[arg(value_name = "KIND", value_parser = ["feed", "sink"])]
    kind: String,
    /// The name of the feed or the sink
    #[arg(value_name = "NAME")]
    name: String,
    /// oldest, newest, or a time with a time zone
    #[arg(long, value_name = "TIME")]
    to: String,
    #[command(flatten)]
    admin: AdminPort,
    /// Print the response as JSON
    #[arg(long)]
    json: bool,
}

/// Runs `tickwire rewind`.
pub async fn run(args: Args) -> Outcome {
    let order = json!({"kind": args.kind, "name": args.name, "to": args.to});
    let response = args.admin.resolve()?.post("/rewind", order.to_string().into(), DEADLINE).await?;
    let nodes = response["nodes"].as_array().map(Vec::as_slice).unwrap_or_default();
    if args.json {
        output::print_json(&response)?;
    } else {
        let header = ["NODE", "RESULT", "MESSAGE"].map(str::to_owned).to_vec();
        let row = |node: &Value| ["node", "result", "message"].map(|key| text(&node[key])).to_vec();
        output::print(table(&std::iter::once(header).chain(nodes.iter().map(row)).collect::<Vec<_>>()))?;
    }
    if nodes.iter().all(|node| node["result"] == "ok") { Ok(()) } else { Err(Failure::Reported) }
}
