//! `[auth.jwt]`: the keys that verify client tokens. Key files are read here too, so that errors in them are found before a node starts.

use std::{path::PathBuf, time::Duration};

use http::Uri;
use tickwire_auth::{
    KeyError, LicenceClaims, Roles, RsaAlgorithm, STRONG_SECRET_BYTES, TokenAlgorithm, check_jwks_file, check_pem,
    files::read_key_file, has_secrets,
};

use crate::{
    layers::{Item, TreeNode},
    read::{DAY, secs},
    reader::Section,
    sections::{JwtConfig, PemConfig},
    values::Setting,
};

/// The maximum number of PEM files. Rotating keys needs only a few.
const PEM_MAX: usize = 16;

pub(super) fn jwt(s: &Section<'_>) -> JwtConfig {
    let hs256_secret = s.secret("hs256_secret", STRONG_SECRET_BYTES);
    let mut pem = Vec::new();
    if let Some(file) = s.option::<PathBuf>("pem_file") {
        check(s, "pem_file", &file, |contents| check_pem(contents, None));
        pem.push(PemConfig { file, algorithm: None, kid: None });
    }
    let jwks_file = s.option::<PathBuf>("jwks_file");
    if let Some(file) = &jwks_file {
        check(s, "jwks_file", file, check_jwks_file);
    }
    let mut config = JwtConfig {
        hs256_secret,
        pem,
        jwks_file,
        jwks_url: s.option_by("jwks_url", url, String::to_toml),
        jwks_refresh: s.between("jwks_refresh", secs(600), secs(1), DAY),
        jwks_cooldown: s.between("jwks_cooldown", secs(30), Duration::ZERO, DAY),
        issuers: claim_values(s, "issuer"),
        audiences: claim_values(s, "audience"),
        leeway: s.between("leeway", secs(5), Duration::ZERO, secs(300)),
    };
    // Must be read last: in a TOML file, all keys after a list of tables belong to its last entry.
    config.pem.extend(s.sections("pem", pem_key).unwrap_or_default().into_iter().flatten());
    if config.pem.len() > PEM_MAX {
        s.problem(
            "pem",
            format!("has {} files, expected at most {PEM_MAX}; put several keys into one file", config.pem.len()),
        );
    }
    require_claims(s, &config);
    config
}

/// An identity provider signs the tokens of all its applications, and often of all its tenants, with the same keys.
fn require_claims(s: &Section<'_>, config: &JwtConfig) {
    // No provider publishes shared secrets, so such a key set is the operator's own.
    let is_public = |file: &PathBuf| read_key_file(file).is_ok_and(|set| !has_secrets(&set));
    if config.pem.is_empty() && config.jwks_url.is_none() && !config.jwks_file.as_ref().is_some_and(is_public) {
        return;
    }

    for (key, claim, others) in [("issuer", "iss", "tenants"), ("audience", "aud", "applications")] {
        if !s.has(key) {
            let risk = format!("public keys could also verify the tokens of other {others}");
            s.problem(key, format!("is missing, and {risk}; set it to the claim `{claim}` of your tokens"));
        }
    }
}

/// Whether there is a key that verifies tokens.
pub(crate) fn has_token_keys(jwt: &JwtConfig) -> bool {
    jwt.hs256_secret.is_some() || !jwt.pem.is_empty() || jwt.jwks_file.is_some() || jwt.jwks_url.is_some()
}

pub(super) fn licence_claims(s: &Section<'_>) -> LicenceClaims {
    LicenceClaims {
        entitlements: s.option_by("entitlements_claim", claim_name, String::to_toml),
        sessions: s.option_by("sessions_claim", claim_name, String::to_toml),
        login: s.option_by("login_claim", claim_name, String::to_toml),
        // `[sessions]` and `[[auth.role]]` decide these.
        reads_logins: false,
        roles: Roles::default(),
    }
}

pub(super) fn claim_name(node: &TreeNode) -> Result<String, String> {
    match String::read(node)?.trim() {
        "" => Err("is empty; name a claim of your tokens, or remove the key".to_owned()),
        "sub" | "exp" | "nbf" | "iat" | "iss" | "aud" | "allow" | "publish" => {
            Err("is a claim with another meaning; choose a name such as \"entitlements\" or \"sessions\"".to_owned())
        }
        name => Ok(name.to_owned()),
    }
}

