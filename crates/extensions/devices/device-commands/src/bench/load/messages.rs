//! Sensors send to users who observe: first through a node, and then through a bare loop.

use std::{
    fmt,
    net::SocketAddr,
    panic::resume_unwind,
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use serde::Serialize;
use tickwire_bench::{
    BenchError, Percentiles,
    parts::{
        Schedule, cpu_seconds, histogram, pause, pin_to_core, record, thread_cpu_seconds, use_precise_timer, write_rows,
    },
};
use tickwire_coap::packet::{Code, Header, Kind, Outgoing, Packet};

use super::{
    DIGITS, Gateway, Traffic,
    bare_loop::BareLoop,
    digits_at,
    endpoint::{Endpoint, bind_for, described, written},
    names, number_in, payload, per,
};

/// The bench sends and reads once in this time. It never waits at a socket, so the server has nobody to wake.
const TURN: Duration = Duration::from_millis(1);

/// A bench that is late reads after so many messages, so that its own socket loses none.
const SENT_PER_TURN_MAX: u64 = 500;

/// After this silence, missing messages count as lost. It is longer than the node's first wait for an acknowledgement.
const LOST_AFTER: Duration = Duration::from_millis(3_500);

/// The CPU cores of a run. The loop should get the node's core.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cores {
    /// The core of the sensors and the users.
    pub(crate) bench: usize,
    /// The core of the bare loop.
    pub(crate) bare_loop: usize,
}

/// The result of [`messages`].
#[derive(Debug, Clone, Serialize)]
pub(crate) struct MessagesReport {
    /// The number of sensors, and of users.
    pub(crate) sensors: usize,
    /// The messages that were due in a second.
    pub(crate) rate: u64,
    /// The results of the node.
    pub(crate) node: Forwarded,
    /// The results of the bare loop.
    pub(crate) bare_loop: Forwarded,
    /// The CPU time of the node for a message, divided by the loop's.
    pub(crate) cpu_ratio: Option<f64>,
}

/// The results of one server. The counts include the warm-up.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Forwarded {
    /// Messages that the sensors sent.
    pub(crate) sent: u64,
    /// Messages that arrived, each counted once.
    pub(crate) received: u64,
    /// Messages that did not arrive.
    pub(crate) lost: u64,
    /// Further copies of messages, without retransmissions of the same datagram.
    pub(crate) repeated: u64,
    /// Messages that arrived after a newer one of their sensor.
    pub(crate) disordered: u64,
    /// Refusals, ends of observations, and notifications that no sensor has sent.
    pub(crate) failed: u64,
    /// The first of these.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<String>,
    /// Messages that arrived in a second of the measured time.
    pub(crate) per_second: f64,
    /// The CPU time of the server for each of these, in microseconds.
    pub(crate) cpu_us_per_message: Option<f64>,
    /// How late the oldest message of each turn was sent.
    pub(crate) lateness: Percentiles,
}

/// The sensors and the users of one server.
struct Clients {
    sensors: Endpoint,
    users: Endpoint,
}

/// Checks what arrives.
struct Arrivals {
    /// For each message, the id of the datagram in which it has arrived first.
    first_ids: Vec<Option<u16>>,
    /// For each sensor, the highest number so far.
    newest: Vec<usize>,
    /// The first notification, made non-confirmable.
    example: Option<Vec<u8>>,
    counts: Forwarded,
}

/// The state at one end of the measured time.
struct Sample {
    at: Instant,
    received: u64,
    cpu_seconds: Option<f64>,
}

