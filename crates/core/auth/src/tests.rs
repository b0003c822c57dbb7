//! Tests how API keys and tokens are accepted and refused.

mod asymmetric;
mod newline;
mod providers;
mod sources;

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::{HeaderMap, HeaderValue, StatusCode};
use serde_json::{Value, json};

use super::*;

const NOW: u64 = 1_800_000_000;
const SECRET: &str = "0123456789abcdef0123456789abcdef";

/// The settings of a server without keys.
pub(super) fn defaults() -> AuthConfig {
    let jwt = JwtConfig {
        hs256_secret: None,
        pem: Vec::new(),
        jwks_file: None,
        jwks_url: None,
        jwks_refresh: Duration::from_secs(600),
        jwks_cooldown: Duration::from_secs(30),
        issuers: Vec::new(),
        audiences: Vec::new(),
        leeway: Duration::from_secs(5),
    };
    let anonymous = AnonymousPermissions { read: true, write: false };
    AuthConfig { publish: PublishMode::Key, anonymous, keys: Vec::new(), jwt }
}

fn config() -> AuthConfig {
    let mut config = defaults();
    config.jwt.hs256_secret = Some(Secret::new(SECRET));
    let key = |name: &str, scopes: &[Scope], expires| ApiKeyConfig {
        name: name.to_owned(),
        secret: Secret::new(format!("the-secret-of-{name}")),
        scopes: scopes.to_vec(),
        expires,
    };
    config.keys = vec![
        key("engine", &[Scope::Publish], None),
        key("operator", &[Scope::Admin], None),
        key("old", &[Scope::Publish], Some(NOW)),
        key("soon-old", &[], Some(NOW + 1)),
    ];
    config
}

fn auth() -> Auth {
    Auth::new(&config(), AuthOptions::default())
}

/// Signs any header and claims, including invalid ones.
fn signed(header: &Value, claims: &Value, secret: &str) -> String {
    let encode = |json: &Value| URL_SAFE_NO_PAD.encode(json.to_string());
    let message = format!("{}.{}", encode(header), encode(claims));
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, secret.as_bytes());
    let signature = URL_SAFE_NO_PAD.encode(ring::hmac::sign(&key, message.as_bytes()));
    format!("{message}.{signature}")
}

fn hs256(claims: &Value) -> String {
    signed(&json!({"alg": "HS256", "typ": "JWT"}), claims, SECRET)
}

#[track_caller]
fn check_token(token: &str, expected: Result<(), (&str, &str)>) {
    match (auth().token(token, NOW), expected) {
        (Ok(_), Ok(())) => {}
        (Err(error), Err((code, fragment))) => {
            assert_eq!(error.code(), code, "{error}");
            assert!(error.to_string().contains(fragment), "{error}\n  does not contain: {fragment}");
            assert_eq!(error.status(), StatusCode::UNAUTHORIZED);
        }
        (outcome, _) => panic!("{outcome:?}"),
    }
}

