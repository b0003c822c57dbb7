//! The template for own code has copies of some settings of the workspace. `make test-install` builds it.

use std::{fs, path::Path};

use tickwire_tests::workspace::CRATES;

fn manifest(path: &str) -> toml::Table {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)).unwrap().parse().unwrap()
}

#[test]
fn template_has_the_compiler_allocator_and_release_profile_of_the_workspace() {
    let ours = manifest("Cargo.toml");
    let template = manifest("template/Cargo.toml");
    let source = &template["dependencies"]["tickwire"];
    assert_eq!(Vec::from_iter(source.as_table().unwrap().keys()), ["git"], "a clone may have no tags");
    assert_eq!(template["dev-dependencies"]["tickwire-testing"], *source);
    assert_eq!(template["package"]["rust-version"], ours["workspace"]["package"]["rust-version"]);
    assert_eq!(template["dependencies"]["mimalloc"], ours["workspace"]["dependencies"]["mimalloc"]);
    assert_eq!(template["profile"]["release"], ours["profile"]["release"]);
}

/// Errors advise `cargo build --features NAME`.
#[test]
fn template_passes_on_each_feature_of_the_library() {
    let template = manifest("template/Cargo.toml");
    for feature in manifest("crates/tickwire/Cargo.toml")["features"].as_table().unwrap().keys() {
        assert_eq!(template["features"][feature][0].as_str(), Some(&*format!("tickwire/{feature}")));
    }
}

/// `cargo package` refuses a dependency that has only a path.
#[test]
fn own_crates_depend_on_each_other_in_the_version_of_the_workspace() {
    let workspace = &manifest("Cargo.toml")["workspace"];
    let version = format!("={}", workspace["package"]["version"].as_str().unwrap());
    let dependencies = workspace["dependencies"].as_table().unwrap();
    for (name, dependency) in dependencies.iter().filter(|(_, dependency)| dependency.get("path").is_some()) {
        assert_eq!(dependency.get("version").and_then(toml::Value::as_str), Some(&*version), "{name}");
    }
}

/// `cargo package` takes only the files in the folder of a crate, and follows links.
#[test]
fn each_crate_has_the_licences() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    for folder in CRATES.values() {
        for name in ["LICENSE-APACHE", "LICENSE-MIT"] {
            let has_it = fs::read(folder.join(name)).is_ok_and(|text| text == fs::read(root.join(name)).unwrap());
            assert!(has_it, "{} needs a relative link to {name}", folder.display());
        }
    }
}
