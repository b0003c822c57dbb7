//! Adds members to a JSON object that is already encoded, without parsing it.

/// Writes `text`, which ends with an object, with more members at the end of that object. `write` appends their text without braces, such as
/// `"n":2`. A text that does not end with an object is written unchanged.
pub fn append_members(out: &mut Vec<u8>, text: &[u8], write: impl FnOnce(&mut Vec<u8>)) {
    let Some(open) = text.trim_ascii_end().strip_suffix(b"}") else { return out.extend_from_slice(text) };
    let open = open.trim_ascii_end();
    out.extend_from_slice(open);
    if !open.ends_with(b"{") {
        out.push(b',');
    }
    write(out);
    out.push(b'}');
}

/// Writes `object` with more members before its own. A text that is not an object counts as an empty one.
pub fn prepend_members(out: &mut Vec<u8>, object: &[u8], write: impl FnOnce(&mut Vec<u8>)) {
    out.push(b'{');
    write(out);
    match object.trim_ascii().strip_prefix(b"{").map(<[u8]>::trim_ascii_start) {
        None | Some(b"}") => out.push(b'}'),
        Some(rest) => {
            out.push(b',');
            out.extend_from_slice(rest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(text: &str) -> String {
        let mut out = Vec::new();
        append_members(&mut out, text.as_bytes(), |out| out.extend_from_slice(br#""n":2"#));
        String::from_utf8(out).unwrap()
    }

    fn prepend(object: &str) -> String {
        let mut out = Vec::new();
        prepend_members(&mut out, object.as_bytes(), |out| out.extend_from_slice(br#""n":2"#));
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn members_are_added_at_either_end() {
        assert_eq!(append(r#"{"a":1}"#), r#"{"a":1,"n":2}"#);
        assert_eq!(prepend(r#"{"a":{}}"#), r#"{"n":2,"a":{}}"#);
    }

    #[test]
    fn empty_objects_and_spaces_need_no_comma() {
        assert_eq!([append("{}"), append("{ } ")], [r#"{"n":2}"#; 2]);
        assert_eq!([prepend("{}"), prepend("{ }")], [r#"{"n":2}"#; 2]);
    }

    #[test]
    fn text_before_the_object_is_kept() {
        assert_eq!(append(r#"data: {"a":1}"#), r#"data: {"a":1,"n":2}"#);
    }

    #[test]
    fn text_without_an_object_gives_valid_json() {
        assert_eq!(append("null"), "null");
        assert_eq!([prepend("null"), prepend("")], [r#"{"n":2}"#; 2]);
    }
}
