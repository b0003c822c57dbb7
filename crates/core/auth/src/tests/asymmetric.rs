//! Tests tokens that are signed with a private key, and attacks with the public key.

use std::path::{Path, PathBuf};

use super::{
    super::{
        jwks::{Jwks, JwksOrigin},
        key::VerifyKey,
        pem,
    },
    *,
};

/// The keys exist only for these tests. Another implementation has signed `tokens.json`.
pub(super) fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/keys").join(name)
}

pub(super) fn text(name: &str) -> String {
    std::fs::read_to_string(file(name)).unwrap()
}

pub(super) fn pem_config(name: &str, kid: Option<&str>) -> PemConfig {
    PemConfig { file: file(name), algorithm: None, kid: kid.map(str::to_owned) }
}

/// An [`Auth`] with these key files.
fn auth_with(pem: Vec<PemConfig>, jwks: Option<&str>) -> Auth {
    let mut config = defaults();
    config.jwt.pem = pem;
    config.jwt.jwks_file = jwks.map(file);
    Auth::new(&config, AuthOptions::default())
}

fn grant() -> Grant {
    Grant { user: "ada".to_owned(), allow: vec![], publish: None, ttl: Duration::from_secs(60) }
}

pub(super) fn minted(key: &str, kid: Option<&str>) -> String {
    let key = SigningKey::from_pem(text(key).as_bytes()).unwrap();
    mint_with(Signer::Key { key: &key, kid }, &defaults().jwt, &grant(), NOW).unwrap()
}

#[track_caller]
fn check(auth: &Auth, token: &str, expected: Result<(), &str>) {
    match (auth.token(token, NOW), expected) {
        (Ok(principal), Ok(())) => assert_eq!(principal.user().map(AsRef::as_ref), Some("ada")),
        (Err(error), Err(fragment)) => {
            assert_eq!(error.code(), "token_invalid", "{error}");
            assert!(error.to_string().contains(fragment), "{error}\n  does not contain: {fragment}");
        }
        (outcome, _) => panic!("{outcome:?}"),
    }
}

const PAIRS: [(&str, &str, &str); 3] =
    [("rsa", "RS256", "rsa.pub.pem"), ("p256", "ES256", "p256.pub.pem"), ("ed25519", "EdDSA", "ed25519.pub.pem")];

#[test]
fn each_key_type_accepts_only_its_own_algorithm() {
    let foreign: Value = serde_json::from_str(&text("tokens.json")).unwrap();
    for (name, algorithm, public) in PAIRS {
        let auth = auth_with(vec![pem_config(public, None)], None);
        let jwks = auth_with(vec![], Some("jwks.json"));
        check(&auth, &minted(&format!("{name}.pem"), None), Ok(()));
        check(&auth, foreign[algorithm].as_str().unwrap(), Ok(()));
        check(&jwks, foreign[algorithm].as_str().unwrap(), Ok(()));
        check(&jwks, &minted(&format!("{name}.pem"), None), Ok(()));
        for (other, other_algorithm, _) in PAIRS.iter().filter(|(other, ..)| *other != name) {
            let family = if name == "rsa" { "PS256 or PS384 or PS512 or " } else { "" };
            let expected = format!("signed with {other_algorithm:?}, expected {family}{algorithm}");
            check(&auth, &minted(&format!("{other}.pem"), None), Err(&expected));
        }
    }
}