#[test]
fn claims_decide_whether_token_is_valid() {
    let later = NOW + 60;
    for (claims, expected) in [
        (json!({"exp": later}), Ok(())),
        (json!({"exp": later, "sub": "ada", "nbf": NOW, "iat": NOW}), Ok(())),
        (json!({"exp": later as f64 + 0.5}), Ok(())),
        // The last second of the year 9999 is a common way to say "never".
        (json!({"exp": 253_402_300_799_u64}), Ok(())),
        (json!({"exp": later * 1_000}), Err(("token_invalid", "not milliseconds"))),
        (json!({"exp": 1e300}), Err(("token_invalid", "expected Unix seconds"))),
        // `exp` has no leeway. `nbf` has the default leeway of 5 s.
        (json!({"exp": NOW + 1}), Ok(())),
        (json!({"exp": NOW}), Err(("token_expired", "expired"))),
        (json!({"exp": -1}), Err(("token_expired", ""))),
        (json!({"exp": later, "nbf": NOW + 5}), Ok(())),
        (json!({"exp": later, "nbf": NOW + 6}), Err(("token_invalid", "not valid yet"))),
        (json!({"sub": "ada"}), Err(("token_invalid", "claim \"exp\" is missing"))),
        (json!({"exp": "soon"}), Err(("token_invalid", "wrong types"))),
        (json!({"exp": later, "allow": "ticker:*"}), Err(("token_invalid", "wrong types"))),
        (
            json!({"exp": later, "allow": ["a*b"]}),
            Err(("token_invalid", "claim \"allow\" contains an invalid topic pattern")),
        ),
        (json!({"exp": later, "allow": vec!["ticker:AAPL"; 1_700]}), Ok(())),
        (json!({"exp": later, "allow": null}), Err(("token_invalid", "claim \"allow\" is null"))),
        (json!({"exp": later, "publish": null}), Err(("token_invalid", "claim \"publish\" is null"))),
        (json!({"exp": later, "Allow": ["a"]}), Err(("token_invalid", "lower case"))),
        (json!({"exp": later, "Publish": null}), Err(("token_invalid", "lower case"))),
        (json!({"exp": later, "allow": ["a"], "Allow": ["b"], "Publish": true}), Ok(())),
        (json!({"exp": later, "sub": "x".repeat(257)}), Err(("token_invalid", "claim \"sub\""))),
        (json!({"exp": later, "x": "x".repeat(32_768)}), Err(("token_invalid", "bytes, expected at most 32768"))),
        (json!({"exp": later, "aud": "someone else"}), Err(("token_invalid", "claim \"aud\""))),
        (json!([1]), Err(("token_invalid", "wrong types"))),
        (json!(["ada", later, null, null, null, null, null]), Err(("token_invalid", "wrong types"))),
        (json!("ada"), Err(("token_invalid", "wrong types"))),
        (json!(null), Err(("token_invalid", "wrong types"))),
        (json!({"exp": null}), Err(("token_invalid", "claim \"exp\" is missing"))),
        (json!({"exp": [later]}), Err(("token_invalid", "wrong types"))),
        (json!({"exp": later, "sub": 7}), Err(("token_invalid", "wrong types"))),
        (json!({"exp": later, "sub": ["ada"]}), Err(("token_invalid", "wrong types"))),
        (json!({"exp": later, "aud": []}), Err(("token_invalid", "claim \"aud\""))),
        (json!({"exp": later, "aud": [7]}), Err(("token_invalid", "wrong types"))),
        (json!({"exp": later, "aud": {"a": 1}}), Err(("token_invalid", "wrong types"))),
        (json!({"exp": later, "aud": null, "sub": null, "nbf": null}), Ok(())),
        (json!({"exp": later, "allow": [["a"]]}), Err(("token_invalid", "wrong types"))),
        (json!({"exp": later, "nbf": 1e300}), Err(("token_invalid", "not valid yet"))),
        (json!({"exp": later, "nbf": -1e300}), Ok(())),
        (json!({"exp": later, "x": {"y": [[[[[[]]]]]]}}), Ok(())),
    ] {
        check_token(&hs256(&claims), expected);
    }
}

#[test]
fn algorithm_is_determined_by_key_not_by_token() {
    let claims = json!({"exp": NOW + 60});
    for alg in ["none", "None", "HS384", "HS512", "RS256", "ES256", "hs256"] {
        let token = signed(&json!({"alg": alg}), &claims, SECRET);
        check_token(&token, Err(("token_invalid", "expected HS256")));
        let unsigned = format!("{}.", token.rsplit_once('.').unwrap().0);
        check_token(&unsigned, Err(("token_invalid", "expected HS256")));
    }
    // The server must not use a key from the header of the token.
    let jwk = json!({"alg": "HS256", "jwk": {"kty": "oct", "k": "AAAA"}});
    check_token(&signed(&jwk, &claims, "AAAA"), Err(("token_invalid", "signature")));
}

