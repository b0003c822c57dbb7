//! Signs client tokens with any claims.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::hmac;
use serde_json::{Value, json};
use tickwire_auth::unix_now;

/// The setting `auth.jwt.hs256_secret` of all nodes.
pub(crate) const SECRET: &str = "secret-of-the-test-cluster-0123456789";

/// A token with these claims. It is valid for an hour, unless they have `exp`.
pub(crate) fn sign(mut claims: Value) -> String {
    if claims.get("exp").is_none() {
        claims["exp"] = json!(unix_now() + 3_600);
    }
    let encode = |part: &Value| URL_SAFE_NO_PAD.encode(part.to_string());
    let message = format!("{}.{}", encode(&json!({"alg": "HS256"})), encode(&claims));
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes()), message.as_bytes());
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
}
