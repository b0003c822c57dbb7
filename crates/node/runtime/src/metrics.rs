//! The names of the metrics that the crates of a node emit, and their descriptions.

use std::fmt;

use ::metrics::{Gauge, Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge};

/// Always 1, with the label `version`.
pub(crate) const BUILD_INFO: &str = "tickwire_build_info";
/// Requests answered on the public port, by `status` and `method`.
pub const HTTP_REQUESTS: &str = "http_requests_total";
/// Time from the head of a request to the head of its response, by `status` and `method`.
pub const HTTP_DURATION: &str = "http_request_duration_seconds";
/// Calls of the gRPC API, by `method` and `code`.
pub const GRPC_REQUESTS: &str = "tickwire_grpc_requests_total";
pub const GRPC_PUBLISH_PAUSES: &str = "tickwire_grpc_publish_pauses_total";
/// Network connections that are open, by `port`; sockets that a worker has taken over count in `tickwire_connections`.
pub const OPEN: &str = "tickwire_open_connections";
/// When the certificate of the public ports expires, in Unix seconds.
pub(crate) const TLS_EXPIRY: &str = "tickwire_tls_certificate_expiry_timestamp_seconds";
/// The whole validity period of that certificate.
pub(crate) const TLS_LIFETIME: &str = "tickwire_tls_certificate_lifetime_seconds";
/// Changes of the certificate files, by `outcome` (replaced, failed).
pub const TLS_RELOADS: &str = "tickwire_tls_reloads_total";
/// Refused connections, requests and messages, by `reason`.
pub const REFUSED: &str = "tickwire_refused_total";
/// Event streams and gRPC subscriptions that are open, by `transport`.
pub const STREAMS: &str = "tickwire_streams";
/// Time from the acceptance of a message until an event stream or a gRPC subscription took it.
pub const STREAM_LAG: &str = "tickwire_stream_lag_seconds";
/// Sockets, streams and watchlists whose data waits in the node for two seconds or more, by `transport`.
pub const CLIENTS_LATE: &str = "tickwire_clients_late";
/// The longest such wait, by `transport`.
pub const CLIENT_LAG: &str = "tickwire_client_lag_seconds";
/// Owned symbols whose market is closed or whose trading is halted by the calendar.
pub const SYMBOLS_CLOSED: &str = "tickwire_symbols_closed";
/// Topics of bars, statistics and movers that clients of this node have joined, by `kind` (bars, stats, movers,
/// active).
pub const DERIVED_TOPICS: &str = "tickwire_derived_topics";
/// Values of such topics that were not read, because the owner of the symbol did not answer.
pub const DERIVED_UNREAD: &str = "tickwire_derived_unread_total";
/// Rows in the watchlists of this node, without refused ones.
pub const WATCHLIST_ROWS: &str = "tickwire_watchlist_rows";
/// Whole and changed rows that watchlists have sent.
pub const WATCHLIST_ROWS_SENT: &str = "tickwire_watchlist_rows_sent_total";
/// Different views of order books that clients of this node follow.
pub const BOOK_VIEWS: &str = "tickwire_book_views";
/// Panics caught, anywhere in the process.
pub const PANICS: &str = "tickwire_panics_total";
/// Tasks that ended unexpectedly, by `unit` and `outcome` (error, panic, gave_up).
pub const UNITS: &str = "tickwire_unit_exits_total";
/// Reloads of the configuration, by `outcome` (ok, refused).
pub const RELOADS: &str = "tickwire_config_reloads_total";
/// Whether the last reload of the configuration succeeded, 0 or 1.
pub const RELOAD_OK: &str = "tickwire_config_last_reload_successful";
/// Threads that the node was started with, by `kind` (worker, compute, io).
pub(crate) const THREADS: &str = "tickwire_threads";
/// Cores that the process may use at once.
pub(crate) const CORES: &str = "tickwire_cores";
/// Memory that the process may use: the limit of its container or the memory of the machine.
pub const MEMORY_LIMIT: &str = "tickwire_memory_limit_bytes";
/// Used memory below that limit, including socket buffers in the kernel.
pub const MEMORY_USED: &str = "tickwire_memory_used_bytes";
/// The peak of the process's memory in RAM.
pub const MEMORY_PEAK: &str = "tickwire_memory_peak_bytes";
/// Memory of the node, by `part`.
pub const MEMORY_PART: &str = "tickwire_memory_part_bytes";
/// The memory within which the node keeps itself.
pub(crate) const MEMORY_BUDGET: &str = "tickwire_memory_budget_bytes";
/// The share of its history that the node keeps in memory.
pub(crate) const MEMORY_HISTORY: &str = "tickwire_memory_history_ratio";
/// Spans of traces, by `outcome` (recorded, sent, failed). Those that are neither sent nor failed after a minute were
/// dropped.
pub(crate) const SPANS: &str = "tickwire_spans_total";
/// How late a timer of the node fires.
pub const HEARTBEAT_DELAY: &str = "tickwire_heartbeat_delay_seconds";
/// Members of the cluster, by `state`.
pub const MEMBERS: &str = "tickwire_cluster_members";
/// Whether the node sees no other node although it expects some, 0 or 1.
pub const ALONE: &str = "tickwire_cluster_alone";
/// Sockets that were closed because the node had more than its share.
pub const BALANCE_CLOSED: &str = "tickwire_balance_closed_total";
/// Sessions of users that are limited or recorded, by `protocol`.
pub const USER_SESSIONS: &str = "tickwire_user_sessions";
/// Users whose sessions wait to be compared with their limit.
pub const SESSION_CHECKS: &str = "tickwire_session_checks_waiting";
/// Whether the node is ready, 0 or 1.
pub const READY: &str = "tickwire_ready";
/// Whether the node is being drained, 0 or 1.
pub const DRAINING: &str = "tickwire_draining";
/// Rooms whose history is kept.
pub const ROOMS: &str = "tickwire_rooms";
/// Members of rooms that had to join again because they may have missed a message, by `cause`.
pub const ROOM_INTERRUPTIONS: &str = "tickwire_room_interruptions_total";
/// Jobs that the compute threads run or have waiting.
pub(crate) const COMPUTE_JOBS: &str = "tickwire_compute_jobs";

