//! The printed default file, and the built-in rules.

use tickwire_devices::settings::TopicConfig;

use super::*;

const MQTT: &str = "listen.mqtt=127.0.0.1:1";

/// Everything that a configuration means to a node. `None` if it is invalid.
fn meaning(text: &str, sets: &[&str]) -> Option<String> {
    let config = load(text, &[], sets).ok()?;
    let values = format!("{:#?}", values(&config));
    Some(values + &typed_values(config))
}

#[track_caller]
fn assert_same(one: Option<String>, other: Option<String>, case: &str) {
    let [one, other] = [one, other].map(|meaning| meaning.unwrap_or_else(|| "invalid".to_owned()));
    assert_eq!(one.lines().zip(other.lines()).find(|(one, other)| one != other), None, "{case}");
}

fn rules(text: &str, sets: &[&str]) -> Vec<String> {
    let config = load(text, &[], &[&[BUILT_IN], sets].concat()).unwrap();
    config.channels.iter().map(|rule| format!("{} {:?}", rule.pattern, rule.join)).collect()
}

#[test]
fn default_file_changes_nothing_beside_other_settings() {
    let key = written("sixteen-bytes-or-more");
    let edge = format!("edge={{core='http://127.0.0.1:1', key_file='{}'}}", key.path().display());
    for set in [
        "log.level=info",
        "edition=2027",
        "auth.jwt.hs256_secret=a-secret-of-thirty-two-bytes-or-more",
        "auth.anonymous.read=false",
        "auth.anonymous.write=true",
        MQTT,
        "listen.coap=127.0.0.1:1",
        "listen.http=0.0.0.0:1",
        "cluster={discovery='static', seeds=['127.0.0.1:1']}",
        "store={kind='embedded', path='data'}",
        "store={kind='redis', url='redis://127.0.0.1:1'}",
        "auth.key=[{name='a', secret='sixteen-bytes-or-more', scopes=['edge'], publish=['a:*']}]",
        &edge,
    ] {
        assert_same(meaning(&default_text(EXTENSIONS), &[set]), Some(meaning("", &[set]).expect(set)), set);
    }
}

#[test]
fn editing_a_line_of_the_default_file_is_like_writing_only_that_line() {
    let text = default_text(EXTENSIONS);
    let lines: Vec<_> = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    let mut header = "";
    for (index, line) in lines.iter().enumerate() {
        let Some((key, value)) = line.split_once(" = ") else {
            header = line;
            continue;
        };
        let other = match (value, value.find(|c: char| c.is_ascii_digit())) {
            ("true", _) => "false".to_owned(),
            ("false", _) => "true".to_owned(),
            ("[]", _) => "['a']".to_owned(),
            (_, Some(digit)) => format!("{}1{}", &value[..digit], &value[digit..]),
            (_, None) => continue,
        };
        let edited = format!("{key} = {other}");
        let whole = [&lines[..index], &[&edited], &lines[index + 1..]].concat().join("\n");
        assert_same(meaning(&whole, &[]), meaning(&format!("{header}\n{edited}"), &[]), &edited);
    }
}

#[test]
fn market_data_needs_no_rule_but_rooms_do() {
    let room = "channel = [{pattern = 'room:*', kind = 'room'}]";
    assert_eq!(rules("", &[]), ["ticker:* Anyone"]);
    assert_eq!(rules(room, &["auth.anonymous.read=false"]), ["room:* Token", "ticker:* Token"]);
    assert_eq!(rules(room, &[MQTT]), ["room:* Anyone", "ticker:* Anyone", "device:* Token", "user:* Token", "* Token"]);
    assert_eq!(rules("", &[MQTT, "topics.built_in=market"]), ["ticker:* Anyone"]);
}

#[test]
fn only_a_rule_that_names_tickers_overrides_the_built_in_one() {
    let locked = |list: &str| rules(&format!("auth.anonymous.read = false\nchannel = [{list}]"), &[]);
    let open = |pattern: &str, kind: &str| format!("{{pattern = '{pattern}', kind = '{kind}', join = 'anyone'}},");
    let both = open("ticker:FREE", "ticker") + &open("*", "room");
    assert_eq!(locked(&both), ["ticker:FREE Anyone", "ticker:* Token", "* Anyone"]);
    assert_eq!(locked(&open("ticker:*", "ticker")), ["ticker:* Anyone"]);
    assert_eq!(locked(&open("*", "ticker")), ["* Anyone"]);
}

#[test]
fn unknown_group_of_built_in_rules_is_refused() {
    check_problems("topics.built_in = ['rooms']", &[], &[], &["contains \"rooms\""]);
}

#[test]
fn catch_all_room_does_not_take_the_private_topics_of_devices_and_users() {
    let found = rules("channel = [{pattern = '*', kind = 'room'}]", &[MQTT]);
    assert_eq!(found, ["ticker:* Anyone", "device:* Token", "user:* Token", "* Anyone"]);
}

#[test]
fn built_in_rule_does_not_take_the_settings_of_a_hidden_rule_with_its_pattern() {
    let rules =
        "channel = [{pattern = '*', kind = 'room'}, {pattern = 'user:*', kind = 'topic', offline_messages = 0}]";
    let config = load(rules, &[], &[BUILT_IN, MQTT]).unwrap();

    let for_users = config.channels.iter().filter(|rule| rule.pattern.to_string() == "user:*");
    assert_eq!(Vec::from_iter(for_users.map(|rule| TopicConfig::of(rule).offline_messages)), [100, 0]);
}

#[test]
fn mistakes_in_the_keys_of_a_kind_name_their_cause() {
    let state = "topics.built_in = []\n[[channel]]\npattern = 'state:*'\nkind = 'state'\n";
    let topic = "[[channel]]\npattern = 'plant:*'\nkind = 'topic'\nbytes = '1MiB'";
    check_problems(
        &format!("{state}{topic}"),
        &[],
        &[],
        &["channel[1].bytes: unknown key; it belongs to another kind"],
    );
    check_problems(&format!("{state}[channel.keys]\npattern = 'a'"), &[], &[], &["as [[channel.keys]], and"]);
}
