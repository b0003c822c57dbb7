//! Commands that take the certificate of a node from its configuration.

use std::fs;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

use super::{Server, fails, run, stderr};

/// A private CA whose certificate is in no file.
fn authority() -> Issuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "Private CA");
    Issuer::new(params, KeyPair::generate().unwrap())
}

/// A node with a certificate for `name`, and the path of a configuration that has its port.
fn node(authority: &Issuer<'_, KeyPair>, name: &str, expiry_year: i32) -> (Server, String) {
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(expiry_year, 1, 1);
    let key = KeyPair::generate().unwrap();

    let home = tempfile::tempdir().unwrap();
    let [cert_file, key_file, file] = ["tls.crt", "tls.key", "node.toml"].map(|name| home.path().join(name));
    fs::write(&cert_file, params.signed_by(&key, authority).unwrap().pem()).unwrap();
    fs::write(&key_file, key.serialize_pem()).unwrap();
    let config = format!(
        "auth.key = [{{ name = 'publisher', secret = 'the-key-of-the-publisher', scopes = ['publish'] }}]
        listen.tls = {{ cert = '{}', key = '{}' }}",
        cert_file.display(),
        key_file.display()
    );
    fs::write(&file, &config).unwrap();

    let server = Server::start_with(home, "127.0.0.1:0", &["-c", file.to_str().unwrap()]);
    let address = server.http.trim_start_matches("http://");
    let config = server.file("tickwire.toml", &format!("{config}\nlisten.http = '{address}'"));
    (server, config)
}

#[test]
fn configured_certificate_is_trusted_whatever_its_issuer_and_name() {
    for name in ["localhost", "quotes.example"] {
        let (_server, config) = node(&authority(), name, 2090);
        for line in ["publish A --last 1", "symbols", "watch A --count 1", "check"] {
            let output = run(&line.split(' ').chain(["-c", &config]).collect::<Vec<_>>());
            assert!(output.status.success(), "{line} at {name}: {}", stderr(&output));
        }
    }
}

#[test]
fn configuration_vouches_for_no_other_certificate_and_yields_to_a_named_ca() {
    let authority = authority();
    let [(_server, config), (other, _)] = [(); 2].map(|()| node(&authority, "localhost", 2090));

    let url = other.http.replace("http://127.0.0.1", "https://localhost");
    fails(&["symbols", "-c", &config, "--url", &url], 3, &["invalid peer certificate", "--ca FILE"]);

    let ca = other.home.path().join("tls.crt");
    fails(&["symbols", "-c", &config, "--ca", ca.to_str().unwrap()], 3, &["invalid peer certificate"]);
}

#[test]
fn configured_certificate_is_refused_once_it_has_expired() {
    let (_server, config) = node(&authority(), "localhost", 2020);
    fails(&["symbols", "-c", &config], 3, &["expired"]);
}