pub(super) fn rsa_algorithms(s: &Section<'_>) -> Vec<RsaAlgorithm> {
    let expected = "expected RS256, RS384, RS512, PS256, PS384 or PS512";
    let read_one = |name: &String| RsaAlgorithm::from_name(name).ok_or(format!("contains {name:?}, {expected}"));
    let read = |node: &TreeNode| match &Vec::<String>::read(node)?[..] {
        [] => Err(format!("is empty; {expected}")),
        names => names.iter().map(read_one).collect(),
    };
    let show = |all: &Vec<RsaAlgorithm>| Vec::from_iter(all.iter().map(|it| it.name().to_owned())).to_toml();

    s.value_by("rsa_algorithms", RsaAlgorithm::ALL.to_vec(), read, show)
}

/// Reads one value of a claim or a list of them, and returns them on one line each.
fn claim_values(s: &Section<'_>, key: &str) -> Vec<String> {
    let read = |node: &TreeNode| {
        // A single value can contain commas and spaces, so only brackets make a list.
        let values = match node.as_structure().item {
            Item::List(_) => Vec::<String>::read(node)?,
            _ => vec![String::read(node)?],
        };
        if values.is_empty() {
            return Err("is empty; add a value, or remove the key".to_owned());
        }
        if values.iter().any(|value| value.contains('\n')) {
            return Err("contains a line break; write several values as a list".to_owned());
        }
        Ok(values)
    };
    let show = |values: &Vec<String>| match &values[..] {
        [only] => only.to_toml(),
        _ => values.to_toml(),
    };
    s.option_by(key, read, show).unwrap_or_default()
}

fn pem_key(s: &Section<'_>) -> Option<PemConfig> {
    let file = s.option::<PathBuf>("file");
    let algorithm = s.option_by("algorithm", algorithm, |algorithm| algorithm.name().to_owned().to_toml());
    let kid = s.option::<String>("kid");
    if kid.as_deref() == Some("") {
        s.problem("kid", "is empty; remove it if the keys verify tokens with any kid");
    }
    if !s.has("file") {
        s.problem("file", "is missing; name a file that begins with -----BEGIN PUBLIC KEY-----");
    }
    let file = file?;
    if s.is_valid("algorithm") {
        check(s, "file", &file, |contents| check_pem(contents, algorithm));
    }
    Some(PemConfig { file, algorithm, kid })
}

fn algorithm(node: &TreeNode) -> Result<TokenAlgorithm, String> {
    let name = String::read(node)?;
    if RsaAlgorithm::from_name(&name).is_some_and(|rsa| rsa != RsaAlgorithm::RS256) {
        return Err("belongs in auth.jwt.rsa_algorithms; write \"RS256\" here for any RSA key".to_owned());
    }

    let known = TokenAlgorithm::from_name(&name).filter(|algorithm| algorithm.is_asymmetric());
    known.ok_or_else(|| "is not an algorithm with public keys: expected \"RS256\", \"ES256\" or \"EdDSA\"".to_owned())
}

fn check(s: &Section<'_>, key: &str, file: &std::path::Path, holds: impl FnOnce(&[u8]) -> Result<(), KeyError>) {
    match read_key_file(file) {
        Err(message) => s.problem(key, message),
        Ok(contents) => {
            if let Err(error) = holds(&contents) {
                s.problem(key, format!("{} {error}", file.display()));
            }
        }
    }
}

/// The keys decide who gets access, so the URL must be https, or http on this machine.
fn url(node: &TreeNode) -> Result<String, String> {
    let text = String::read(node)?;
    let uri: Uri = text.parse().map_err(|_| EXPECTED.to_owned())?;
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback());
    if uri.authority().is_some_and(|authority| authority.as_str().contains('@')) {
        return Err("contains a user name or password; remove it, because a set of public keys needs none".to_owned());
    }
    match uri.scheme_str() {
        Some("https") if !host.is_empty() => Ok(text),
        Some("http") if is_local => Ok(text),
        Some("http") => {
            Err("is not https; without https, an attacker in the network could replace the keys".to_owned())
        }
        _ => Err(EXPECTED.to_owned()),
    }
}

const EXPECTED: &str = "is not the URL of a key set, for example \"https://id.example/.well-known/jwks.json\"";
