//! The columns of each view, for terminals and pages. The most important ones come first, because a narrow screen shows only those that fit.

use serde::Serialize;

use super::View;

/// A column of a view.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Column {
    /// Its name in the rows.
    key: &'static str,
    /// Its title on a screen.
    title: &'static str,
    unit: Unit,
}

/// How a value is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Unit {
    Text,
    Count,
    Bytes,
    Seconds,
    Millis,
    Percent,
    /// Microseconds since the Unix epoch.
    Time,
}

const fn column(key: &'static str, title: &'static str, unit: Unit) -> Column {
    Column { key, title, unit }
}

impl View {
    pub(crate) fn columns(self) -> &'static [Column] {
        match self {
            Self::Nodes => &NODES,
            Self::Sockets => &SOCKETS,
            Self::Users => &USERS,
            Self::Closed => &CLOSED,
            Self::Topics => &TOPICS,
            Self::Threads => &THREADS,
            Self::Queues => &QUEUES,
            Self::Memory => &MEMORY,
            Self::Feeds => &FEEDS,
            Self::Events => &EVENTS,
            Self::Tasks => &TASKS,
            Self::Streams => &STREAMS,
            Self::Logic => &LOGIC,
            Self::Sites => &SITES,
        }
    }
}

const NODES: [Column; 17] = [
    column("node", "Node", Unit::Text),
    column("state", "State", Unit::Text),
    column("cpu_percent", "CPU", Unit::Percent),
    column("memory_bytes", "Memory", Unit::Bytes),
    column("sockets", "Sockets", Unit::Count),
    column("quotes_per_second", "Quotes/s", Unit::Count),
    column("messages_per_second", "Sent/s", Unit::Count),
    column("lag_p99_ms", "Lag p99", Unit::Millis),
    column("merged_per_second", "Merged/s", Unit::Count),
    column("refused_per_second", "Refused/s", Unit::Count),
    column("joins", "Joins", Unit::Count),
    column("symbols", "Symbols", Unit::Count),
    column("round_trip_ms", "Round trip", Unit::Millis),
    column("uptime_s", "Uptime", Unit::Seconds),
    column("version", "Version", Unit::Text),
    column("zone", "Zone", Unit::Text),
    column("program", "Program", Unit::Text),
];

const SOCKETS: [Column; 14] = [
    column("address", "Address", Unit::Text),
    column("state", "State", Unit::Text),
    column("user", "User", Unit::Text),
    column("waiting_bytes", "Waiting", Unit::Bytes),
    column("blocked_s", "Blocked", Unit::Seconds),
    column("merged", "Merged", Unit::Count),
    column("messages_per_second", "Sent/s", Unit::Count),
    column("joins", "Joins", Unit::Count),
    column("node", "Node", Unit::Text),
    column("bytes_per_second", "Bytes/s", Unit::Bytes),
    column("idle_s", "Idle", Unit::Seconds),
    column("age_s", "Age", Unit::Seconds),
    column("id", "ID", Unit::Text),
    column("client", "Client", Unit::Text),
];

const USERS: [Column; 7] = [
    column("user", "User", Unit::Text),
    column("sockets", "Sockets", Unit::Count),
    column("joins", "Joins", Unit::Count),
    column("waiting_bytes", "Waiting", Unit::Bytes),
    column("merged", "Merged", Unit::Count),
    column("messages_per_second", "Sent/s", Unit::Count),
    column("bytes_per_second", "Bytes/s", Unit::Bytes),
];

const CLOSED: [Column; 10] = [
    column("at", "At (UTC)", Unit::Time),
    column("reason", "Reason", Unit::Text),
    column("address", "Address", Unit::Text),
    column("user", "User", Unit::Text),
    column("waiting_bytes", "Waiting", Unit::Bytes),
    column("merged", "Merged", Unit::Count),
    column("age_s", "Age", Unit::Seconds),
    column("node", "Node", Unit::Text),
    column("joins", "Joins", Unit::Count),
    column("client", "Client", Unit::Text),
];

