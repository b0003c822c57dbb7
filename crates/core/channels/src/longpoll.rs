//! Parses the body of a long-polling request. Pure.
//!
//! See [`Workers::open`](crate::Workers::open) for sessions.

use base64::{
    Engine, alphabet,
    engine::{GeneralPurpose, GeneralPurposeConfig},
};
use bytes::Bytes;

use crate::worker::PollMessage;

/// The content type of a body with one message per line. The header must match exactly, without parameters.
pub const BATCH: &[u8] = b"application/x-ndjson";

/// The maximum number of lines of a batch that are handled. Further lines are ignored without an error.
pub const LINES_MAX: usize = 100;

/// Accepts the same base64 as Phoenix: padding is required, and the unused bits of the last character may have any value.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));

/// Why a body is refused. None of its messages is handled, and the session continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadBody {
    /// A line is neither a text message nor base64.
    #[error("line {line} of the batch neither starts with [ nor is valid base64")]
    Base64 {
        /// The number of the line, starting with 1.
        line: usize,
    },
    /// A message exceeds the limit for frames.
    #[error("a message of {len} bytes, the limit is {max}")]
    TooBig {
        /// The length of the message in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
}

/// Returns the messages of a body. Each may have up to `message_max` bytes.
///
/// A batch has one message per line, and lines end with `\n` or `\r\n`. A line that starts with `[` is a text message; other lines are binary
/// messages in base64. Empty lines are ignored. A body of any other content type is one text message.
///
/// # Errors
/// If a line has neither form, or a message is too long.
pub fn messages(content_type: Option<&[u8]>, body: &Bytes, message_max: usize) -> Result<Vec<PollMessage>, BadBody> {
    let messages = if content_type == Some(BATCH) {
        let lines = lines(body).take(LINES_MAX).enumerate().filter(|(_, line)| !line.is_empty());
        lines.map(|(at, line)| message(body, line, at + 1)).collect::<Result<Vec<_>, _>>()?
    } else {
        vec![PollMessage::Text(body.clone())]
    };
    let too_big = messages.iter().map(PollMessage::len).find(|len| *len > message_max);
    too_big.map_or(Ok(messages), |len| Err(BadBody::TooBig { len, max: message_max }))
}

fn lines(body: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(body);
    std::iter::from_fn(move || {
        let text = rest?;
        let Some(end) = memchr::memchr(b'\n', text) else { return rest.take() };
        rest = Some(&text[end + 1..]);
        let line = &text[..end];
        Some(line.strip_suffix(b"\r").unwrap_or(line))
    })
}

fn message(body: &Bytes, line: &[u8], number: usize) -> Result<PollMessage, BadBody> {
    if line.starts_with(b"[") {
        return Ok(PollMessage::Text(body.slice_ref(line)));
    }
    let data = BASE64.decode(line).map_err(|_| BadBody::Base64 { line: number })?;
    Ok(PollMessage::Binary(data.into()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ANY: usize = usize::MAX;

    fn text(text: &'static str) -> PollMessage {
        PollMessage::Text(Bytes::from_static(text.as_bytes()))
    }

    fn binary(data: &'static [u8]) -> PollMessage {
        PollMessage::Binary(Bytes::from_static(data))
    }

    fn check(body: &'static str, expected: &[PollMessage]) {
        assert_eq!(
            messages(Some(BATCH), &Bytes::from_static(body.as_bytes()), ANY).as_deref(),
            Ok(expected),
            "{body:?}"
        );
    }

    #[test]
    fn batch_has_one_message_per_line() {
        check("[1]\n[2]", &[text("[1]"), text("[2]")]);
        check("[1]\r\n[2]", &[text("[1]"), text("[2]")]);
        check("[1]\nAAECAw==", &[text("[1]"), binary(&[0, 1, 2, 3])]);
        // Many programs also end the last line.
        check("[1]\n", &[text("[1]")]);
        check("", &[]);
        check("\r\n\n", &[]);
        // A carriage return alone does not end a line. In JSON it is whitespace.
        check("[1]\r[2]", &[text("[1]\r[2]")]);
        check("[1]\r", &[text("[1]\r")]);
    }

    #[test]
    fn invalid_base64_refuses_the_batch_and_names_the_line() {
        for (body, line) in [("{}", 1), ("[1]\n!", 2), ("AAEC Aw==", 1), ("\nAAE", 2), ("AA-_", 1), (" [1]", 1)] {
            let refused = messages(Some(BATCH), &Bytes::from_static(body.as_bytes()), ANY);
            assert_eq!(refused, Err(BadBody::Base64 { line }), "{body:?}");
        }
    }

    #[test]
    fn lines_after_the_first_hundred_are_ignored() {
        let body = Bytes::from(format!("{}!", "[1]\n".repeat(LINES_MAX)));
        assert_eq!(messages(Some(BATCH), &body, ANY).unwrap().len(), LINES_MAX);
    }

    #[test]
    fn other_content_types_are_one_text_message() {
        let body = Bytes::from_static(b"[1]\n[2]");
        for content_type in [
            None,
            Some(&b"application/json"[..]),
            Some(b"application/x-ndjson; charset=utf-8"),
            Some(b"Application/X-NDJSON"),
        ] {
            assert_eq!(messages(content_type, &body, ANY), Ok(vec![PollMessage::Text(body.clone())]));
        }
    }

    #[test]
    fn message_above_the_frame_limit_is_refused() {
        let body = Bytes::from_static(b"[1]\n[1234]");
        assert_eq!(messages(Some(BATCH), &body, 5), Err(BadBody::TooBig { len: 6, max: 5 }));
        assert_eq!(messages(Some(BATCH), &body, 6).unwrap().len(), 2);
        assert_eq!(messages(None, &body, 9), Err(BadBody::TooBig { len: 10, max: 9 }));
    }

    proptest! {
        #[test]
        fn batches_round_trip(
            sent in prop::collection::vec((any::<bool>(), prop::collection::vec(any::<u8>(), 1..40)), 0..LINES_MAX),
            crlf in any::<bool>(),
        ) {
            let (mut lines, mut expected) = (Vec::new(), Vec::new());
            for (is_text, data) in sent {
                if is_text {
                    let line: Vec<u8> = std::iter::once(b'[').chain(data.into_iter().filter(|byte| *byte != b'\n' && *byte != b'\r')).collect();
                    expected.push(PollMessage::Text(line.clone().into()));
                    lines.push(line);
                } else {
                    lines.push(BASE64.encode(&data).into_bytes());
                    expected.push(PollMessage::Binary(data.into()));
                }
            }
            let body = lines.join(if crlf { &b"\r\n"[..] } else { b"\n" });
            prop_assert_eq!(messages(Some(BATCH), &body.into(), ANY), Ok(expected));
        }

        #[test]
        fn random_bodies_never_panic(body in prop::collection::vec(any::<u8>(), 0..2_000), max in 0usize..3_000) {
            for content_type in [None, Some(BATCH)] {
                let taken = messages(content_type, &body.clone().into(), max);
                prop_assert!(taken.is_err() || taken.unwrap().len() <= LINES_MAX);
            }
        }
    }
}