#[test]
fn critical_header_extensions_are_refused() {
    let claims = json!({"exp": NOW + 60});
    for (header, says) in [
        (json!({"alg": "HS256", "crit": ["exp"], "exp": 1}), "crit"),
        (json!({"alg": "HS256", "crit": []}), "crit"),
        (json!({"alg": "HS256", "b64": false, "crit": ["b64"]}), "crit"),
        (json!({"typ": "JWT"}), "not a signed"),
        (json!({"alg": null}), "not a signed"),
        (json!({"alg": ["HS256"]}), "not a signed"),
        (json!({"alg": "HS256", "kid": 7}), "not a signed"),
        (json!(["HS256", null, null, null]), "not a signed"),
        (json!("HS256"), "not a signed"),
    ] {
        check_token(&signed(&header, &claims, SECRET), Err(("token_invalid", says)));
    }
    // Unknown members and keys in the header are ignored.
    for header in [
        json!({"alg": "HS256", "kid": "any"}),
        json!({"alg": "HS256", "jku": "http://127.0.0.1:1/", "x5u": "http://127.0.0.1:1/", "x5c": ["AAAA"], "cty": "x"}),
        json!({"alg": "HS256", "typ": "at+jwt", "zip": "DEF"}),
    ] {
        check_token(&signed(&header, &claims, SECRET), Ok(()));
    }
}

#[test]
fn claims_with_invalid_json_are_refused() {
    for payload in ["", "{", "{\"exp\":1e999}", "{\"exp\":9,\"exp\":9999999999}", "\u{0}", "{\"exp\":99999999999}x"] {
        let message = format!("{}.{}", URL_SAFE_NO_PAD.encode("{\"alg\":\"HS256\"}"), URL_SAFE_NO_PAD.encode(payload));
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, SECRET.as_bytes());
        let signature = URL_SAFE_NO_PAD.encode(ring::hmac::sign(&key, message.as_bytes()));
        check_token(&format!("{message}.{signature}"), Err(("token_invalid", "wrong types")));
    }
    // Invalid UTF-8 is refused, even in members that are not used.
    for (header, payload, said) in [
        (&b"{\"alg\":\"HS256\"}"[..], &b"{\"exp\":9999999999,\"x\":\"\xff\"}"[..], "wrong types"),
        (b"{\"alg\":\"HS256\",\"typ\":\"\xff\"}", b"{\"exp\":9999999999}", ""),
    ] {
        let message = format!("{}.{}", URL_SAFE_NO_PAD.encode(header), URL_SAFE_NO_PAD.encode(payload));
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, SECRET.as_bytes());
        let signature = URL_SAFE_NO_PAD.encode(ring::hmac::sign(&key, message.as_bytes()));
        check_token(&format!("{message}.{signature}"), Err(("token_invalid", said)));
    }
    // Unused members can be nested deeply, used ones cannot.
    let deep = format!("{}1{}", "[".repeat(2000), "]".repeat(2000));
    for (claim, expected) in [("x", Ok(())), ("aud", Err(("token_invalid", "wrong types")))] {
        let payload = URL_SAFE_NO_PAD.encode(format!("{{\"exp\":9999999999,\"{claim}\":{deep}}}"));
        let message = format!("{}.{payload}", URL_SAFE_NO_PAD.encode("{\"alg\":\"HS256\"}"));
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, SECRET.as_bytes());
        let signature = URL_SAFE_NO_PAD.encode(ring::hmac::sign(&key, message.as_bytes()));
        check_token(&format!("{message}.{signature}"), expected);
    }
}

