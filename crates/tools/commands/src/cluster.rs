//! `tickwire cluster`

use std::{fmt::Write as _, time::Duration};

use reqwest::Method;
use serde_json::Value;

use crate::{
    connection::{AdminPort, PublicPort, Scope},
    failure::{Failure, Outcome},
    output::{self, table, text},
};

/// Show a cluster, refresh a symbol on all nodes, or remove a node
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire cluster status
  tickwire cluster status --admin http://10.0.0.5:4040 --json
  tickwire cluster refresh EURUSD
  tickwire cluster drain --admin http://10.0.0.5:4040")]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Status(Status),
    Refresh(Refresh),
    Drain(Drain),
    Retire(Retire),
    Forget(Forget),
}

/// Show the nodes of a cluster, as seen by one of them
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire cluster status
  tickwire cluster status --json | jq .seen")]
struct Status {
    #[command(flatten)]
    admin: AdminPort,
    /// Print the response of the node as JSON
    #[arg(long)]
    json: bool,
}

/// Make every node read a symbol again from its owner
///
/// The exit code is 1 if a node failed.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire cluster refresh EURUSD")]
struct Refresh {
    /// The symbol to refresh
    #[arg(value_name = "SYMBOL")]
    symbol: String,
    #[command(flatten)]
    port: PublicPort,
    /// Print the response of the node as JSON
    #[arg(long)]
    json: bool,
}

/// Drain a node: it hands its symbols over, disconnects its clients, and exits
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire cluster drain --admin http://10.0.0.5:4040")]
struct Drain {
    #[command(flatten)]
    admin: AdminPort,
    /// Print the response of the node as JSON
    #[arg(long)]
    json: bool,
}

/// Remove a node permanently: it drains, hands its history to other nodes, and flushes its tick log to the sinks
///
/// The command waits until the node has retired. After exit code 0, stop the node and delete its data directories. The node continues to retire if you
/// interrupt the command.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire cluster retire --admin http://10.0.0.5:4040")]
struct Retire {
    #[command(flatten)]
    admin: AdminPort,
    /// Print the last response of the node as JSON
    #[arg(long)]
    json: bool,
}

/// Give up the history of a lost node or data directory, so that responses no longer report it as missing
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire cluster forget quotes-tickwire-3")]
struct Forget {
    /// The name of the node, as `tickwire store status` lists it
    #[arg(value_name = "NODE")]
    node: String,
    #[command(flatten)]
    admin: AdminPort,
    /// Print the response of the node as JSON
    #[arg(long)]
    json: bool,
}

/// Runs `tickwire cluster`.
pub async fn run(args: Args) -> Outcome {
    match args.command {
        Command::Status(status) => show_status(status).await,
        Command::Refresh(refresh) => show_refresh(refresh).await,
        Command::Drain(drain) => start_drain(drain).await,
        Command::Retire(retire) => await_retirement(retire).await,
        Command::Forget(forget) => forget_node(forget).await,
    }
}

async fn show_status(Status { admin, json }: Status) -> Outcome {
    let response = admin.resolve()?.request(Method::GET, "/cluster").await?;
    if json {
        return output::print_json(&response);
    }
    output::print(status(&response))?;
    if let Some(concern) = response["concern"].as_str() {
        output::print_warning(concern);
    }
    Ok(())
}

async fn show_refresh(Refresh { symbol, port, json }: Refresh) -> Outcome {
    let response = port.resolve(Scope::Admin)?.request(Method::POST, &format!("/v1/cache/{symbol}/refresh")).await?;
    let nodes = response["nodes"].as_array().map(Vec::as_slice).unwrap_or_default();
    let all_ok = nodes.iter().all(|node| node["result"] == "ok");
    if json {
        output::print_json(&response)?;
    } else {
        output::print(refreshed(nodes))?;
    }
    if all_ok { Ok(()) } else { Err(Failure::Reported) }
}

async fn start_drain(Drain { admin, json }: Drain) -> Outcome {
    let admin = admin.resolve()?;
    let response = admin.request(Method::POST, "/drain").await?;
    if json {
        return output::print_json(&response);
    }
    let seconds = |key: &str| response[key].as_f64().unwrap_or_default();
    output::print_info(format_args!(
        "the node at {} drains: after {} s it closes its sockets over {} s, and it exits after {} s at the latest",
        admin.url,
        seconds("delay_s"),
        seconds("spread_s"),
        seconds("deadline_s"),
    ));
    Ok(())
}

