//! `[auth]`: API keys, client tokens, and the permissions of clients without a token.

mod jwt;
mod roles;

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use tickwire_auth::{LicenceClaims, RsaAlgorithm, Secret, digest_of};
use tickwire_market::parse_ts;
use tickwire_pubsub::Pattern;
use tickwire_trust::ClientTls;

pub(crate) use self::jwt::has_token_keys;
use crate::{
    edge::EdgeKey,
    pre_shared_keys::{PskEncodings, decode_hex},
    reader::Section,
    sections::{AnonymousPermissions, ApiKeyConfig, AuthConfig, PublishMode, Scope},
    units::{UNIX_SECONDS_MAX, show_time},
    values::Setting,
};

/// The minimum length of an API key. Shorter keys could be guessed over the network.
const API_KEY_BYTES: usize = 16;

/// The settings that [`AuthConfig`] does not have.
pub(super) struct AuthDetails {
    pub(super) script: Option<Arc<str>>,
    pub(super) jwks_tls: ClientTls,
    pub(super) edge_keys: BTreeMap<String, EdgeKey>,
    pub(super) reader_keys: BTreeMap<String, Arc<[Pattern]>>,
    pub(super) psk_encodings: PskEncodings,
    pub(super) is_anonymous_write_set: bool,
    pub(super) licence_claims: LicenceClaims,
    pub(super) rsa_algorithms: Vec<RsaAlgorithm>,
}

/// `is_restricted` tells whether something outside this table, such as a delay, withholds prices from some clients.
/// `was_closed` tells whether the running node keeps them from visitors.
pub(super) fn auth(s: &Section<'_>, is_restricted: bool, was_closed: bool) -> (AuthConfig, AuthDetails) {
    let publish = s.choice("publish", PublishMode::Key, &[("key", PublishMode::Key), ("open", PublishMode::Open)]);
    let script = super::channel::guard(s);
    let (mut licence_claims, rsa_algorithms, jwt, jwks_tls) = s.section("jwt", |s| {
        let licence_claims = jwt::licence_claims(s);
        let rsa_algorithms = jwt::rsa_algorithms(s);
        let jwt = jwt::jwt(s);
        let tls = super::client_tls::for_https(s, "jwks_url", &jwt.jwks_url);
        (licence_claims, rsa_algorithms, jwt, tls)
    });
    licence_claims.roles = roles::roles(s);

    // Grants and delays would restrict nothing if a visitor got the same prices without them.
    let is_restricted = is_restricted
        || has_reader_keys(s)
        || has_token_keys(&jwt)
        || licence_claims.grants_topics()
        || script.is_some();
    let (anonymous, is_anonymous_write_set) = s.section("anonymous", |a| {
        // Whoever removes a leaked secret does not mean to publish the prices. Refusing the reload would keep that secret.
        if was_closed && !is_restricted && !a.has("read") {
            a.warn("read", "is not set, so prices stay closed to visitors until a restart; set it to true or false");
        }
        (
            AnonymousPermissions {
                read: a.value("read", !is_restricted && !was_closed),
                write: a.value("write", false),
            },
            a.has("write"),
        )
    });

    let mut keys: Vec<ApiKeyConfig> = Vec::new();
    let mut names = HashSet::new();
    let mut secrets = HashSet::new();
    let mut edge_keys = BTreeMap::new();
    let mut reader_keys = BTreeMap::new();
    let mut psk_encodings = PskEncodings::default();
    s.sections("key", |k| {
        let key = api_key(k, &mut edge_keys, &mut reader_keys, &mut psk_encodings)?;
        if !names.insert(key.name.clone()) {
            k.problem("name", format!("{} is also the name of an earlier key; use a unique name", key.name.to_toml()));
        }
        if !secrets.insert(key.secret.accepted().map(digest_of).collect::<Vec<_>>()) {
            k.problem("secret", "is the same as that of an earlier key; create a new one with: openssl rand -hex 32");
        }
        keys.push(key);
        Some(())
    });
    (
        AuthConfig { publish, anonymous, keys, jwt },
        AuthDetails {
            script,
            jwks_tls,
            edge_keys,
            reader_keys,
            psk_encodings,
            is_anonymous_write_set,
            licence_claims,
            rsa_algorithms,
        },
    )
}

/// Whether an API key of `[auth]` reads only the topics that it lists.
pub(super) fn has_reader_keys(s: &Section<'_>) -> bool {
    s.peek_list("key").iter().any(|key| key.get("allow").is_some() && key.get("scopes").is_none())
}

