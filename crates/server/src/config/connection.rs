//! Returns the connection of a `[[feed]]` or a `[[sink]]` from the recorded settings, as `added` does for other settings.

use tickwire_connectors::unstable::{Compression, ConnectionOptions, OAuth, TokenSource};
use tickwire_connectors::{BrokerKind, ClientCertificate, ConnectionSettings, Credentials, Mechanism, TlsSettings};

use super::Config;

/// The value of `mechanism` for tokens.
pub(super) const OAUTH: &str = "oauthbearer";

/// The values of `compression`.
pub(super) const COMPRESSIONS: [(&str, Compression); 4] = [
    ("lz4", Compression::Lz4),
    ("gzip", Compression::Gzip),
    ("snappy", Compression::Snappy),
    ("none", Compression::None),
];

/// The values of `mechanism` for passwords. The first one is the default.
pub(super) const MECHANISMS: [(&str, Mechanism); 3] =
    [("plain", Mechanism::Plain), ("scram-sha-256", Mechanism::ScramSha256), ("scram-sha-512", Mechanism::ScramSha512)];

impl Config {
    /// The connection of an entry such as `feed[2]`, if its kind is a message broker.
    pub(crate) fn connection(&self, entry: &str) -> Option<ConnectionSettings> {
        let text = |key: &str| self.added::<String>(&format!("{entry}.{key}"));
        let kind = BrokerKind::named(&text("kind")?)?;
        let mut settings = ConnectionSettings::new(kind, self.added(&format!("{entry}.servers"))?);
        if let Some((username, password_file)) = text("username").zip(text("password_file")) {
            let name = text("mechanism");
            let named = MECHANISMS.into_iter().find(|(known, _)| name.as_deref() == Some(known));
            let (_, mechanism) = named.unwrap_or(MECHANISMS[0]);
            settings.credentials = Some(Credentials { username, password_file: password_file.into(), mechanism });
        }
        if self.added::<bool>(&format!("{entry}.tls.enabled"))? {
            settings.tls = Some(self.tls_files(entry));
        }
        if let Some(virtual_host) = text("virtual_host") {
            settings.virtual_host = virtual_host;
        }
        Some(settings)
    }

    /// The further settings of that connection.
    pub(super) fn connection_options(&self, entry: &str) -> ConnectionOptions {
        let text = |key: &str| self.added::<String>(&format!("{entry}.{key}"));
        let endpoint = text("token_url").map(|url| TokenSource::Endpoint { url, scope: text("scope") });
        let tokens = endpoint.or_else(|| Some(TokenSource::File(text("token_file")?.into())));
        let extensions = self.added(&format!("{entry}.extensions")).unwrap_or_default();
        let compression = COMPRESSIONS.into_iter().find(|(name, _)| text("compression").as_deref() == Some(name));
        ConnectionOptions {
            oauth: tokens.map(|tokens| OAuth { tokens, extensions }),
            starts_slowly: true,
            creds_file: text("creds_file").map(Into::into),
            compression: compression.map(|(_, compression)| compression).unwrap_or_default(),
        }
    }

    /// The files in the table `tls` of an entry.
    pub(super) fn tls_files(&self, entry: &str) -> TlsSettings {
        let path = |key: &str| self.added(&format!("{entry}.tls.{key}"));
        let client = path("cert").zip(path("key")).map(|(cert, key)| ClientCertificate { cert, key });
        TlsSettings { ca: path("ca"), client }
    }
}
