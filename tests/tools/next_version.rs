//! A node as the next version of Tickwire could be, for the tests of upgrades: `next_version serve --set KEY=VALUE`.
//!
//! Before it starts, it extends the schema of its store and raises the format. It saves values with a field that this version does not know. Programs
//! that know format 1 can still read the data.
//!
//! With `--set next.oldest_reader=4`, it only says in the data that they cannot. 1 takes that back.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

use std::path::Path;

use tickwire_config::{Config, Sources};
use tickwire_runtime::telemetry;
use tickwire_server::App;
use tickwire_store::testing;
use tokio_postgres::NoTls;

/// The protobuf field 1000 with the number 7.
const NEW_FIELD: &[u8] = &[0xc0, 0x3e, 7];

/// The versions that the data names.
#[derive(Debug, Clone, Copy)]
struct Versions {
    oldest_reader: u32,
    oldest_version: &'static str,
}

#[tokio::main]
async fn main() {
    let mut sets: Vec<_> = std::env::args().skip(1).filter(|argument| argument.contains('=')).collect();
    let only = sets.extract_if(.., |set| set.starts_with("next.oldest_reader=")).next();
    let needs_next = only.as_ref().is_some_and(|set| set.ends_with("=4"));
    let (oldest_reader, oldest_version) = if needs_next { (4, "99.0.0") } else { (1, "0.3.0") };
    let versions = Versions { oldest_reader, oldest_version };
    let config =
        Config::load(Sources { sets: sets.clone(), ..Sources::default() }, tickwire_server::EXTENSIONS).unwrap();
    if only.is_none() {
        telemetry::init(&config.log, false).unwrap();
        // This version creates the store if it is missing.
        drop(tickwire_store::open(config.store.place.clone().unwrap()).await.unwrap());
    }
    let set = |key: &str| sets.iter().rev().find_map(|set| set.strip_prefix(key)?.strip_prefix('='));
    match set("store.kind") {
        Some("embedded") => extend_file(&Path::new(set("store.path").unwrap()).join("state.redb"), versions),
        Some("postgres") => extend_table(set("store.url").unwrap(), versions).await,
        _ => extend_keys(set("store.url").unwrap(), versions).await,
    }
    if only.is_none() {
        run(config).await;
    }
}

async fn run(config: Config) {
    testing::add_field(NEW_FIELD);
    let app = App::build(config).await.unwrap();
    let signals = app.stop_handle().on_signals();
    tokio::select! {
        ended = app.run() => ended.unwrap(),
        Err(error) = signals => panic!("{error}"),
    }
}

fn extend_file(file: &Path, Versions { oldest_reader, oldest_version }: Versions) {
    let numbers = redb::TableDefinition::<&str, u32>::new("meta");
    let texts = redb::TableDefinition::<&str, &str>::new("programs");
    let database = redb::Database::open(file).unwrap();
    let transaction = database.begin_write().unwrap();
    transaction
        .open_table(redb::TableDefinition::<&[u8], u64>::new("new table"))
        .unwrap()
        .insert(&b"a"[..], 7)
        .unwrap();
    transaction.open_table(numbers).unwrap().insert("format", 4).unwrap();
    transaction.open_table(numbers).unwrap().insert("oldest_reader", oldest_reader).unwrap();
    transaction.open_table(texts).unwrap().insert("oldest_version", oldest_version).unwrap();
    transaction.commit().unwrap();
}

async fn extend_table(url: &str, Versions { oldest_reader, oldest_version }: Versions) {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    let extend = format!(
        "ALTER TABLE tickwire_state ADD COLUMN IF NOT EXISTS new_column text NOT NULL DEFAULT current_user;
        COMMENT ON TABLE tickwire_state IS 'Tickwire state, format=4 oldest_reader={oldest_reader} oldest_version={oldest_version}'"
    );
    tokio::select! {
        extended = client.batch_execute(&extend) => extended.unwrap(),
        ended = connection => panic!("{ended:?}"),
    }
}

async fn extend_keys(url: &str, Versions { oldest_reader, oldest_version }: Versions) {
    let client = redis::Client::open(url).unwrap();
    let mut server = client.get_multiplexed_async_connection().await.unwrap();
    let mut commands = redis::pipe();
    commands.atomic().set("{tickwire}:new key", 7).hset_multiple(
        "{tickwire}:format",
        &[("format", "4"), ("oldest_reader", &oldest_reader.to_string()), ("oldest_version", oldest_version)],
    );
    commands.exec_async(&mut server).await.unwrap();
}
