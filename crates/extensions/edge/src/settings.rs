//! `[edge]`, and the settings that an edge node must not have.

use std::{path::PathBuf, time::Duration};

use http::Uri;
use tickwire_auth::{files::read_key_file, has_secrets};
use tickwire_config::{
    Config, ExtensionSettings, PublishMode, Section, Setting, TreeNode, for_https, read_secret, read_topic_patterns,
    secs, size_limit,
};
use tickwire_edge_rules::HEARTBEAT_MAX;
use tickwire_market::TICKER_PREFIX;
use tickwire_pubsub::Pattern;
use tickwire_store::SizeLimit;
use tickwire_trust::ClientTls;

/// The settings of this extension. Each change needs a restart.
#[derive(Debug, Clone)]
pub struct EdgeSettings {
    /// `None` in the core cluster.
    pub edge: Option<EdgeConfig>,
}

/// `[edge]`.
#[derive(Debug, Clone)]
pub struct EdgeConfig {
    /// The URLs of the core cluster's gRPC port.
    pub core: Vec<String>,
    key_file: String,
    /// `edge.tls`, or `edge.ca`.
    pub tls: ClientTls,
    /// The topics that are followed without clients.
    pub follow: Vec<Pattern>,
    pub interval: Duration,
    pub heartbeat: Duration,
    pub path: Option<PathBuf>,
    /// The topics that go to the core cluster. `None`: those that the key may publish.
    pub send: Option<Vec<Pattern>>,
    pub queue_bytes: SizeLimit,
    pub drops_oldest: bool,
}

impl EdgeConfig {
    /// Reads the key of the edge location. Blocks.
    pub fn read_key(&self) -> Result<String, String> {
        read_location_key(&self.key_file)
    }
}

/// The key in a file, without the spaces that editors put around it.
fn read_location_key(path: &str) -> Result<String, String> {
    read_secret(path).map(|key| key.trim().to_owned())
}

impl ExtensionSettings for EdgeSettings {
    const SECTIONS: &'static [&'static str] = &["edge"];
    const DEFAULT_TEXT: &'static str = include_str!("../default.toml");

    fn read(root: &Section<'_>, core: &Config, running: Option<&Config>) -> Self {
        let edge = root.fixed_section("edge", |s| core.is_edge.then(|| edge(s, core.has_devices())));
        if core.is_edge {
            check_others(root, core);
        }

        running.map_or(Self { edge }, |running| running.extension::<Self>().clone())
    }
}

fn edge(s: &Section<'_>, has_devices: bool) -> EdgeConfig {
    let core = s.option_by("core", addresses, Vec::to_toml).unwrap_or_default();
    if !s.has("core") {
        s.problem(
            "core",
            "is missing; name the gRPC port of the core cluster, for example [\"https://tickwire.example:4001\"]",
        );
    }
    let mut edge = EdgeConfig {
        core,
        key_file: key_file(s),
        tls: ClientTls { ca: certificate_authority(s), identity: None },
        follow: follow(s),
        interval: s.between("interval", Duration::ZERO, Duration::ZERO, secs(60)),
        heartbeat: s.between("heartbeat", secs(1), secs(1), HEARTBEAT_MAX),
        path: s.option("path"),
        send: s.option_by("send", read_topic_patterns, Vec::to_toml),
        queue_bytes: size_limit(s, "queue_bytes", 1 << 30),
        drops_oldest: s.choice("when_full", true, &[("drop", true), ("refuse", false)]),
    };

    let tls = for_https(s, "core", &edge.core);
    if tls.ca.is_some() && edge.tls.ca.is_some() {
        s.problem("ca", format!("{} is also set; remove one of the two", s.key("tls.ca")));
    }
    edge.tls = ClientTls { ca: tls.ca.or(edge.tls.ca), identity: tls.identity };

    if edge.path.is_none() && s.has("send") {
        s.problem("send", "needs edge.path, the directory for the queue of these messages");
    } else if has_devices && !s.has("path") {
        s.warn("path", "is not set, so device messages for the core cluster are refused, and a restart needs a link to the core cluster");
    }
    edge
}

