//! Keeps the label values of all metrics exact.

use ::metrics::{Counter, Gauge, Histogram, Key, KeyName, Label, Metadata, Recorder, SharedString, Unit};

/// Doubles the backslashes of label values for the exporter.
///
/// The exporter takes a backslash before another one, or before a quote, for an escape that the caller has made. `a\b`
/// and `a\\b` would then be two series with the same text, of which Prometheus drops one.
pub struct ExactLabels<R>(pub R);

/// The key with doubled backslashes. `None` if it has none.
fn escaped(key: &Key) -> Option<Key> {
    let escape = |label: &Label| Label::new(label.key().to_owned(), label.value().replace('\\', r"\\"));
    let has_backslash = key.labels().any(|label| label.value().bytes().any(|byte| byte == b'\\'));
    has_backslash.then(|| Key::from_parts(key.name().to_owned(), key.labels().map(escape).collect::<Vec<_>>()))
}

impl<R: Recorder> Recorder for ExactLabels<R> {
    fn describe_counter(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_counter(key, unit, description);
    }

    fn describe_gauge(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_gauge(key, unit, description);
    }

    fn describe_histogram(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_histogram(key, unit, description);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        self.0.register_counter(escaped(key).as_ref().unwrap_or(key), metadata)
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.0.register_gauge(escaped(key).as_ref().unwrap_or(key), metadata)
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        self.0.register_histogram(escaped(key).as_ref().unwrap_or(key), metadata)
    }
}

#[cfg(test)]
mod tests {
    use ::metrics::{counter, gauge};

    use crate::telemetry::{Counters, recorder};

    #[test]
    fn label_values_are_read_back_as_they_were_given() {
        let recorder = recorder();
        let mut names = [r"CORP\feed", r"CORP\\feed", r#"a\"b"#, r#"a"b"#, "a\nb", r"a\nb", "a\\\nb", r"end\", "x} 1"];
        for name in names {
            counter!("exact_labels_total", "name" => name).increment(1);
            gauge!("exact_labels", "name" => name).set(1.0);
        }
        names.sort_unstable();
        let counters = Counters::new(recorder.render());
        for metric in ["exact_labels_total", "exact_labels"] {
            let mut read: Vec<_> = counters.labelled(metric).map(|(labels, _)| Counters::values(labels)).collect();
            read.sort_unstable();
            assert_eq!(read, names, "{metric}");
        }
    }
}
