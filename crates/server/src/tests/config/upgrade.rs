//! What becomes of the configurations of 0.7.0.

use super::*;

#[test]
fn edition_2027_selects_nothing() {
    let without = load("", &[], &[]).unwrap();
    let mut expected = values(&without);
    expected.insert("edition", Some("2027"));

    let config = load("edition = 2027", &[], &[]).unwrap();
    assert_eq!((values(&config), &config.warnings), (expected, &without.warnings));
}

#[test]
fn other_or_misplaced_edition_is_refused() {
    check_problems("edition = 2026", &[], &[], &["2026 selects defaults that this version does not have"]);
    check_problems("[log]\nedition = 2027", &[], &[], &["move it to the top of the file"]);
}

#[test]
fn removed_setting_gets_its_step_and_is_refused_unless_it_asks_for_what_applies() {
    for (key, todays, former, step) in [
        ("auth.additive", "true", "false", "join = \"token\""),
        ("balance.replaces_max_age", "true", "false", "balance.enabled = false"),
        ("market.exchange_day", "yes", "no", "stop sending them"),
        ("topics.reserved", "['book']", "[]", "another prefix"),
        ("trades.topics", "true", "false", "another prefix"),
    ] {
        check_problems("", &[], &[&format!("{key}={former}")], &[step]);

        let warnings = load("", &[], &[&format!("{key}={todays}")]).unwrap().warnings;
        assert!(matches!(&warnings[..], [only] if only.contains(key) && only.contains(step)), "{warnings:?}");
    }
}

#[test]
fn file_that_would_grant_more_must_say_so() {
    let with_mqtt = "listen.mqtt = '127.0.0.1:1'\nchannel = [{pattern = 'ticker:*', kind = 'ticker'}]";
    for (text, refusal, remedy) in [
        ("channel = [{pattern = 'ticker:EUR*', kind = 'ticker'}]", "leave out ticker:*.", "topics.built_in=[]"),
        ("channel = [{pattern = '*', kind = 'room', join = 'token'}]", "leave out ticker:*.", "topics.built_in=market"),
        ("channel = []", "leave out ticker:*.", "topics.built_in=[]"),
        (with_mqtt, "leave out device:*, user:*, *.", "topics.built_in=[]"),
        ("topics.built_in = []\nchannel = [{pattern = 'book:*', kind = 'room'}]", "carry market data", "channel=[]"),
        ("sessions.limit = 1", "sessions.count: is missing", "sessions.count=connections"),
        ("auth.jwt.sessions_claim = 'max'", "sessions.count: is missing", "sessions.count=logins"),
        ("auth.role = [{name = 'pro', sessions = 2}]", "sessions.count: is missing", "sessions.count=logins"),
    ] {
        check_problems(text, &[], &[], &[refusal]);
        for accepted in [remedy, "edition=2027"] {
            assert_eq!(load(text, &[], &[accepted]).err(), None, "{text} with {accepted}");
        }
    }
}

#[test]
fn rules_that_leave_nothing_to_the_built_in_ones_need_no_statement() {
    for rules in ["{pattern = 'ticker:*', kind = 'ticker'}", "{pattern = 'game:*', kind = 'app'}"] {
        assert_eq!(load(&format!("channel = [{rules}]"), &[], &[]).err(), None, "{rules}");
    }
}
