//! Output: data goes to standard output, all other messages to standard error.
//!
//! Any of it can contain text from clients, files or other nodes, so control characters are escaped here, for all commands.

use std::{
    fmt::Display,
    io::{self, BufWriter, IsTerminal as _, StdoutLock, Write as _},
};

use anstyle::{AnsiColor, Style};
use serde_json::Value;
pub use tickwire_runtime::telemetry::{PrintableJson, printable};

use crate::failure::{Failure, Outcome};

/// Whether to use colours: only on a terminal, and only if `NO_COLOR` is not set (no-color.org).
fn colors(terminal: bool) -> bool {
    terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Whether to use colours on standard output.
pub fn stdout_colors() -> bool {
    colors(io::stdout().is_terminal())
}

/// Whether to use colours on standard error.
pub fn stderr_colors() -> bool {
    colors(io::stderr().is_terminal())
}

/// A text with its lines and tabs. All other characters that a terminal would obey are shown as their code.
fn printable_lines(text: impl Display) -> String {
    let line = |line: &str| line.split('\t').map(printable).collect::<Vec<_>>().join("\t");
    text.to_string().replace("\r\n", "\n").split('\n').map(line).collect::<Vec<_>>().join("\n")
}

/// A message whose further lines are indented, so that they cannot pass for other messages.
fn indented(message: impl Display) -> String {
    printable_lines(message).trim_end().replace('\n', "\n  ")
}

/// Write errors are ignored, because there is nowhere to report them.
fn write_message(message: impl Display) {
    let _ = writeln!(io::stderr().lock(), "{message}");
}

/// Prints a message to standard error.
pub fn print_info(message: impl Display) {
    write_message(indented(message));
}

/// Prints the error that ends a command. Its lines are not indented, because editors read the positions in a list of errors.
pub fn print_error(message: impl Display) {
    print_labelled("error", AnsiColor::Red.on_default().bold(), &printable_lines(message));
}

/// Prints a warning to standard error.
pub fn print_warning(message: impl Display) {
    print_labelled("warning", AnsiColor::Yellow.on_default().bold(), &indented(message));
}

fn print_labelled(label: &str, style: Style, message: &str) {
    let style = if stderr_colors() { style } else { Style::new() };
    write_message(format_args!("{style}{label}{style:#}: {message}"));
}

/// Standard output for lines of JSON, buffered until [`flush`](Self::flush).
#[derive(Debug)]
pub struct StdoutWriter(BufWriter<PrintableJson<StdoutLock<'static>>>);

impl StdoutWriter {
    /// Locks standard output until the writer is dropped.
    pub fn stdout() -> Self {
        Self(BufWriter::new(PrintableJson::new(io::stdout().lock())))
    }

    /// Writes JSON as one line, even if its sender has spread it over several.
    pub fn line(&mut self, json: impl Display) -> Outcome {
        writeln!(self.0, "{}", json.to_string().replace('\n', " ")).map_err(write_failure)
    }

    /// Writes a value as one line of JSON.
    pub fn json(&mut self, value: &impl serde::Serialize) -> Outcome {
        let text = serde_json::to_string(value).map_err(anyhow::Error::from)?;
        self.line(text)
    }

    /// Writes the buffered lines to standard output.
    pub fn flush(&mut self) -> Outcome {
        self.0.flush().map_err(write_failure)
    }
}

/// The failure for an error of standard output. A reader that has stopped early is no error.
pub fn write_failure(error: io::Error) -> Failure {
    if error.kind() == io::ErrorKind::BrokenPipe {
        return Failure::OutputClosed;
    }
    Failure::Failed(anyhow::Error::from(error).context("write to standard output"))
}

/// A number with its noun: `1 node`, `2 nodes`.
pub fn count(number: impl Display, noun: &str) -> String {
    let number = number.to_string();
    let plural = match noun.strip_suffix("ss") {
        _ if number == "1" => noun.to_owned(),
        Some(_) => format!("{noun}es"),
        None => format!("{noun}s"),
    };
    format!("{number} {plural}")
}

/// Prints the whole output of a command.
pub fn print(text: impl Display) -> Outcome {
    let mut out = io::stdout().lock();
    out.write_all(printable_lines(text).as_bytes()).and_then(|()| out.flush()).map_err(write_failure)
}

/// Prints a JSON value as one line.
pub fn print_json(value: &impl serde::Serialize) -> Outcome {
    let mut writer = StdoutWriter::stdout();
    writer.json(value)?;
    writer.flush()
}

/// Formats a value for people. A missing or empty value is a dash.
pub fn text(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) if text.is_empty() => "-".to_owned(),
        Value::String(text) => printable(text),
        other => other.to_string(),
    }
}

/// Aligns the columns.
pub fn table(rows: &[Vec<String>]) -> String {
    let columns = rows.first().map_or(0, Vec::len);
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<_> = (0..columns).map(width).collect();
    let mut out = String::new();
    for row in rows {
        let line: String = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}  ")).collect();
        out.push_str(line.trim_end());
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nouns_agree_with_their_number() {
        let counts = [count(1, "node"), count(2, "node"), count(0, "address"), count(1, "address")];
        assert_eq!(counts, ["1 node", "2 nodes", "0 addresses", "1 address"]);
    }

    #[test]
    fn text_keeps_only_its_lines_and_tabs() {
        assert_eq!(printable_lines("a\tb\r\nc\rd\u{1b}[2J\u{9b}\n"), "a\tb\nc\\rd\\u{1b}[2J\\u{9b}\n");
        assert_eq!(indented("no column \"a\nerror: b\"\n"), "no column \"a\n  error: b\"");
    }
}
