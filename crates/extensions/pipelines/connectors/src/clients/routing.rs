//! Keys in subjects of NATS and routing keys of RabbitMQ. Both have dots between their tokens, and wildcards.

use std::fmt::Write as _;

use bytes::Bytes;

/// The part of a topic that stands for the key of a record.
pub(super) const PLACEHOLDER: &str = "{symbol}";

/// Puts the key into the topic as exactly one token. A record without a key gets `_`.
pub(super) fn with_key(topic: &str, key: Option<&[u8]>) -> String {
    if !topic.contains(PLACEHOLDER) {
        return topic.to_owned();
    }
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b".*>#%".contains(&byte);
    topic.replace(PLACEHOLDER, &escape(key.filter(|key| !key.is_empty()).unwrap_or(b"_"), '%', is_plain))
}

/// Writes each byte that is not plain as `mark` and two hexadecimal digits.
pub(super) fn escape(text: &[u8], mark: char, is_plain: impl Fn(u8) -> bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for &byte in text {
        if is_plain(byte) {
            escaped.push(byte.into());
        } else {
            let _ = write!(escaped, "{mark}{byte:02X}");
        }
    }
    escaped
}

/// The last token of a subject or routing key, without escapes.
pub(super) fn key_of(route: &str) -> Option<Bytes> {
    let mut rest = route.rsplit('.').next().filter(|token| !token.is_empty())?.as_bytes();
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let mut key = Vec::with_capacity(rest.len());
    while let [first, tail @ ..] = rest {
        let escaped = match (first, tail) {
            (b'%', [high, low, ..]) => {
                digit(high).zip(digit(low)).and_then(|(high, low)| u8::try_from(high * 16 + low).ok())
            }
            _ => None,
        };
        key.push(escaped.unwrap_or(*first));
        rest = if escaped.is_some() { &tail[2..] } else { tail };
    }
    Some(key.into())
}

/// Whether the last two tokens can be one symbol, with the class of a stock or the suffix of an exchange: `BRK.B`,
/// `VOD.L`, `7203.T`. They can also be an exchange and a symbol, such as `NYSE.F`, so neither reading is safe.
pub(super) fn may_end_in_suffix(route: &str) -> bool {
    const SUFFIX_BYTES_MAX: usize = 2;
    let mut tokens = route.rsplit('.');
    let Some((last, before)) = tokens.next().zip(tokens.next()) else { return false };

    let is_lower_case = |token: &str| token.bytes().any(|byte| byte.is_ascii_lowercase());
    last.len() <= SUFFIX_BYTES_MAX && (is_lower_case(last) || !is_lower_case(before))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_key_is_one_token_and_is_read_back() {
        assert_eq!(with_key("quotes.{symbol}", Some(b"BRK.B")), "quotes.BRK%2EB");
        for byte in 0..=u8::MAX {
            let key = [b'a', byte, b'4', b'1'];
            let route = with_key("quotes.{symbol}", Some(&key));
            assert!(!route["quotes.".len()..].contains(['.', '*', '>', '#', ' ', '\r', '\n', '\t']), "{route}");
            assert_eq!(key_of(&route).unwrap(), key[..]);
        }
    }

    #[test]
    fn short_token_after_a_symbol_may_be_its_suffix() {
        for route in ["quotes.BRK.B", "VOD.L", "md.in.RELIANCE.NS", "quotes.7203.T", "quotes.brk.b"] {
            assert!(may_end_in_suffix(route), "{route}");
        }
        for route in ["F", "quotes.F", "md.quotes.GE", "quotes.NYSE.IBM", "quotes.BRK%2EB"] {
            assert!(!may_end_in_suffix(route), "{route}");
        }
    }

    #[test]
    fn missing_keys_and_incomplete_escapes_are_harmless() {
        assert_eq!(with_key("dead.{symbol}", None), "dead._");
        assert_eq!(with_key("dead", Some(b"EURUSD")), "dead");
        assert_eq!(key_of("rates.5%x%4").unwrap(), "5%x%4");
        assert_eq!(key_of(""), None);
    }
}
