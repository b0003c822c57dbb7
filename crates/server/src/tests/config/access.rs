//! What a configuration tells the operator about access.

use super::*;

const LOCKED: &str = "auth.anonymous.read=false";

fn summary(text: &str, sets: &[&str]) -> Vec<String> {
    let lines = load(text, &[], sets).unwrap().access_summary();
    lines.iter().map(|(what, who)| format!("{what}: {who}")).collect()
}

#[test]
fn summary_names_readers_publishers_and_administrators() {
    let text = "topics.built_in = ['market']
        channel = [{pattern = 'ticker:FREE', kind = 'ticker', join = 'anyone'}, {pattern = 'room:*', kind = 'room'}]
        auth.key = [{name = 'pricing', secret = 'sixteen-bytes-or-more', scopes = ['publish']}]";
    let expected = [
        "read prices: tokens and API keys that grant it",
        "read ticker:FREE: anyone, without a token",
        "read order books: tokens and API keys that also grant book:SYMBOL",
        "use room:*: read: tokens and API keys that grant it; write: tokens and API keys that grant it",
        "publish prices: the API key pricing",
        "administer: nobody, because no API key has the scope",
        "tokens: are refused, because [auth.jwt] has no key",
    ];
    assert_eq!(summary(text, &[LOCKED]), expected);
}

#[test]
fn visitors_read_by_default_only_while_nothing_restricts_prices() {
    let reads = |text: &str, sets: &[&str]| load(text, &[], sets).unwrap().auth.anonymous.read;
    assert!(reads("auth.key = [{name = 'pricing', secret = 'sixteen-bytes-or-more', scopes = ['publish']}]", &[]));

    for restricted in [
        "auth.jwt.hs256_secret = 'a-secret-of-thirty-two-bytes-or-more'",
        "auth.jwt = {jwks_url = 'https://id.example/keys', issuer = 'id', audience = 'prices'}",
        "auth.jwt.entitlements_claim = 'groups'",
        "auth.role = [{name = 'pro'}]",
        "auth.key = [{name = 'desk', secret = 'sixteen-bytes-or-more', allow = ['ticker:EUR*']}]",
    ] {
        assert!(!reads(restricted, &[]), "{restricted}");
        assert!(reads(restricted, &["auth.anonymous.read=true"]), "{restricted}");
    }

    assert!(!reads("tick_log.path = 'ticks'\nmarket.delay = {'*' = '15m'}", &[]));

    let host = Host { has_connect_hook: true, ..Host::default() };
    let with_connect_hook = Config::load_with_app(Sources::default(), &host).0.unwrap();
    assert!(!with_connect_hook.auth.anonymous.read);
}

