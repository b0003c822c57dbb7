//! Tokens with the claims of real identity providers.

use ring::{rand::SystemRandom, signature};

use super::{
    asymmetric::{pem_config, text},
    *,
};
use crate::{LicenceClaims, Role};

const TENANT: &str = "11111111-2222-3333-4444-555555555555";

fn config_with(issuers: &[&str], audiences: &[&str]) -> AuthConfig {
    let owned = |values: &[&str]| values.iter().map(ToString::to_string).collect();
    let mut config = config();
    config.jwt.issuers = owned(issuers);
    config.jwt.audiences = owned(audiences);
    config
}

/// Checks that the claims are accepted, or refused with a message that contains `refusal`.
#[track_caller]
fn check(config: &AuthConfig, mut claims: Value, refusal: Option<&str>) {
    claims["exp"] = (NOW + 60).into();
    match (Auth::new(config, AuthOptions::default()).token(&hs256(&claims), NOW), refusal) {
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
    Auth::new(&config, AuthOptions::default()).token(&mint(&config.jwt, &grant, NOW).unwrap(), NOW).unwrap();
}

#[test]
fn refusal_of_a_long_token_names_groups() {
    check(&config_with(&[], &[]), json!({"groups": vec![TENANT; 2_000]}), Some("lists of groups"));
}

fn role(claim: &str, name: &str, entitlement: &str) -> Role {
    Role { claim: claim.into(), name: name.into(), entitlements: vec![entitlement.into()], ..Role::default() }
}

fn auth_with(options: AuthOptions) -> Auth {
    Auth::new(&config(), options)
}

fn reading(licence_claims: LicenceClaims) -> AuthOptions {
    AuthOptions { licence_claims, ..Default::default() }
}

fn with_script() -> Auth {
    auth_with(AuthOptions { has_limits: true, ..Default::default() })
}

fn with_rsa(config: &AuthConfig, rsa_algorithms: Vec<RsaAlgorithm>) -> Auth {
    Auth::new(config, AuthOptions { rsa_algorithms, ..Default::default() })
}

fn with_roles(config: &AuthConfig, roles: impl IntoIterator<Item = Role>) -> Auth {
    Auth::new(config, reading(LicenceClaims { roles: roles.into_iter().collect(), ..Default::default() }))
}

fn log_in(auth: &Auth, mut claims: Value) -> Result<Principal, AuthError> {
    claims["exp"] = (NOW + 60).into();
    auth.token(&hs256(&claims), NOW)
}

/// Checks that the claims have each role of `held`, given as claim and name, and none of `lacked`.
#[track_caller]
fn check_roles(config: &AuthConfig, claims: &Value, held: &[(&str, &str)], lacked: &[(&str, &str)]) {
    for (roles, expected) in [(held, &["NYSE".into()][..]), (lacked, &[])] {
        for (claim, name) in roles {
            let user = log_in(&with_roles(config, [role(claim, name, "NYSE")]), claims.clone()).unwrap();
            assert_eq!(user.entitlements(), expected, "{name} in {claim}");
            assert!(user.may_join("ticker:IBM", Access::Token).is_err(), "the absent claim allow grants nothing");
        }
    }
}

#[test]
fn keycloak_has_realm_roles_client_roles_and_paths_of_groups() {
    let claims = json!({
        "iss": "https://id.example/realms/broker",
        "aud": ["tickwire", "account"],
        "azp": "web",
        "realm_access": {"roles": ["offline_access", "pro"]},
        "resource_access": {"tickwire": {"roles": ["nyse"]}, "app.example": {"roles": ["cme"]}},
        "groups": ["/NASDAQ", "/customers/gold"],
        "scope": "openid email",
    });
    let held = [
        ("realm_access.roles", "pro"),
        ("resource_access.tickwire.roles", "nyse"),
        ("/resource_access/app.example/roles", "cme"),
        ("groups", "/NASDAQ"),
        ("groups", "/customers/gold"),
    ];
    let lacked = [("realm_access.roles", "nyse"), ("groups", "gold"), ("groups", "/customers"), ("roles", "pro")];
    check_roles(&config_with(&["https://id.example/realms/broker"], &["tickwire"]), &claims, &held, &lacked);
}

#[test]
fn auth0_has_permissions_scopes_and_claims_that_are_named_like_urls() {
    let claims = json!({
        "iss": "https://broker.eu.auth0.com/",
        "sub": "auth0|5dbc",
        "aud": ["https://prices.example", "https://broker.eu.auth0.com/userinfo"],
        "scope": "openid read:nasdaq",
        "permissions": ["read:nyse"],
        "https://broker.example/roles": ["Market Data"],
    });
    let held =
        [("scope", "read:nasdaq"), ("permissions", "read:nyse"), ("https://broker.example/roles", "Market Data")];
    let lacked = [("permissions", "read:nasdaq"), ("scope", "read"), ("https://broker.example/roles", "Market")];
    check_roles(&config_with(&["https://broker.eu.auth0.com/"], &["https://prices.example"]), &claims, &held, &lacked);
}

#[test]
fn entra_has_app_roles_scopes_and_ids_of_groups_unless_there_are_too_many() {
    let issuers =
        [format!("https://login.microsoftonline.com/{TENANT}/v2.0"), format!("https://sts.windows.net/{TENANT}/")];
    let config = config_with(&[&issuers[0], &issuers[1]], &[TENANT, "api://prices"]);
    let claims = json!({
        "iss": issuers[0],
        "aud": TENANT,
        "scp": "Prices.Read Books.Read",
        "roles": ["Prices.Live"],
        "groups": [TENANT],
    });
    let held = [("scp", "Books.Read"), ("roles", "Prices.Live"), ("groups", TENANT)];
    check_roles(&config, &claims, &held, &[("roles", "Prices.Read")]);

    let overage = json!({"iss": issuers[1], "aud": "api://prices", "roles": ["A"], "_claim_names": {"groups": "src1"}});
    check_roles(&config, &overage, &[("roles", "A")], &[("groups", "src1")]);
}

#[test]
fn cognito_has_groups_scopes_of_resource_servers_and_attributes_that_are_strings() {
    let config = config_with(&[], &["web-client"]);
    let access = json!({"client_id": "web-client", "cognito:groups": ["pro"], "scope": "openid prices.example/nyse"});
    check_roles(&config, &access, &[("cognito:groups", "pro"), ("scope", "prices.example/nyse")], &[("scope", "pro")]);

    let id = json!({"aud": "web-client", "custom:plans": "Pro Trial, cme"});
    check_roles(&config, &id, &[("custom:plans", "Pro Trial"), ("custom:plans", "cme")], &[("custom:plans", "Pro")]);
}

#[test]
fn roles_add_up_and_the_claim_of_sessions_overrides_their_highest_limit() {
    let limited = |name, sessions| Role { sessions: std::num::NonZeroU32::new(sessions), ..role("roles", name, name) };
    let roles = [limited("A", 3), limited("B", 2), limited("C", 9)].into_iter().collect();
    let auth = auth_with(reading(LicenceClaims { roles, sessions: Some("max".into()), ..Default::default() }));
    let limit_of = |claims| log_in(&auth, claims).unwrap().session_limit().map(u32::from);

    assert_eq!(
        log_in(&auth, json!({"sub": "ann", "roles": ["B", "A"]})).unwrap().entitlements(),
        ["A".into(), "B".into()]
    );
    assert_eq!(limit_of(json!({"sub": "ann", "roles": ["B", "A"]})), Some(3));
    assert_eq!(limit_of(json!({"sub": "ann", "roles": ["C"], "max": 1})), Some(1));
    assert_eq!(limit_of(json!({"roles": null})), None);
}

#[test]
fn claim_that_is_no_list_of_names_refuses_the_token() {
    let auth = with_roles(&config(), [role("realm_access", "pro", "NYSE")]);
    let error = log_in(&auth, json!({"realm_access": {"roles": ["pro"]}})).unwrap_err();
    assert!(error.to_string().contains("auth.role.claim"), "{error}");
}

#[test]
fn token_is_outdated_only_if_its_login_has_settled_a_right_that_is_gone() {
    let writer = Role { publish: vec!["room:*".parse().unwrap()], ..role("roles", "pro", "NYSE") };
    let with = |role: &Role| with_roles(&config(), [role.clone()]);
    let is_outdated = |before: Auth, now: Auth| {
        let user = log_in(&before, json!({"roles": "pro", "groups": ["CME"]})).unwrap();
        now.is_token_outdated(&user)
    };

    let with_writer = reading(LicenceClaims { roles: [writer.clone()].into_iter().collect(), ..Default::default() });
    assert!(is_outdated(with_script(), auth_with(AuthOptions { has_limits: true, ..with_writer })));
    assert!(is_outdated(with_script(), auth()));
    assert!(is_outdated(auth(), with_script()));
    assert!(is_outdated(with(&writer), with(&role("roles", "pro", "NYSE"))));
    assert!(!is_outdated(auth(), with(&writer)));
    assert!(!is_outdated(with(&writer), with(&Role { entitlements: Vec::new(), ..writer.clone() })));

    assert!(is_outdated(with_claim("groups"), with_claim("licences")));
    assert!(is_outdated(with_claim("groups"), auth()));
    assert!(!is_outdated(with_claim("groups"), with_claim("groups")));
    assert!(!is_outdated(with_claim("licences"), with_claim("groups")));
}

#[test]
fn token_without_a_grant_reads_only_what_is_public() {
    for claims in [json!({}), json!({"allowed": ["ticker:*"]})] {
        let user = log_in(&auth(), claims).unwrap();
        assert!(user.may_join("ticker:A", Access::Token).is_err() && user.may_send("room:a", Access::Token).is_err());
        assert!(user.may_join("ticker:A", Access::Anyone).is_ok());
    }
}

#[test]
fn script_for_rights_decides_alone_about_a_token_without_allow() {
    let auth = with_script();
    let user = auth.apply_limit(log_in(&auth, json!({})).unwrap(), vec!["ticker:A".parse().unwrap()]);
    assert_eq!(["ticker:A", "ticker:B"].map(|topic| user.may_join(topic, Access::Token).is_ok()), [true, false]);
}

#[test]
fn key_without_scopes_reads_only_its_list_and_ends_when_that_shrinks() {
    let listing = |topics: &str| {
        let reader_keys = [("soon-old".to_owned(), [topics.parse().unwrap()].into())].into();
        auth_with(AuthOptions { reader_keys, ..Default::default() })
    };
    let device = |auth: Auth| auth.api_key("the-secret-of-soon-old", NOW).unwrap();
    assert!(device(auth()).may_join("ticker:A", Access::Token).is_err());

    let reader = device(listing("ticker:A*"));
    assert_eq!(["ticker:AB", "ticker:B"].map(|topic| reader.may_join(topic, Access::Token).is_ok()), [true, false]);
    assert!(listing("ticker:AB").is_key_revoked(&reader) && !listing("ticker:*").is_key_revoked(&reader));
}

#[test]
fn token_needs_a_user_wherever_users_are_limited_or_recorded() {
    let lightweight = |auth: &Auth, role: &str| auth.token(&hs256(&json!({"exp": NOW + 60, "roles": role})), NOW);
    let limited = Role { sessions: std::num::NonZeroU32::new(1), ..role("roles", "limited", "NYSE") };
    let with_role = with_roles(&config(), [limited]);
    let counting = auth_with(AuthOptions { counts_users: true, ..Default::default() });

    for refusal in [lightweight(&with_role, "limited"), lightweight(&counting, "other")] {
        assert!(refusal.unwrap_err().to_string().contains("claim \"sub\" is missing"));
    }
    assert!(counting.is_token_outdated(&lightweight(&with_role, "other").unwrap()));
}

fn with_claim(name: &str) -> Auth {
    auth_with(reading(LicenceClaims { entitlements: Some(name.into()), ..Default::default() }))
}

#[test]
fn saved_login_is_outdated_like_an_open_one() {
    let save = |auth: Auth, claims| Auth::save_login(&log_in(&auth, claims).unwrap());
    let is_outdated = |saved: &[u8], now: Auth| now.is_token_outdated(&now.restore_login(saved, NOW).unwrap());
    let with_role = || with_roles(&config(), [role("roles", "pro", "NYSE")]);

    // Version 0.7.0 gave all topics to a token without `allow`.
    let implied = json!({"token": ["ann", NOW + 60, ["*", "\u{2}implied"], ["*"]]}).to_string();
    assert!(auth().restore_login(implied.as_bytes(), NOW).is_none());
    assert!(!is_outdated(&save(auth(), json!({"allow": ["*"]})), with_role()));

    let entitled = save(with_claim("groups"), json!({"groups": ["CME"]}));
    assert!(is_outdated(&entitled, with_claim("licences")));
    assert!(!is_outdated(&entitled, with_claim("groups")));

    let of_older_node = json!({"token": ["ann", NOW + 60, ["\u{1}entitlement:CME"], []]}).to_string();
    assert!(is_outdated(of_older_node.as_bytes(), auth()));
    assert!(!is_outdated(of_older_node.as_bytes(), with_claim("groups")));
}

fn signed_with_rsa(alg: &str, padding: &'static dyn signature::RsaEncoding) -> String {
    let body: String = text("rsa.pem").lines().filter(|line| !line.starts_with('-')).collect();
    let key =
        signature::RsaKeyPair::from_pkcs8(&base64::engine::general_purpose::STANDARD.decode(body).unwrap()).unwrap();
    let encode = |json: Value| URL_SAFE_NO_PAD.encode(json.to_string());
    let message = format!("{}.{}", encode(json!({"alg": alg})), encode(json!({"exp": NOW + 60})));

    let mut bytes = vec![0; key.public().modulus_len()];
    key.sign(padding, &SystemRandom::new(), message.as_bytes(), &mut bytes).unwrap();
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(bytes))
}

