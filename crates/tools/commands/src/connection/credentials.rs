//! The API key and the client token of a command, from flags, files and variables.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use clap::builder::{OsStringValueParser, TypedValueParser as _};
use reqwest::header::HeaderValue;
use tickwire_config::{DevKey, Scope};
use tickwire_trust::{PEM_BYTES_MAX, read_text};

use super::{GivenFlags, HEADING};
use crate::{failure::Failure, plain, remote::Url};

#[derive(Debug, Clone, Default, clap::Args)]
pub(super) struct CredentialArgs {
    /// The API key. By default, one of --config or, for a command that needs a scope, the development key
    #[arg(long, env = "TICKWIRE_KEY", hide_env_values = true, value_parser = plain::parse, help_heading = HEADING)]
    key: Option<String>,
    /// A file that contains the API key. Takes precedence over --key
    #[arg(long, env = "TICKWIRE_KEY_FILE", value_name = "FILE", help_heading = HEADING)]
    #[arg(value_parser = OsStringValueParser::new().map(PathBuf::from))]
    key_file: Option<PathBuf>,
    /// The client token, or an API key
    #[arg(long, env = "TICKWIRE_TOKEN", hide_env_values = true, value_parser = plain::parse, help_heading = HEADING)]
    token: Option<String>,
    /// A file that contains the client token. Takes precedence over --token
    #[arg(long, env = "TICKWIRE_TOKEN_FILE", value_name = "FILE", help_heading = HEADING)]
    #[arg(value_parser = OsStringValueParser::new().map(PathBuf::from))]
    token_file: Option<PathBuf>,
}

impl CredentialArgs {
    /// Reads each file once, because it can be a pipe.
    pub(super) fn read(&self, flags: &GivenFlags) -> Result<Credentials, Failure> {
        let key = Credential::read("key", self.key.as_deref(), self.key_file.as_deref(), flags)?;
        let token = Credential::read("token", self.token.as_deref(), self.token_file.as_deref(), flags)?;
        Ok(Credentials { key, token })
    }
}

#[derive(Clone)]
struct Credential {
    text: String,
    /// Whether it is from the command line, and not from a variable.
    is_flag: bool,
}

impl Credential {
    /// Chooses between `--NAME` and `--NAME-file`. Flags precede variables, and an empty variable counts as unset.
    fn read(name: &str, text: Option<&str>, file: Option<&Path>, flags: &GivenFlags) -> Result<Option<Self>, Failure> {
        let has_file_flag = flags.has(&format!("{name}_file"));
        let is_flag = has_file_flag || flags.has(name);
        let text = match (file, text) {
            (Some(file), _) if has_file_flag || (!is_flag && !file.as_os_str().is_empty()) => read_file(name, file)?,
            (_, Some(text)) if is_flag || !text.is_empty() => text.to_owned(),
            _ => return Ok(None),
        };

        // It may contain a line break, for example if it was read from a file with several lines.
        if HeaderValue::from_str(&text).is_err() {
            return Err(Failure::usage(format!(
                "the value of --{name} or --{name}-file contains characters that are not allowed in a header; \
                 a {name} must be a single line of ASCII"
            )));
        }
        Ok(Some(Self { text, is_flag }))
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

fn read_file(name: &str, file: &Path) -> Result<String, Failure> {
    let text = read_text(&plain::path(file), PEM_BYTES_MAX)
        .map_err(|error| Failure::usage(format!("--{name}-file: cannot read {}: {error}", file.display())))?;
    Ok(text.trim_ascii().to_owned())
}

/// The credentials that the options have.
#[derive(Debug, Clone)]
pub(super) struct Credentials {
    key: Option<Credential>,
    token: Option<Credential>,
}

impl Credentials {
    pub(super) fn key(&self) -> Option<String> {
        self.key.as_ref().map(|key| key.text.clone())
    }

    pub(super) fn token(&self) -> Option<String> {
        self.token.as_ref().map(|token| token.text.clone())
    }

    pub(super) fn has_key_flag(&self) -> bool {
        self.key.as_ref().is_some_and(|key| key.is_flag)
    }

    /// The token, if it takes precedence over any key. A client token has no scopes, so a command that needs one
    /// ignores the variable.
    pub(super) fn preferred_token(&self, scope: Option<Scope>) -> Option<String> {
        let token = self.token.as_ref()?;
        let is_preferred = match scope {
            None => token.is_flag || !self.has_key_flag(),
            Some(_) => token.is_flag && !self.has_key_flag(),
        };
        is_preferred.then(|| token.text.clone())
    }
}

/// How a command identifies itself.
#[derive(Clone)]
pub enum Login {
    /// Without a credential.
    Anonymous,
    /// With a client token.
    Token(String),
    /// With an API key.
    Key(String),
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Anonymous => "Anonymous",
            Self::Token(_) => "Token",
            Self::Key(_) => "Key",
        })
    }
}

/// The key that a server on this machine has created for itself, if there is one.
pub fn development_key(url: &Url) -> Result<Option<String>, Failure> {
    let found = DevKey::find(url.as_str())
        .map_err(|error| Failure::Failed(anyhow::Error::from(error).context("read the development key")))?;
    Ok(found.map(|key| String::from_utf8_lossy(key.api_key.expose()).into_owned()))
}