const TOPICS: [Column; 7] = [
    column("topic", "Topic", Unit::Text),
    column("subscribers", "Sockets", Unit::Count),
    column("messages_per_second", "Published/s", Unit::Count),
    column("bytes_per_second", "Bytes/s", Unit::Bytes),
    column("deliveries_per_second", "Sent/s", Unit::Count),
    column("quiet_s", "Quiet", Unit::Seconds),
    column("owner", "Owner", Unit::Text),
];

const THREADS: [Column; 3] = [
    column("thread", "Thread", Unit::Text),
    column("cpu_percent", "CPU", Unit::Percent),
    column("node", "Node", Unit::Text),
];

const QUEUES: [Column; 5] = [
    column("queue", "Queue", Unit::Text),
    column("full_percent", "Full", Unit::Percent),
    column("depth", "Waiting", Unit::Count),
    column("capacity", "Capacity", Unit::Count),
    column("node", "Node", Unit::Text),
];

const MEMORY: [Column; 4] = [
    column("part", "Part", Unit::Text),
    column("bytes", "Memory", Unit::Bytes),
    column("growth_bytes", "Growth a minute", Unit::Bytes),
    column("node", "Node", Unit::Text),
];

const FEEDS: [Column; 7] = [
    column("feed", "Feed", Unit::Text),
    column("kind", "Kind", Unit::Text),
    column("state", "State", Unit::Text),
    column("restarts", "Restarts", Unit::Count),
    column("reconnects", "Reconnects", Unit::Count),
    column("node", "Node", Unit::Text),
    column("last_error", "Last error", Unit::Text),
];

const EVENTS: [Column; 7] = [
    column("at", "At (UTC)", Unit::Time),
    column("event", "Event", Unit::Text),
    column("node", "Node", Unit::Text),
    column("count", "Count", Unit::Count),
    column("detail", "Detail", Unit::Text),
    column("address", "Address", Unit::Text),
    column("user", "User", Unit::Text),
];

const TASKS: [Column; 8] = [
    column("task", "Task", Unit::Text),
    column("kind", "Kind", Unit::Text),
    column("node", "Node", Unit::Text),
    column("state", "State", Unit::Text),
    column("running", "Running", Unit::Count),
    column("restarts", "Restarts", Unit::Count),
    column("failures", "Failures", Unit::Count),
    column("last_error", "Last error", Unit::Text),
];

const STREAMS: [Column; 12] = [
    column("stream", "Stream", Unit::Text),
    column("node", "Node", Unit::Text),
    column("state", "State", Unit::Text),
    column("lag_s", "Lag", Unit::Seconds),
    column("waiting", "Waiting", Unit::Count),
    column("cursor", "Cursor", Unit::Count),
    column("last_error", "Last error", Unit::Text),
    column("kind", "Kind", Unit::Text),
    column("refused", "Refused", Unit::Count),
    column("lost", "Lost", Unit::Count),
    column("error_at", "Error at (UTC)", Unit::Time),
    column("bytes", "Size", Unit::Bytes),
];

const LOGIC: [Column; 12] = [
    column("script", "Script", Unit::Text),
    column("node", "Node", Unit::Text),
    column("state", "State", Unit::Text),
    column("share_percent", "Share", Unit::Percent),
    column("calls_per_second", "Calls/s", Unit::Count),
    column("p99_ms", "p99", Unit::Millis),
    column("failures", "Failures", Unit::Count),
    column("waiting", "Waiting", Unit::Count),
    column("memory_bytes", "Memory", Unit::Bytes),
    column("last_error", "Last error", Unit::Text),
    column("dropped_effects", "Dropped effects", Unit::Count),
    column("calls", "Calls", Unit::Count),
];

const SITES: [Column; 14] = [
    column("site", "Site", Unit::Text),
    column("edge", "Edge node", Unit::Text),
    column("node", "Core node", Unit::Text),
    column("state", "State", Unit::Text),
    column("round_trip_ms", "Round trip", Unit::Millis),
    column("topics", "Topics", Unit::Count),
    column("updates_per_second", "Updates/s", Unit::Count),
    column("sockets", "Sockets", Unit::Count),
    column("queued", "Queued", Unit::Count),
    column("clock_ahead_ms", "Clock ahead", Unit::Millis),
    column("version", "Version", Unit::Text),
    column("address", "Address", Unit::Text),
    column("age_s", "Age", Unit::Seconds),
    column("last_error", "Last error", Unit::Text),
];
