//! Addresses with passwords.

use std::{
    fmt::{self, Debug, Formatter},
    path::PathBuf,
};

use crate::blocking::blocking;

/// The URL of a server. It can contain a password, so `Debug` shows only the scheme, and there is no `Display`.
#[derive(Clone, Eq)]
pub struct SecretUrl {
    text: String,
    file: Option<PathBuf>,
}

impl SecretUrl {
    /// Names a file with one URL in each line. Each new connection takes user and password from the line for the same database.
    #[must_use]
    pub fn with_file(self, file: impl Into<PathBuf>) -> Self {
        Self { file: Some(file.into()), ..self }
    }

    /// The whole URL.
    pub(crate) fn expose(&self) -> &str {
        &self.text
    }

    /// The URLs that its file has now. There are none if it cannot be read.
    pub(crate) async fn read_again(&self) -> Vec<Self> {
        let Some(file) = self.file.clone() else { return Vec::new() };
        // A pipe can be read only once, and would block.
        let read = move || Ok(file.is_file().then(|| std::fs::read_to_string(file).ok()).flatten());
        let text = blocking(read).await.ok().flatten().unwrap_or_default();
        text.split_whitespace().map(|url| url.trim_end_matches("#leaving").into()).collect()
    }
}

impl<T: Into<String>> From<T> for SecretUrl {
    fn from(url: T) -> Self {
        Self { text: url.into(), file: None }
    }
}

impl PartialEq for SecretUrl {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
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
    fn debug_output_has_no_password() {
        assert_eq!(format!("{:?}", SecretUrl::from("postgres://anna:secret@db/tickwire")), "\"postgres://…\"");
        assert_eq!(format!("{:?}", SecretUrl::from("secret")), "\"…\"");
    }
}
