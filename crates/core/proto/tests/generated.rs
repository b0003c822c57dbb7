//! Checks that the checked-in bindings match the `.proto` files. `TICKWIRE_REGENERATE=1` (`make proto`) writes them again.

use std::{fs, path::Path};

use prost::Message as _;
use prost_types::FileDescriptorSet;

const PROTOS: [&str; 10] = [
    "tickwire/v1/market.proto",
    "tickwire/v1/devices.proto",
    "tickwire/v1/state.proto",
    WATCHLIST,
    "tickwire/mesh/v1/edge.proto",
    "tickwire/mesh/v1/link.proto",
    "tickwire/mesh/v1/mesh.proto",
    "tickwire/mesh/v1/presence.proto",
    "tickwire/mesh/v1/server.proto",
    "tickwire/mesh/v1/shared.proto",
];
/// Only `unstable::v1` has its types, so that they can grow.
const WATCHLIST: &str = "tickwire/v1/watchlist.proto";
const GENERATED: [&str; 4] = ["tickwire.v1.rs", COMPLETE, "tickwire.mesh.v1.rs", "descriptors.bin"];
const COMPLETE: &str = "tickwire.v1.complete.rs";

/// These fields would break programs that build or match the released types, so only `unstable::v1` has them.
const ADDED_FIELDS: &[(&str, &str)] = &[
    ("SubscribeRequest", "allow_delayed"),
    ("SubscribeRequest", "clock"),
    ("SubscribeResponse", "clock_ms"),
    ("GetQuoteRequest", "allow_delayed"),
    ("SubscribeResponse", "event"),
    ("SubscribeResponse", "book"),
    ("Quote", "auction"),
    ("Quote", "book"),
    ("Quote", "bids"),
    ("Quote", "asks"),
    ("Quote", "book_seq"),
    ("Quote", "book_prev"),
    ("Quote", "partial"),
    ("Quote", "window"),
    ("Quote", "status"),
    ("Quote", "reason"),
    ("Quote", "fields"),
    ("Snapshot", "halt"),
    ("Snapshot", "delay"),
    ("Status", "halt"),
    ("GetQuoteResponse", "halt"),
    ("GetQuoteResponse", "delay"),
    ("Trade", "auction"),
    ("PublishResponse", "without_bar"),
    ("Statistics", "day"),
    ("Statistics", "session"),
    ("Statistics", "fields"),
    ("Bars", "complete"),
    ("Movers", "stale"),
    ("Movers", "status"),
    ("Active", "stale"),
    ("Active", "status"),
];

/// The types of these fields. They must be the last messages of their file, because comments are found by position.
const ADDED_MESSAGES: [&str; 6] = ["TradingDay", "MarketSession", "Level", "Book", "Halt", "FieldRow"];

#[test]
fn bindings_match_the_proto_files() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let checked_in = root.join("src/generated");
    let fresh = tempfile::tempdir().unwrap();
    let descriptors = protox::compile(PROTOS, [root.join("../../../proto")]).unwrap();
    fs::write(fresh.path().join("descriptors.bin"), descriptors.encode_to_vec()).unwrap();
    // The server routes the public API itself, without a generated trait.
    let (mut public, mesh): (Vec<_>, Vec<_>) =
        descriptors.file.into_iter().partition(|file| file.package() == "tickwire.v1");
    let generate = |file, has_server| {
        let bindings = tonic_prost_build::configure().out_dir(fresh.path()).bytes(".").build_server(has_server);
        bindings.compile_fds(FileDescriptorSet { file }).unwrap();
    };
    generate(public.clone(), false);
    fs::rename(fresh.path().join("tickwire.v1.rs"), fresh.path().join(COMPLETE)).unwrap();
    public.retain(|file| file.name() != WATCHLIST);
    for file in &mut public {
        file.message_type.retain(|message| !ADDED_MESSAGES.contains(&message.name()));
    }
    for message in public.iter_mut().flat_map(|file| &mut file.message_type) {
        let name = message.name().to_owned();
        message.field.retain(|field| !ADDED_FIELDS.contains(&(&name, field.name())));
        // The entries of an added map.
        message
            .nested_type
            .retain(|nested| nested.name() != "FieldsEntry" || !ADDED_FIELDS.contains(&(&name, "fields")));
    }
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