/// Adds the key's lists to `edge_keys` or `reader_keys`, and its encoding to `psk_encodings`.
fn api_key(
    s: &Section<'_>,
    edge_keys: &mut BTreeMap<String, EdgeKey>,
    reader_keys: &mut BTreeMap<String, Arc<[Pattern]>>,
    psk_encodings: &mut PskEncodings,
) -> Option<ApiKeyConfig> {
    let name = s.option::<String>("name");
    if name.as_ref().is_some_and(|name| name.trim().is_empty()) {
        s.problem("name", "is empty; set the name of the key for the logs");
    }
    let (secret, is_binary) = key_secret(s);
    if is_binary {
        psk_encodings.hex.extend(name.clone());
    }
    // `None` stands for `edge`, which permits no request. It makes the key that of an edge location.
    let read_scope = |name: &String| match name.as_str() {
        "publish" => Ok(Some(Scope::Publish)),
        "admin" => Ok(Some(Scope::Admin)),
        "devices" => Ok(Some(Scope::Devices)),
        "edge" => Ok(None),
        _ => Err(format!("contains {name:?}, expected \"publish\", \"admin\", \"devices\" or \"edge\"")),
    };
    let name_of = |scope: &Option<Scope>| scope.map_or("edge", Scope::name).to_owned();
    let scopes = s.option_by(
        "scopes",
        |node| Vec::<String>::read(node)?.iter().map(read_scope).collect(),
        |scopes: &Vec<Option<Scope>>| scopes.iter().map(name_of).collect::<Vec<_>>().to_toml(),
    );
    let is_edge_key = scopes.iter().flatten().any(Option::is_none);
    if is_edge_key && scopes.iter().flatten().any(Option::is_some) {
        s.problem(
            "scopes",
            "has \"edge\" and another scope, which would not be limited; give the edge location its own key",
        );
    }
    if scopes.as_ref().is_some_and(Vec::is_empty) {
        s.problem(
            "scopes",
            "is empty; expected \"publish\", \"devices\" or \"admin\". Remove it for a key that only reads its list `allow`",
        );
    }
    let expires = s.option_by("expires", |node| unix_seconds(&node.describe()), |seconds| show_time(*seconds));
    if is_edge_key {
        edge_keys.extend(name.clone().zip(Some(super::edge_key::edge_key(s))));
    } else {
        reader_keys.extend(name.clone().zip(reader_topics(s, scopes.is_some())));
    }
    if !s.has("name") {
        s.problem("name", "is missing; set the name of the key for the logs");
    }
    if !s.has("secret") && !s.has("secret_file") {
        s.problem("secret", "is missing; create one with: openssl rand -hex 32");
    }
    let scopes = scopes.into_iter().flatten().flatten().collect();
    Some(ApiKeyConfig { name: name?, secret: secret?, scopes, expires })
}

/// The list `allow` of a key that belongs to no edge location.
fn reader_topics(s: &Section<'_>, has_scopes: bool) -> Option<Arc<[Pattern]>> {
    for list in ["publish", "devices"].into_iter().filter(|list| s.has(list)) {
        s.option::<Vec<String>>(list);
        s.problem(list, "applies only to the key of an edge location; add scopes = [\"edge\"], or remove it");
    }

    let allow = s.if_present("allow", || s.option_by("allow", super::edge_key::topics, Vec::to_toml))?;
    if has_scopes {
        s.problem("allow", "cannot limit a key with scopes, which reads all topics; remove one of the two");
    }
    Some(allow.into())
}

/// Reads the secret of an API key, and whether `psk_encoding` makes it a binary key.
pub(super) fn key_secret(s: &Section<'_>) -> (Option<Secret>, bool) {
    let secret = s.secret("secret", API_KEY_BYTES).map(also_trimmed);
    if secret.as_ref().is_some_and(has_several_lines) {
        s.warn("secret", "has several lines, so no HTTP or gRPC client can send it; keep only one");
    }
    let is_hex = s.choice("psk_encoding", false, &[("text", false), ("hex", true)]);
    let is_invalid = |secret: &Secret| decode_hex(secret.expose()).is_none_or(|key| key.len() < API_KEY_BYTES);
    if is_hex && secret.as_ref().is_some_and(is_invalid) {
        let expected = format!("{API_KEY_BYTES} or more pairs of hexadecimal digits");
        s.problem(
            "psk_encoding",
            format!("is \"hex\", but the secret is not {expected}; create one with: openssl rand -hex 16"),
        );
    }
    (secret, is_hex)
}

/// HTTP drops the spaces around a key, such as the one that `echo KEY > file` leaves on Windows. Devices can send them, so both forms are accepted.
fn also_trimmed(secret: Secret) -> Secret {
    let trimmed = String::from_utf8_lossy(secret.expose().trim_ascii()).into_owned();
    let is_usable = secret.alternative_text().is_none() && trimmed.len() >= API_KEY_BYTES;
    if is_usable { secret.with_alternative_text(trimmed) } else { secret }
}

pub(super) fn has_several_lines(secret: &Secret) -> bool {
    secret.expose().trim_ascii().contains(&b'\n')
}

/// Parses a time such as `2027-01-01T00:00:00Z`, with or without quotes, as Unix seconds.
fn unix_seconds(text: &str) -> Result<u64, String> {
    let text = text.trim_matches('"');
    // `parse_ts` also accepts plain numbers, as microseconds.
    let read = text.contains(':').then(|| parse_ts(text.as_bytes()).ok()).flatten();
    let seconds = read.and_then(|microseconds| u64::try_from(microseconds / 1_000_000).ok());
    seconds
        .filter(|seconds| *seconds <= UNIX_SECONDS_MAX)
        .ok_or_else(|| "is not a time with a time zone, for example 2027-01-01T00:00:00Z".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_converted_to_unix_seconds() {
        for (text, seconds) in [
            ("1970-01-01T00:00:00Z", 0),
            ("2000-02-29T12:00:00Z", 951_825_600),
            ("2027-01-01T00:00:00+01:00", 1_798_758_000),
            ("\"2027-01-01T00:00:00Z\"", 1_798_761_600),
        ] {
            assert_eq!(unix_seconds(text), Ok(seconds), "{text}");
        }
        for text in ["2027-01-01", "2027-01-01T00:00:00", "soon", "1969-12-31T00:00:00Z"] {
            assert!(unix_seconds(text).is_err(), "{text}");
        }
    }
}
