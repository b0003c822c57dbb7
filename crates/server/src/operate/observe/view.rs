//! The lists that operators can ask for.

/// A list of a node or of the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum View {
    Nodes,
    Sockets,
    Users,
    Closed,
    Topics,
    Threads,
    Queues,
    Memory,
    Feeds,
    Events,
    Tasks,
    Streams,
    Logic,
    Sites,
}

/// Selects the rows of a view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ViewQuery {
    pub(crate) view: View,
    /// A column of the view.
    pub(crate) sort: String,
    /// Whether the smallest number comes first.
    pub(crate) reverse: bool,
    /// Only rows that contain this text.
    pub(crate) filter: String,
    /// Only these topics or users. Empty: all.
    pub(crate) only: Vec<String>,
    /// The maximum number of rows of each node.
    pub(crate) limit: usize,
}

/// The view cannot be sorted by this column.
#[derive(Debug, thiserror::Error)]
#[error("sort is {seen:?}, expected one of: {}", columns.join(", "))]
pub(crate) struct BadColumn {
    seen: String,
    columns: &'static [&'static str],
}

impl View {
    pub(crate) const ALL: [Self; 14] = [
        Self::Nodes,
        Self::Sockets,
        Self::Users,
        Self::Closed,
        Self::Topics,
        Self::Threads,
        Self::Queues,
        Self::Memory,
        Self::Feeds,
        Self::Events,
        Self::Tasks,
        Self::Streams,
        Self::Logic,
        Self::Sites,
    ];

    /// The name in paths and in messages between nodes.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Nodes => "nodes",
            Self::Sockets => "sockets",
            Self::Users => "users",
            Self::Closed => "closed",
            Self::Topics => "topics",
            Self::Threads => "threads",
            Self::Queues => "queues",
            Self::Memory => "memory",
            Self::Feeds => "feeds",
            Self::Events => "events",
            Self::Tasks => "tasks",
            Self::Streams => "streams",
            Self::Logic => "logic",
            Self::Sites => "sites",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|view| view.name() == name)
    }

    /// The column whose rows are added up over all nodes.
    pub(crate) fn merged_by(self) -> Option<&'static str> {
        match self {
            Self::Topics => Some("topic"),
            Self::Users => Some("user"),
            _ => None,
        }
    }

    /// The columns that rows can be sorted by. The first one is the default.
    pub(crate) fn sort_columns(self) -> &'static [&'static str] {
        match self {
            Self::Nodes => &[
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
            Self::Sockets => &[
                "waiting_bytes",
                "blocked_s",
                "merged",
                "messages_per_second",
                "bytes_per_second",
                "joins",
                "idle_s",
                "age_s",
            ],
            Self::Users => &["sockets", "joins", "waiting_bytes", "merged", "messages_per_second", "bytes_per_second"],
            Self::Closed => &["at", "waiting_bytes", "merged", "joins", "age_s", "reason"],
            Self::Topics => &["deliveries_per_second", "messages_per_second", "bytes_per_second", "subscribers"],
            Self::Threads => &["cpu_percent", "thread"],
            Self::Queues => &["full_percent", "depth", "queue"],
            Self::Memory => &["bytes", "growth_bytes", "part"],
            Self::Feeds => &["feed", "restarts", "reconnects"],
            Self::Events => &["at", "event", "count"],
            Self::Tasks => &["task", "failures", "restarts", "running", "state"],
            Self::Logic => &["script", "calls_per_second", "p99_ms", "failures", "waiting", "memory_bytes", "node"],
            Self::Sites => {
                &["site", "state", "round_trip_ms", "topics", "updates_per_second", "sockets", "queued", "node"]
            }
            Self::Streams => &["stream", "lag_s", "waiting", "state", "node"],
        }
    }
}

impl ViewQuery {
    /// # Errors
    /// If the view has no such column.
    pub(crate) fn new(view: View, sort: Option<&str>, limit: usize) -> Result<Self, BadColumn> {
        let columns = view.sort_columns();
        let sort = sort.unwrap_or(columns[0]);
        if !columns.contains(&sort) {
            return Err(BadColumn { seen: sort.to_owned(), columns });
        }
        let (filter, only) = (String::new(), Vec::new());
        Ok(Self { view, sort: sort.to_owned(), reverse: false, filter, only, limit })
    }
}
