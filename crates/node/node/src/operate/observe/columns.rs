//! The columns of each view, for terminals and pages. The most important ones come first, because a narrow screen shows
//! only those that fit.

use serde::Serialize;

use super::View;

/// A column of a view.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Column {
    /// Its name in the rows.
    key: &'static str,
    /// Its title on a screen.
    title: &'static str,
    unit: Unit,
}

/// How a value is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Unit {
    Text,
    Count,
    Bytes,
    Seconds,
    Millis,
    Percent,
    /// Microseconds since the Unix epoch.
    Time,
}

pub const fn column(key: &'static str, title: &'static str, unit: Unit) -> Column {
    Column { key, title, unit }
}

pub(super) const VIEWS: &[View] =
    &[NODES, SOCKETS, USERS, CLOSED, TOPICS, THREADS, QUEUES, MEMORY, FEEDS, EVENTS, STREAMS, LATE];

const NODES: View = View {
    name: "nodes",
    sort_columns: &[
        "node",
        "cpu_percent",
        "memory_bytes",
        "sockets",
        "joins",
        "symbols",
        "quotes_per_second",
        "messages_per_second",
        "merged_per_second",
        "refused_per_second",
        "lag_p99_ms",
        "uptime_s",
    ],
    columns: &[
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
        column("watchlist_rows_per_second", "Rows/s", Unit::Count),
    ],
};

const SOCKETS: View = View {
    name: "sockets",
    sort_columns: &[
        "waiting_bytes",
        "blocked_s",
        "merged",
        "messages_per_second",
        "bytes_per_second",
        "joins",
        "idle_s",
        "age_s",
    ],
    columns: &[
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
    ],
};

const USERS: View = View {
    name: "users",
    sort_columns: &["sockets", "joins", "waiting_bytes", "merged", "messages_per_second", "bytes_per_second"],
    columns: &[
        column("user", "User", Unit::Text),
        column("sockets", "Sockets", Unit::Count),
        column("joins", "Joins", Unit::Count),
        column("waiting_bytes", "Waiting", Unit::Bytes),
        column("merged", "Merged", Unit::Count),
        column("messages_per_second", "Sent/s", Unit::Count),
        column("bytes_per_second", "Bytes/s", Unit::Bytes),
    ],
};

const CLOSED: View = View {
    name: "closed",
    sort_columns: &["at", "waiting_bytes", "merged", "joins", "age_s", "reason"],
    columns: &[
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
    ],
};

const LATE: View = View {
    name: "late",
    sort_columns: &["lag_s", "user", "transport"],
    columns: &[
        column("address", "Address", Unit::Text),
        column("user", "User", Unit::Text),
        column("lag_s", "Lag", Unit::Seconds),
        column("transport", "Transport", Unit::Text),
        column("reads", "Reads", Unit::Text),
        column("node", "Node", Unit::Text),
    ],
};

const TOPICS: View = View {
    name: "topics",
    sort_columns: &["deliveries_per_second", "messages_per_second", "bytes_per_second", "subscribers"],
    columns: &[
        column("topic", "Topic", Unit::Text),
        column("subscribers", "Sockets", Unit::Count),
        column("messages_per_second", "Published/s", Unit::Count),
        column("bytes_per_second", "Bytes/s", Unit::Bytes),
        column("deliveries_per_second", "Sent/s", Unit::Count),
        column("quiet_s", "Quiet", Unit::Seconds),
        column("owner", "Owner", Unit::Text),
    ],
};

const THREADS: View = View {
    name: "threads",
    sort_columns: &["cpu_percent", "thread"],
    columns: &[
        column("thread", "Thread", Unit::Text),
        column("cpu_percent", "CPU", Unit::Percent),
        column("node", "Node", Unit::Text),
    ],
};

const QUEUES: View = View {
    name: "queues",
    sort_columns: &["full_percent", "depth", "queue"],
    columns: &[
        column("queue", "Queue", Unit::Text),
        column("full_percent", "Full", Unit::Percent),
        column("depth", "Waiting", Unit::Count),
        column("capacity", "Capacity", Unit::Count),
        column("node", "Node", Unit::Text),
    ],
};

const MEMORY: View = View {
    name: "memory",
    sort_columns: &["bytes", "growth_bytes", "part"],
    columns: &[
        column("part", "Part", Unit::Text),
        column("bytes", "Memory", Unit::Bytes),
        column("growth_bytes", "Growth a minute", Unit::Bytes),
        column("node", "Node", Unit::Text),
    ],
};

const FEEDS: View = View {
    name: "feeds",
    sort_columns: &["feed", "restarts", "reconnects"],
    columns: &[
        column("feed", "Feed", Unit::Text),
        column("kind", "Kind", Unit::Text),
        column("state", "State", Unit::Text),
        column("restarts", "Restarts", Unit::Count),
        column("reconnects", "Reconnects", Unit::Count),
        column("delay_s", "Delay", Unit::Seconds),
        column("node", "Node", Unit::Text),
        column("problem", "Problem", Unit::Text),
        column("last_error", "Last error", Unit::Text),
    ],
};

const EVENTS: View = View {
    name: "events",
    sort_columns: &["at", "event", "count"],
    columns: &[
        column("at", "At (UTC)", Unit::Time),
        column("event", "Event", Unit::Text),
        column("node", "Node", Unit::Text),
        column("count", "Count", Unit::Count),
        column("detail", "Detail", Unit::Text),
        column("address", "Address", Unit::Text),
        column("user", "User", Unit::Text),
    ],
};

const STREAMS: View = View {
    name: "streams",
    sort_columns: &["stream", "lag_s", "waiting", "state", "node"],
    columns: &[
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
    ],
};
