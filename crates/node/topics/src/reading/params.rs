//! The parameters of a read. Unknown ones are ignored, because phoenix.js sends all parameters of the application.

use std::{ops::RangeInclusive, time::Duration};

use serde::{Deserialize, de::DeserializeOwned};
use tickwire_config::{parse_duration, show_duration};
use tickwire_market::Since;

/// The longest interval between two updates that a client can request. An older value is of no use as a price.
pub const MAX_RATE_LONGEST: Duration = Duration::from_secs(60);

/// The options with which a reader opens a topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReadParams {
    /// The position of a returning reader.
    pub since: Option<Since>,
    /// The shortest time between two updates.
    pub min_interval: Option<Duration>,
    /// The number of items in the first value.
    pub limit: Option<usize>,
}

impl ReadParams {
    /// Reads `since` and `max_rate`.
    pub fn read(json: &[u8]) -> Result<Self, String> {
        #[derive(Default, Deserialize)]
        #[serde(expecting = "an object of parameters")]
        struct Params {
            since: Option<Since>,
            max_rate: Option<String>,
        }
        let Params { since, max_rate } =
            read_object(json, r#"{"since": {"epoch": "…", "seq": 17}, "max_rate": "250ms"}"#)?;
        Ok(Self { since, min_interval: max_rate.as_deref().map(read_max_rate).transpose()?.flatten(), limit: None })
    }
}

/// Reads `limit`.
pub(crate) fn read_limit(json: &[u8], mut allowed: RangeInclusive<usize>) -> Result<Option<usize>, String> {
    #[derive(Default, Deserialize)]
    #[serde(expecting = "an object of parameters")]
    struct Params {
        /// Some JSON libraries write whole numbers as `100.0`.
        limit: Option<f64>,
    }
    let Params { limit: Some(asked) } = read_object(json, r#"{"limit": 100}"#)? else { return Ok(None) };
    let expected = format!("limit is {asked}, expected a whole number from {} to {}", allowed.start(), allowed.end());
    allowed.find(|limit| *limit as f64 == asked).map(Some).ok_or(expected)
}

/// Reads the shortest interval between two updates. Zero means no limit.
pub fn read_max_rate(text: &str) -> Result<Option<Duration>, String> {
    let interval = parse_duration(text).filter(|interval| *interval <= MAX_RATE_LONGEST).ok_or_else(|| {
        let seen: String = text.chars().take(40).collect();
        format!("max_rate: {seen:?} is not a duration up to {}, for example \"250ms\"", show_duration(MAX_RATE_LONGEST))
    })?;
    Ok((!interval.is_zero()).then_some(interval))
}

/// Clients that send no object, for example `null` or `[]`, have no parameters.
fn read_object<T: Default + DeserializeOwned>(json: &[u8], example: &str) -> Result<T, String> {
    if !json.trim_ascii_start().starts_with(b"{") {
        return Ok(T::default());
    }
    read_json(json, example)
}

/// Parses what a client has sent. The error shows the example.
pub fn read_json<T: DeserializeOwned>(json: &[u8], example: &str) -> Result<T, String> {
    // The error repeats a value of the wrong type, however long it is.
    serde_json::from_slice(json).map_err(|error| format!("{:.200}; expected for example {example}", error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(params: &str) -> Result<(Option<Since>, Option<Duration>), String> {
        ReadParams::read(params.as_bytes()).map(|params| (params.since, params.min_interval))
    }

    #[test]
    fn parameters_are_optional_and_unknown_ones_are_ignored() {
        for text in
            ["{}", "null", "[]", "3", r#"{"token":"x"}"#, r#"{"since":null,"max_rate":null}"#, r#"{"max_rate":"0s"}"#]
        {
            assert_eq!(read(text), Ok((None, None)), "{text}");
        }
        let (since, rate) = read(r#"{"since":{"epoch":"abc","seq":7},"max_rate":"250ms"}"#).unwrap();
        assert_eq!((since.unwrap(), rate), (Since::new("abc", 7).unwrap(), Some(Duration::from_millis(250))));
        // Gson, a JSON library for Java and Android, writes whole numbers like this.
        let (since, _) = read(r#"{"since":{"epoch":"abc","seq":7.0}}"#).unwrap();
        assert_eq!(since, Since::new("abc", 7).ok());
    }

    #[test]
    fn invalid_parameter_error_says_what_is_expected() {
        for (text, fragment) in [
            (r#"{"max_rate":"fast"}"#, "max_rate: \"fast\" is not a duration"),
            (r#"{"max_rate":"2m"}"#, "up to 1m"),
            (r#"{"max_rate":250}"#, "expected a string"),
            (r#"{"since":7}"#, "integer `7`, expected an object with epoch and seq"),
            (r#"{"since":{"epoch":"abc"}}"#, "missing field `seq`"),
            (r#"{"since":{"epoch":"abc","seq":-1}}"#, "since"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.contains(fragment) && error.contains("250ms"), "{text}: {error}");
        }
        let long = "x".repeat(100_000);
        for text in [format!(r#"{{"since":"{long}"}}"#), format!(r#"{{"max_rate":"{long}"}}"#)] {
            assert!(read(&text).unwrap_err().len() < 400);
        }
        let error = read(&format!(r#"{{"since":{{"epoch":"{long}","seq":1}}}}"#)).unwrap_err();
        assert!(error.starts_with("since.epoch has 100000 bytes, expected the epoch of an update"), "{error}");
    }

    #[test]
    fn limit_is_a_whole_number_up_to_the_maximum() {
        let read_limit = |json: &[u8]| read_limit(json, 1..=1_000);
        for text in ["{}", "null", "[]", r#"{"limit":null}"#, r#"{"token":"x"}"#] {
            assert_eq!(read_limit(text.as_bytes()), Ok(None), "{text}");
        }
        assert_eq!(read_limit(br#"{"limit":1000}"#), Ok(Some(1_000)));
        assert_eq!(read_limit(br#"{"limit":5.0}"#), Ok(Some(5)));
        for text in [r#"{"limit":0}"#, r#"{"limit":1001}"#, r#"{"limit":1.5}"#, r#"{"limit":"5"}"#, r#"{"limit":-1}"#] {
            assert!(read_limit(text.as_bytes()).is_err(), "{text}");
        }
    }
}
