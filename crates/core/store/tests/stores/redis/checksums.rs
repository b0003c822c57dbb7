//! Damaged rows, with and without checksums.

use tickwire_store::ShardConfig;

use super::*;
use crate::damaged_rows::{self, OldRelease};

impl Redis {
    fn key(&self, name: &str) -> String {
        format!("{{{}}}:{name}", self.prefix)
    }

    fn turn_checksums_on(&self) {
        self.server.ask(&["HSET", &self.key("format"), "format", "2", "oldest_reader", "2", "oldest_version", "0.7.0"]);
    }

    /// A store that a release up to 0.7.0 has created.
    async fn start_without_checksums() -> Self {
        let redis = Self::start().await;
        let key = redis.key("format");
        redis.server.ask(&["HSET", &key, "format", "1", "oldest_reader", "1", "oldest_version", "0.3.0"]);
        redis
    }

    /// Replaces the stamp and value of a row, if it is here, with an expression of Lua over `old`.
    fn damage(&self, key: &str, new: &str) {
        let script = format!(
            "local old = redis.call('HGET', KEYS[1], ARGV[1])
            if old then redis.call('HSET', KEYS[1], ARGV[1], {new}) end"
        );
        assert_eq!(self.server.ask(&["EVAL", &script, "1", &self.key("values"), key]), "");
    }
}

impl OldRelease for Redis {
    async fn write_as_0_6_0(&self, seq: u64, value: Option<&str>) {
        let stamp = stamp(seq).to_bytes();
        let new = value.map(|value| [&stamp, value.as_bytes()].concat()).unwrap_or_default();
        let with_length = |field: &[u8]| [&u32::try_from(field.len()).unwrap().to_be_bytes(), field].concat();
        let change = [&b"a"[..], &stamp, &new, b""].map(with_length).concat();

        let client = ::redis::Client::open(format!("redis://:open%20sesame@127.0.0.1:{}", self.server.port)).unwrap();
        let mut command = ::redis::cmd("EVAL");
        command.arg(include_str!("commit-0.6.0.txt")).arg(2).arg(self.key("values")).arg(self.key("keys")).arg(change);
        command.exec(&mut client.get_connection().unwrap()).unwrap();
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn old_release_causes_no_alarm() {
    let redis = Redis::start_without_checksums().await;
    damaged_rows::old_release_causes_no_alarm(&redis).await;
    assert_eq!(redis.server.ask(&["HGET", &redis.key("format"), "oldest_reader"]), "1");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn missing_or_truncated_row_is_noticed_without_checksums() {
    let redis = Redis::start_without_checksums().await;
    let store = redis.open().await;
    damaged_rows::fill(&*store).await;

    redis.damage("a", "old:sub(1, 9)");
    redis.server.ask(&["HDEL", &redis.key("values"), "b", "c"]);
    damaged_rows::damage_is_reported_and_can_be_replaced(&*store).await;
}

#[tokio::test]
#[ignore = "needs Redis and Valkey"]
async fn damaged_value_or_stamp_costs_only_its_row_in_several_databases() {
    let databases = [Redis::start().await, Valkey::start().await.0];
    let shards = databases.iter().map(|redis| {
        let keys = format!("~{}", redis.key("*"));
        redis.server.ask(&["ACL", "SETUSER", "clerk", "on", ">secret", &keys, "+@all", "-@dangerous"]);
        let url = format!("redis://clerk:secret@127.0.0.1:{}", redis.server.port).into();
        ShardConfig { place: StoreConfig::Redis(RedisConfig { url, ..redis.config() }), is_leaving: false }
    });
    let store = tickwire_store::open(StoreConfig::Sharded(shards.collect())).await.unwrap();
    damaged_rows::fill(&*store).await;

    for redis in &databases {
        redis.damage("a", "old:sub(1, -2) .. 'x'");
        redis.damage("b", "'x' .. old:sub(2)");
        redis.damage("c", "old:sub(1, -2)");
    }
    damaged_rows::damage_is_reported_and_can_be_replaced(&*store).await;

    for redis in &databases {
        redis.server.ask(&["ZREM", &redis.key("keys"), "z"]);
    }
    store.commit(vec![put("z", 5, "z")]).await.unwrap();
    assert_eq!(scan(&*store, b"z").await.len(), 1);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn rollback_leaves_no_stale_checksums() {
    let redis = Redis::start().await;
    redis.open().await.commit(vec![put("a", 1, "price 100")]).await.unwrap();

    redis.server.ask(&["UNLINK", &redis.key("format")]);
    redis.write_as_0_6_0(1, Some("price 101")).await;

    redis.turn_checksums_on();
    assert_eq!(scan(&*redis.open().await, b"").await[0].value, "price 101");
}
