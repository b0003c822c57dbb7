//! The layers of crates. Cargo refuses cycles, and these tests refuse the dependencies that would blur a layer.

use std::fs;

use tickwire_tests::workspace::CRATES;

/// The folders of `crates`, from the bottom up. The crates in any other folder compose a program.
const LAYERS: [&str; 3] = ["core", "node", "extensions"];

/// Pairs of an extension and the others that it builds on. The rest compile side by side.
const EXTENSION_BASES: [(&str, &[&str]); 4] = [
    ("custom", &["devices", "shared"]),
    ("delayed", &["pipelines"]),
    ("edge", &["devices", "shared"]),
    ("scripts", &["devices", "shared"]),
];

/// Crates of the core that must not know each other, so that each can be understood and simulated alone.
const SIBLINGS: [&str; 6] = ["channels", "cluster", "market", "presence", "rooms", "store"];

/// The path of a crate below `crates`, such as `["extensions", "devices", "mqtt"]`.
fn place(name: &str) -> Vec<String> {
    let parts = CRATES[name].iter().rev().take_while(|part| *part != "crates");
    let mut place: Vec<_> = parts.map(|part| part.display().to_string()).collect();
    place.reverse();
    place
}

fn layer(name: &str) -> usize {
    LAYERS.iter().position(|layer| *layer == place(name)[0]).unwrap_or(LAYERS.len())
}

/// The subcommands of an extension belong to the command line, although they lie in its folder.
fn is_subcommands(name: &str) -> bool {
    name.ends_with("-commands")
}

/// Pairs of a crate and another of ours that it depends on, outside of its tests.
fn dependencies() -> Vec<(&'static str, String)> {
    let mut pairs = Vec::new();
    for (name, folder) in CRATES.iter() {
        let manifest: toml::Table = fs::read_to_string(folder.join("Cargo.toml")).unwrap().parse().unwrap();
        let all = manifest["dependencies"].as_table().unwrap().keys();
        pairs.extend(all.filter_map(|other| Some((name.as_str(), other.strip_prefix("tickwire-")?.to_owned()))));
    }

    assert!(pairs.contains(&("devices", "mqtt".to_owned())), "the manifests were not read");
    pairs
}

#[test]
fn no_crate_depends_on_a_higher_layer() {
    for (name, other) in dependencies().into_iter().filter(|(name, _)| !is_subcommands(name)) {
        assert!(layer(&other) <= layer(name), "{name} must not depend on {other}");
    }
}

#[test]
fn siblings_of_the_core_do_not_know_each_other() {
    for (name, other) in dependencies() {
        assert!(!(SIBLINGS.contains(&name) && SIBLINGS.contains(&&*other)), "{name} must not depend on {other}");
    }
}

/// The simulator runs them without a node.
#[test]
fn rules_of_extensions_do_not_depend_on_the_node() {
    let is_rules = |name: &str| place(name).len() == 3 && !is_subcommands(name);

    for (name, other) in dependencies().into_iter().filter(|(name, _)| is_rules(name)) {
        assert!(place(&other)[0] == "core" || is_rules(&other), "{name} must not depend on {other}");
    }
}

#[test]
fn extensions_build_only_on_their_bases() {
    let extension_of = |name: &str| place(name).get(1).filter(|_| place(name)[0] == "extensions").cloned();

    for (name, other) in dependencies() {
        let Some((extension, base)) = extension_of(name).zip(extension_of(&other)) else { continue };
        let is_base = EXTENSION_BASES.iter().any(|(upper, bases)| *upper == extension && bases.contains(&&*base));
        assert!(extension == base || is_base, "{name} must not depend on {other}");
    }
}
