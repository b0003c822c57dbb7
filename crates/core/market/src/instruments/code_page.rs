//! Windows-1252, in which Excel saves tables in America and Western Europe.

/// The characters from 0x80 on, with `?` for unused bytes. From 0xA0 on, the code page equals Unicode.
const FROM_0X80: &str = "€?‚ƒ„…†‡ˆ‰Š‹Œ?Ž??‘’“”•–—˜™š›œ?žŸ";

/// Western words have at most two accented letters in a row. Other scripts have long runs of such bytes.
const RUN_MAX: usize = 2;

/// Converts a text. `None` if it seems to have another code page.
pub(super) fn from_windows_1252(bytes: &[u8]) -> Option<String> {
    if bytes.split(u8::is_ascii).any(|run| run.len() > RUN_MAX) {
        return None;
    }
    let character = |byte: &u8| match *byte {
        0x80..0xA0 => FROM_0X80.chars().nth(usize::from(byte - 0x80)).filter(|character| *character != '?'),
        byte => Some(char::from(byte)),
    };
    bytes.iter().map(character).collect()
}
