//! The store in a Redis Cluster.

use std::{sync::Arc, time::Duration};

use futures_util::TryStreamExt;
use tickwire_store::RedisCache;
use tokio::time::{sleep, timeout};

use crate::{
    behaviour::{Fixture, put, scan},
    redis::{Redis, Server, cached},
    server::{Crash, free_port},
};

/// The first server has all slots, and the others have none.
async fn start_cluster() -> [Redis; 3] {
    let mut servers = Vec::new();
    let mut bus_ports = Vec::new();
    for _ in 0..3 {
        let bus_port = free_port().to_string();
        let options = ["--cluster-enabled", "yes", "--cluster-port", &bus_port, "--repl-diskless-sync-delay", "0"];
        let server = Server::start("redis-server".into(), &options).await;
        servers.push(Redis::on(Arc::new(server)).with_prefix("tickwire"));
        bus_ports.push(bus_port);
    }
    assert_eq!(servers[0].server.ask(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]), "OK");
    for (redis, bus_port) in servers.iter().zip(&bus_ports).skip(1) {
        servers[0].server.ask(&["CLUSTER", "MEET", "127.0.0.1", &redis.server.port.to_string(), bus_port]);
    }
    for redis in &servers {
        wait_for(redis, &["CLUSTER", "INFO"], "cluster_state:ok").await;
        for other in &servers {
            wait_for(redis, &["CLUSTER", "NODES"], &id(other)).await;
        }
    }
    servers.try_into().unwrap_or_else(|_| unreachable!())
}

fn id(redis: &Redis) -> String {
    redis.server.ask(&["CLUSTER", "MYID"])
}

/// Waits until the answer to a command contains a text.
async fn wait_for(redis: &Redis, command: &[&str], text: &str) {
    let waiting = async {
        while !redis.server.ask(command).contains(text) {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(Duration::from_secs(60), waiting).await.unwrap_or_else(|_| panic!("{command:?} never returned {text}"));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn store_and_cache_follow_their_keys_to_other_servers() {
    let [first, second, third] = &start_cluster().await;
    let store = third.open().await;
    let cache = RedisCache::new(third.config(), "quotes").await.unwrap();
    store.commit(vec![put("a", 1, "a")]).await.unwrap();
    cache.commit(&[cached("A", 1)], &[]).await.unwrap();
    assert_eq!(first.server.ask(&["HLEN", "{tickwire}:values"]), "1");

    let slot = first.server.ask(&["CLUSTER", "KEYSLOT", "tickwire"]);
    second.server.ask(&["CLUSTER", "SETSLOT", &slot, "IMPORTING", &id(first)]);
    first.server.ask(&["CLUSTER", "SETSLOT", &slot, "MIGRATING", &id(second)]);
    let port = second.server.port.to_string();
    for key in first.server.ask(&["CLUSTER", "GETKEYSINSLOT", &slot, "100"]).lines() {
        assert_eq!(first.server.ask(&["MIGRATE", "127.0.0.1", &port, key, "0", "20000", "AUTH", "open sesame"]), "OK");
    }
    for redis in [second, first, third] {
        assert_eq!(redis.server.ask(&["CLUSTER", "SETSLOT", &slot, "NODE", &id(second)]), "OK");
    }

    // Both still have their connections to the first server.
    store.commit(vec![put("b", 1, "b")]).await.unwrap();
    assert_eq!(cache.scan().try_concat().await.unwrap(), [cached("A", 1).entry]);
    assert_eq!(second.server.ask(&["HLEN", "{tickwire}:values"]), "2");
    let status = store.status().await.unwrap();
    assert_eq!((status.entries, status.resets), (2, 1));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn replica_takes_over_when_the_server_of_the_url_fails() {
    let [primary, replica, _other] = &start_cluster().await;
    let store = primary.open().await;
    store.commit(vec![put("a", 1, "a")]).await.unwrap();
    assert_eq!(replica.server.ask(&["CLUSTER", "REPLICATE", &id(primary)]), "OK");
    wait_for(replica, &["INFO", "replication"], "master_link_status:up").await;
    primary.crash().await;
    assert_eq!(replica.server.ask(&["CLUSTER", "FAILOVER", "TAKEOVER"]), "OK");
    let saving = async {
        while store.commit(vec![put("b", 1, "b")]).await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(Duration::from_secs(60), saving).await.unwrap();
    assert_eq!(scan(&*store, b"").await.len(), 2);
}
