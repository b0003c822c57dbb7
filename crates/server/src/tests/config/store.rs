//! `[store]`.

use tickwire_store::{PostgresConfig, RedisConfig, SecretUrl, ShardConfig, SizeLimit, StoreConfig};
use tickwire_trust::{ClientIdentity, ClientTls};

use super::*;

#[test]
fn store_settings_that_can_never_work_are_errors() {
    check_problems("[store]\nkind = 'embedded'", &[], &[], &["store.path: is missing"]);
    check_problems("[store]\nkind = 'postgres'", &[], &[], &["store.url: is missing"]);
    check_problems("[store]\nkind = 'none'\npath = '/x'", &[], &[], &["set that, or remove the path"]);
    check_problems("[store]\nkind = 'redis'\nurl = 'postgres://db/x'", &[], &[], &["does not begin with redis://"]);
    let urls = "url = ['redis://a', 'http://hidden@b']";
    check_problems(
        &format!("[store]\nkind = 'redis'\n{urls}"),
        &[],
        &[],
        &["has an address that does not begin with redis://"],
    );
    check_problems("[store]\nkind = 'redis'\nurl = [7]", &[], &[], &["is not a list of strings"]);
    check_problems(
        "[store.cache]\nurl = 'redis://a'",
        &[],
        &[],
        &["store.cache: is only used with store.kind = \"postgres\""],
    );
    let cache = "[store]\nkind = 'postgres'\nurl = 'postgres://db/x'\n[store.cache]\nurl = 'postgres://db/x'";
    check_problems(cache, &[], &[], &["store.cache.url: does not begin with redis://"]);
    let file = written("");
    let text = format!("[store]\nkind = 'embedded'\npath = '{}'", file.path().display());
    check_problems(&text, &[], &[], &["is a file; name a directory"]);
}

#[test]
fn store_is_embedded_wherever_a_directory_is_known() {
    let directory = |env: &[_], sets: &[_]| load("", env, sets).unwrap().store.directory().map(PathBuf::from);
    let home = [("HOME", "/anna")];

    assert_eq!(directory(&home, &[]), Some("/anna/.local/share/tickwire/port-4000".into()));
    assert_eq!(directory(&home, &["store.kind=embedded"]), directory(&home, &[]));
    assert_eq!(directory(&[], &["store.path=/x"]), Some("/x".into()));
    assert_eq!(directory(&home, &["store.kind=none"]), None);
    assert_eq!(directory(&home, &["store.kind=redis", "store.url=redis://a"]), None);

    assert_eq!(Config::default().store.place, None);
    assert_eq!(Config::parse("t.toml", "", EXTENSIONS).unwrap().store.place, None);
}

#[test]
fn only_sizes_that_are_set_limit_undelivered_data() {
    let limits = |sets: &[&str]| {
        let text = "tick_log.path = '/ticks'\nsessions.path = '/sessions'";
        let logs = settings(text, sets).extension::<tickwire_pipelines::settings::PipelineSettings>().clone();
        let store = load(text, &[], sets).unwrap().store;
        (store.bytes_max, logs.tick_log.unwrap().bytes, logs.session_log.unwrap().retention.bytes)
    };

    assert_eq!(limits(&[]), (u64::MAX, SizeLimit::WhileRoom(20 << 30), SizeLimit::WhileRoom(1 << 30)));
    assert_eq!(
        limits(&["store.bytes=1GiB", "tick_log.bytes=20GiB", "sessions.bytes=1MiB"]),
        (1 << 30, SizeLimit::Fixed(20 << 30), SizeLimit::Fixed(1 << 20))
    );
}

#[test]
fn address_of_the_store_comes_from_a_file_and_is_never_shown() {
    let file = written("postgres://anna:hidden@db/tickwire\n");
    let env = [("TICKWIRE_STORE__KIND", "postgres"), ("TICKWIRE_STORE__URL_FILE", file.path().to_str().unwrap())];
    let config = load("", &env, &[]).unwrap();
    assert!(config.store.place.is_some());
    assert!(!format!("{config:?}").contains("hidden"), "{config:?}");
}

#[test]
fn several_databases_share_the_symbols() {
    let file = written("postgres://anna:hidden@a/x\npostgres://anna:hidden@b/x#leaving\n\n");
    let list = "[\"postgres://anna:hidden@a/x\", \"postgres://anna:hidden@b/x#leaving\"]";
    let shard =
        |url: &str, is_leaving| ShardConfig { place: StoreConfig::Postgres(PostgresConfig::new(url)), is_leaving };
    let expected = vec![shard("postgres://anna:hidden@a/x", false), shard("postgres://anna:hidden@b/x", true)];
    let texts = [
        ("", vec![("TICKWIRE_STORE__URL_FILE", file.path().to_str().unwrap())]),
        ("", vec![("TICKWIRE_STORE__URL", list)]),
        ("", vec![("TICKWIRE_STORE__URL", "postgres://anna:hidden@a/x postgres://anna:hidden@b/x#leaving")]),
        (&format!("store.url = {list}"), vec![]),
    ];
    for (text, mut env) in texts {
        env.push(("TICKWIRE_STORE__KIND", "postgres"));
        let config = load(text, &env, &[]).unwrap();
        assert_eq!(config.store.place, Some(StoreConfig::Sharded(expected.clone())), "{env:?}");
        assert!(!format!("{config:?} {}", config.to_toml()).contains("hidden"), "{config:?}");
    }
    // The comma separates the hosts of one database.
    let env = [("TICKWIRE_STORE__KIND", "postgres"), ("TICKWIRE_STORE__URL", "postgres://a,b/x")];
    let single = StoreConfig::Postgres(PostgresConfig::new("postgres://a,b/x"));
    assert_eq!(load("", &env, &[]).unwrap().store.place, Some(single));
}

#[test]
fn files_of_tls_reach_the_database_and_the_cache_and_need_an_encrypted_url() {
    let pair = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
    let cert = written(&pair.cert.pem());
    let key = written(&pair.signing_key.serialize_pem());
    let table = format!("{{ ca = {0:?}, cert = {0:?}, key = {1:?} }}", cert.path(), key.path());
    let identity = Some(ClientIdentity { cert: cert.path().into(), key: key.path().into() });
    let url =
        |text| SecretUrl::from(text).with_tls(ClientTls { ca: Some(cert.path().into()), identity: identity.clone() });

    let cache = format!("cache = {{ url = 'rediss://a', tls = {table} }}");
    let text = format!("[store]\nkind = 'postgres'\nurl = 'postgres://db/x'\ntls = {table}\n{cache}");
    let store = load(&text, &[], &[]).unwrap().store;
    assert_eq!(store.place, Some(StoreConfig::Postgres(PostgresConfig::new(url("postgres://db/x")))));
    assert_eq!(store.cache, Some(RedisConfig::new(url("rediss://a"))));

    check_problems(&text.replace("rediss:", "redis:"), &[], &[], &["begin it with rediss://"]);
    check_problems(&format!("store.tls = {table}"), &[], &[], &["store.tls: is only used with a server"]);
    check_problems(&format!("otel.tls = {table}"), &[], &[], &["only used if otel.endpoint begins with https://"]);
}