/// Each sensor sends to its own user. The same datagrams then go through a bare loop at the same rate.
///
/// # Errors
/// If the node cannot be reached, refuses a login or an observation, or forwards nothing.
pub(crate) fn messages(
    gateway: &Gateway<'_>,
    traffic: &Traffic,
    cores: Option<Cores>,
) -> Result<MessagesReport, BenchError> {
    let schedule = traffic.schedule()?;
    let pid = gateway.probe()?.pid();
    if let Some(cores) = cores {
        pin_to_core(cores.bench)?;
    }
    use_precise_timer();
    let mut clients = Clients::open(gateway.address)?;
    let mut datagrams = clients.log_in(gateway, traffic.receivers)?;
    let arrivals = clients.run(&mut datagrams, &schedule, traffic.warm_up, &|| cpu_seconds(pid?))?;
    let node = arrivals.counts;
    let Some(notification) = arrivals.example else {
        let problem = node.failure.unwrap_or_else(|| "no message has arrived".to_owned());
        return Err(BenchError::Refused { address: gateway.address.to_string(), problem });
    };
    let bare_loop = through_bare_loop(notification, cores, |clients, cpu_seconds| {
        Ok(clients.run(&mut datagrams, &schedule, traffic.warm_up, cpu_seconds)?.counts)
    })?;
    let cpu_ratio = node.cpu_us_per_message.zip(bare_loop.cpu_us_per_message).map(|(node, bare)| node / bare);
    Ok(MessagesReport { sensors: traffic.receivers, rate: traffic.rate, node, bare_loop, cpu_ratio })
}

/// Runs a bare loop in a thread, while `measure` has clients of it and its CPU time.
fn through_bare_loop(
    notification: Vec<u8>,
    cores: Option<Cores>,
    measure: impl FnOnce(&mut Clients, &dyn Fn() -> Option<f64>) -> Result<Forwarded, BenchError>,
) -> Result<Forwarded, BenchError> {
    let socket = bind_for(([127, 0, 0, 1], 0).into())?;
    let mut clients = Clients::open(socket.local_addr().map_err(BenchError::machine("start the bare loop"))?)?;
    let bare_loop = BareLoop { socket, observers: clients.users.address()?, notification };
    let thread_id = OnceLock::new();
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let thread = scope.spawn(|| {
            thread_id.get_or_init(rustix::thread::gettid);
            cores.map_or(Ok(()), |cores| pin_to_core(cores.bare_loop))?;
            bare_loop.run(&is_over)
        });
        let thread_id = *thread_id.wait();
        let measured = measure(&mut clients, &|| thread_cpu_seconds(thread_id));
        is_over.store(true, Ordering::Relaxed);
        thread.join().unwrap_or_else(|panic| resume_unwind(panic)).and(measured)
    })
}

impl Clients {
    fn open(server: SocketAddr) -> Result<Self, BenchError> {
        Ok(Self { sensors: Endpoint::open(server)?, users: Endpoint::open(server)? })
    }

    /// Logs all clients in, and lets the users observe. Returns a message of each sensor.
    fn log_in(&mut self, gateway: &Gateway<'_>, count: usize) -> Result<Vec<Vec<u8>>, BenchError> {
        let users = names("user", count);
        let logins = self.users.log_in(gateway, &users)?;
        self.users.observe(&logins, &users, |user| format!("user/{user}"))?;
        let sensors = self.sensors.log_in(gateway, &names("sensor", count))?;
        let message = |(sensor, user)| self.sensors.message(sensor, &format!("ps/user/{user}"), payload(0).as_bytes());
        Ok(sensors.iter().zip(&users).map(message).collect())
    }

