//! Numbers that JSON does not allow but some programs write: `NaN`, `+1.5`, `.5`, `5.` and `007`.

use serde::de::IgnoredAny;

use crate::decimal::Written;

/// Puts such numbers in quotation marks. A text that then is JSON is read, and `Infinity` rejects only its own quote. `None` if there are none.
#[must_use]
pub fn quote_numbers(text: &str) -> Option<String> {
    let mut out = String::with_capacity(text.len() + 64);
    let mut rest = text;
    while let Some(start) = rest.find(|byte: char| byte == '"' || is_part(byte)) {
        let (before, token) = rest.split_at(start);
        out.push_str(before);
        if token.starts_with('"') {
            let (string, after) = token.split_at(string_length(token));
            out.push_str(string);
            rest = after;
            continue;
        }
        let (token, after) = token.split_at(token.find(|byte| !is_part(byte)).unwrap_or(token.len()));
        if is_number(token) && serde_json::from_str::<IgnoredAny>(token).is_err() {
            out.extend(["\"", token, "\""]);
        } else {
            out.push_str(token);
        }
        rest = after;
    }
    out.push_str(rest);
    (out.len() > text.len()).then_some(out)
}

fn is_part(byte: char) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, '+' | '-' | '.')
}

fn is_number(token: &str) -> bool {
    let name = token.trim_start_matches(['+', '-']);
    ["nan", "inf", "infinity"].iter().any(|known| name.eq_ignore_ascii_case(known))
        || Written::read(token.as_bytes()).is_some()
}

/// The length of the string at the start of a text, with its quotation marks.
fn string_length(text: &str) -> usize {
    let mut is_escaped = false;
    let end = text.bytes().skip(1).position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    });
    end.map_or(text.len(), |end| end + 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_that_are_not_json_are_quoted() {
        for (text, expected) in [
            (r#"{"bid":NaN,"ask":+1.5}"#, Some(r#"{"bid":"NaN","ask":"+1.5"}"#)),
            (
                r#"[{"bid": .5 }, {"bid": 5.}, {"bid":007,"ask":-Infinity}]"#,
                Some(r#"[{"bid": ".5" }, {"bid": "5."}, {"bid":"007","ask":"-Infinity"}]"#),
            ),
            (r#"{"id":"NaN, \" NaN","bid":1.5e-5,"ask":null}"#, None),
            (r#"{"bid":nul,"ask":1.5.0}"#, None),
            (r#"{bid:1}"#, None),
            (r#"{"bid"#, None),
        ] {
            assert_eq!(quote_numbers(text).as_deref(), expected, "{text}");
        }
    }
}
