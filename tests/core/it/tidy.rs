//! Rules of the architecture that the compiler does not check, such as where a framework may be used.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use tickwire_tests::workspace::CRATES;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

fn manifest(path: &Path) -> toml::Table {
    fs::read_to_string(path).unwrap().parse().unwrap()
}

/// The dependencies of a crate, without those of its tests.
fn dependencies(krate: &str) -> BTreeSet<String> {
    let manifest = manifest(&CRATES[krate].join("Cargo.toml"));
    manifest["dependencies"].as_table().unwrap().keys().cloned().collect()
}

fn crates() -> Vec<String> {
    CRATES.keys().cloned().collect()
}

/// All files in a folder whose names end with this suffix.
fn files(folder: &Path, suffix: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut open = vec![folder.to_owned()];
    while let Some(folder) = open.pop() {
        for entry in fs::read_dir(&folder).into_iter().flatten() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            if path.is_dir() && !matches!(name.as_str(), "target" | "node_modules" | "generated" | "dist") {
                open.push(path);
            } else if name.ends_with(suffix) {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

fn rust_sources() -> impl Iterator<Item = (PathBuf, String)> {
    let root = root();
    let folders = ["crates", "examples", "tests", "fuzz"].map(|folder| files(&root.join(folder), ".rs"));
    folders.into_iter().flatten().map(|path| (path.clone(), fs::read_to_string(path).unwrap()))
}

/// A release must not contain code that crashes it on purpose. So only dev-dependencies may enable the features of `tickwire-faults`, and no other
/// crate may have a feature that does.
#[test]
fn releases_contain_no_faults() {
    let mut manifests = files(&root().join("crates"), "Cargo.toml");
    manifests.push(root().join("tests/Cargo.toml"));
    manifests.push(root().join("fuzz/Cargo.toml"));
    for path in manifests {
        let manifest = manifest(&path);
        for table in ["dependencies", "build-dependencies"] {
            let faults = manifest.get(table).and_then(|table| table.get("tickwire-faults"));
            let features = faults.and_then(|faults| faults.get("features"));
            assert!(features.is_none(), "{}: [{table}] enables features of tickwire-faults", path.display());
        }
        let features = manifest.get("features").map(ToString::to_string).unwrap_or_default();
        let own = path.parent().unwrap().ends_with("faults");
        assert!(own || !features.contains("faults"), "{}: a feature enables tickwire-faults", path.display());
        assert!(!features.contains("default"), "{}: default features would be enabled in releases", path.display());
    }
    let shared = manifest(&root().join("Cargo.toml"));
    assert!(shared["workspace"]["dependencies"]["tickwire-faults"].get("features").is_none());
}

/// Each framework is used in few crates, so that it can be replaced.
#[test]
fn frameworks_are_used_only_in_allowed_crates() {
    let allowed_crates: [(&str, &[&str]); 8] = [
        ("axum", &["access", "node", "server"]),
        ("mio", &["workers", "channels", "bench", "node"]),
        ("clap", &["cli", "commands", "tickwire"]),
        (
            "rustls",
            &[
                "auth",
                "workers",
                "channels",
                "cluster",
                "feeds",
                "client",
                "commands",
                "testing",
                "store",
                "connectors",
                "trust",
                "sinks",
                "config",
                "runtime",
                "node",
            ],
        ),
        ("tokio-rustls", &["cluster", "store", "runtime", "node"]),
        ("tonic", &["proto", "cluster", "bench", "cli", "runtime", "node"]),
        ("tonic-types", &["runtime", "node"]),
        ("tracing-subscriber", &["config", "runtime", "cli"]),
    ];
    // An extension has routes and subcommands of its own, but its rules know no framework.
    let has_interfaces =
        |krate: &String| CRATES[krate].parent().unwrap().ends_with("extensions") || krate.ends_with("-commands");

    for krate in crates().into_iter().filter(|krate| !has_interfaces(krate)) {
        let used = dependencies(&krate);
        for (library, allowed) in allowed_crates {
            assert!(!used.contains(library) || allowed.contains(&krate.as_str()), "{krate} must not use {library}");
        }
    }
}

#[test]
fn banned_libraries_are_not_in_cargo_lock() {
    let deny = manifest(&root().join("deny.toml"));
    let lock = manifest(&root().join("Cargo.lock"));
    let packages: BTreeSet<_> =
        lock["package"].as_array().unwrap().iter().map(|package| package["name"].as_str().unwrap()).collect();
    for ban in deny["bans"]["deny"].as_array().unwrap() {
        let name = ban["crate"].as_str().unwrap();
        assert!(!packages.contains(name), "{name} is banned: {}", ban["reason"]);
    }
}

#[test]
fn every_file_begins_with_a_doc_comment() {
    for (path, text) in rust_sources() {
        let first = text.lines().next().unwrap_or_default();
        let tests = path.file_name().is_some_and(|name| name == "tests.rs");
        assert!(
            tests || first.starts_with("//!") || first.starts_with("#!"),
            "{}: expected a //! comment in the first line",
            path.display()
        );
    }
}

/// A second place that compares credentials with names would sooner or later disagree with the first.
#[test]
fn only_one_module_reads_the_topics_of_credentials() {
    let calls = [".may_join(", ".check_limit(", ".may_send_to_user(", "principal.may_send(", "principal().may_send("];
    let mut callers = Vec::from_iter(
        ["node", "extensions", "server/src"]
            .into_iter()
            .flat_map(|folder| files(&root().join("crates").join(folder), ".rs")),
    );
    callers.retain(|path| fs::read_to_string(path).is_ok_and(|text| calls.iter().any(|call| text.contains(call))));
    assert_eq!(callers, [root().join("crates/node/access/src/permissions.rs")]);
}

/// Unfinished work belongs in an issue.
#[test]
fn no_open_tasks_in_comments() {
    let words = [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("XX", "X")];
    for (path, text) in rust_sources() {
        for word in words {
            assert!(!text.contains(word), "{}: {word}", path.display());
        }
    }
}

/// Generated protobuf types must not become domain types, because then a change of the protocol would change the domain.
#[test]
fn protobuf_types_stay_in_wire_modules() {
    // The messages between nodes are not domain types.
    let allowed_crates = ["crates/core/cluster", "crates/tools/bench", "crates/cli", "tests", "fuzz"];
    let edge = |path: &Path| {
        let path = path.strip_prefix(root()).unwrap();
        let text = path.to_string_lossy();
        allowed_crates.iter().any(|allowed| path.starts_with(allowed))
            || ["wire.rs", "tests.rs"].iter().any(|end| text.ends_with(end))
            || ["grpc", "protobuf", "/benches/", "/tests/"].iter().any(|part| text.contains(part))
    };
    for (path, text) in rust_sources() {
        assert!(
            edge(&path) || !text.contains("tickwire_proto::"),
            "{}: protobuf types are only allowed in wire.rs",
            path.display()
        );
    }
}

/// Users build dashboards from docs/metrics.md.
#[test]
fn documented_metrics_match_emitted_metrics() {
    let documented = names(&fs::read_to_string(root().join("docs/metrics.md")).unwrap());
    let mut emitted = BTreeSet::new();
    for krate in crates() {
        let sources = files(&CRATES[&krate].join("src"), ".rs");
        let is_test = |path: &Path| path.strip_prefix(&CRATES[&krate]).unwrap().iter().any(|part| part == "tests");
        for path in sources.into_iter().filter(|path| !is_test(path)) {
            let text = fs::read_to_string(path).unwrap();
            let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
            for literal in code.split('"').skip(1).step_by(2) {
                let name = literal.trim();
                if is_metric(name) {
                    emitted.insert(name.to_owned());
                }
            }
        }
    }
    let missing: Vec<_> = emitted.difference(&documented).collect();
    let stale: Vec<_> = documented.difference(&emitted).collect();
    assert!(
        missing.is_empty() && stale.is_empty(),
        "missing in docs/metrics.md: {missing:?}; documented, but not emitted: {stale:?}"
    );
}

fn is_metric(name: &str) -> bool {
    // Filters of the log name crates.
    name.strip_prefix("tickwire_").is_some_and(|rest| !CRATES.contains_key(rest))
        && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_')
}

fn names(text: &str) -> BTreeSet<String> {
    let words = text.split(|letter: char| !(letter.is_ascii_alphanumeric() || letter == '_'));
    words.filter(|word| is_metric(word)).map(str::to_owned).collect()
}

/// Absolute paths of one machine mean nothing to other readers.
#[test]
fn no_absolute_paths_of_a_machine() {
    let root = root();
    let folders = ["crates", "examples", "tests", "fuzz", "docs", "deploy", "bench", "proto", "config"]
        .map(|folder| root.join(folder));
    for suffix in [".rs", ".md", ".toml", ".ts", ".mjs", ".proto", ".json"] {
        for path in folders.iter().flat_map(|folder| files(folder, suffix)) {
            let text = fs::read_to_string(&path).unwrap_or_default();
            for machine in [concat!("/wo", "rk/"), concat!("/ro", "ot/"), concat!("/tmp/ba", "sh_jobs")] {
                assert!(!text.contains(machine), "{}: {machine}", path.display());
            }
        }
    }
}