/// An attacker knows the public key, and must not be able to sign a token with it.
#[test]
fn public_key_is_not_accepted_as_hmac_secret() {
    for (name, algorithm, public) in PAIRS {
        let auth = auth_with(vec![pem_config(public, None)], Some("jwks.json"));
        let claims = json!({"exp": NOW + 60, "sub": "ada"});
        let pem_text = text(public);
        let header = |alg: &str| json!({"alg": alg, "kid": name});
        for secret in [pem_text.as_str(), pem_text.trim_end(), ""] {
            check(&auth, &signed(&header("HS256"), &claims, secret), Err("signed with \"HS256\""));
            check(&auth, &signed(&header("none"), &claims, secret), Err("signed with \"none\""));
            check(&auth, &signed(&header(algorithm), &claims, secret), Err("signature"));
        }
        // With a secret and a public key, each key still accepts its own algorithm only.
        let mut config = config();
        config.jwt.pem = vec![pem_config(public, None)];
        let both = Auth::new(&config, AuthOptions::default());
        check(&both, &signed(&header("HS256"), &claims, &pem_text), Err("signature"));
        check(&both, &signed(&header("HS256"), &claims, SECRET), Ok(()));
        check(&both, &minted(&format!("{name}.pem"), Some("x")), Ok(()));
    }
}

#[test]
fn modified_tokens_are_refused() {
    for (name, _, public) in PAIRS {
        let auth = auth_with(vec![pem_config(public, None)], None);
        let token = minted(&format!("{name}.pem"), None);
        let (message, signature) = token.rsplit_once('.').unwrap();
        let mut bytes = URL_SAFE_NO_PAD.decode(signature).unwrap();
        check(&auth, &format!("{message}."), Err("signature"));
        check(&auth, &format!("{message}.{}", URL_SAFE_NO_PAD.encode(&bytes[1..])), Err("signature"));
        // A well-known library once accepted an ECDSA signature that consists of zeros.
        check(&auth, &format!("{message}.{}", URL_SAFE_NO_PAD.encode(vec![0; bytes.len()])), Err("signature"));
        bytes[3] ^= 1;
        check(&auth, &format!("{message}.{}", URL_SAFE_NO_PAD.encode(&bytes)), Err("signature"));
        let claims = URL_SAFE_NO_PAD.encode(json!({"exp": NOW + 60, "sub": "eve"}).to_string());
        let header = message.split('.').next().unwrap();
        check(&auth, &format!("{header}.{claims}.{signature}"), Err("signature"));
    }
}

#[test]
fn kid_selects_key() {
    let auth = auth_with(vec![pem_config("p256.pub.pem", Some("a")), pem_config("ed25519.pub.pem", None)], None);
    check(&auth, &minted("p256.pem", Some("a")), Ok(()));
    check(&auth, &minted("p256.pem", None), Ok(()));
    check(&auth, &minted("p256.pem", Some("b")), Err("the key \"b\", which the server does not have"));
    // A key without a name accepts tokens with any `kid`.
    check(&auth, &minted("ed25519.pem", Some("b")), Ok(()));
    // If two keys have the same name, each one accepts its own algorithm.
    let twins = auth_with(vec![pem_config("p256.pub.pem", Some("a")), pem_config("rsa.pub.pem", Some("a"))], None);
    check(&twins, &minted("p256.pem", Some("a")), Ok(()));
    check(&twins, &minted("rsa.pem", Some("a")), Ok(()));
}

#[test]
fn second_key_of_a_file_is_never_skipped() {
    let first = text("rsa.pub.pem");
    let second = text("ed25519.pub.pem");
    for contents in [
        format!("{first}\u{feff}{second}"),
        format!("{}{second}", first.trim_end()),
        format!("{first}  {}", second.replace('\n', "\n  ")),
        format!("{first}{}", second.replace("PUBLIC KEY", "RSA PUBLIC KEY")),
        format!("{second}{}", text("cert.pem")),
    ] {
        assert!(pem::public_keys(contents.as_bytes()).is_err(), "{contents}");
    }
}

#[test]
fn certificate_may_follow_its_own_key() {
    let contents = text("p256.pub.pem") + &text("cert.pem");
    assert_eq!(pem::public_keys(contents.as_bytes()).unwrap().len(), 1);
}

