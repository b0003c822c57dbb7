//! Configurations that set each key of [`Settings`] to another value than its default.

use std::collections::BTreeSet;

use tempfile::TempDir;

use super::*;

const CORE: &str = include_str!("core.toml");
const EDGE: &str = include_str!("edge.toml");

/// Each one is used by a feed and by a sink.
const CONNECTIONS: [&str; 5] = [
    "kind = 'kafka'\nmechanism = 'scram-sha-512'\nusername = 'u'\npassword_file = 'DIR/secret'\ncompression = 'gzip'",
    "kind = 'kafka'\nmechanism = 'oauthbearer'\ntoken_file = 'DIR/secret'\nextensions = { a = 'b' }",
    "kind = 'kafka'\nmechanism = 'oauthbearer'\ntoken_url = 'https://127.0.0.1:1'\nscope = 's'\nusername = 'u'\npassword_file = 'DIR/secret'",
    "kind = 'nats'\ncreds_file = 'DIR/secret'\ntls.enabled = true",
    "kind = 'rabbitmq'\nvirtual_host = 'v'\ntls.ca = 'DIR/cert'\ntls.cert = 'DIR/cert'\ntls.key = 'DIR/key'",
];

/// The texts for a core and for two edge nodes, and the folder with the files that they name.
fn examples() -> ([String; 3], TempDir) {
    let folder = TempDir::new().unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let cert = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap().self_signed(&key).unwrap();
    for (name, text) in [
        ("secret", "sixteen-bytes-or-more"),
        ("url", "http://127.0.0.1:1"),
        ("headers", "a: b"),
        ("instruments", "symbol"),
        ("cert", &cert.pem()),
        ("key", &key.serialize_pem()),
    ] {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let mut core = CORE.to_owned();
    for (i, connection) in CONNECTIONS.iter().enumerate() {
        let shared = format!("name = 'n{i}'\nservers = ['127.0.0.1:1']\n{connection}");
        core += &format!("[[feed]]\ntopics = ['in{i}']\n{shared}\n[[sink]]\ntopic = 'out'\n{shared}\n");
    }
    let edge_with_ca = EDGE.replace("tls.ca", "ca");
    ([&core, EDGE, &edge_with_ca].map(|text| text.replace("DIR", &folder.path().to_string_lossy())), folder)
}

/// `feed.ack` for `feed[1].ack` and for `feed[kafka].ack`.
fn without_brackets(key: &str) -> String {
    key.split(['[', ']']).step_by(2).collect()
}

#[test]
fn examples_set_each_key_that_is_newer_than_the_fields_of_config() {
    let list = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/compat/0.3.0/settings.txt");
    let mut covered: BTreeSet<_> = std::fs::read_to_string(list).unwrap().lines().map(without_brackets).collect();
    // These have no field in `Settings`. The tests of the defaults show their effects.
    covered.extend(["edition", "topics.built_in"].map(str::to_owned));
    // The store's URL carries these. The tests of the store show that.
    for table in ["store.tls", "store.cache.tls"] {
        covered.extend(["ca", "cert", "key"].map(|key| format!("{table}.{key}")));
    }
    let mut known = BTreeSet::new();
    let (texts, _folder) = examples();
    for findings in texts.map(|text| read_all(&text)) {
        let set = findings.entries.iter().filter(|entry| entry.origin != Origin::Default);
        covered.extend(set.map(|entry| without_brackets(&entry.key)));
        known.extend(findings.known.iter().map(|key| without_brackets(key)));
    }
    let is_table = |key: &str| covered.iter().any(|inner| inner.starts_with(&format!("{key}.")));
    let missing: Vec<_> = known.difference(&covered).filter(|key| !is_table(key)).collect();
    assert!(missing.is_empty(), "add to core.toml or edge.toml: {missing:?}");
}

#[test]
fn each_line_of_the_examples_is_required_or_changes_the_settings() {
    let read = |text: &str| load(text, &[], &[]).map(|config| format!("{:?}", Settings::of(&config).unwrap()));
    let (texts, _folder) = examples();
    for text in texts {
        let complete = Ok(read(&text).unwrap());
        for (index, line) in text.lines().enumerate().filter(|(_, line)| line.contains(" = ")) {
            let mut others: Vec<_> = text.lines().collect();
            others.remove(index);
            assert!(read(&others.join("\n")) != complete, "{line} has no effect");
        }
    }
}

#[test]
fn entries_give_the_settings_of_the_file_also_when_all_named_files_are_gone() {
    let (texts, folder) = examples();
    let loaded = texts.map(|text| {
        let file = written(&text);
        Config::load_with_app(Sources { file: Some(file.path().into()), ..Sources::default() }, false).0.unwrap()
    });
    folder.close().unwrap();
    for (config, of_file) in loaded {
        assert_eq!(format!("{:?}", Settings::of(&config).unwrap()), format!("{of_file:?}"));
    }
}
