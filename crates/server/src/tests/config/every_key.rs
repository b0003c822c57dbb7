//! Configurations that set many keys to other values than their defaults.

use tempfile::TempDir;

use super::*;

const CORE: &str = include_str!("every_key/core.toml");
const EDGE: &str = include_str!("every_key/edge.toml");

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
        ("instruments", "our_name\nA"),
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

#[test]
fn each_line_of_the_examples_is_required_or_changes_the_settings() {
    // The addresses of feeds and their proxies can contain secrets, so they are not printed.
    let comparable = |config: Config| (config.feeds.clone(), config.venues.clone(), typed_values(config));
    let read = |text: &str| load(text, &[], &[]).map(comparable);
    let mut without_effect = Vec::new();
    let (texts, _folder) = examples();
    for text in texts {
        let complete = Ok(read(&text).unwrap());
        for (index, line) in text.lines().enumerate().filter(|(_, line)| line.contains(" = ")) {
            let mut others: Vec<_> = text.lines().collect();
            others.remove(index);
            if read(&others.join("\n")) == complete {
                without_effect.push(line.to_owned());
            }
        }
    }
    assert_eq!(without_effect, [""; 0]);
}
