//! Tokens with the claims of real identity providers.

use super::*;

const TENANT: &str = "11111111-2222-3333-4444-555555555555";

fn config_with(issuers: &[&str], audiences: &[&str]) -> AuthConfig {
    let lines = |values: &[&str]| (!values.is_empty()).then(|| values.join("\n"));
    let mut config = config();
    config.jwt.issuer = lines(issuers);
    config.jwt.audience = lines(audiences);
    config
}

/// Checks that the claims are accepted, or refused with a message that contains `refusal`.
#[track_caller]
fn check(config: &AuthConfig, mut claims: Value, refusal: Option<&str>) {
    claims["exp"] = (NOW + 60).into();
    match (Auth::new(config).token(&hs256(&claims), NOW), refusal) {
        (Ok(_), None) => {}
        (Err(error), Some(refusal)) => assert!(error.to_string().contains(refusal), "{error}"),
        (outcome, _) => panic!("{claims}: {outcome:?}"),
    }
}

#[test]
fn access_token_of_cognito_names_its_audience_in_client_id() {
    let config = config_with(&[], &["web-client", "phone-client"]);
    check(&config, json!({"token_use": "access", "client_id": "web-client"}), None);
    check(&config, json!({"token_use": "id", "aud": "phone-client"}), None);
    check(&config, json!({"client_id": "other"}), Some("\"client_id\" does not match auth.jwt.audience"));
    check(&config, json!({"client_id": 7}), Some("claim \"aud\" is missing"));
    // This token was issued to the application, but for another service.
    check(&config, json!({"client_id": "web-client", "aud": "bank"}), Some("\"aud\" does not match"));
    check(&config_with(&[], &[]), json!({"client_id": 7, "tid": {}}), None);
}

#[test]
fn both_issuers_of_google_are_accepted() {
    let config = config_with(&["https://accounts.google.com", "accounts.google.com"], &[]);
    check(&config, json!({"iss": "https://accounts.google.com"}), None);
    check(&config, json!({"iss": "accounts.google.com"}), None);
    for other in ["", "google.com", "https://accounts.google.com\naccounts.google.com"] {
        check(&config, json!({"iss": other}), Some("auth.jwt.issuer"));
    }
}

#[test]
fn issuer_of_entra_must_name_the_tenant_of_the_token() {
    let config = config_with(&["https://login.microsoftonline.com/{tenantid}/v2.0"], &[]);
    let issuer = |tenant: &str| format!("https://login.microsoftonline.com/{tenant}/v2.0");
    check(&config, json!({"iss": issuer(TENANT), "tid": TENANT}), None);
    check(&config, json!({"iss": issuer(TENANT)}), Some("auth.jwt.issuer"));
    check(&config, json!({"iss": issuer(TENANT), "tid": "other"}), Some("auth.jwt.issuer"));
    for tenant in ["", "a/../b", "{tenantid}"] {
        check(&config, json!({"iss": issuer(tenant), "tid": tenant}), Some("auth.jwt.issuer"));
    }
}

#[test]
fn minted_token_fits_lists_and_tenants() {
    let config = config_with(&["https://id.example/{tenantid}", "b"], &["c", "d"]);
    let grant = Grant { user: "ada".to_owned(), allow: vec![], publish: None, ttl: Duration::from_secs(60) };
    Auth::new(&config).token(&mint(&config.jwt, &grant, NOW).unwrap(), NOW).unwrap();
}

#[test]
fn refusal_of_a_long_token_names_groups() {
    check(&config_with(&[], &[]), json!({"groups": vec![TENANT; 2_000]}), Some("lists of groups"));
}