#[test]
fn tokens_with_invalid_signature_are_refused() {
    let good = hs256(&json!({"exp": NOW + 60, "sub": "ada"}));
    check_token(&good, Ok(()));
    check_token(
        &signed(&json!({"alg": "HS256"}), &json!({"exp": NOW + 60}), "another secret"),
        Err(("token_invalid", "signature")),
    );
    let parts: Vec<_> = good.split('.').collect();
    let other_claims = URL_SAFE_NO_PAD.encode(json!({"exp": NOW + 60, "sub": "eve"}).to_string());
    check_token(&format!("{}.{other_claims}.{}", parts[0], parts[2]), Err(("token_invalid", "signature")));
    check_token(&format!("{}.{}.", parts[0], parts[1]), Err(("token_invalid", "signature")));
    for text in ["", ".", "..", "a.b.c", "€.€.€", &good[1..], &"x".repeat(10_000), parts[0]] {
        check_token(text, Err(("token_invalid", "")));
    }
}

#[test]
fn configured_issuer_and_audience_are_required() {
    let mut config = config();
    config.jwt.issuers = vec!["id.example".to_owned()];
    config.jwt.audiences = vec!["tickwire".to_owned()];
    let auth = Auth::new(&config, AuthOptions::default());
    for (claims, says) in [
        (json!({"exp": NOW + 60, "iss": "id.example", "aud": ["other", "tickwire"]}), None),
        (json!({"exp": NOW + 60, "iss": "id.example"}), Some("claim \"aud\" is missing")),
        (json!({"exp": NOW + 60, "aud": "tickwire"}), Some("claim \"iss\" is missing")),
        (json!({"exp": NOW + 60, "aud": "tickwire", "iss": "x"}), Some("auth.jwt.issuer")),
        (json!({"exp": NOW + 60, "aud": "x", "iss": "id.example"}), Some("auth.jwt.audience")),
    ] {
        match (auth.token(&hs256(&claims), NOW), says) {
            (Ok(_), None) => {}
            (Err(error), Some(says)) => assert!(error.to_string().contains(says), "{error}"),
            (outcome, _) => panic!("{claims}: {outcome:?}"),
        }
    }
    let grant = Grant { user: "ada".to_owned(), allow: vec![], publish: None, ttl: Duration::from_secs(60) };
    assert!(auth.token(&mint(&config.jwt, &grant, NOW).unwrap(), NOW).is_ok());
}

#[test]
fn token_limits_topics_of_its_owner() {
    let rights = |claims: Value| auth().token(&hs256(&claims), NOW).unwrap();
    let narrow = rights(json!({"exp": NOW + 60, "sub": "ada", "allow": ["ticker:EUR*", "lobby"]}));
    for (topic, may) in [("ticker:EURUSD", true), ("lobby", true), ("ticker:GBPUSD", false), ("lobby2", false)] {
        let expected = if may { Ok(()) } else { Err(AuthError::Forbidden(MissingPermission::Join)) };
        assert_eq!(narrow.may_join(topic, Access::Token), expected, "{topic}");
        assert_eq!(narrow.may_send(topic, Access::Token).is_ok(), may, "{topic}: publish follows allow");
        assert_eq!(narrow.may_join(topic, Access::Anyone), Ok(()), "{topic}: a login keeps what is public");
    }
    assert_eq!(narrow.user().map(AsRef::as_ref), Some("ada"));
    assert_eq!(narrow.expires_at(), Some(NOW + 60));
    assert_eq!(narrow.may_publish().map_err(|error| error.code()), Err("unauthorized"));
    assert_eq!(narrow.may_send("lobby", Access::Nobody), Err(AuthError::Forbidden(MissingPermission::Closed)));

    let listener = rights(json!({"exp": NOW + 60, "allow": ["room:*"], "publish": []}));
    assert_eq!(listener.may_join("room:1", Access::Token), Ok(()));
    assert_eq!(listener.may_send("room:1", Access::Token), Err(AuthError::Forbidden(MissingPermission::Send)));
    assert_eq!(listener.user(), None);
}