#[test]
fn unusable_key_files_are_explained() {
    let check = |contents: &str, says: &str| {
        let error = pem::public_keys(contents.as_bytes()).map(drop).unwrap_err().to_string();
        assert!(error.contains(says), "{error}\n  does not contain: {says}");
    };
    check(&text("rsa.pem"), "private key, which only the signer needs");
    check(&text("p256.pem"), "private key");
    check(&format!("{}{}", text("p256.pub.pem"), text("ed25519.pem")), "private key");
    check(&text("rsa-1024.pub.pem"), "RSA key of 1024 bits, expected 2048 to 8192");
    check(&text("p384.pub.pem"), "expected RSA, EC on the curve P-256, or Ed25519");
    check(&text("cert.pem"), "openssl x509");
    check("", "-----BEGIN PUBLIC KEY-----");
    check("ssh-ed25519 AAAA", "-----BEGIN PUBLIC KEY-----");
    check("-----BEGIN PUBLIC KEY-----\nAAAA\n", "damaged");
    check("-----BEGIN PUBLIC KEY-----\nAAAA\n-----END PUBLIC KEY-----\n", "damaged");
    check("-----BEGIN PUBLIC KEY-----\n!!!!\n-----END PUBLIC KEY-----\n", "damaged");
    assert_eq!(
        pem::public_keys(format!("{}{}", text("rsa.pub.pem"), text("p256.pub.pem")).as_bytes()).unwrap().len(),
        2
    );
}

#[test]
fn joined_files_of_keys_may_each_have_a_byte_order_mark() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("\u{feff}{}\u{feff}{}", text("rsa.pub.pem"), text("p256.pub.pem"))).unwrap();

    let contents = crate::files::read_key_file(file.path()).unwrap();

    assert_eq!(pem::public_keys(&contents).unwrap().len(), 2);
}

/// A truncated or changed key file causes an error or results in another key, but never in a panic.
#[test]
fn damaged_keys_do_not_panic() {
    for (_, _, public) in PAIRS {
        let text = text(public);
        let body: String = text.lines().filter(|line| !line.starts_with('-')).collect();
        let der = base64::engine::general_purpose::STANDARD.decode(body).unwrap();
        let wrap = |der: &[u8]| {
            let body = base64::engine::general_purpose::STANDARD.encode(der);
            format!("-----BEGIN PUBLIC KEY-----\n{body}\n-----END PUBLIC KEY-----\n")
        };
        for index in 0..der.len() {
            let _ = pem::public_keys(wrap(&der[..index]).as_bytes());
            for bit in [1, 0x80, 0xff] {
                let mut changed = der.clone();
                changed[index] ^= bit;
                if let Ok(keys) = pem::public_keys(wrap(&changed).as_bytes()) {
                    let verifies = |key: &VerifyKey| key.verifies(RsaAlgorithm::RS256, b"message", &[0; 64]);
                    assert!(!keys.iter().any(verifies));
                }
            }
        }
    }
}

fn jwks(keys: &Value, origin: JwksOrigin) -> Result<(usize, Vec<String>), String> {
    let document = json!({ "keys": keys }).to_string();
    let jwks = Jwks::parse(document.as_bytes(), origin).map_err(|error| error.to_string())?;
    Ok((jwks.keys.len(), jwks.skipped))
}