#[test]
fn rsa_key_verifies_only_the_listed_algorithms() {
    let mut config = defaults();
    config.jwt.pem = vec![pem_config("rsa.pub.pem", None)];
    let paddings: [(_, &dyn signature::RsaEncoding); 5] = [
        ("RS384", &signature::RSA_PKCS1_SHA384),
        ("RS512", &signature::RSA_PKCS1_SHA512),
        ("PS256", &signature::RSA_PSS_SHA256),
        ("PS384", &signature::RSA_PSS_SHA384),
        ("PS512", &signature::RSA_PSS_SHA512),
    ];

    for (alg, padding) in paddings {
        let token = signed_with_rsa(alg, padding);
        Auth::new(&config, AuthOptions::default()).token(&token, NOW).unwrap();
        let refusal = with_rsa(&config, vec![RsaAlgorithm::RS256]).token(&token, NOW).unwrap_err();
        assert!(refusal.to_string().contains("auth.jwt.rsa_algorithms"), "{refusal}");

        let listed = with_rsa(&config, vec![RsaAlgorithm::from_name(alg).unwrap()]);
        listed.token(&token, NOW).unwrap();
        assert!(listed.token(&signed_with_rsa(alg, &signature::RSA_PKCS1_SHA256), NOW).is_err());
        assert!(listed.token(&signed_with_rsa("RS256", &signature::RSA_PKCS1_SHA256), NOW).is_err());
    }
}

#[test]
fn key_set_can_bind_an_rsa_key_to_ps256() {
    let tokens =
        [signed_with_rsa("RS256", &signature::RSA_PKCS1_SHA256), signed_with_rsa("PS256", &signature::RSA_PSS_SHA256)];
    let both = vec![RsaAlgorithm::RS256, RsaAlgorithm::from_name("PS256").unwrap()];

    for (alg, expected) in [("PS256", [false, true]), ("RS256", [true, true])] {
        let mut set: Value = serde_json::from_str(&text("jwks.json")).unwrap();
        set["keys"][0]["alg"] = alg.into();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), set.to_string()).unwrap();
        let mut config = defaults();
        config.jwt.jwks_file = Some(file.path().into());

        let auth = with_rsa(&config, both.clone());
        assert_eq!(tokens.each_ref().map(|token| auth.token(token, NOW).is_ok()), expected, "{alg}");
    }
}