#[test]
fn anonymous_clients_have_configured_permissions() {
    let anonymous = auth().anonymous();
    assert_eq!(anonymous.may_join("ticker:EURUSD", Access::Anyone), Ok(()));
    assert_eq!(anonymous.may_join("room:1", Access::Token).map_err(|error| error.code()), Err("unauthorized"));
    assert_eq!(anonymous.may_send("room:1", Access::Token).map_err(|error| error.code()), Err("unauthorized"));
    assert_eq!(anonymous.may_publish().map_err(|error| error.code()), Err("unauthorized"));
    assert_eq!(anonymous.may_administer().map_err(|error| error.code()), Err("unauthorized"));
    assert_eq!(anonymous.may_read(), Ok(()));
    let mut closed = config();
    closed.anonymous.read = false;
    assert!(Auth::new(&closed, AuthOptions::default()).anonymous().may_read().is_err());
    let mut open = config();
    open.publish = PublishMode::Open;
    let open = Auth::new(&open, AuthOptions::default());
    assert_eq!(open.anonymous().may_publish(), Ok(()));
    assert_eq!(open.token(&hs256(&json!({"exp": NOW + 60})), NOW).unwrap().may_publish(), Ok(()));
    assert!(open.anonymous().may_administer().is_err());
}

#[test]
fn api_keys_have_scopes_and_expiry() {
    let auth = auth();
    let engine = auth.api_key("the-secret-of-engine", NOW).unwrap();
    assert_eq!(engine.identity(), &Identity::ApiKey("engine".into()));
    assert_eq!(engine.may_publish(), Ok(()));
    assert_eq!(engine.may_administer(), Err(AuthError::Forbidden(MissingPermission::Scope(Scope::Admin))));
    assert_eq!(engine.may_administer().unwrap_err().status(), StatusCode::FORBIDDEN);
    assert_eq!(engine.may_join("ticker:X", Access::Token), Ok(()));
    let operator = auth.api_key("the-secret-of-operator", NOW).unwrap();
    assert_eq!(operator.may_administer(), Ok(()));
    assert_eq!(operator.may_send("room:1", Access::Token), Err(AuthError::Forbidden(MissingPermission::Send)));
    assert_eq!(auth.api_key("the-secret-of-old", NOW).map(drop), Err(AuthError::KeyExpired));
    assert_eq!(auth.api_key("the-secret-of-soon-old", NOW).unwrap().expires_at(), Some(NOW + 1));
    for wrong in ["", "the-secret-of-engin", "the-secret-of-engine ", "THE-SECRET-OF-ENGINE"] {
        assert_eq!(auth.api_key(wrong, NOW).map(drop), Err(AuthError::KeyUnknown), "{wrong}");
    }
}

#[test]
fn credentials_are_read_from_headers() {
    let auth = auth();
    let token = hs256(&json!({"exp": NOW + 60, "sub": "ada"}));
    let bearer = |text: &str| format!("Bearer {text}");
    for (name, value, expected) in [
        ("authorization", bearer("the-secret-of-engine"), Ok(Identity::ApiKey("engine".into()))),
        ("authorization", "bearer  the-secret-of-engine ".to_owned(), Ok(Identity::ApiKey("engine".into()))),
        ("x-api-key", "the-secret-of-engine".to_owned(), Ok(Identity::ApiKey("engine".into()))),
        ("authorization", bearer(&token), Ok(Identity::User(Some("ada".into())))),
        ("x-api-key", token.clone(), Err("key_invalid")),
        ("authorization", bearer("wrong"), Err("key_invalid")),
        ("authorization", bearer("a.b.c"), Err("token_invalid")),
        ("authorization", "the-secret-of-engine".to_owned(), Err("unauthorized")),
        // A proxy that asks for a password.
        ("authorization", "Basic YTpi".to_owned(), Ok(Identity::Anonymous)),
        ("authorization", "Digest username=\"a\", realm=\"b\"".to_owned(), Ok(Identity::Anonymous)),
        ("authorization", "Negotiate the-secret-of-engine".to_owned(), Ok(Identity::Anonymous)),
        // Programs that have no token.
        ("authorization", "Bearer".to_owned(), Ok(Identity::Anonymous)),
        ("authorization", "Bearer ".to_owned(), Ok(Identity::Anonymous)),
        ("authorization", bearer("undefined"), Ok(Identity::Anonymous)),
        ("authorization", "bearer  null ".to_owned(), Ok(Identity::Anonymous)),
        ("authorization", "undefined".to_owned(), Ok(Identity::Anonymous)),
        ("authorization", String::new(), Ok(Identity::Anonymous)),
        ("authorization", bearer("undefined1"), Err("key_invalid")),
        ("x-api-key", "undefined".to_owned(), Ok(Identity::Anonymous)),
        ("x-api-key", String::new(), Ok(Identity::Anonymous)),
        ("x-other", String::new(), Ok(Identity::Anonymous)),
    ] {
        let mut headers = HeaderMap::new();
        headers.insert(name, HeaderValue::from_str(&value).unwrap());
        let outcome =
            auth.request(&headers, NOW).map(|principal| principal.identity().clone()).map_err(|error| error.code());
        assert_eq!(outcome, expected, "{name}: {value}");
    }
}