#[test]
fn unusable_keys_of_a_set_are_skipped() {
    let good: Value = serde_json::from_str(&text("jwks.json")).unwrap();
    let (rsa, p256, ed25519) = (&good["keys"][0], &good["keys"][1], &good["keys"][2]);
    let with = |key: &Value, member: &str, value: Value| {
        let mut key = key.clone();
        key[member] = value;
        key
    };
    for (key, says) in [
        (with(rsa, "use", json!("enc")), "use is \"enc\""),
        (with(rsa, "alg", json!("ES256")), "alg is \"ES256\", expected RS256"),
        (with(rsa, "alg", json!("HS256")), "alg is \"HS256\""),
        (with(rsa, "alg", json!("none")), "alg is \"none\""),
        (with(rsa, "n", json!("AQAB")), "RSA key of 17 bits"),
        (with(rsa, "e", json!("AQ")), "exponent"),
        (with(rsa, "e", json!("AAAA")), "exponent"),
        (with(rsa, "d", json!("AQAB")), "private key"),
        (with(p256, "crv", json!("P-384")), "P-384"),
        (with(p256, "crv", json!("secp256k1")), "secp256k1"),
        (with(p256, "x", json!("AQAB")), "not an uncompressed point"),
        (with(p256, "y", json!(null)), "its y is missing"),
        (with(p256, "y", json!(7)), "wrong type"),
        (with(ed25519, "crv", json!("X25519")), "X25519"),
        (with(ed25519, "x", json!("AQAB")), "32 bytes"),
        (with(ed25519, "x", json!("=")), "not valid base64url"),
        (with(ed25519, "key_ops", json!(["encrypt"])), "key_ops"),
        (json!({"kty": "oct", "k": "c2hvcnQ"}), "shared secret"),
        (json!({"kty": "dsa"}), "kty is \"dsa\""),
        (json!({"kid": "x"}), "\"kty\" is missing"),
        (json!(7), "\"kty\" is missing"),
        (json!(null), "\"kty\" is missing"),
    ] {
        let (used, skipped) = jwks(&json!([key, p256]), JwksOrigin::Url).unwrap();
        assert_eq!(used, 1, "{key}");
        assert!(skipped[0].contains(says), "{skipped:?}\n  does not contain: {says}");
        let alone = jwks(&json!([key]), JwksOrigin::Url).unwrap_err();
        assert!(alone.contains("no key") && alone.contains(says), "{alone}");
    }
    assert_eq!(jwks(&json!([rsa, rsa, p256]), JwksOrigin::Url).unwrap().0, 3, "the same name twice");
    assert_eq!(jwks(&json!([with(ed25519, "alg", json!("Ed25519"))]), JwksOrigin::Url).unwrap().0, 1);
}

#[test]
fn shared_secrets_are_accepted_from_files_only() {
    let secret = URL_SAFE_NO_PAD.encode(SECRET);
    let set = json!([{"kty": "oct", "k": secret, "alg": "HS256", "kid": "s"}]);
    assert_eq!(jwks(&set, JwksOrigin::File).unwrap().0, 1);
    assert!(jwks(&set, JwksOrigin::Url).unwrap_err().contains("must not be published at a URL"));
}

#[test]
fn invalid_key_sets_are_not_quoted_in_errors() {
    let parse = |document: &str| Jwks::parse(document.as_bytes(), JwksOrigin::Url).map(drop).unwrap_err().to_string();
    for document in ["", "<html>", "[]", "7", "{}", "{\"keys\": 7}", "{\"keys\": [{]}", "{\"keys\": {}}"] {
        assert!(parse(document).contains("not a JSON Web Key Set"), "{document}: {}", parse(document));
    }
    assert!(!parse("{\"keys\": \"hunter2\"}").contains("hunter2"));
    assert!(parse("{\"keys\": []}").contains("no key"));
    assert!(parse(&" ".repeat(300 << 10)).contains("at most"));
    let many =
        json!({ "keys": vec![json!({"kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode([1; 32])}); 500] });
    let many = Jwks::parse(many.to_string().as_bytes(), JwksOrigin::Url).unwrap();
    assert_eq!((many.keys.len(), many.skipped.len()), (64, 1));
}

#[test]
fn private_keys_are_read_for_signing() {
    for (name, algorithm, public) in PAIRS {
        let key = SigningKey::from_pem(text(&format!("{name}.pem")).as_bytes()).unwrap();
        assert_eq!(key.algorithm().name(), algorithm);
        assert!(!format!("{key:?}").contains("BEGIN"));
        assert!(matches!(SigningKey::from_pem(text(public).as_bytes()), Err(KeyError::NoPrivateKey)));
    }
    for name in TokenAlgorithm::ALL.map(TokenAlgorithm::name) {
        assert_eq!(TokenAlgorithm::from_name(name).map(TokenAlgorithm::name), Some(name));
    }
    for name in ["none", "None", "", "rs256", "RS384", "PS256", "ES384", "HS512"] {
        assert_eq!(TokenAlgorithm::from_name(name), None);
    }
}
