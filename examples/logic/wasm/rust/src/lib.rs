//! A word filter for the rooms whose `[[channel]]` has `logic = "words"`.

mod abi;

use std::collections::BTreeMap;

use serde_json::{Result, from_slice, from_str, to_string, value::RawValue, value::to_raw_value};

const BANNED: [&str; 2] = ["spam", "scam"];
const BODY_BYTES_MAX: usize = 280;

/// A JSON object whose values keep their text. As a float, `1.10` would lose its zero, and a long id its last digits.
type Object<'a> = BTreeMap<String, &'a RawValue>;

fn respond(call: &[u8]) -> Result<String> {
    let call: Object = from_slice(call)?;
    // The node calls only the hooks that the module lists, so the other call is `describe`.
    let Some(arguments) = call.get("message") else {
        return Ok(r#"{"hooks":["message"]}"#.to_owned());
    };
    let [_client, _topic, _event, payload]: [&RawValue; 4] = from_str(arguments.get())?;
    message(payload)
}

fn message(payload: &RawValue) -> Result<String> {
    let mut payload: Object = from_str(payload.get()).unwrap_or_default();
    let Some(body) = payload.get("body").and_then(|body| from_str::<String>(body.get()).ok()) else {
        return Ok(refusal("no_body"));
    };
    if body.len() > BODY_BYTES_MAX {
        return Ok(refusal("too_long"));
    }
    let body = to_raw_value(&masked(&body))?;
    payload.insert("body".to_owned(), &body);
    Ok(format!(r#"{{"answer":[true,{}]}}"#, to_string(&payload)?))
}

fn refusal(reason: &str) -> String {
    serde_json::json!({"answer": [false, reason]}).to_string()
}

fn masked(text: &str) -> String {
    let is_separator = |character: char| !character.is_ascii_alphabetic();
    let mut masked = String::with_capacity(text.len());
    for part in text.split_inclusive(is_separator) {
        let word = part.trim_end_matches(is_separator);
        let is_banned = BANNED.iter().any(|banned| word.eq_ignore_ascii_case(banned));
        masked.push_str(if is_banned { "***" } else { word });
        masked.push_str(&part[word.len()..]);
    }
    masked
}
