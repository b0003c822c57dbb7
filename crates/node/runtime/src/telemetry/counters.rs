//! Reads values from the metrics of the process.

/// The metrics in the text format of Prometheus.
#[derive(Debug)]
pub struct Counters(String);

impl Counters {
    pub fn new(text: String) -> Self {
        Self(text)
    }

    /// A value without its fraction.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "counts are neither negative nor that large"
    )]
    pub fn whole(value: f64) -> u64 {
        value as u64
    }

    /// The values of labels without their escapes: `a b` of `x="a",y="b"`.
    pub fn values(labels: &str) -> String {
        let mut values = String::new();
        let mut is_in_value = false;
        let mut characters = labels.chars();
        while let Some(character) = characters.next() {
            match character {
                '"' => is_in_value = !is_in_value,
                '\\' => values.extend(characters.next().map(|escaped| if escaped == 'n' { '\n' } else { escaped })),
                _ if is_in_value => values.push(character),
                ',' => values.push(' '),
                _ => {}
            }
        }
        values
    }

    /// The sum of a metric over all its labels.
    #[inline(never)] // `make guard` finds it by its name.
    pub fn sum(&self, name: &str) -> f64 {
        self.labelled(name).map(|(_, value)| value).sum()
    }

    /// The values of a metric, each with its labels as they are written: `queue="bars"`.
    pub fn labelled<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
        self.0.lines().filter_map(move |line| {
            let rest = line.strip_prefix(name)?;
            let (labels, value) = match rest.strip_prefix('{') {
                Some(rest) => rest.rsplit_once("} ")?,
                None => ("", rest.strip_prefix(' ')?),
            };
            Some((labels, value.trim().parse().ok()?))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_found_by_the_whole_name() {
        let text = "# TYPE a_total counter\na_total{x=\"1} 2\"} 3\na_total{x=\"b\"} 4\na_total_more 9\nb 1.5\n";
        let counters = Counters::new(text.to_owned());
        assert_eq!((counters.sum("a_total"), counters.sum("b"), counters.sum("c")), (7.0, 1.5, 0.0));
        assert_eq!(counters.labelled("a_total").next(), Some(("x=\"1} 2\"", 3.0)));
    }
}
