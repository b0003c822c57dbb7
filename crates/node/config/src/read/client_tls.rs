//! The table `tls` of an outbound connection.

use tickwire_trust::{ClientIdentity, ClientTls};

use super::Section;
use crate::{
    certificates::{Identity, check_authority},
    sections::TlsFiles,
};

/// The keys `ca`, `cert` and `key`.
pub fn client_tls(s: &Section<'_>) -> ClientTls {
    let ca = s.option("ca");
    let identity = s.option("cert").zip(s.option("key")).map(|(cert, key)| ClientIdentity { cert, key });
    both_or_neither(s, ["cert", "key"]);

    let files = ClientTls { ca, identity };
    check_files(s, &files);
    files
}

/// The table `tls` beside a key with URLs. It would look like protection for `http://`, so it needs `https://`.
pub fn for_https<'a>(s: &Section<'_>, key: &str, urls: impl IntoIterator<Item = &'a String>) -> ClientTls {
    let tls = s.section("tls", client_tls);
    let is_encrypted = urls.into_iter().any(|url| url.to_ascii_lowercase().starts_with("https:"));
    if tls.is_set() && !is_encrypted && s.is_valid(key) {
        s.problem("tls", format!("is only used if {} begins with https://; set that, or remove it", s.key(key)));
    }
    tls
}

fn check_files(s: &Section<'_>, files: &ClientTls) {
    let authority = files.ca.as_ref().map(|file| check_authority("ca", file));
    let read = |ClientIdentity { cert, key }| Identity::read(&TlsFiles { cert, key, client_ca: None }).map(drop);
    let identity = files.identity.clone().map(read);
    for error in [authority, identity].into_iter().flatten().filter_map(Result::err) {
        s.problem(error.setting(), error.to_string());
    }
}

pub fn both_or_neither(s: &Section<'_>, [first, second]: [&str; 2]) {
    for (has, needs) in [(first, second), (second, first)] {
        if s.has(has) && !s.has(needs) {
            s.problem(has, format!("needs {}; set both keys, or neither", s.key(needs)));
        }
    }
}
