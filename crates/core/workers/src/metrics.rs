//! The metrics of the workers. The lag histogram is [read](crate::Pool::lag) separately.

use hashbrown::HashMap;
use metrics::{Counter, Unit, counter, describe_counter, describe_gauge, gauge};

use crate::close::CloseReason;

/// Open sockets.
pub const CONNECTIONS: &str = "tickwire_connections";
/// Closed sockets, by `reason`; see [`CloseReason`].
pub const DISCONNECTS: &str = "tickwire_disconnects_total";
/// Broadcast messages written to sockets. A message to ten sockets counts ten times.
pub const DELIVERIES: &str = "tickwire_deliveries_total";
/// System calls that wrote to sockets. Deliveries divided by writes is the number of messages per call.
pub const WRITES: &str = "tickwire_socket_writes_total";
/// See [`LagSnapshot`](crate::LagSnapshot).
pub const LAG: &str = "tickwire_delivery_lag_seconds";
/// Connections that were closed because the server panicked.
pub const CONNECTION_CRASHES: &str = "tickwire_connection_crashes_total";
/// Worker turns in which the server panicked outside any connection.
pub const WORKER_CRASHES: &str = "tickwire_worker_crashes_total";

/// Registers the descriptions of all metrics.
pub fn describe() {
    describe_gauge!(CONNECTIONS, Unit::Count, "Open sockets");
    describe_counter!(DISCONNECTS, Unit::Count, "Closed sockets, by reason");
    describe_counter!(DELIVERIES, Unit::Count, "Broadcast messages written to sockets, counted per socket");
    describe_counter!(WRITES, Unit::Count, "System calls that wrote to sockets");
    describe_counter!(CONNECTION_CRASHES, Unit::Count, "Connections closed because the server panicked");
    describe_counter!(WORKER_CRASHES, Unit::Count, "Worker turns in which the server panicked outside any connection");
    // Creates the series with the value 0, so that dashboards and alerts can use them from the start.
    gauge!(CONNECTIONS).set(0.0);
    for name in [DELIVERIES, WRITES, CONNECTION_CRASHES, WORKER_CRASHES] {
        counter!(name).increment(0);
    }
    // A rate does not see the first event of a series that did not exist before.
    for reason in CloseReason::ALL {
        counter!(DISCONNECTS, "reason" => reason.as_str()).increment(0);
    }
}

/// Counts closed sockets. It keeps the counter of each reason, which saves a look-up by name.
#[derive(Debug, Default)]
pub(crate) struct Disconnects(HashMap<CloseReason, Counter>);

impl Disconnects {
    pub(crate) fn count(&mut self, reason: CloseReason) {
        self.0.entry(reason).or_insert_with(|| counter!(DISCONNECTS, "reason" => reason.as_str())).increment(1);
    }
}
