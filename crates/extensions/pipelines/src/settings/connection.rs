//! The settings of a connection to a message broker, which `[[feed]]` and `[[sink]]` share.

use std::path::PathBuf;

use tickwire_config::{Section, Setting, TreeNode, both_or_neither, client_tls, read_secret};
use tickwire_connectors::{BrokerKind, Compression, ConnectionSettings, Credentials, Mechanism, OAuth, TokenSource};
use tickwire_trust::ClientTls;

const COMPRESSIONS: [(&str, Compression); 4] = [
    ("lz4", Compression::Lz4),
    ("gzip", Compression::Gzip),
    ("snappy", Compression::Snappy),
    ("none", Compression::None),
];

/// `None` stands for tokens.
const MECHANISMS: [(&str, Option<Mechanism>); 4] = [
    ("plain", Some(Mechanism::Plain)),
    ("scram-sha-256", Some(Mechanism::ScramSha256)),
    ("scram-sha-512", Some(Mechanism::ScramSha512)),
    ("oauthbearer", None),
];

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

/// It reads the table `tls`, so the other keys of the entry come before it.
pub(super) fn connection(s: &Section<'_>, kind: BrokerKind) -> ConnectionSettings {
    if let Err(error) = kind.check_built() {
        s.problem("kind", error.message);
    }
    let servers = s.option_by("servers", |node| read_servers(node, kind), Vec::to_toml);
    if !s.has("servers") {
        s.problem("servers", format!("is missing; name at least one server, for example [\"{}\"]", example(kind)));
    }
    let mut settings = ConnectionSettings::new(kind, servers.unwrap_or_default());
    let mut mechanism = Mechanism::Plain;
    let login = login(s);
    match kind {
        BrokerKind::Kafka => {
            settings.compression = s.choice("compression", Compression::default(), &COMPRESSIONS);
            match password_mechanism(s) {
                Some(chosen) => mechanism = chosen,
                None => settings.oauth = oauth(s),
            }
        }
        BrokerKind::Nats => settings.creds_file = login_file(s, "creds_file"),
        BrokerKind::RabbitMq => settings.virtual_host = s.value("virtual_host", "/".to_owned()),
    }
    settings.credentials = login.map(|(username, password_file)| Credentials { username, password_file, mechanism });
    settings.tls = s.section("tls", tls);
    settings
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
pub(super) fn login(s: &Section<'_>) -> Option<(String, PathBuf)> {
    let username = s.option::<String>("username");
    let file = s.option::<PathBuf>("password_file");
    match file.as_ref().map(|file| read_secret(&file.to_string_lossy())) {
        Some(Err(message)) => s.problem("password_file", message),
        Some(Ok(password)) if password.is_empty() => s.warn("password_file", "is empty, so the password is empty"),
        Some(Ok(password)) if password.trim() != password => {
            s.warn("password_file", "begins or ends with a space, which counts as part of the password");
        }
        _ => {}
    }
    both_or_neither(s, ["username", "password_file"]);
    username.zip(file)
}

/// A file that replaces the user and the password.
fn login_file(s: &Section<'_>, key: &str) -> Option<PathBuf> {
    let file = s.option::<PathBuf>(key)?;
    if let Err(message) = read_secret(&file.to_string_lossy()) {
        s.problem(key, message);
    } else if s.has("username") {
        s.problem(key, format!("{} is also set; remove one of the two", s.key("username")));
    }
    Some(file)
}

/// `None` if Kafka takes tokens instead of a password.
fn password_mechanism(s: &Section<'_>) -> Option<Mechanism> {
    let mechanism = s.choice("mechanism", Some(Mechanism::Plain), &MECHANISMS)?;
    if s.has("mechanism") && !s.has("username") {
        s.problem("mechanism", format!("is only used with {}; set that, or remove it", s.key("username")));
    }
    for key in ["token_url", "token_file", "scope", "extensions"] {
        only_with(s, key, "mechanism = \"oauthbearer\"");
    }
    Some(mechanism)
}

fn oauth(s: &Section<'_>) -> Option<OAuth> {
    let file = login_file(s, "token_file");
    let extensions = s.string_map("extensions").into_iter().collect();
    let Some(url) = s.option::<String>("token_url") else {
        if !s.has("token_file") {
            s.problem("mechanism", "needs tokens; set token_url or token_file");
        }
        only_with(s, "scope", "token_url");
        return Some(OAuth { tokens: TokenSource::File(file?), extensions });
    };
    let scope = s.option("scope");
    if !url.starts_with("https://") || url.contains('@') {
        s.problem("token_url", "must begin with https://, and have no user");
    } else if !s.has("username") {
        s.problem("token_url", "needs the id of the client in username, and its secret in password_file");
    }
    Some(OAuth { tokens: TokenSource::Endpoint { url, scope }, extensions })
}

fn tls(s: &Section<'_>) -> Option<ClientTls> {
    let has_files = ["ca", "cert", "key"].into_iter().any(|key| s.has(key));
    let is_enabled = s.value("enabled", has_files);
    if !is_enabled && has_files {
        s.problem("enabled", "is false, so the files of TLS are not used; remove them, or remove this key");
    }
    let files = client_tls(s);
    is_enabled.then_some(files)
}
