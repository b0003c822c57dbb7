//! `[cluster]`: how the node finds and trusts its peers.

mod reachability;

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use tickwire_auth::STRONG_SECRET_BYTES;
use tickwire_cluster::{DiscoveryConfig, MeshTls};

use super::{HOUR, Section, millis, secs};
use crate::{
    certificates::{Identity, check_authority},
    interfaces,
    layers::TreeNode,
    sections::{ClusterConfig, TlsFiles},
    values::Setting,
};

/// The hint for a missing secret.
const CREATE_SECRET: &str = "Create one with: openssl rand -hex 32";

/// How peers are found.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Discovery {
    None,
    Static,
    Dns,
    DnsSrv,
    Kubernetes,
}

const DISCOVERIES: [(&str, Discovery); 5] = [
    ("none", Discovery::None),
    ("static", Discovery::Static),
    ("dns", Discovery::Dns),
    ("dns_srv", Discovery::DnsSrv),
    ("kubernetes", Discovery::Kubernetes),
];

/// The keys that say where peers are: the name, the kinds of discovery that use it, and an example value.
const PEER_KEYS: [(&str, &[Discovery], &str); 4] = [
    ("seeds", &[Discovery::Static], "[\"10.0.0.5:4100\", \"10.0.0.6:4100\"]"),
    ("dns_name", &[Discovery::Dns, Discovery::DnsSrv], "\"tickwire-headless\""),
    ("service", &[Discovery::Kubernetes], "\"tickwire-headless\""),
    ("namespace", &[Discovery::Kubernetes], "\"default\""),
];

pub(super) fn cluster(s: &Section<'_>, mesh: SocketAddr) -> ClusterConfig {
    let name = s.value_by("name", "tickwire".to_owned(), read_name, String::to_toml);
    let discovery = discovery(s);
    let config = ClusterConfig {
        name,
        advertise: advertise(s, mesh, discovery.is_some()),
        discovery,
        secret: s.secret("secret", STRONG_SECRET_BYTES),
        secret_previous: s.secret("secret_previous", STRONG_SECRET_BYTES),
        poll_interval: s.between("poll_interval", secs(10), millis(100), HOUR),
        join_timeout: s.between("join_timeout", millis(500), Duration::ZERO, secs(60)),
        expect: s.adjustable("expect"),
        require: s.value("require", false),
        tls: s.section("tls", tls),
    };
    if config.require && config.expect.is_none() && s.is_valid("expect") {
        s.problem("require", format!("needs {}; set it to the required number of nodes", s.key("expect")));
    }
    let is_secret_valid = s.is_valid("secret") && s.is_valid("secret_file");
    if config.secret_previous.is_some() && config.secret.is_none() && is_secret_valid {
        s.problem("secret_previous", format!("needs {}; set that to the new secret", s.key("secret")));
    }
    if let Some((key, address)) = remote_address(&config, mesh).filter(|_| config.secret.is_none() && is_secret_valid) {
        let message = format!(
            "is missing, but other machines can reach {key} {}, so anyone there could join the cluster. {CREATE_SECRET} and set it on every node \
             (cluster.secret_file or TICKWIRE_CLUSTER__SECRET), or set listen.mesh to 127.0.0.1",
            address.to_toml()
        );
        s.problem("secret", message);
    }
    if s.is_valid("advertise") {
        reachability::check(s, &config, mesh);
    }
    config
}

/// The address at which other machines can reach the mesh port, if there is one.
fn remote_address(config: &ClusterConfig, mesh: SocketAddr) -> Option<(&'static str, SocketAddr)> {
    config.discovery.as_ref()?;
    let addresses = [("listen.mesh", Some(mesh)), ("cluster.advertise", config.advertise)];
    let mut open = addresses.into_iter().filter_map(|(key, address)| Some((key, address?)));
    open.find(|(_, address)| !address.ip().is_loopback())
}

