//! The settings of a connection to a message broker, which `[[feed]]` and `[[sink]]` share.

use std::path::PathBuf;

use tickwire_connectors::{BrokerKind, unstable::Compression};

use super::Section;
use crate::config::certificates::{Identity, check_authority};
use crate::config::connection::{COMPRESSIONS, MECHANISMS, OAUTH};
use crate::config::layers::{TreeNode, read_secret};
use crate::config::sections::TlsFiles;
use crate::config::values::Setting;

/// A topic with the settings that name its broker.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct BrokerTopic(String, [Option<String>; 2]);

impl BrokerTopic {
    /// Call it after [`connection`].
    pub(super) fn new(s: &Section<'_>, topic: &str) -> Self {
        Self(topic.to_owned(), ["servers", "virtual_host"].map(|key| s.recorded(&s.key(key))))
    }
}

/// Reads the topic, subject or queue that gets records.
pub(super) fn read_destination(node: &TreeNode, kind: BrokerKind) -> Result<String, String> {
    let topic = String::read(node)?;
    let problem = match kind {
        _ if topic.is_empty() => "is empty; set a name",
        BrokerKind::Kafka if !topic.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)) => {
            "is not a topic of Kafka, which has only letters, digits, ., _ and -"
        }
        BrokerKind::Nats if topic.split('.').any(|token| matches!(token, "*" | ">")) => {
            "has a wildcard; name one subject, for example \"quotes.{symbol}\""
        }
        _ => return Ok(topic),
    };
    Err(problem.to_owned())
}

/// Refuses a key that needs another setting.
pub(super) fn only_with(s: &Section<'_>, key: &str, setting: &str) {
    if s.has(key) {
        s.option_by(key, |_| Err(format!("only applies with {setting}; set that, or remove it")), String::to_toml);
    }
}

/// Checks and records the settings. It reads the table `tls`, so the other keys of the entry come before it.
pub(super) fn connection(s: &Section<'_>, kind: BrokerKind) {
    if let Err(error) = kind.check_built() {
        s.problem("kind", error.message);
    }
    s.option_by("servers", |node| read_servers(node, kind), Vec::to_toml);
    if !s.has("servers") {
        s.problem("servers", format!("is missing; name at least one server, for example [\"{}\"]", example(kind)));
    }
    login(s);
    match kind {
        BrokerKind::Kafka => kafka(s),
        BrokerKind::Nats => login_file(s, "creds_file"),
        BrokerKind::RabbitMq => drop(s.value("virtual_host", "/".to_owned())),
    }
    s.section("tls", tls);
}

fn example(kind: BrokerKind) -> &'static str {
    match kind {
        BrokerKind::Kafka => "kafka:9092",
        BrokerKind::Nats => "nats:4222",
        BrokerKind::RabbitMq => "rabbitmq:5672",
    }
}

fn read_servers(node: &TreeNode, kind: BrokerKind) -> Result<Vec<String>, String> {
    let is_address = |server: &String| {
        let is_host = |host: &str| !host.is_empty() && !host.contains(['/', '@', ',', ' ']);
        server.rsplit_once(':').is_some_and(|(host, port)| is_host(host) && port.parse::<u16>().is_ok())
    };
    let servers = Vec::<String>::read(node)?;
    if servers.is_empty() || !servers.iter().all(is_address) {
        // No message repeats an entry, because a URL can contain a password.
        let cure = match servers.iter().find(|server| !is_address(server)) {
            Some(server) if server.contains("://") => "has a URL; leave out the scheme, and write a host with a port",
            Some(server) if server.contains(',') => "has a comma in an entry; write each host as its own entry",
            Some(server) if !server.contains(':') => "has a host without a port; add it",
            _ => "is not a list of hosts with ports",
        };
        return Err(format!("{cure}, for example [\"{}\"]", example(kind)));
    }
    Ok(servers)
}

/// A user and the file with its password.
pub(super) fn login(s: &Section<'_>) {
    s.option::<String>("username");
    let file = s.option::<PathBuf>("password_file");
    match file.map(|file| read_secret(&file.to_string_lossy())) {
        Some(Err(message)) => s.problem("password_file", message),
        Some(Ok(password)) if password.is_empty() => s.warn("password_file", "is empty, so the password is empty"),
        Some(Ok(password)) if password.trim() != password => {
            s.warn("password_file", "begins or ends with a blank, which is a part of the password");
        }
        _ => {}
    }
    both_or_neither(s, ["username", "password_file"]);
}

/// A file that replaces the user and the password.
fn login_file(s: &Section<'_>, key: &str) {
    if let Some(Err(message)) = s.option::<PathBuf>(key).map(|file| read_secret(&file.to_string_lossy())) {
        s.problem(key, message);
    } else if s.has(key) && s.has("username") {
        s.problem(key, format!("{} is also set; remove one of the two", s.key("username")));
    }
}

fn kafka(s: &Section<'_>) {
    s.choice("compression", Compression::default(), &COMPRESSIONS);
    let names: Vec<_> = MECHANISMS.iter().map(|(name, _)| *name).chain([OAUTH]).map(|name| (name, name)).collect();
    if s.choice("mechanism", MECHANISMS[0].0, &names) == OAUTH {
        return oauth(s);
    }
    if s.has("mechanism") && !s.has("username") {
        s.problem("mechanism", format!("is only used with {}; set that, or remove it", s.key("username")));
    }
    for key in ["token_url", "token_file", "scope", "extensions"] {
        only_with(s, key, "mechanism = \"oauthbearer\"");
    }
}

fn oauth(s: &Section<'_>) {
    login_file(s, "token_file");
    s.string_map("extensions");
    let Some(url) = s.option::<String>("token_url") else {
        if !s.has("token_file") {
            s.problem("mechanism", "needs tokens; set token_url or token_file");
        }
        return only_with(s, "scope", "token_url");
    };
    s.option::<String>("scope");
    if !url.starts_with("https://") || url.contains('@') {
        s.problem("token_url", "must begin with https://, and have no user");
    } else if !s.has("username") {
        s.problem("token_url", "needs the id of the client in username, and its secret in password_file");
    }
}

fn tls(s: &Section<'_>) {
    let has_files = ["ca", "cert", "key"].into_iter().any(|key| s.has(key));
    if !s.value("enabled", has_files) && has_files {
        s.problem("enabled", "is false, so the files of TLS are not used; remove them, or remove this key");
    }
    tls_files(s);
}

/// The keys `ca`, `cert` and `key` of a table `tls`.
pub(super) fn tls_files(s: &Section<'_>) {
    let authority = s.option::<PathBuf>("ca").map(|file| check_authority("ca", &file));
    let files = s.option::<PathBuf>("cert").zip(s.option::<PathBuf>("key"));
    both_or_neither(s, ["cert", "key"]);
    let identity = files.map(|(cert, key)| Identity::read(&TlsFiles { cert, key, client_ca: None }).map(drop));
    for error in [authority, identity].into_iter().flatten().filter_map(Result::err) {
        s.problem(error.setting(), error.to_string());
    }
}

fn both_or_neither(s: &Section<'_>, [first, second]: [&str; 2]) {
    for (has, needs) in [(first, second), (second, first)] {
        if s.has(has) && !s.has(needs) {
            s.problem(has, format!("needs {}; set both keys, or neither", s.key(needs)));
        }
    }
}