#[test]
fn public_keys_need_an_issuer_and_an_audience() {
    let url = "auth.jwt.jwks_url = 'https://id.example/keys'";
    check_problems(url, &[], &[], &["auth.jwt.issuer: is missing", "auth.jwt.audience: is missing"]);
    check_problems(url, &[], &["auth.jwt.issuer=id"], &["auth.jwt.audience: is missing"]);

    let own = written(r#"{"keys": [{"kty": "oct", "k": "YS1zZWNyZXQtb2YtdGhpcnR5LXR3by1ieXRlcy1vci1tb3Jl"}]}"#);
    assert_eq!(load("", &[], &[&format!("auth.jwt.jwks_file={}", own.path().display())]).err(), None);
}

#[test]
fn variable_with_too_few_underscores_is_refused() {
    for name in ["TICKWIRE_AUTH_ANONYMOUS_READ", "tickwire_auth_anonymous_read", "TICKWIRE_AUTH.ANONYMOUS.READ"] {
        check_problems("", &[(name, "false")], &[], &["is not a setting; write TICKWIRE_SECTION__KEY"]);
    }
    assert_eq!(load("", &[("TICKWIRE_CLUSTER_SERVICE_HOST", "10.0.0.1")], &[]).err(), None);
}

#[test]
fn list_of_topics_cannot_limit_a_key_with_scopes() {
    let key = "auth.key = [{name = 'a', secret = 'sixteen-bytes-or-more', scopes = ['publish'], allow = ['a']}]";
    check_problems(key, &[], &[], &["cannot limit a key with scopes"]);
}

#[test]
fn summary_shows_prices_that_are_public_by_accident() {
    let catch_all = "channel = [{pattern = '*', kind = 'room', join = 'anyone'}]";
    let some_tickers = "channel = [{pattern = 'ticker:EUR*', kind = 'ticker', join = 'token'}]";
    for lines in [summary(catch_all, &[LOCKED, "topics.built_in=[]"]), summary(some_tickers, &[BUILT_IN])] {
        assert!(lines[0].starts_with("read prices: anyone"), "{lines:?}");
    }
}

#[test]
fn setting_that_opens_what_anonymous_closes_gets_a_warning() {
    for (text, key) in [
        ("channel = [{pattern = 'ticker:*', kind = 'ticker', join = 'anyone'}]", "channel[0].join"),
        ("channel = [{pattern = 'game:*', kind = 'app', join = 'anyone'}]", "channel[0].join"),
        ("channel = [{pattern = 'room:*', kind = 'room', write = 'anyone'}]", "channel[0].write"),
        ("books.join = 'anyone'", "books.join"),
        ("examples.enabled = true", "examples.enabled"),
    ] {
        let warns =
            |set| load(text, &[], &[BUILT_IN, set]).unwrap().warnings.iter().any(|warning| warning.contains(key));
        assert!(warns(LOCKED), "{text}");
        assert!(!warns("auth.anonymous.write=true"), "{text}");
    }
}

#[test]
fn public_copies_on_a_locked_server_get_no_warning() {
    let text = "channel = [{pattern = 'ticker:DELAYED.*', kind = 'ticker', join = 'anyone'}]";
    let warnings = load(text, &[], &[BUILT_IN, LOCKED]).unwrap().warnings;
    assert!(!warnings.iter().any(|warning| warning.contains("channel[0].join")), "{warnings:?}");
}

#[test]
fn role_that_cannot_mean_what_it_says_is_refused() {
    for (roles, problem) in [
        ("{allow = ['ticker:*']}", "auth.role[0].name: is missing"),
        ("{name = '/customers/*'}", "is not a single name"),
        ("{name = 'pro', entitlements = ['*']}", "contains a pattern"),
        ("{name = 'pro'}, {name = 'pro', claim = 'scope'}, {name = 'pro'}", "auth.role[2].name: is also the name"),
    ] {
        check_problems(&format!("auth.role = [{roles}]"), &[], &[], &[problem]);
    }
}

#[test]
fn hint_for_the_secret_of_tokens_stays_in_its_table() {
    check_problems("auth.jwt.secret = 'a'", &[], &[], &["did you mean auth.jwt.hs256_secret?"]);
    check_problems("auth.jwt.secret_file = 'a'", &[], &[], &["did you mean auth.jwt.hs256_secret_file?"]);
}

#[test]
fn summary_promises_no_protection_that_another_setting_undoes() {
    let hidden = "channel = [{pattern = 'ticker:A*', kind = 'ticker'}, {pattern = 'ticker:AB', kind = 'ticker', join = 'token'}]";
    let lines = summary(hidden, &[BUILT_IN, "auth.publish=open"]).join("\n");
    assert!(!lines.contains("ticker:AB") && lines.contains("write rooms and states: anyone"), "{lines}");
}

#[test]
fn secret_in_place_of_a_key_is_not_repeated() {
    for text in ["auth.key = 'hush-hush'", "auth.key = ['hush-hush']"] {
        assert!(!load(text, &[], &[]).unwrap_err().concat().contains("hush"), "{text}");
    }
}

#[test]
fn ticker_rule_with_a_bare_symbol_gets_a_hint() {
    let config =
        load("channel = [{pattern = 'EUR*', kind = 'ticker'}, {pattern = '*', kind = 'ticker'}]", &[], &[]).unwrap();
    assert!(matches!(&config.warnings[..], [only] if only.contains("\"ticker:EUR*\"")), "{:?}", config.warnings);
}