/// Reads how peers are found, and reports missing and unused keys.
fn discovery(s: &Section<'_>) -> Option<DiscoveryConfig> {
    let chosen = s.choice("discovery", Discovery::None, &DISCOVERIES);
    let seeds = s.option_by("seeds", read_seeds, Setting::to_toml);
    let dns_name = s.option_by("dns_name", read_dns_name, Setting::to_toml);
    let namespace = s.option_by("namespace", read_label, Setting::to_toml);
    let service = s.option_by("service", read_label, Setting::to_toml);
    if s.is_valid("discovery") {
        for (key, readers, example) in PEER_KEYS {
            check_peer_key(s, chosen, (key, readers, example));
        }
    }
    // A missing value has been reported above and is replaced by an empty one, so that the settings that depend on a cluster are checked as well.
    Some(match chosen {
        Discovery::None => return None,
        Discovery::Static => DiscoveryConfig::Static { seeds: seeds.unwrap_or_default() },
        Discovery::Dns => DiscoveryConfig::Dns { name: dns_name.unwrap_or_default() },
        Discovery::DnsSrv => DiscoveryConfig::DnsSrv { name: dns_name.unwrap_or_default() },
        Discovery::Kubernetes => DiscoveryConfig::Kubernetes { namespace, service: service.unwrap_or_default() },
    })
}

/// Reports a key that the chosen discovery needs but that is not set, and a key that is set but not used.
fn check_peer_key(s: &Section<'_>, chosen: Discovery, (key, readers, example): (&str, &[Discovery], &str)) {
    let name = |discovery| DISCOVERIES.iter().find(|(_, known)| *known == discovery).map_or("", |(name, _)| name);
    let is_read = readers.contains(&chosen);
    if is_read && !s.has(key) && key != "namespace" {
        let message = format!("{:?} needs {}, for example {example}", name(chosen), s.key(key));
        s.problem("discovery", message);
    } else if !is_read && s.has(key) {
        let wanted: Vec<_> = readers.iter().map(|reader| format!("{:?}", name(*reader))).collect();
        let message = format!(
            "is not used while cluster.discovery is {:?}; set that to {}, or remove this key",
            name(chosen),
            wanted.join(" or ")
        );
        s.problem(key, message);
    }
}

/// The address that peers connect to. Peers cannot connect to an unspecified address such as `0.0.0.0`. It is replaced only if the machine has
/// exactly one other address.
fn advertise(s: &Section<'_>, mesh: SocketAddr, in_cluster: bool) -> Option<SocketAddr> {
    let set = s.option_by("advertise", |node| read_advertise(node, mesh.port()), Setting::to_toml);
    if set.is_some() || !in_cluster || !mesh.ip().is_unspecified() || !s.is_valid("advertise") {
        return set;
    }
    match interfaces::addresses(mesh.is_ipv4()).as_slice() {
        [only] => Some(SocketAddr::new(*only, mesh.port())),
        several => {
            let found = match several {
                [] => "this machine has no other address".to_owned(),
                _ => {
                    format!("this machine has {}", several.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(", "))
                }
            };
            let message = format!(
                "is missing: peers cannot connect to listen.mesh {}, and {found}. Set it to the address at which peers reach this node. In \
                 Kubernetes, set TICKWIRE_CLUSTER__ADVERTISE from status.podIP",
                mesh.to_toml()
            );
            s.problem("advertise", message);
            None
        }
    }
}

/// An address without a port gets the port of the mesh. In Kubernetes, a pod knows only its address.
fn read_advertise(node: &TreeNode, port: u16) -> Result<SocketAddr, String> {
    let text = String::read(node).unwrap_or_default();
    let address = match text.trim().parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, port),
        Err(_) => SocketAddr::read(node)
            .map_err(|_| "is neither an address nor an address:port, for example \"10.0.0.5:4100\"".to_owned())?,
    };
    if address.ip().is_unspecified() {
        return Err(
            "is not an address that peers can connect to; set the address at which they reach this node".to_owned()
        );
    }
    Ok(address)
}

