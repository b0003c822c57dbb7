//! `[edge]`, and the keys of sites.

use super::*;

const SECRET: &str = "a-secret-of-thirty-two-bytes-or-more";

#[test]
fn edge_settings_that_can_never_work_are_errors() {
    check_problems("[edge]\ninterval = '1s'", &[], &[], &["edge.core: is missing", "edge.key_file: is missing"]);
    let key = written(SECRET);
    let edge = format!("[edge]\ncore = 'http://127.0.0.1:1'\nkey_file = '{}'\n", key.path().display());
    assert!(settings(&edge, &[]).is_edge);
    for (set, expected) in [
        ("edge.core=core:4001", "is not a list of URLs"),
        ("edge.follow=['room:*']", "expected tickers"),
        ("edge.send=['plant/*']", "needs edge.path"),
        (&format!("auth.jwt.hs256_secret={SECRET}"), "could sign tokens for all users"),
        ("auth.publish=open", "is not possible with [edge]"),
        ("demo.enabled=true", "is not possible with [edge]"),
    ] {
        check_problems(&edge, &[], &[set], &[expected]);
    }
}

#[test]
fn only_the_key_of_a_site_has_lists() {
    let key = |lines: &str| format!("[[auth.key]]\nname = 'paris'\nsecret = '{SECRET}'\n{lines}");
    check_problems(
        &key("scopes = ['publish']\npublish = ['*']"),
        &[],
        &[],
        &["applies only to the key of an edge location"],
    );
    check_problems(&key("scopes = ['edge']\npublish = ['plant/+/heat']"), &[], &[], &["+ is not possible here"]);
    let warnings = load(&key("scopes = ['edge']"), &[], &[]).unwrap().warnings;
    assert!(warnings.iter().any(|warning| warning.contains("can read nothing")), "{warnings:?}");
}
