//! Values of environment variables as they were meant: without the newline that `echo` leaves, and without the quotes that some readers of env files
//! keep.

use std::{
    convert::Infallible,
    path::{Path, PathBuf},
};

use tickwire_config::inside_quotes;

/// Removes line ends and one pair of quotes around a text.
pub fn plain(text: &str) -> &str {
    let text = text.trim_end_matches(['\n', '\r']);
    inside_quotes(text).unwrap_or(text)
}

/// Parses a flag whose value is often taken from a variable.
pub fn parse(text: &str) -> Result<String, Infallible> {
    Ok(plain(text).to_owned())
}

/// The path of a file. The value counts as it is if such a file exists.
pub fn path(path: &Path) -> PathBuf {
    match path.to_str() {
        Some(text) if !path.exists() => PathBuf::from(plain(text)),
        _ => path.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newline_and_quotes_are_removed() {
        for (text, expected) in [
            ("a\n", "a"),
            ("\"a b\"\r\n", "a b"),
            ("'a'", "a"),
            ("a", "a"),
            ("\"a\" \"b\"", "\"a\" \"b\""),
            ("\"", "\""),
            ("", ""),
        ] {
            assert_eq!(plain(text), expected, "{text:?}");
        }
        assert_eq!(path(Path::new("'no such file'\n")), Path::new("no such file"));
    }
}