#[test]
fn password_of_a_proxy_does_not_hide_other_credentials() {
    let auth = auth();
    let mut headers = HeaderMap::new();
    headers.append("authorization", HeaderValue::from_static("Basic YTpi"));
    assert!(!Auth::has_credentials(&headers));
    headers.append("authorization", HeaderValue::from_static("Bearer the-secret-of-engine"));
    assert!(Auth::has_credentials(&headers));
    assert_eq!(*auth.request(&headers, NOW).unwrap().identity(), Identity::ApiKey("engine".into()));
    headers.insert("authorization", HeaderValue::from_static("Basic YTpi"));
    headers.insert("x-api-key", HeaderValue::from_static("the-secret-of-engine"));
    assert_eq!(*auth.request(&headers, NOW).unwrap().identity(), Identity::ApiKey("engine".into()));
}

#[test]
fn tokens_are_refused_without_configured_key() {
    let auth = Auth::new(&defaults(), AuthOptions::default());
    let error = auth.token(&hs256(&json!({"exp": NOW + 60})), NOW).unwrap_err();
    assert_eq!((error.code(), &error), ("token_invalid", &AuthError::TokensOff));
}

#[test]
fn minted_tokens_are_valid_until_expiry() {
    let jwt = config().jwt;
    let pattern = |text: &str| text.parse().unwrap();
    let grant = Grant {
        user: "ada".to_owned(),
        allow: vec![pattern("ticker:*")],
        publish: Some(vec![pattern("room:1")]),
        ttl: Duration::from_secs(3600),
    };
    let token = mint(&jwt, &grant, NOW).unwrap();
    let principal = auth().token(&token, NOW).unwrap();
    assert_eq!(principal.may_join("ticker:X", Access::Token), Ok(()));
    assert!(principal.may_join("room:1", Access::Token).is_err());
    assert_eq!(principal.may_send("room:1", Access::Token), Ok(()));
    assert_eq!(auth().token(&token, NOW + 3605).map(drop), Err(AuthError::TokenExpired));

    assert_eq!(mint(&defaults().jwt, &grant, NOW), Err(MintError::NoSecret));
    let weak = JwtConfig { hs256_secret: Some(Secret::new("short")), ..jwt.clone() };
    assert_eq!(mint(&weak, &grant, NOW), Err(MintError::WeakSecret(5)));
    assert_eq!(mint(&jwt, &Grant { user: String::new(), ..grant }, NOW), Err(MintError::User(0)));
}

#[test]
fn debug_output_contains_no_secret() {
    let shown = format!("{:?}", auth());
    assert!(!shown.contains("the-secret-of") && !shown.contains(SECRET), "{shown}");
}
