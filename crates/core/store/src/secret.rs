//! Addresses with passwords.

use std::{
    fmt::{self, Debug, Formatter},
    path::PathBuf,
};

use tickwire_trust::{ClientTls, read_text};

use crate::blocking::blocking;

/// Enough for the URLs of a thousand databases.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The URL of a server. It can contain a password, so `Debug` shows only the scheme, and there is no `Display`.
#[derive(Clone, Eq)]
pub struct SecretUrl {
    text: String,
    file: Option<PathBuf>,
    tls: Box<ClientTls>,
}

impl SecretUrl {
    /// Names a file with one URL in each line. Each new connection takes user and password from the line for the same database.
    #[must_use]
    pub fn with_file(self, file: impl Into<PathBuf>) -> Self {
        Self { file: Some(file.into()), ..self }
    }

    /// Names the files of TLS, which each new connection reads.
    #[must_use]
    pub fn with_tls(self, tls: ClientTls) -> Self {
        Self { tls: Box::new(tls), ..self }
    }

    pub(crate) fn tls(&self) -> &ClientTls {
        &self.tls
    }

    /// The whole URL.
    pub(crate) fn expose(&self) -> &str {
        &self.text
    }

    /// The URLs that its file has now. There are none if it cannot be read.
    pub(crate) async fn read_again(&self) -> Vec<Self> {
        let Some(file) = self.file.clone() else { return Vec::new() };
        // A pipe can be read only once, and would block.
        let read = move || Ok(file.is_file().then(|| read_text(&file, FILE_BYTES_MAX).ok()).flatten());
        let text = blocking(read).await.ok().flatten().unwrap_or_default();
        urls_in(&text).map(Self::from).collect()
    }
}

/// The file of an environment variable can have quotes or a list, as its value can.
fn urls_in(text: &str) -> impl Iterator<Item = &str> {
    let quote = text.chars().find(|it| !it.is_whitespace() && *it != '[').filter(|it| matches!(it, '"' | '\''));
    let words = text.split(move |it: char| it.is_whitespace() || Some(it) == quote);
    words.filter(|word| word.contains("://")).map(|url| url.trim_end_matches("#leaving"))
}

impl<T: Into<String>> From<T> for SecretUrl {
    fn from(url: T) -> Self {
        Self { text: url.into(), file: None, tls: Box::default() }
    }
}

impl PartialEq for SecretUrl {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text && self.tls == other.tls
    }
}

impl Debug for SecretUrl {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        let schemes = ["postgres://", "postgresql://", "redis://", "rediss://", "valkey://", "valkeys://"];
        let scheme = schemes.into_iter().find(|scheme| self.text.starts_with(scheme)).unwrap_or_default();
        write!(formatter, "\"{scheme}…\"")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_found_in_lines_quotes_and_lists() {
        for text in ["a://1\r\nb://2#leaving\n", "'a://1 b://2'", "[\n \"a://1\",\"b://2#leaving\"]\n"] {
            assert_eq!(Vec::from_iter(urls_in(text)), ["a://1", "b://2"], "{text}");
        }
        assert_eq!(Vec::from_iter(urls_in("a://u:it's@1")), ["a://u:it's@1"]);
    }

    #[test]
    fn debug_output_has_no_password() {
        assert_eq!(format!("{:?}", SecretUrl::from("postgres://anna:secret@db/tickwire")), "\"postgres://…\"");
        assert_eq!(format!("{:?}", SecretUrl::from("secret")), "\"…\"");
    }
}
