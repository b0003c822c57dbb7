//! Escapes text from clients, files and other nodes, so that it cannot control a terminal or forge a line.

use std::{fmt::Write as _, io, io::Write};

/// Whether a character can end a line, move the cursor, change colours, or reverse the order of the text around it.
fn is_unsafe(character: char) -> bool {
    let is_invisible = matches!(
        character,
        '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}'
    );
    character.is_control() || is_invisible
}

/// The text as one line. Characters that a terminal would obey are shown as their code: `\n`, `\u{1b}`.
///
/// Backslashes stay, so a second call changes nothing.
#[must_use]
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if is_unsafe(character) {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    shown
}

/// Writes JSON with the same values, but without characters that a terminal would obey. JSON itself requires escapes
/// only below U+0020.
#[derive(Debug)]
pub struct PrintableJson<W> {
    out: W,
    /// The first bytes of a character whose other bytes come with the next write.
    incomplete: Vec<u8>,
}

impl<W: Write> PrintableJson<W> {
    /// Wraps the writer that gets the JSON.
    pub fn new(out: W) -> Self {
        Self { out, incomplete: Vec::new() }
    }
}

impl<W: Write> Write for PrintableJson<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut pending = std::mem::take(&mut self.incomplete);
        pending.extend_from_slice(bytes);
        if let Err(error) = str::from_utf8(&pending)
            && error.error_len().is_none()
        {
            self.incomplete = pending.split_off(error.valid_up_to());
        }
        // One write, so that the lines of several threads do not mix.
        self.out.write_all(escape_json(&String::from_utf8_lossy(&pending)).as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

fn escape_json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        match character {
            // In valid JSON, these stand only between values.
            '\n' => escaped.push('\n'),
            '\r' | '\t' => escaped.push(' '),
            // Four digits suffice, because all of them are in the first plane.
            _ if is_unsafe(character) => drop(write!(escaped, "\\u{:04x}", u32::from(character))),
            _ => escaped.push(character),
        }
    }
    escaped
}

/// The first 64 bytes of client input, for messages and logs: enough to recognise it, however long the input is.
pub fn truncated(input: &str) -> &str {
    let end = (0..=input.len().min(64)).rev().find(|&end| input.is_char_boundary(end)).unwrap_or(0);
    &input[..end]
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn text_cannot_control_the_terminal_or_begin_a_line() {
        let shown = printable("a\u{1b}[2Jb\u{9b}é\u{202e}\r\n\u{2028}CORP\\ann");
        assert_eq!(shown, r"a\u{1b}[2Jb\u{9b}é\u{202e}\r\n\u{2028}CORP\ann");
        assert_eq!(printable(&shown), shown);
    }

    #[test]
    fn json_keeps_its_values_wherever_the_writes_are_split() {
        let value = json!({"user\u{7f}": "\u{1b}]0;x\u{7}\u{9b}2J\u{202e}é\n\\\u{85}😀"});
        for size in 1..=5 {
            let mut written = Vec::new();
            let mut writer = PrintableJson::new(&mut written);
            value.to_string().as_bytes().chunks(size).for_each(|chunk| writer.write_all(chunk).unwrap());
            let line = String::from_utf8(written).unwrap();
            assert!(!line.chars().any(is_unsafe), "{line}");
            assert_eq!(serde_json::from_str::<Value>(&line).unwrap(), value);
        }
    }

    #[test]
    fn long_input_is_cut_between_characters() {
        assert_eq!(truncated(&"é".repeat(80)).len(), 64);
        assert_eq!(truncated("/short"), "/short");
    }
}
