//! Damaged rows, with and without checksums.

use tickwire_store::ShardConfig;

use super::*;
use crate::damaged_rows;

impl Redis {
    fn key(&self, name: &str) -> String {
        format!("{{{}}}:{name}", self.prefix)
    }

    /// Turns the store into one of format 1, which has no checksums.
    fn remove_checksums(&self) {
        let key = self.key("format");
        self.server.ask(&["UNLINK", &key]);
        self.server.ask(&["HSET", &key, "format", "1", "oldest_reader", "1", "oldest_version", "0.3.0"]);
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

#[tokio::test]
#[ignore = "needs Redis"]
async fn first_commit_turns_checksums_on_and_keeps_the_rows_without_one() {
    let redis = Redis::start().await;
    redis.open().await.commit(vec![put("old", 1, "price 100")]).await.unwrap();
    redis.remove_checksums();

    let store = redis.open().await;
    assert_eq!(scan(&*store, b"").await.len(), 1);
    assert_eq!(store.status().await.unwrap().format, 1);

    store.commit(vec![put("new", 1, "price 100")]).await.unwrap();
    assert_eq!(store.status().await.unwrap().format, 2);
    redis.damage("new", "old:sub(1, -2) .. 'x'");
    assert_eq!(Vec::from_iter(scan(&*store, b"").await.into_iter().map(|entry| entry.key)), ["old"]);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn missing_or_truncated_row_is_noticed_without_checksums() {
    let redis = Redis::start().await;
    damaged_rows::fill(&*redis.open().await).await;
    redis.remove_checksums();
    let store = redis.open().await;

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
