//! Reads the options behind the question mark of a URL, as libpq and the providers of databases write them.

use std::path::PathBuf;

use percent_encoding::percent_decode_str;

use crate::StoreError;

/// The driver reads these options itself.
const OF_DRIVER: [&str; 16] = [
    "user",
    "password",
    "dbname",
    "hostaddr",
    "port",
    "options",
    "application_name",
    "connect_timeout",
    "tcp_user_timeout",
    "keepalives",
    "keepalives_idle",
    "keepalives_interval",
    "keepalives_retries",
    "channel_binding",
    "sslnegotiation",
    "load_balance_hosts",
];

/// Providers add these options for the connection pools of other programs. They change neither the place of the data nor the security.
const IGNORED: [&str; 6] =
    ["pgbouncer", "supa", "connection_limit", "pool_timeout", "fallback_application_name", "sslcompression"];

/// The options of a URL.
#[derive(Debug, Default)]
pub(super) struct Options<'a> {
    pub(super) sslmode: Option<&'a str>,
    pub(super) sslrootcert: Option<PathBuf>,
    pub(super) sslcert: Option<PathBuf>,
    pub(super) sslkey: Option<PathBuf>,
    pub(super) has_target_session_attrs: bool,
    /// The options for the driver, as `NAME=VALUE`.
    pub(super) of_driver: Vec<String>,
}

impl<'a> Options<'a> {
    pub(super) fn parse(query: &'a str) -> Result<Self, StoreError> {
        let mut options = Self::default();
        for (index, option) in query.split('&').filter(|option| !option.is_empty()).enumerate() {
            options.add(option).ok_or_else(|| unsupported(index + 1))?;
        }
        Ok(options)
    }

    /// `None` if the option is not supported.
    fn add(&mut self, option: &'a str) -> Option<()> {
        match option.split_once('=')? {
            ("sslmode", mode) => self.sslmode = Some(mode),
            ("ssl", "true") => self.sslmode = self.sslmode.or(Some("require")),
            ("sslrootcert", value) => self.sslrootcert = Some(path(value)?),
            ("sslcert", value) => self.sslcert = Some(path(value)?),
            ("sslkey", value) => self.sslkey = Some(path(value)?),
            // The driver would take the whole list for one name.
            ("host", hosts) => hosts.split(',').for_each(|host| self.pass_on("host", host)),
            ("target_session_attrs", value) => {
                self.has_target_session_attrs = true;
                self.pass_on("target_session_attrs", if value == "primary" { "read-write" } else { value });
            }
            ("keepalives_count", count) => self.pass_on("keepalives_retries", count),
            // The driver always works in this way.
            ("gssencmode", "disable" | "prefer") | ("sslsni", "1") | ("schema", "public") => {}
            ("client_encoding", encoding) if encoding.replace('-', "").eq_ignore_ascii_case("utf8") => {}
            (name, value) if OF_DRIVER.contains(&name) => self.pass_on(name, value),
            (name, _) if IGNORED.contains(&name) => {}
            _ => return None,
        }
        Some(())
    }

    fn pass_on(&mut self, name: &str, value: &str) {
        // The driver takes everything before the first @ of a URL for user and password.
        self.of_driver.push(format!("{name}={}", value.replace('@', "%40")));
    }
}

fn path(encoded: &str) -> Option<PathBuf> {
    percent_decode_str(encoded).decode_utf8().ok().map(|path| PathBuf::from(&*path))
}

/// The message names the option by its position, because it can be the rest of a password that is not encoded.
fn unsupported(position: usize) -> StoreError {
    StoreError::Config(format!(
        "option {position} of the URL of PostgreSQL is not supported: remove it. The options are sslmode, sslrootcert, sslcert, sslkey, host, \
         target_session_attrs, {}. Encode special characters of the password, such as %3F for ?",
        OF_DRIVER.join(", ")
    ))
}
