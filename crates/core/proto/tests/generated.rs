//! Checks that the checked-in bindings match the `.proto` files. `TICKWIRE_REGENERATE=1` (`make proto`) writes them again.

use std::{fs, path::Path};

use prost::Message as _;
use prost_types::FileDescriptorSet;

const PROTOS: [&str; 10] = [
    "tickwire/v1/market.proto",
    "tickwire/v1/devices.proto",
    "tickwire/v1/state.proto",
    "tickwire/v1/watchlist.proto",
    "tickwire/mesh/v1/edge.proto",
    "tickwire/mesh/v1/link.proto",
    "tickwire/mesh/v1/mesh.proto",
    "tickwire/mesh/v1/presence.proto",
    "tickwire/mesh/v1/server.proto",
    "tickwire/mesh/v1/shared.proto",
];
const GENERATED: [&str; 3] = ["tickwire.v1.rs", "tickwire.mesh.v1.rs", "descriptors.bin"];

#[test]
fn bindings_match_the_proto_files() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let checked_in = root.join("src/generated");
    let fresh = tempfile::tempdir().unwrap();
    let descriptors = protox::compile(PROTOS, [root.join("../../../proto")]).unwrap();
    fs::write(fresh.path().join("descriptors.bin"), descriptors.encode_to_vec()).unwrap();

    // The server routes the public API itself, without a generated trait.
    let (public, mesh): (Vec<_>, Vec<_>) =
        descriptors.file.into_iter().partition(|file| file.package() == "tickwire.v1");
    let generate = |file, has_server| {
        let bindings = tonic_prost_build::configure().out_dir(fresh.path()).bytes(".").build_server(has_server);
        bindings.compile_fds(FileDescriptorSet { file }).unwrap();
    };
    generate(public, false);
    generate(mesh, true);

    for name in GENERATED {
        let generated = fs::read(fresh.path().join(name)).unwrap();
        if std::env::var_os("TICKWIRE_REGENERATE").is_some() {
            fs::write(checked_in.join(name), &generated).unwrap();
        }
        let kept = fs::read(checked_in.join(name)).unwrap_or_default();
        assert!(kept == generated, "{name} does not match the .proto files: run `make proto`");
    }
}
