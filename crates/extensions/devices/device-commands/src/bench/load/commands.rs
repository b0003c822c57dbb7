//! The time of a command from an HTTP request to a device, and back.

use std::{
    collections::HashMap,
    fmt,
    net::SocketAddr,
    panic::resume_unwind,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use serde::Serialize;
use tickwire_bench::{
    BenchError, Percentiles,
    parts::{Connection, Schedule, histogram, record, sleep_until, use_precise_timer, write_rows},
};

use super::{Gateway, Traffic, commands_of, endpoint::Endpoint, names, number_in, payload};

/// The HTTP port that takes the commands. It may belong to any node of the cluster.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CommandPort<'a> {
    /// The address of `listen.http`.
    pub(crate) address: SocketAddr,
    /// An API key with the scope `devices`, on a single line.
    pub(crate) key: &'a str,
}

/// The result of [`commands`]. Times run from when a command was due.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct CommandsReport {
    /// The number of devices.
    pub(crate) devices: usize,
    /// Commands that were sent and answered with `delivered`, including the warm-up.
    pub(crate) sent: u64,
    /// Commands that the devices have received.
    pub(crate) received: u64,
    /// Until the device had sent its ACK.
    pub(crate) acknowledged: Percentiles,
    /// Until the sender had the answer `delivered`.
    pub(crate) answered: Percentiles,
}

/// Sends commands to devices that observe, one at a time.
///
/// # Errors
/// If a node cannot be reached, refuses a request, or answers a command with another status than `delivered`.
pub(crate) fn commands(
    gateway: &Gateway<'_>,
    port: CommandPort<'_>,
    traffic: &Traffic,
) -> Result<CommandsReport, BenchError> {
    let schedule = traffic.schedule()?;
    let devices = names("device", traffic.receivers);
    let mut endpoint = Endpoint::open(gateway.address)?;
    let logins = endpoint.log_in(gateway, &devices)?;
    endpoint.observe(&logins, &devices, commands_of)?;

    let is_over = AtomicBool::new(false);
    let (sent, acknowledged_at) = thread::scope(|scope| {
        let thread = scope.spawn(|| acknowledge(&mut endpoint, &is_over));
        let sent = send(port, &devices, &schedule);
        is_over.store(true, Ordering::Relaxed);
        (sent, thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
    });
    let acknowledged_at = acknowledged_at?;

    let mut acknowledged = histogram();
    let mut answered = histogram();
    let warm_up = usize::try_from(traffic.count_in(traffic.warm_up)).unwrap_or(usize::MAX);
    for (number, command) in sent?.iter().enumerate().skip(warm_up) {
        record(&mut answered, command.answered_at - command.due_at);
        if let Some(at) = acknowledged_at.get(&number) {
            record(&mut acknowledged, *at - command.due_at);
        }
    }
    Ok(CommandsReport {
        devices: devices.len(),
        sent: schedule.total,
        received: acknowledged_at.len() as u64,
        acknowledged: Percentiles::from(&acknowledged),
        answered: Percentiles::from(&answered),
    })
}

struct SentCommand {
    due_at: Instant,
    answered_at: Instant,
}

fn send(port: CommandPort<'_>, devices: &[String], schedule: &Schedule) -> Result<Vec<SentCommand>, BenchError> {
    let CommandPort { address, key } = port;
    let mut connection = Connection::open(address)?;
    use_precise_timer();
    let start = Instant::now();
    let send_one = |number| {
        let device = &devices[schedule.symbols.of(number)];
        let head = format!(
            "POST /v1/devices/{device}/commands HTTP/1.1\r\nHost: {address}\r\nAuthorization: Bearer {key}\r\n"
        );
        let body = payload(number);
        let due_at = start + Duration::from_micros(schedule.due(number));
        sleep_until(due_at);
        let (status, answer) = connection.request(&head, body.as_bytes())?;
        let answered_at = Instant::now();
        if !serde_json::from_slice::<serde_json::Value>(&answer).is_ok_and(|answer| answer["status"] == "delivered") {
            let answer = String::from_utf8_lossy(&answer);
            return Err(connection.refused(format!("command {number} is not delivered: {status} {}", answer.trim())));
        }
        Ok(SentCommand { due_at, answered_at })
    };
    (0..schedule.total).map(send_one).collect()
}

/// Plays the devices. Returns when each command was acknowledged, by its number.
fn acknowledge(endpoint: &mut Endpoint, is_over: &AtomicBool) -> Result<HashMap<usize, Instant>, BenchError> {
    let mut times = HashMap::new();
    while !is_over.load(Ordering::Relaxed) {
        if let Some(number) = endpoint.receive()?.and_then(|command| number_in(command.payload)) {
            let now = Instant::now();
            times.entry(number).or_insert(now);
        }
    }
    Ok(times)
}

impl CommandsReport {
    /// Whether the devices have each command that the node has called delivered.
    #[must_use]
    pub(crate) fn clean(&self) -> bool {
        self.received == self.sent
    }
}

impl fmt::Display for CommandsReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { devices, sent, received, acknowledged, answered } = self;
        let rows = [
            ("coap commands", format!("{devices} devices, {sent} sent, {received} received")),
            ("ACK sent after", acknowledged.to_string()),
            ("answered after", answered.to_string()),
        ];
        write_rows(f, &rows)
    }
}
