//! Checks JSON texts. Clients pass them to `JSON.parse` and fail if they are something else.

use serde_json::value::RawValue;

/// The most arrays and objects around a value.
const DEPTH_MAX: usize = 64;

/// Whether a text is one JSON value with at most 64 levels of arrays and objects.
pub(crate) fn is_json(text: &str) -> bool {
    // Like `JSON.parse`, a raw value takes lone surrogates and numbers of any size. But it has no limit for the depth.
    !is_too_deep(text) && serde_json::from_str::<&RawValue>(text).is_ok()
}

fn is_too_deep(text: &str) -> bool {
    let mut depth = 0_usize;
    let mut is_in_string = false;
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            _ if is_in_string => is_in_string = byte != b'"',
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ if depth > DEPTH_MAX && !byte.is_ascii_whitespace() => return true,
            b'[' | b'{' => depth += 1,
            _ => is_in_string = byte == b'"',
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_recognised() {
        let valid = r#"null| true |false|0|-0.5e+10|1E2|1e999|"\ud800"|{"\udc00":1}|""|"a\u12aF\n\""|[]|{}|[ ]|{ }|[[[]]]|"ä"|{"a":1}|
            { "a" : [ 1 , {"b":null} , [] ] , "c" : {} } "#;
        for text in valid.split('|') {
            assert!(is_json(text), "{text}");
        }
        let invalid = r#"|undefined|nul|nullx|01|1.|.5|-|1e|+1|NaN|'a'|"|"\x"|"\u12"|[|]|[1,]|[,]|[1 2]|1 2|[1]]|{|[}|{]|{1:2}|{"a"}|{"a":}|{"a":1,}|
            {"a":1]|["a":1]"#;
        for text in invalid.split('|').chain(["\"\n\""]) {
            assert!(!is_json(text), "{text}");
        }
    }

    #[test]
    fn depth_is_limited() {
        let nested = |depth: usize| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
        // The innermost array is empty, so it needs no level.
        assert!(is_json(&nested(65)));
        assert!(!is_json(&nested(66)));
        assert!(!is_json(&nested(65).replace("[]", "[1]")));
        assert!(is_json(&format!(r#""\"{}""#, nested(66))));
        assert!(!is_json(&format!(r#"["]\\",{}]"#, nested(65))));
    }
}
