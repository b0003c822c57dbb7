//! Files that take effect without a signal.

use super::*;

const PUBLISHER: &str = r#"{"name": "in", "secret": "sixteen-bytes-or-more", "scopes": ["publish"]}"#;
const READER: &str = r#"{"name": "desk", "secret": "another-sixteen-bytes", "allow": ["ticker:EUR*"]}"#;

/// The configuration after a key that lists its topics has joined a mounted list, and the one that a restart gives.
fn with_new_reader(sets: &[&str]) -> [Config; 2] {
    let list = written(&format!("[{PUBLISHER}]"));
    let env = vec![("TICKWIRE_AUTH__KEY_FILE".to_owned(), list.path().display().to_string())];
    let sources = Sources { file: None, env, sets: sets.iter().map(|set| (*set).to_owned()).collect() };
    let running = Config::load(sources.clone(), EXTENSIONS).unwrap();
    assert!(running.auth.anonymous.read);

    std::fs::write(list.path(), format!("[{PUBLISHER}, {READER}]")).unwrap();
    let reread = reread(&running, &MountedFile::all(sources.clone(), &running, EXTENSIONS));
    assert!(reread.refused.is_empty(), "{:?}", reread.refused);
    [reread.config, Config::load(sources, EXTENSIONS).unwrap()]
}

/// The channel rules, with the settings that extensions have attached.
fn rules(config: &Config) -> String {
    format!("{:?}", config.channels)
}

#[test]
fn reader_in_a_mounted_list_closes_prices_as_a_restart_would() {
    let channels = "channel=[{pattern='room:*', kind='room'}, {pattern='state:*', kind='state', tick='1s'}]";
    let [reread, restarted] = with_new_reader(&[BUILT_IN, channels, "examples.enabled=true"]);

    assert!(!reread.auth.anonymous.read);
    assert_eq!((rules(&reread), reread.books_join), (rules(&restarted), Access::Token));
    assert_eq!(values(&reread), values(&restarted));
}

#[test]
fn reader_in_a_mounted_list_leaves_prices_open_if_a_setting_opens_them() {
    let [reread, restarted] = with_new_reader(&["auth.anonymous.read=true"]);

    assert!(reread.auth.anonymous.read);
    assert_eq!(rules(&reread), rules(&restarted));
}
