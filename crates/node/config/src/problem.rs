//! Errors in a configuration, and the position or source of each value.

use std::{fmt, sync::Arc};

/// The source of a value. Later sources override earlier ones: default, file, environment, `--set`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// No source sets the value.
    #[default]
    Default,
    /// The configuration file.
    File {
        /// The path, as the user wrote it.
        file: Arc<str>,
        /// The line, counted from 1.
        line: usize,
        /// The column in characters, counted from 1.
        column: usize,
    },
    /// The environment variable of this name.
    Env(Arc<str>),
    /// `--set KEY=VALUE`, or a command-line flag that sets a key.
    Set,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File { file, line, column } => write!(f, "{file}:{line}:{column}"),
            Self::Env(name) => f.write_str(name),
            Self::Set => f.write_str("--set"),
        }
    }
}

/// One error in a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The dotted key, for example `listen.http` or `socket[1].path`. Empty if the error concerns the whole file.
    pub key: String,
    /// The source of the invalid value.
    pub origin: Origin,
    /// What was seen, what was expected, and what to change.
    pub message: String,
}

impl fmt::Display for Problem {
    /// A position in a file comes first, as in the messages of compilers, so that editors can open it. Other sources come last.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Origin::File { .. } = self.origin {
            write!(f, "{}: ", self.origin)?;
        }
        if !self.key.is_empty() {
            write!(f, "{}: ", self.key)?;
        }
        f.write_str(&self.message)?;
        match &self.origin {
            Origin::Env(name) => write!(f, " (from the environment: {name})"),
            Origin::Set => f.write_str(" (from --set)"),
            Origin::Default | Origin::File { .. } => Ok(()),
        }
    }
}

/// All errors of a configuration, one per line. The command line exits with code 2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigErrors(pub Vec<Problem>);

impl ConfigErrors {
    /// Whether there were too many errors to list them all. The last entry says so then.
    #[must_use]
    pub fn is_shortened(&self) -> bool {
        self.0.len() > super::PROBLEMS_MAX
    }
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, problem) in self.0.iter().enumerate() {
            if i > 0 {
                f.write_str("\n")?;
            }
            write!(f, "{problem}")?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigErrors {}
