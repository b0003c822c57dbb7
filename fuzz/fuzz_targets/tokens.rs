//! Client tokens: any text, and any header and claims with a valid signature. The first line is the header, the rest are the claims.
#![no_main]

use std::sync::LazyLock;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use libfuzzer_sys::fuzz_target;
use ring::hmac;
use serde::de::IgnoredAny;
use serde_json::Value;
use tickwire_auth::{Auth, AuthError, AuthOptions, Principal};
use tickwire_config::{Access, Config};

const SECRET: &str = "0123456789abcdef0123456789abcdef";
const NOW: u64 = 1_700_000_000;

static AUTH: LazyLock<Auth> = LazyLock::new(|| {
    let text = format!("[auth.jwt]\nhs256_secret = \"{SECRET}\"\nleeway = \"30s\"\n");
    Auth::new(
        &Config::parse("fuzz.toml", &text, tickwire_server::EXTENSIONS).expect("a valid configuration").auth,
        AuthOptions::default(),
    )
});
static KEY: LazyLock<hmac::Key> = LazyLock::new(|| hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes()));

fuzz_target!(|data: &[u8]| {
    if let Ok(text) = std::str::from_utf8(data) {
        check_unsigned(text);
    }
    let (header, claims) = match data.iter().position(|byte| *byte == b'\n') {
        Some(end) => (&data[..end], &data[end + 1..]),
        None => (&br#"{"alg":"HS256"}"#[..], data),
    };
    let message = format!("{}.{}", BASE64_URL_SAFE_NO_PAD.encode(header), BASE64_URL_SAFE_NO_PAD.encode(claims));
    let tag = hmac::sign(&KEY, message.as_bytes());
    let token = format!("{message}.{}", BASE64_URL_SAFE_NO_PAD.encode(tag.as_ref()));
    match AUTH.token(&token, NOW) {
        Ok(principal) => check_principal(&principal, header, claims, &token),
        Err(error) => check_error(&error, &token),
    }
});

fn is_signed(token: &str) -> bool {
    token.rsplit_once('.').is_some_and(|(message, tag)| {
        BASE64_URL_SAFE_NO_PAD.decode(tag).is_ok_and(|tag| hmac::verify(&KEY, message.as_bytes(), &tag).is_ok())
    })
}

fn check_unsigned(text: &str) {
    match AUTH.token(text, NOW) {
        Ok(_) => assert!(is_signed(text), "{text} is accepted without a valid signature"),
        Err(error) => check_error(&error, text),
    }
    // An unsigned text must never be accepted as an API key or a user.
    assert!(AUTH.bearer(text, NOW).is_err() || is_signed(text));
    assert!(AUTH.api_key(text, NOW).is_err(), "there is no API key");
}

/// Errors go to logs and clients, so they must not contain parts of the token.
fn check_error(error: &AuthError, token: &str) {
    let message = error.to_string();
    assert!(
        message.len() < 400 && !error.code().is_empty() && matches!(error.status().as_u16(), 401 | 403 | 503),
        "{message}"
    );
    for part in token.split('.').filter(|part| part.len() > 40 && !part.contains(' ')) {
        assert!(!message.contains(part), "{message}");
    }
}

fn check_principal(principal: &Principal, header: &[u8], claims: &[u8], token: &str) {
    // Parts that the server ignores may exceed the limits of this parser.
    let (Ok(header), Ok(claims)) = (serde_json::from_slice::<Value>(header), serde_json::from_slice::<Value>(claims))
    else {
        assert!(
            serde_json::from_slice::<IgnoredAny>(header).is_ok()
                && serde_json::from_slice::<IgnoredAny>(claims).is_ok()
        );
        return;
    };
    assert_eq!(header["alg"], "HS256", "the algorithm must be that of the key");
    let exp = claims["exp"].as_f64().expect("a token ends");
    assert!(exp > NOW as f64 && principal.expires_at().is_some_and(|end| end > NOW));
    assert!(claims["nbf"].as_f64().is_none_or(|begin| begin < NOW as f64 + 31.0));
    let user = claims["sub"].as_str().filter(|user| !user.is_empty());
    assert_eq!(principal.user().map(|user| &**user), user);
    let (join, send) = (principal.may_join("ticker:A", Access::Token), principal.may_send("ticker:A", Access::Token));
    if claims.get("allow").is_none_or(Value::is_null) {
        assert!(join.is_ok(), "a token without topics is valid for all topics");
    }
    if claims["allow"].as_array().is_some_and(Vec::is_empty) {
        assert!(join.is_err() && (send.is_err() || !claims["publish"].is_null()));
    }
    assert!(principal.may_publish().is_err() && principal.may_administer().is_err(), "a token has no scopes");
    assert!(AUTH.token(token, u64::MAX).is_err(), "every token must expire");
    // The last character of the signature contains unused bits, the first one does not.
    let at = token.rfind('.').expect("three parts") + 1;
    let other = if token.as_bytes()[at] == b'A' { "B" } else { "A" };
    let forged = format!("{}{other}{}", &token[..at], &token[at + 1..]);
    assert!(AUTH.token(&forged, NOW).is_err(), "a changed signature must be refused");
}