/// Whether the store works, 0 or 1. Absent without a store.
pub const STORE_UP: &str = "tickwire_store_up";
/// Values that were saved.
pub const STORE_SAVED: &str = "tickwire_store_saved_total";
/// How long the oldest value has been waiting to be saved.
pub const STORE_LAG: &str = "tickwire_store_lag_seconds";
/// Attempts that failed.
pub const STORE_ERRORS: &str = "tickwire_store_errors_total";
/// Saved values that could not be read.
pub const STORE_UNREADABLE: &str = tickwire_history::metrics::UNREADABLE;
/// Whether the cache in front of the store works, 0 or 1. Absent without one.
pub const STORE_CACHE_UP: &str = "tickwire_store_cache_up";
/// How long the oldest value has been waiting to be written to the cache.
pub const STORE_CACHE_LAG: &str = "tickwire_store_cache_lag_seconds";
/// The size of the store.
pub const STORE_BYTES: &str = "tickwire_store_bytes";
/// The size from which the store takes only last values.
pub const STORE_BYTES_MAX: &str = "tickwire_store_bytes_max";
/// The size of the disk of an embedded store.
pub const STORE_DISK: &str = "tickwire_store_disk_bytes";
/// The free space on it.
pub const STORE_DISK_FREE: &str = "tickwire_store_disk_free_bytes";
/// Whether bars are missing or at risk for a `reason`, 0 or 1.
pub const HISTORY_FAULT: &str = "tickwire_history_fault";
/// Reads of key ranges that wait for their turn at the embedded store.
pub const STORE_WAITING_SCANS: &str = "tickwire_store_waiting_scans";
/// The memory for changes in the journal of the embedded store.
pub const STORE_UNFOLDED: &str = "tickwire_store_unfolded_bytes";
/// Bars that imports have added or replaced.
pub const BARS_IMPORTED: &str = "tickwire_bars_imported_total";
pub const IMPORTS_WITHOUT_COPY: &str = "tickwire_bars_imports_without_copy_total";
/// Changes of rooms that were not saved because the store is full.
pub const STORE_DROPPED: &str = "tickwire_store_dropped_total";
/// Reasons for which the store may lose data, or has lost some.
pub const STORE_WARNINGS: &str = "tickwire_store_warnings";

/// The reason for messages that were dropped because the room histories were full.
pub const ROOM_HISTORY: &str = "room_history";
/// The reason for room messages that arrived from the owner of the room faster than this node delivered them.
pub const ROOM_RELAY: &str = "room_relay";
/// The same for jobs of the compute threads.
pub(crate) const COMPUTE: &str = "compute";

