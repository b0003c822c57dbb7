//! A signer may take the newline at the end of a secret as a part of it.

use super::*;

#[test]
fn tokens_signed_with_and_without_the_newline_are_valid() {
    let with_newline = format!("{SECRET}\n");
    let secret = Secret::new(SECRET).with_alternative_text(with_newline.clone());
    let mut config = defaults();
    config.jwt.hs256_secret = Some(secret.clone());
    config.keys = vec![ApiKeyConfig { name: "engine".to_owned(), secret, scopes: Vec::new(), expires: None }];
    let auth = Auth::new(&config, AuthOptions::default());
    let (header, claims) = (json!({"alg": "HS256"}), json!({"exp": NOW + 60}));
    for secret in [SECRET, &with_newline] {
        assert!(auth.token(&signed(&header, &claims, secret), NOW).is_ok(), "{secret:?}");
        assert!(auth.api_key(secret, NOW).is_ok(), "{secret:?}");
    }
    assert!(auth.token(&signed(&header, &claims, &format!("{SECRET}\n\n")), NOW).is_err());
}
