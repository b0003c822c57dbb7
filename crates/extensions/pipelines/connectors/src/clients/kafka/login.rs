//! Logs in to Kafka: with a password or a token, and with TLS.

use std::path::PathBuf;

use krafka::auth::{AuthConfig, ClientCredentials, OAuthBearerToken, OidcTokenProvider, TlsConfig};
use tickwire_trust::ClientTls;

use super::{REQUEST_TIMEOUT, classify};
use crate::{BrokerError, ConnectionSettings, Mechanism, OAuth, TokenSource, clients::files};

/// The contents of the files that a login uses. `None` for one that cannot be read.
pub(super) async fn secrets(settings: &ConnectionSettings) -> Vec<Option<Vec<u8>>> {
    let mut paths: Vec<&PathBuf> = settings.credentials.iter().map(|it| &it.password_file).collect();
    if let Some(ClientTls { ca, identity: client }) = &settings.tls {
        paths.extend(ca);
        paths.extend(client.as_ref().map(|client| &client.cert));
    }
    if let Some(OAuth { tokens: TokenSource::File(file), .. }) = &settings.oauth {
        paths.push(file);
    }
    let mut contents = Vec::new();
    for path in paths {
        contents.push(files::read(path).await.ok());
    }
    contents
}

pub(super) async fn security(settings: &ConnectionSettings) -> Result<AuthConfig, BrokerError> {
    let login = match (&settings.oauth, &settings.credentials) {
        (Some(oauth), _) => with_tokens(settings, oauth).await?,
        (None, None) => AuthConfig::plaintext(),
        (None, Some(credentials)) => {
            let password = files::password(credentials).await?;
            match credentials.mechanism {
                Mechanism::Plain => AuthConfig::sasl_plain(&credentials.username, password),
                Mechanism::ScramSha256 => AuthConfig::sasl_scram_sha256(&credentials.username, password),
                Mechanism::ScramSha512 => AuthConfig::sasl_scram_sha512(&credentials.username, password),
            }
        }
    };
    let Some(ClientTls { ca, identity: client }) = &settings.tls else { return Ok(login) };
    let mut tls = match ca {
        Some(ca) => TlsConfig::new().with_ca_cert_pem(files::read(ca).await?),
        None => TlsConfig::new().with_native_roots(),
    };
    if let Some(client) = client {
        tls = tls.with_client_cert_pem(files::read(&client.cert).await?, files::read(&client.key).await?);
    }
    Ok(login.with_tls(tls))
}

async fn with_tokens(settings: &ConnectionSettings, oauth: &OAuth) -> Result<AuthConfig, BrokerError> {
    let (url, scope) = match &oauth.tokens {
        TokenSource::Endpoint { url, scope } => (url, scope),
        TokenSource::File(file) => {
            let token = OAuthBearerToken::new(files::secret(file).await?);
            let token = oauth.extensions.iter().fold(token, |token, (name, value)| token.with_extension(name, value));
            return Ok(AuthConfig::sasl_oauthbearer_token(token));
        }
    };
    let mut provider = OidcTokenProvider::builder(url).request_timeout(REQUEST_TIMEOUT / 2).native_roots();
    if let Some(client) = &settings.credentials {
        provider = provider.credentials(ClientCredentials::secret(&client.username, files::password(client).await?));
    }
    if let Some(ca) = settings.tls.as_ref().and_then(|tls| tls.ca.as_ref()) {
        provider = provider.ca_cert_pem(files::read(ca).await?);
    }
    if let Some(scope) = scope {
        provider = provider.scope(scope);
    }
    let provider =
        oauth.extensions.iter().fold(provider, |provider, (name, value)| provider.sasl_extension(name, value));
    Ok(AuthConfig::sasl_oauthbearer_provider(provider.build().map_err(classify)?))
}