/// Buckets for durations from 0.1 ms to 10 s.
pub const SECONDS: [f64; 16] =
    [0.0001, 0.000_25, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// Describes these metrics and those of the other crates to the exporter, and sets the constant ones.
pub(crate) fn describe() {
    describe_gauge!(BUILD_INFO, "Which build runs, always 1");
    describe_counter!(HTTP_REQUESTS, Unit::Count, "HTTP requests answered, by status and method");
    describe_histogram!(HTTP_DURATION, Unit::Seconds, "Time from a request's head to its answer's head");
    describe_counter!(GRPC_REQUESTS, Unit::Count, "gRPC calls, by method and code");
    describe_counter!(GRPC_PUBLISH_PAUSES, Unit::Count, "Times that a publisher's stream has waited for other nodes");
    describe_gauge!(OPEN, Unit::Count, "Open network connections, by port");
    describe_gauge!(TLS_EXPIRY, Unit::Seconds, "When the certificate of the public ports ends, in Unix time");
    describe_gauge!(TLS_LIFETIME, Unit::Seconds, "How long that certificate lives in all");
    describe_counter!(TLS_RELOADS, Unit::Count, "Certificate files that were replaced or cannot be used, by outcome");
    describe_counter!(REFUSED, Unit::Count, "What the listeners refused, by reason");
    describe_gauge!(STREAMS, Unit::Count, "Open event streams and gRPC subscriptions, by transport");
    describe_histogram!(STREAM_LAG, Unit::Seconds, "Time from the acceptance of a message until a stream took it");
    describe_gauge!(CLIENTS_LATE, Unit::Count, "Sockets, streams and watchlists that are late, by transport");
    describe_gauge!(CLIENT_LAG, Unit::Seconds, "How long data waits for the latest of them, by transport");
    describe_gauge!(SYMBOLS_CLOSED, Unit::Count, "Symbols of this node whose market is closed");
    describe_gauge!(DERIVED_TOPICS, Unit::Count, "Joined topics of bars, statistics and movers, by kind");
    describe_counter!(DERIVED_UNREAD, Unit::Count, "Values of these topics that their owner did not send in time");
    describe_gauge!(WATCHLIST_ROWS, Unit::Count, "Rows in the watchlists of clients");
    describe_counter!(WATCHLIST_ROWS_SENT, Unit::Count, "Whole and changed rows that watchlists have sent");
    describe_gauge!(BOOK_VIEWS, Unit::Count, "Different views of order books that clients follow");
    describe_counter!(PANICS, Unit::Count, "Panics caught");
    describe_counter!(UNITS, Unit::Count, "Tasks that ended before their time, by outcome");
    describe_counter!(RELOADS, Unit::Count, "Attempts to read the configuration anew, by outcome");
    describe_gauge!(RELOAD_OK, Unit::Count, "Whether the last attempt to read the configuration succeeded");
    describe_gauge!(THREADS, Unit::Count, "Threads that the node was started with, by kind");
    describe_gauge!(CORES, Unit::Count, "Cores that the process may use at once");
    describe_gauge!(MEMORY_LIMIT, Unit::Bytes, "Memory that the process may use");
    describe_gauge!(MEMORY_USED, Unit::Bytes, "What of that memory is taken, sockets' buffers in the kernel included");
    describe_gauge!(MEMORY_PEAK, Unit::Bytes, "The most memory in RAM that the process has had");
    describe_counter!(SPANS, Unit::Count, "Spans of traces, by outcome");
    describe_gauge!(MEMORY_PART, Unit::Bytes, "Memory of the node, by part");
    describe_gauge!(MEMORY_BUDGET, Unit::Bytes, "The memory within which the node keeps itself");
    describe_gauge!(MEMORY_HISTORY, "The share of its history that the node keeps in memory");
    describe_gauge!(STORE_UP, "Whether the store works");
    describe_counter!(STORE_SAVED, Unit::Count, "Values saved in the store");
    describe_gauge!(STORE_LAG, Unit::Seconds, "How long the oldest value has been waiting to be saved");
    describe_counter!(STORE_ERRORS, Unit::Count, "Failed attempts to use the store");
    describe_counter!(STORE_UNREADABLE, Unit::Count, "Saved values that could not be read");
    describe_gauge!(STORE_CACHE_UP, "Whether the cache in front of the store works");
    describe_gauge!(
        STORE_CACHE_LAG,
        Unit::Seconds,
        "How long the oldest value has been waiting to be written to the cache"
    );
    describe_counter!(BARS_IMPORTED, Unit::Count, "Bars that imports have added or replaced");
    describe_counter!(IMPORTS_WITHOUT_COPY, Unit::Count, "Imports whose second copy no other node has saved");
    describe_gauge!(STORE_BYTES, Unit::Bytes, "Size of the store");
    describe_gauge!(STORE_BYTES_MAX, Unit::Bytes, "The size at which the store is full");
    describe_gauge!(STORE_DISK, Unit::Bytes, "Size of the disk of the embedded store");
    describe_gauge!(STORE_DISK_FREE, Unit::Bytes, "Free space on the disk of the embedded store");
    describe_gauge!(HISTORY_FAULT, "Whether bars are missing or at risk for this reason");
    describe_gauge!(STORE_WAITING_SCANS, "Reads of key ranges that wait for their turn at the embedded store");
    describe_gauge!(STORE_UNFOLDED, Unit::Bytes, "Memory for changes in the journal of the embedded store");
    describe_counter!(
        STORE_DROPPED,
        Unit::Count,
        "Changes that were not saved because the store is full or does not work"
    );
    describe_gauge!(STORE_WARNINGS, "Reasons for which the store may lose data");
    describe_histogram!(HEARTBEAT_DELAY, Unit::Seconds, "How late the node's own heartbeat came");
    describe_gauge!(MEMBERS, Unit::Count, "Members of the cluster, by state");
    describe_gauge!(ALONE, Unit::Count, "Whether the node sees no other although there should be some");
    describe_gauge!(USER_SESSIONS, Unit::Count, "Sessions of users that are limited or recorded, by protocol");
    describe_gauge!(SESSION_CHECKS, Unit::Count, "Users whose sessions wait to be compared with their limit");
    describe_counter!(BALANCE_CLOSED, Unit::Count, "Sockets closed because the node had more than its share");
    describe_gauge!(READY, Unit::Count, "Whether the node is ready");
    describe_gauge!(DRAINING, Unit::Count, "Whether the node is being drained");
    describe_gauge!(ROOMS, Unit::Count, "Rooms whose history is kept");
    describe_counter!(ROOM_INTERRUPTIONS, Unit::Count, "Members of rooms that may have missed a message, by cause");
    describe_gauge!(COMPUTE_JOBS, Unit::Count, "Jobs that the compute threads run or have waiting");
    tickwire_auth::metrics::describe();
    tickwire_pubsub::metrics::describe();
    tickwire_market::metrics::describe();
    tickwire_bars::metrics::describe();
    tickwire_feeds::metrics::describe();
    tickwire_channels::metrics::describe();
    tickwire_cluster::metrics::describe();
    tickwire_presence::metrics::describe();
    gauge!(BUILD_INFO, "version" => env!("CARGO_PKG_VERSION")).set(1.0);
    counter!(PANICS).absolute(0);
    counter!(BALANCE_CLOSED).increment(0);
    counter!(DERIVED_UNREAD).increment(0);
    counter!(TLS_RELOADS, "outcome" => "failed").increment(0);
    gauge!(RELOAD_OK).set(1.0);
    counter!(HTTP_REQUESTS, "status" => "200", "method" => "GET").increment(0);
    for cause in tickwire_rooms::Interruption::ALL {
        counter!(ROOM_INTERRUPTIONS, "cause" => cause.as_str()).increment(0);
    }
    tickwire_pubsub::metrics::dropped(ROOM_HISTORY, 0);
    tickwire_pubsub::metrics::dropped(ROOM_RELAY, 0);
    tickwire_pubsub::metrics::dropped(COMPUTE, 0);
}

/// Counts a refusal.
pub fn refused(reason: &'static str) {
    counter!(REFUSED, "reason" => reason).increment(1);
}

/// Increments a gauge until it is dropped.
#[must_use = "dropping it decrements the gauge"]
pub struct Counted(Gauge);

impl Counted {
    /// Increments the gauge `name` with one label.
    pub fn new(name: &'static str, label: &'static str, value: &'static str) -> Self {
        Self::of(&gauge!(name, label => value))
    }

    /// Increments a gauge that the caller has looked up once for many uses.
    pub fn of(gauge: &Gauge) -> Self {
        gauge.increment(1.0);
        Self(gauge.clone())
    }
}

impl fmt::Debug for Counted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Counted").finish_non_exhaustive()
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}