    /// Sends all messages of the schedule, and reads until they have arrived or are lost.
    fn run(
        &mut self,
        datagrams: &mut [Vec<u8>],
        schedule: &Schedule,
        warm_up: Duration,
        cpu_seconds: &dyn Fn() -> Option<f64>,
    ) -> Result<Arrivals, BenchError> {
        let mut arrivals = Arrivals::new(schedule.total, datagrams.len());
        let sample = |received| Sample { at: Instant::now(), received, cpu_seconds: cpu_seconds() };
        let mut lateness = histogram();
        let mut first = None;
        let mut sent = 0;
        let start = Instant::now();
        while sent < schedule.total {
            let elapsed = start.elapsed();
            let due = schedule.due_by(elapsed).min(sent + SENT_PER_TURN_MAX);
            if elapsed >= warm_up && due > sent {
                first.get_or_insert_with(|| sample(arrivals.counts.received));
                record(&mut lateness, elapsed.saturating_sub(Duration::from_micros(schedule.due(sent))));
            }
            for number in sent..due {
                self.send(&mut datagrams[schedule.symbols.of(number)], number)?;
            }
            sent = due;
            self.read(&mut arrivals)?;
            if sent == schedule.due_by(elapsed) {
                pause((elapsed + TURN).saturating_sub(start.elapsed()));
            }
        }
        let last = sample(arrivals.counts.received);
        self.read_the_rest(&mut arrivals, sent)?;
        let counts = &mut arrivals.counts;
        counts.sent = sent;
        counts.lost = sent - counts.received;
        counts.lateness = Percentiles::from(&lateness);
        if let Some(first) = first {
            counts.set_speed(&first, &last);
        }
        Ok(arrivals)
    }

    fn send(&mut self, datagram: &mut [u8], number: u64) -> Result<(), BenchError> {
        let at = digits_at(datagram).expect("a message ends with its payload");
        let mut rest = number;
        for digit in datagram[at..][..DIGITS].iter_mut().rev() {
            *digit = b'0' + (rest % 10).to_le_bytes()[0];
            rest /= 10;
        }
        self.sensors.renew_id(datagram);
        self.sensors.send(datagram)
    }

    fn read(&mut self, arrivals: &mut Arrivals) -> Result<(), BenchError> {
        for endpoint in [&mut self.users, &mut self.sensors] {
            while let Some(packet) = endpoint.try_receive()? {
                arrivals.add(&packet);
            }
        }
        Ok(())
    }

    fn read_the_rest(&mut self, arrivals: &mut Arrivals, sent: u64) -> Result<(), BenchError> {
        let mut heard_at = Instant::now();
        while arrivals.counts.received < sent && heard_at.elapsed() < LOST_AFTER {
            let before = arrivals.counts.received;
            pause(TURN);
            self.read(arrivals)?;
            if arrivals.counts.received > before {
                heard_at = Instant::now();
            }
        }
        Ok(())
    }
}

impl Arrivals {
    fn new(total: u64, sensors: usize) -> Self {
        let first_ids = vec![None; usize::try_from(total).unwrap_or_default()];
        Self { first_ids, newest: vec![0; sensors], example: None, counts: Forwarded::default() }
    }

    fn add(&mut self, packet: &Packet<'_>) {
        let Some(Header { kind, message_id }) = packet.header.filter(|_| packet.code != Code::EMPTY) else { return };
        let is_sent = |number: &usize| packet.code == Code::CONTENT && *number < self.first_ids.len();
        let Some(number) = number_in(packet.payload).filter(is_sent) else {
            self.counts.failed += 1;
            self.counts.failure.get_or_insert_with(|| described(packet));
            return;
        };
        if let Some(first_id) = self.first_ids[number] {
            // If an acknowledgement is lost, the same id arrives again, and every client ignores it.
            self.counts.repeated += u64::from(kind != Kind::Confirmable || message_id != first_id);
            return;
        }
        self.first_ids[number] = Some(message_id);
        let sensor = number % self.newest.len();
        self.counts.received += 1;
        self.counts.disordered += u64::from(number < self.newest[sensor]);
        self.newest[sensor] = self.newest[sensor].max(number);
        self.example.get_or_insert_with(|| non_confirmable(packet));
    }
}

fn non_confirmable(packet: &Packet<'_>) -> Vec<u8> {
    let header = Header { kind: Kind::NonConfirmable, message_id: 0 };
    let mut copy = Outgoing::new(Some(header), packet.code, packet.token);
    for (number, value) in packet.options {
        copy.bytes(number, value);
    }
    written(&copy, packet.payload)
}