fn read_name(node: &TreeNode) -> Result<String, String> {
    match String::read(node)? {
        name if name.is_empty() || name.len() > 128 || name.chars().any(char::is_control) => {
            Err("is not a valid cluster name: expected 1 to 128 bytes".to_owned())
        }
        name => Ok(name),
    }
}

fn read_seeds(node: &TreeNode) -> Result<Vec<String>, String> {
    let seeds = Vec::<String>::read(node)?;
    match seeds.iter().find(|seed| !has_port(seed)) {
        Some(seed) => Err(format!("contains {seed:?}, which is not a host:port, for example \"10.0.0.5:4100\"")),
        None => Ok(seeds),
    }
}

/// Whether a text is `host:port`. IPv6 addresses must be in brackets.
fn has_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let is_host = !host.is_empty() && (!host.contains(':') || (host.starts_with('[') && host.ends_with(']')));
    is_host && !host.contains(char::is_whitespace) && port.parse::<u16>().is_ok_and(|port| port > 0)
}

/// Reads a DNS name with or without a port.
fn read_dns_name(node: &TreeNode) -> Result<String, String> {
    let text = String::read(node)?;
    let name = text.rsplit_once(':').map_or(text.as_str(), |(name, _)| name);
    let is_name = |name: &str| {
        (1..=253).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };
    if !is_name(name) || (text.contains(':') && !has_port(&text)) {
        return Err("is not a valid DNS name, for example \"tickwire-headless.default.svc.cluster.local\"".to_owned());
    }
    Ok(text)
}

/// Reads the name of a Kubernetes object.
fn read_label(node: &TreeNode) -> Result<String, String> {
    let text = String::read(node)?;
    let is_label = (1..=63).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
    if is_label {
        Ok(text)
    } else {
        Err("is not a valid Kubernetes name: expected lower-case letters, digits and \"-\"".to_owned())
    }
}

/// Reads the files too, so that `config check` finds invalid certificates.
fn tls(s: &Section<'_>) -> Option<MeshTls> {
    const FILES: [&str; 3] = ["cert", "key", "ca"];
    let [cert, key, ca] = FILES.map(|key| s.option::<PathBuf>(key));
    let server_name = s.option::<String>("server_name");
    let is_set = |key: &&&str| s.has(key);
    if let Some(has) = FILES.iter().chain(&["server_name"]).find(is_set) {
        for missing in FILES.iter().filter(|key| !s.has(key)) {
            s.problem(has, format!("needs {}: mutual TLS requires cert, key and ca", s.key(missing)));
        }
    }
    let tls = MeshTls { cert: cert?, key: key?, ca: ca?, server_name };
    let files = TlsFiles { cert: tls.cert.clone(), key: tls.key.clone(), client_ca: None };
    let checks = [Identity::read(&files).map(drop), check_authority("ca", &tls.ca)];
    for error in checks.into_iter().filter_map(Result::err) {
        s.problem(error.setting(), error.to_string());
    }
    Some(tls)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{layers::Item, problem::Origin};

    fn text(text: &str) -> TreeNode {
        TreeNode::new(Origin::Default, Item::Text(text.to_owned()))
    }

    #[test]
    fn advertised_address_defaults_to_mesh_port() {
        for (seen, expected) in [
            ("10.0.0.5", Some("10.0.0.5:4100")),
            ("10.0.0.5:7", Some("10.0.0.5:7")),
            ("fd00::1", Some("[fd00::1]:4100")),
            ("[fd00::1]:7", Some("[fd00::1]:7")),
            ("0.0.0.0:7", None),
            ("::", None),
            ("tickwire-0", None),
        ] {
            let read = read_advertise(&text(seen), 4100).ok().map(|address| address.to_string());
            assert_eq!(read.as_deref(), expected, "{seen}");
        }
    }
}
