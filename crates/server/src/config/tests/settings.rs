//! [`Settings`]: what the entries of a configuration carry to the node.

use super::*;

#[cfg(all(feature = "kafka", feature = "nats", feature = "rabbitmq", feature = "logic"))]
mod every_key;

fn write_entry(config: &mut Config, key: &str, value: &str) {
    config.entries.iter_mut().find(|entry| entry.key == key).unwrap().value = Some(value.to_owned());
}

#[test]
fn settings_follow_the_fields_and_entries_that_a_program_changes() {
    let mut config = load("listen.coap = '127.0.0.1:1'", &[], &[]).unwrap();
    config.mqtt.sessions = 7;
    config.limits.outbox_bytes = 1_000;
    write_entry(&mut config, "tick_log.path", "'ticks'");
    config.entries.push(Entry { key: "own.key".into(), value: Some("?".into()), ..config.entries[0].clone() });
    let settings = Settings::of(&config).unwrap();
    assert_eq!(settings.coap.unwrap().settings.clients, 7);
    assert_eq!(settings.logic.payload_bytes, 500);
    assert_eq!(settings.tick_log.unwrap().path, PathBuf::from("ticks"));
}

#[test]
fn configuration_without_entries_has_the_defaults() {
    let built = Settings::of(&Config { entries: Vec::new(), ..Config::default() }).unwrap();
    assert_eq!(format!("{built:?}"), format!("{:?}", settings("", &[])));
}

#[tokio::test]
async fn invalid_entry_stops_the_start_instead_of_turning_a_feature_off() {
    let mut config = Config::default();
    write_entry(&mut config, "balance.delay", "soon");
    let error = crate::App::build(config).await.map(drop).unwrap_err().to_string();
    assert!(error.contains("balance.delay: soon is not a duration"), "{error}");
}

#[test]
fn recorded_defaults_do_not_count_as_set() {
    let own = settings("channel = [{pattern = 'room:*', kind = 'app'}]", &[]);
    assert_eq!((own.own_channels.len(), own.has_channel_entries, own.is_anonymous_write_set), (1, false, false));
    assert!(settings("auth.anonymous.write = false", &[]).is_anonymous_write_set);
}