impl Forwarded {
    fn set_speed(&mut self, first: &Sample, last: &Sample) {
        let received = last.received - first.received;
        self.per_second = per((last.at - first.at).as_secs_f64(), received).map_or(0.0, f64::recip);
        // A time below one tick of the system cannot be measured.
        let cpu = last.cpu_seconds.zip(first.cpu_seconds).map(|(last, first)| last - first).filter(|cpu| *cpu > 0.0);
        self.cpu_us_per_message = cpu.and_then(|cpu| per(cpu * 1e6, received));
    }

    fn clean(&self) -> bool {
        self.lost + self.repeated + self.disordered + self.failed == 0
    }

    fn rows(&self, name: &'static str) -> Vec<(&'static str, String)> {
        let Self { sent, received, lost, repeated, disordered, per_second, .. } = self;
        let cpu = self.cpu_us_per_message.map_or_else(|| "unknown".to_owned(), |us| format!("{us:.2} µs a message"));
        let mut rows = vec![
            (name, format!("{per_second:.0} messages/s")),
            (
                "  checks",
                format!(
                    "{sent} sent, {received} received, {lost} lost, {repeated} repeated, {disordered} out of order"
                ),
            ),
            ("  CPU", cpu),
            ("  bench late by", self.lateness.to_string()),
        ];
        rows.extend(self.failure.as_ref().map(|first| ("  failed", format!("{}, the first: {first}", self.failed))));
        rows
    }
}

impl MessagesReport {
    /// Whether each message has arrived once and in order, through the node and through the loop.
    #[must_use]
    pub(crate) fn clean(&self) -> bool {
        self.node.clean() && self.bare_loop.clean()
    }
}

impl fmt::Display for MessagesReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { sensors, rate, .. } = self;
        let mut rows = vec![("coap messages", format!("{sensors} sensors, {sensors} users, {rate} messages/s"))];
        rows.extend(self.node.rows("node"));
        rows.extend(self.bare_loop.rows("bare loop"));
        rows.extend(self.cpu_ratio.map(|ratio| ("node's CPU", format!("{ratio:.2} times the loop's"))));
        write_rows(f, &rows)
    }
}

#[cfg(test)]
mod tests {
    use tickwire_coap::packet::Token;

    use super::*;

    #[test]
    fn repeats_disorder_and_refusals_are_not_counted_as_good_messages() {
        let mut arrivals = Arrivals::new(6, 2);
        let notifications = [2, 1, 0, 2, 6].map(|number| (Code::CONTENT, payload(number)));
        let others = [(Code::TOO_MANY_REQUESTS, "too fast".to_owned()), (Code::EMPTY, String::new())];
        for (message_id, (code, payload)) in (0..).zip(others.into_iter().chain(notifications)) {
            let header = Header { kind: Kind::Confirmable, message_id };
            let datagram = written(&Outgoing::new(Some(header), code, Token::default()), payload.as_bytes());
            arrivals.add(&Packet::read_datagram(&datagram).unwrap());
        }
        let counts = arrivals.counts;
        assert_eq!([counts.received, counts.repeated, counts.disordered, counts.failed], [3, 1, 1, 2]);
        assert_eq!(counts.failure.as_deref(), Some("4.29 too fast"));
        assert!(!counts.clean());
    }

    #[test]
    fn retransmission_is_no_repeat() {
        let mut arrivals = Arrivals::new(1, 1);
        let header = Header { kind: Kind::Confirmable, message_id: 7 };
        let datagram = written(&Outgoing::new(Some(header), Code::CONTENT, Token::default()), payload(0).as_bytes());
        for _ in 0..2 {
            arrivals.add(&Packet::read_datagram(&datagram).unwrap());
        }
        assert_eq!([arrivals.counts.received, arrivals.counts.repeated], [1, 0]);
    }
}
