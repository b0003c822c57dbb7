//! `tickwire call`

use std::time::Duration;

use serde_json::Value;
use tickwire_commands::{
    connection::AdminPort,
    failure::{Failure, Outcome},
    output::{self, table, text},
    remote,
};

/// Run a call defined in your custom code on all nodes, or on one
///
/// Your code must have marked the call for operators. The key needs the scope `admin`. The exit code is 1 if a node failed.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire call count
  tickwire call refresh '{\"symbol\": \"EURUSD\"}'
  tickwire call count --node tickwire-0 --json")]
pub struct Args {
    /// The name of the call
    #[arg(value_name = "NAME")]
    name: String,
    /// The arguments, if the call has any
    #[arg(value_name = "JSON", default_value = "null", hide_default_value = true)]
    arguments: String,
    /// Ask only the node with this name
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// How long to wait for each node
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = remote::parse_time)]
    deadline: Duration,
    #[command(flatten)]
    admin: AdminPort,
    /// Print the response as JSON
    #[arg(long)]
    json: bool,
}

/// Runs `tickwire call`.
pub async fn run(args: Args) -> Outcome {
    if let Err(error) = serde_json::from_str::<Value>(&args.arguments) {
        return Err(Failure::usage(format!("the arguments are not JSON: {error}; write for example '{{\"a\": 1}}'")));
    }
    let response = args.admin.resolve()?.post(&path(&args), args.arguments.into(), args.deadline).await?;
    let nodes = response["nodes"].as_array().map(Vec::as_slice).unwrap_or_default();
    if args.json {
        output::print_json(&response)?;
    } else {
        let header = ["NODE", "RESULT", "ANSWER"].map(str::to_owned).to_vec();
        output::print(table(&std::iter::once(header).chain(nodes.iter().map(row)).collect::<Vec<_>>()))?;
    }
    if nodes.iter().all(|node| node["result"] == "ok") { Ok(()) } else { Err(Failure::Reported) }
}

fn path(args: &Args) -> String {
    let encoded = |text: &str| {
        text.bytes()
            .map(|byte| match byte.is_ascii_alphanumeric() {
                true => char::from(byte).to_string(),
                false => format!("%{byte:02X}"),
            })
            .collect::<String>()
    };
    let node = args.node.as_deref().map(|node| format!("&node={}", encoded(node))).unwrap_or_default();
    format!("/calls/{}?deadline_ms={}{node}", encoded(&args.name), args.deadline.as_millis())
}

fn row(node: &Value) -> Vec<String> {
    let answer = if node["result"] == "ok" { node["answer"].to_string() } else { text(&node["message"]) };
    vec![text(&node["node"]), text(&node["result"]), answer]
}