async fn await_retirement(Retire { admin, json }: Retire) -> Outcome {
    const POLL_INTERVAL: Duration = Duration::from_millis(250);
    let admin = admin.resolve()?;
    let mut response = admin.request(Method::POST, "/retire").await?;
    let node = text(&response["node"]);
    let mut shown = Vec::new();
    while response["state"] == "retiring" {
        let steps: Vec<_> = response["waiting_for"].as_array().into_iter().flatten().map(text).collect();
        if steps != shown && !steps.is_empty() {
            output::print_info(format_args!("{node} waits for: {}", steps.join(", ")));
            shown = steps;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        response = admin.request(Method::GET, "/retire").await?;
    }
    if json {
        output::print_json(&response)?;
    }
    if response["state"] != "retired" {
        let problem = response["problem"].as_str().map_or_else(|| "it was restarted".to_owned(), output::printable);
        return Err(Failure::failed(format!(
            "{node} has not retired: {problem}; start it with its data directories, and try again"
        )));
    }
    output::print_info(format_args!("{node} has retired: stop it, and delete its data directories"));
    Ok(())
}

async fn forget_node(Forget { node, admin, json }: Forget) -> Outcome {
    let encoded = node.replace('%', "%25").replace('#', "%23").replace('?', "%3F").replace('/', "%2F");
    let response = admin.resolve()?.request(Method::DELETE, &format!("/store/nodes/{encoded}")).await?;
    if json {
        return output::print_json(&response);
    }
    output::print_info(format_args!("{} is no longer named as missing", text(&response["node"])));
    Ok(())
}

/// Formats the cluster, one line per node.
fn status(response: &Value) -> String {
    let mut out = format!("cluster {}, seen from {}: ", text(&response["cluster"]), text(&response["node"]));
    let _ = match response["expected"].as_u64() {
        Some(expected) => writeln!(out, "{} of {}", text(&response["seen"]), output::count(expected, "node")),
        None => writeln!(out, "{}", output::count(text(&response["seen"]), "node")),
    };
    let discovery = &response["discovery"];
    if let Some(found) = discovery["found"].as_array() {
        let _ = write!(out, "discovery {}: {}", text(&discovery["kind"]), output::count(found.len(), "address"));
        let _ = match discovery["error"].as_str() {
            Some(error) => writeln!(out, ", {error}"),
            None => writeln!(out),
        };
    }
    let heads = [
        "NODE",
        "STATE",
        "ZONE",
        "VERSION",
        "ADDRESS",
        "LINK",
        "ENCRYPTED",
        "ROUND TRIP",
        "SOCKETS",
        "JOINS",
        "SYMBOLS",
    ];
    let mut rows = vec![heads.map(str::to_owned).to_vec()];
    rows.extend(response["members"].as_array().into_iter().flatten().map(member));
    out + &table(&rows)
}

/// The state of a member. The state that a node without a link has reported last says nothing about its present one.
pub(crate) fn state_of(member: &Value) -> String {
    if member["self"] == false && member["link"].is_null() { "unreachable".to_owned() } else { text(&member["state"]) }
}

fn member(member: &Value) -> Vec<String> {
    let link = match (member["self"].as_bool(), member["link"].is_null()) {
        (Some(true), _) => "self".to_owned(),
        (_, true) => "down".to_owned(),
        _ => match member["link"]["through"].as_str() {
            Some(forwarder) => format!("through {forwarder}"),
            None => "up".to_owned(),
        },
    };
    let encrypted = member["link"]["encrypted"].as_bool().map_or("-", |is_so| if is_so { "yes" } else { "no" });
    let round_trip = member["link"]["round_trip_us"].as_f64().map(|time| format!("{:.1} ms", time / 1_000.0));
    let [node, zone, version, address, sockets, joins, symbols] =
        ["node", "zone", "version", "address", "connections", "joins", "symbols_owned"].map(|key| text(&member[key]));
    vec![
        node,
        state_of(member),
        zone,
        version,
        address,
        link,
        encrypted.to_owned(),
        round_trip.unwrap_or_else(|| "-".to_owned()),
        sockets,
        joins,
        symbols,
    ]
}

fn refreshed(nodes: &[Value]) -> String {
    let mut rows = vec![["NODE", "RESULT", "BEFORE", "AFTER", "TOOK"].map(str::to_owned).to_vec()];
    let place = |place: &Value| match place["seq"].as_u64() {
        Some(seq) => format!("{} {seq}", text(&place["epoch"])),
        None => "-".to_owned(),
    };
    rows.extend(nodes.iter().map(|node| {
        let took = node["took_us"].as_f64().unwrap_or_default() / 1_000.0;
        vec![
            text(&node["node"]),
            text(&node["result"]),
            place(&node["before"]),
            place(&node["after"]),
            format!("{took:.1} ms"),
        ]
    }));
    table(&rows)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn status_table_has_one_line_per_node() {
        let response = json!({
            "cluster": "prod", "node": "a", "seen": 2, "expected": 3,
            "discovery": {"kind": "dns", "found": ["10.0.0.5:4100"], "error": null},
            "members": [
                {"node": "a", "self": true, "state": "ready", "zone": "", "version": "1", "connections": 7, "joins": 9, "symbols_owned": 3},
                {"node": "longer", "self": false, "state": "joining", "zone": "w", "version": "1", "address": "10.0.0.5:4100",
                    "link": {"round_trip_us": 1_234, "encrypted": true}},
                {"node": "c", "self": false, "state": "ready", "zone": "w", "version": "1", "address": "10.0.0.6:4100",
                    "link": {"through": "a", "encrypted": false}},
            ],
        });
        let expected = "\
cluster prod, seen from a: 2 of 3 nodes
discovery dns: 1 address
NODE    STATE    ZONE  VERSION  ADDRESS        LINK       ENCRYPTED  ROUND TRIP  SOCKETS  JOINS  SYMBOLS
a       ready    -     1        -              self       -          -           7        9      3
longer  joining  w     1        10.0.0.5:4100  up         yes        1.2 ms      -        -      -
c       ready    w     1        10.0.0.6:4100  through a  no         -           -        -      -
";
        assert_eq!(status(&response), expected);
    }

    #[test]
    fn node_without_a_link_is_not_ready() {
        assert_eq!(state_of(&json!({"self": false, "state": "ready", "link": null})), "unreachable");
        assert_eq!(state_of(&json!({"self": true, "state": "ready", "link": null})), "ready");
    }

    #[test]
    fn refresh_shows_position_of_each_node_before_and_after() {
        let nodes = [
            json!({"node": "a", "result": "ok", "took_us": 1_500, "before": null, "after": {"epoch": "x", "seq": 7}}),
            json!({"node": "b", "result": "timeout", "took_us": 5_000_000, "before": null, "after": null}),
        ];
        let expected = "\
NODE  RESULT   BEFORE  AFTER  TOOK
a     ok       -       x 7    1.5 ms
b     timeout  -       -      5000.0 ms
";
        assert_eq!(refreshed(&nodes), expected);
    }
}
