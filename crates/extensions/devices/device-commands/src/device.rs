//! `tickwire device`

use std::{io::Read, time::Duration};

use bytes::Bytes;
use reqwest::Method;
use serde_json::Value;
use tickwire_commands::{
    connection::{PublicPort, Scope},
    failure::{Failure, Outcome},
    output::{self, text},
    remote::parse_time,
};

/// The longest command that any server accepts: half of the highest `mqtt.packet_bytes`.
const COMMAND_BYTES_MAX: usize = 128 << 20;

/// List the connected devices, or send a command to one
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire device list
  tickwire device send meter-7 '{\"valve\": \"open\"}' --reply")]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    List(List),
    Send(Send),
}

/// List the devices that are connected to any node
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire device list
  tickwire device list --json | jq '.devices | length'")]
struct List {
    #[command(flatten)]
    port: PublicPort,
    /// Print the response of the node as JSON
    #[arg(long)]
    json: bool,
}

/// Send a command to a device, and print the result
///
/// The exit code is 1 if the device is offline or does not respond in time.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire device send meter-7 restart
  tickwire device send meter-7 '{\"valve\": \"open\"}' --reply --deadline 5s
  tickwire device send meter-7 - < settings.json")]
struct Send {
    /// The name of the device
    device: String,
    /// The command. `-` reads it from standard input
    #[arg(value_name = "COMMAND", allow_hyphen_values = true)]
    message: String,
    /// Wait for the reply of the device, and print it
    #[arg(long)]
    reply: bool,
    /// How long to wait for the device
    #[arg(long, default_value = "10s", value_parser = parse_time)]
    deadline: Duration,
    #[command(flatten)]
    port: PublicPort,
    /// Print the response of the node as JSON
    #[arg(long)]
    json: bool,
}

/// Runs `tickwire device`.
pub async fn run(args: Args) -> Outcome {
    match args.command {
        Command::List(list) => show_list(list).await,
        Command::Send(send) => show_sent(send).await,
    }
}

async fn show_list(List { port, json }: List) -> Outcome {
    let response = port.resolve(Scope::Devices)?.request(Method::GET, "/v1/devices").await?;
    if json {
        return output::print_json(&response);
    }
    let devices = response["devices"].as_array().map(Vec::as_slice).unwrap_or_default();
    output::print(devices.iter().map(|device| output::printable(&text(device)) + "\n").collect::<String>())
}

async fn show_sent(Send { device, message, reply, deadline, port, json }: Send) -> Outcome {
    let body = if message == "-" { read_command(std::io::stdin())? } else { message.into() };
    let response = port.resolve(Scope::Devices)?.post(&command_path(&device, reply, deadline), body, deadline).await?;
    if json {
        return output::print_json(&response);
    }
    match &response["reply"] {
        reply @ (Value::Object(_) | Value::Array(_)) => output::print_json(reply),
        _ => output::print(sent(&response)),
    }
}

fn read_command(input: impl Read) -> Result<Bytes, Failure> {
    // Unused capacity takes no memory, while a buffer that grows would be copied.
    let mut command = Vec::with_capacity(COMMAND_BYTES_MAX + 1);
    let read = input.take(COMMAND_BYTES_MAX as u64 + 1).read_to_end(&mut command);
    read.map_err(|error| Failure::failed(format!("cannot read standard input: {error}")))?;
    if command.len() > COMMAND_BYTES_MAX {
        return Err(Failure::failed(format!(
            "standard input has more than {} MiB, which no server accepts; a command may have half of mqtt.packet_bytes, by default 512 KiB",
            COMMAND_BYTES_MAX >> 20
        )));
    }
    Ok(command.into())
}

/// The path for a command. The name of a device can have any characters.
fn command_path(device: &str, reply: bool, deadline: Duration) -> String {
    let mut url = reqwest::Url::parse("http://localhost").expect("the address is valid");
    if let Ok(mut path) = url.path_segments_mut() {
        path.extend(["v1", "devices", device, "commands"]);
    }
    let deadline = format!("{}ms", deadline.as_millis());
    url.query_pairs_mut().append_pair("reply", &reply.to_string()).append_pair("deadline", &deadline);
    format!("{}?{}", url.path(), url.query().unwrap_or_default())
}

/// The reply of the device, or the status of the command.
fn sent(response: &Value) -> String {
    let reply = ["reply", "reply_base64"].into_iter().find_map(|field| response.get(field));
    match reply.unwrap_or(&response["status"]) {
        // A reply keeps its lines.
        Value::String(reply) if !reply.is_empty() => format!("{reply}\n"),
        other => text(other) + "\n",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_of_devices_are_encoded() {
        let path = command_path("hall 3/7?", true, Duration::from_secs(5));
        assert_eq!(path, "/v1/devices/hall%203%2F7%3F/commands?reply=true&deadline=5000ms");
    }

    #[test]
    fn reply_is_printed_instead_of_the_status() {
        assert_eq!(sent(&json!({"status": "delivered"})), "delivered\n");
        assert_eq!(sent(&json!({"status": "replied", "reply": {"open": true}})), "{\"open\":true}\n");
        assert_eq!(sent(&json!({"status": "replied", "reply": "done"})), "done\n");
    }

    #[test]
    fn endless_input_is_refused() {
        let message = read_command(std::io::repeat(b'y')).unwrap_err().message().unwrap();
        assert!(message.contains("more than 128 MiB") && message.contains("mqtt.packet_bytes"), "{message}");
        assert_eq!(read_command(&b"restart"[..]).unwrap(), "restart");
    }
}
