//! Sorts and merges the rows of several nodes.

use std::{cmp::Ordering, collections::BTreeMap};

use serde_json::{Map, Value};

/// The columns of a row.
pub type Row = Map<String, Value>;

/// Sorts rows by a column: the largest number or the first text comes first, and rows without a value come last.
pub(crate) fn sort(rows: &mut [Row], column: &str, reverse: bool) {
    let compare = |one: &Value, other: &Value| match (one, other) {
        (Value::Number(one), Value::Number(other)) => {
            let order = other.as_f64().partial_cmp(&one.as_f64()).unwrap_or(Ordering::Equal);
            if reverse { order.reverse() } else { order }
        }
        (Value::String(one), Value::String(other)) => {
            if reverse {
                other.cmp(one)
            } else {
                one.cmp(other)
            }
        }
        (one, other) => one.is_null().cmp(&other.is_null()),
    };
    let value = |row: &Row| row.get(column).cloned().unwrap_or_default();
    rows.sort_by(|one, other| compare(&value(one), &value(other)));
}

/// Whether a text of the row contains the filter, in any case.
pub(crate) fn matches(row: &Row, filter: &str) -> bool {
    let filter = filter.to_lowercase();
    filter.is_empty() || row.values().filter_map(Value::as_str).any(|text| text.to_lowercase().contains(&filter))
}

/// Adds up the rows of all nodes that have the same text in a column. The rates of published messages are not added up,
/// because each node gets all messages of a topic.
pub(crate) fn merge(rows: Vec<Row>, column: &str) -> Vec<Row> {
    let is_topic = column == "topic";
    let mut merged: BTreeMap<String, Row> = BTreeMap::new();
    for row in rows {
        let Some(name) = row.get(column).and_then(Value::as_str) else { continue };
        let Some(known) = merged.get_mut(name) else {
            merged.insert(name.to_owned(), row);
            continue;
        };
        for (column, value) in row {
            let Some(known) = known.get_mut(&column) else { continue };
            let (Some(one), Some(other)) = (known.as_f64(), value.as_f64()) else { continue };
            *known = match column.as_str() {
                "quiet_s" => number(one.min(other)),
                "messages_per_second" | "bytes_per_second" if is_topic => number(one.max(other)),
                _ => number(one + other),
            };
        }
    }
    merged.into_values().collect()
}

/// A whole number without a decimal point.
#[expect(clippy::cast_possible_truncation, reason = "the range is checked")]
pub fn number(value: f64) -> Value {
    if value.fract() == 0.0 && value.abs() < 9e15 { (value as i64).into() } else { value.into() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn rows(rows: Value) -> Vec<Row> {
        serde_json::from_value(rows).unwrap()
    }

    #[test]
    fn largest_numbers_come_first_and_missing_ones_last() {
        let mut sorted = rows(json!([{"a": 2}, {"b": 1}, {"a": 10}, {"a": null}, {"a": 2.5}]));
        sort(&mut sorted, "a", false);
        assert_eq!(sorted[..3], rows(json!([{"a": 10}, {"a": 2.5}, {"a": 2}])));
        sort(&mut sorted, "a", true);
        assert_eq!(sorted[..3], rows(json!([{"a": 2}, {"a": 2.5}, {"a": 10}])));
        let mut texts = rows(json!([{"a": "y"}, {"a": "x"}]));
        sort(&mut texts, "a", false);
        assert_eq!(texts, rows(json!([{"a": "x"}, {"a": "y"}])));
    }

    #[test]
    fn sockets_are_added_up_and_published_messages_are_not() {
        let one = json!({"topic": "a", "subscribers": 2, "messages_per_second": 10, "quiet_s": 0.5});
        let other = json!({"topic": "a", "subscribers": 3, "messages_per_second": 12, "quiet_s": 0.25});
        let merged = merge(rows(json!([one, {"topic": "b", "subscribers": 1}, other])), "topic");
        let expected = json!([
            {"topic": "a", "subscribers": 5, "messages_per_second": 12, "quiet_s": 0.25},
            {"topic": "b", "subscribers": 1},
        ]);
        assert_eq!(merged, rows(expected));
        let sockets = json!([{"user": "ann", "messages_per_second": 10}, {"user": "ann", "messages_per_second": 12}]);
        assert_eq!(merge(rows(sockets), "user"), rows(json!([{"user": "ann", "messages_per_second": 22}])));
    }
}