fn key_file(s: &Section<'_>) -> String {
    let path = s.option::<String>("key_file");
    match path.as_deref().map(read_location_key) {
        Some(Err(message)) => s.problem("key_file", message),
        Some(Ok(key)) if key.is_empty() || !key.bytes().all(|byte| (b' '..=b'~').contains(&byte)) => {
            s.problem(
                "key_file",
                "must have one line of ASCII: the secret of the edge location's [[auth.key]] in the core cluster",
            );
        }
        None if !s.has("key_file") => {
            s.problem(
                "key_file",
                "is missing; name a file with the secret of the edge location's [[auth.key]] in the core cluster",
            );
        }
        _ => {}
    }
    path.unwrap_or_default()
}

fn certificate_authority(s: &Section<'_>) -> Option<PathBuf> {
    let path = s.option::<PathBuf>("ca")?;
    match read_key_file(&path) {
        Err(error) => s.problem("ca", error),
        Ok(pem) if !String::from_utf8_lossy(&pem).contains("-----BEGIN CERTIFICATE-----") => {
            s.problem("ca", "has no certificate; expected a file with -----BEGIN CERTIFICATE-----");
        }
        _ => {}
    }
    Some(path)
}

fn follow(s: &Section<'_>) -> Vec<Pattern> {
    let is_followable = |pattern: &Pattern| match pattern {
        Pattern::Prefix(prefix) => prefix.starts_with(TICKER_PREFIX),
        Pattern::Exact(topic) => [TICKER_PREFIX, "state:", "app-state:"].iter().any(|kind| topic.starts_with(kind)),
    };
    let follow = s.value("follow", Vec::<Pattern>::new());
    if let Some(wrong) = follow.iter().find(|pattern| !is_followable(pattern)) {
        let expected = "expected tickers such as \"ticker:EUR*\", or single states such as \"state:limits\"";
        s.problem("follow", format!("contains {}; {expected}", wrong.to_toml()));
    }
    follow
}

fn addresses(node: &TreeNode) -> Result<Vec<String>, String> {
    // One address needs no brackets.
    let texts =
        Vec::<String>::read(node).or_else(|error| String::read(node).map(|one| vec![one]).map_err(|_| error))?;
    let is_address = |uri: Uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri
                .authority()
                .is_some_and(|authority| !authority.host().is_empty() && !authority.as_str().contains('@'))
            && uri.path_and_query().is_none_or(|path| path == "/")
    };
    if texts.is_empty() || !texts.iter().all(|text| text.parse().is_ok_and(is_address)) {
        return Err("is not a list of URLs with http:// or https:// and without a path, for example [\"https://tickwire.example:4001\"]".to_owned());
    }
    Ok(texts)
}

/// Refuses the settings that an edge node must not have.
fn check_others(root: &Section<'_>, config: &Config) {
    let Config { cluster, auth, demo, .. } = config;
    let alone = "an edge node is no member of a cluster, and must not have its secret";
    let signs = "with a shared secret, the edge location could sign tokens for all users; use public keys";
    let at_core = "an edge node accepts no quotes; move this to the core cluster";
    let has_jwks_secrets =
        auth.jwt.jwks_file.as_ref().is_some_and(|file| read_key_file(file).is_ok_and(|set| has_secrets(&set)));
    for (is_set, key, reason) in [
        (cluster.discovery.is_some(), "cluster.discovery", alone),
        (cluster.secret.is_some() || cluster.secret_previous.is_some(), "cluster.secret", alone),
        (auth.jwt.hs256_secret.is_some(), "auth.jwt.hs256_secret", signs),
        (has_jwks_secrets, "auth.jwt.jwks_file", signs),
        (
            auth.publish == PublishMode::Open,
            "auth.publish",
            "\"open\" would give everybody the permissions of a server",
        ),
        (config.has_guards(), "auth.logic", "the core cluster names the guards, also those of channels"),
        (
            config.licence_claims.entitlements.is_some(),
            "auth.jwt.entitlements_claim",
            "the core cluster names this claim",
        ),
        (!config.licence_claims.roles.is_empty(), "auth.role", "the core cluster defines the roles"),
        (demo.enabled, "demo.enabled", "it would let everybody broadcast on every topic"),
        (!root.peek_list("feed").is_empty(), "feed", at_core),
        (!root.peek_list("sink").is_empty(), "sink", at_core),
        (root.peek_within("tick_log", "path").is_some(), "tick_log", at_core),
    ] {
        if is_set {
            root.problem(key, format!("is not possible with [edge]: {reason}"));
        }
    }
}
