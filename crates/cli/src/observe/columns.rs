//! The views, their columns, and how values are shown.

use clap::ValueEnum as _;
use serde::Deserialize as _;
use serde_json::Value;

use crate::output::printable;

/// The lists of a cluster. The names are those of the admin port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum View {
    /// Load, delivery lag and problems of each node
    Nodes,
    /// Open sockets, those with the most waiting data first
    Sockets,
    /// Users with the number of their sockets
    Users,
    /// The last 1,000 closed sockets of each node, with the reasons
    Closed,
    /// Topics, those with the most messages to clients first
    Topics,
    /// The CPU time of each thread
    Threads,
    /// How full the queues are
    Queues,
    /// Memory by component, and how fast it grows
    Memory,
    /// Market feeds and their states
    Feeds,
    /// Refusals, crashes, slow clients, and nodes that come and go
    Events,
    /// Sockets, streams and watchlists whose data waits in the node, with their lag
    Late,
    /// The channels, tasks and calls of your custom code, with their failures
    Tasks,
    /// Feeds from message brokers, the tick log and sinks, with lag, cursor and last error
    Streams,
    /// The versions of scripts, with their canary percentages, calls and failures
    Logic,
    /// Edge nodes with their links, round trips and queues
    Sites,
}

/// How a value is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Unit {
    Text,
    Count,
    Bytes,
    Seconds,
    Millis,
    Percent,
    /// Microseconds since the Unix epoch.
    Time,
}

/// A column of a view, as the node describes it.
#[derive(Debug, Clone, serde::Deserialize)]
pub(super) struct Column {
    /// The name in the rows.
    pub(super) key: String,
    pub(super) title: String,
    unit: Unit,
}

impl View {
    /// The name in paths.
    pub(super) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// The columns of an answer, the most important ones first. A narrow terminal shows only those that fit.
pub(super) fn columns(answer: &Value) -> Vec<Column> {
    // The titles of tables are in upper case, like those of other programs.
    let upper = |column: Column| Column { title: column.title.to_uppercase(), ..column };
    let columns = Vec::<Column>::deserialize(&answer["columns"]).unwrap_or_default();
    columns.into_iter().map(upper).collect()
}

impl Column {
    /// Whether the column has numbers, which are aligned to the right.
    pub(super) fn is_number(&self) -> bool {
        !matches!(self.unit, Unit::Text | Unit::Time)
    }

    /// The value of a row. A missing one is a dash.
    pub(super) fn text(&self, row: &Value) -> String {
        let value = &row[self.key.as_str()];
        match (self.unit, value.as_f64()) {
            (Unit::Text, _) | (_, None) => match value {
                Value::Null => "-".to_owned(),
                Value::String(text) => printable(text),
                other => printable(&other.to_string()),
            },
            (Unit::Count, Some(number)) => grouped(number),
            (Unit::Bytes, Some(number)) => bytes(number),
            (Unit::Seconds, Some(number)) => seconds(number),
            (Unit::Millis, Some(number)) => format!("{number:.1} ms"),
            (Unit::Percent, Some(number)) => format!("{number:.0} %"),
            (Unit::Time, _) => clock(value.as_u64().unwrap_or_default()),
        }
    }
}

/// A whole number with groups of three digits.
pub(super) fn grouped(number: f64) -> String {
    // An empty sum is -0.
    tickwire_bench::grouped(&format!("{:.0}", number + 0.0))
}

pub(super) fn bytes(number: f64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    if number < 0.0 {
        return format!("-{}", bytes(-number));
    }
    if number < 1024.0 {
        return format!("{:.0} B", number + 0.0);
    }
    let (mut number, mut unit) = (number / 1024.0, 0);
    while number >= 1024.0 && unit + 1 < UNITS.len() {
        (number, unit) = (number / 1024.0, unit + 1);
    }
    format!("{number:.1} {}", UNITS[unit])
}

pub(super) fn seconds(number: f64) -> String {
    match number {
        number if number < 10.0 => format!("{number:.1} s"),
        number if number < 120.0 => format!("{number:.0} s"),
        number if number < 7_200.0 => format!("{:.0} min", (number / 60.0).floor()),
        number if number < 172_800.0 => format!("{:.0} h", (number / 3_600.0).floor()),
        number => format!("{:.0} d", (number / 86_400.0).floor()),
    }
}

/// The time of day in UTC, with the date if it is not today.
pub(super) fn clock(unix_us: u64) -> String {
    const DAY_US: u64 = 86_400_000_000;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let seconds = unix_us / 1_000_000 % 86_400;
    let time = format!("{:02}:{:02}:{:02}", seconds / 3_600, seconds / 60 % 60, seconds % 60);
    let days = (now.as_micros() / u128::from(DAY_US)).saturating_sub((unix_us / DAY_US).into());
    if days == 0 { time } else { format!("{time}, {days} d ago") }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_are_shown_with_their_units() {
        assert_eq!([0.0, 999.0, 1_000.0, 1_234_567.0].map(grouped), ["0", "999", "1,000", "1,234,567"]);
        assert_eq!([512.0, 2_048.0, 3_670_016.0, 1e15].map(bytes), ["512 B", "2.0 KiB", "3.5 MiB", "909.5 TiB"]);
        assert_eq!([0.25, 59.6, 3_600.0, 86_400.0, 1e6].map(seconds), ["0.2 s", "60 s", "60 min", "24 h", "11 d"]);
        assert!(clock(1_714_555_800_000_000).starts_with("09:30:00, "));
        let column = Column { key: "user".to_owned(), title: "USER".to_owned(), unit: Unit::Text };
        assert_eq!([json!({"user": "a\n"}), json!({})].map(|row| column.text(&row)), ["a\\n", "-"]);
    }
}
