//! The embedded store of a killed node. Its journal adds, replaces and removes records, and is not folded yet.

use std::{iter, path::Path};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use tickwire_tests::{
    PUBLISH_KEY, binary,
    cluster::{Cluster, Node, Plan},
};

use super::{
    halts,
    market::{self, publish, quote, read_symbol},
    release::Release,
    seen,
    store::{Store, StoreKind, wait_until_saved},
    topics,
};

pub(super) const FOLDER: &str = "journal";

/// Symbols that are named for what the journal does to them.
const UNTOUCHED: &str = "UNTOUCHED";
const REPLACED: &str = "REPLACED";
const ADDED: &str = "ADDED";

/// Is halted before its first quote.
const UNQUOTED: &str = "IPO";

const CHANNELS: &str = r#"channel=[{pattern="ticker:*",kind="ticker"},{pattern="state:*",kind="state",keep="3660d"}]"#;

/// The format of a compressed file. A node converts each plain file that it opens.
const COMPRESSED: u32 = 3;

/// The format of a plain file with a journal.
const PLAIN_WITH_JOURNAL: u32 = 2;

async fn start(program: &Path, store: &Store) -> Cluster {
    let mut plan = Plan { program: program.to_owned(), ..Plan::new(1) };
    plan.sets.extend(store.settings());
    Cluster::start(plan.with(&[CHANNELS, "drain.delay=0s", "store.load_timeout=60s", "store.keep=3660d"])).await
}

pub(super) async fn write(program: &Path, folder: &Path) {
    let store = Store::empty(StoreKind::Embedded).await;
    let mut cluster = start(program, &store).await;
    publish(&cluster.nodes[0], &[UNTOUCHED, REPLACED, market::REMOVED].map(|symbol| quote(symbol, 9))).await;
    cluster.nodes[0].drain().await;
    assert_eq!(store.format().await, COMPRESSED);

    cluster.start_again(0).await;
    let node = &cluster.nodes[0];
    market::write_removal(node).await;
    halts::write(node).await;
    publish(node, &[quote(REPLACED, 8), quote(ADDED, 8), halts::halt(UNQUOTED)]).await;
    let request = reqwest::Client::new().patch(node.url("/v1/state/large")).bearer_auth(PUBLISH_KEY);
    assert_eq!(request.json(&json!({"put": large_state()})).send().await.unwrap().status(), 200);

    let minutes = json!({
        UNTOUCHED: {"bars": {"1m": [{"close": "9.50"}]}},
        REPLACED: {"bars": {"1m": [{"close": "9.50"}, {"close": "8.50"}]}},
        ADDED: {"bars": {"1m": [{"close": "8.50"}]}},
    });
    seen::eventually_same(async || read(node).await, &minutes).await;
    seen::save(folder, &read(node).await);

    // An export encodes the keys of states, because they are not text.
    wait_until_saved(node, &BASE64_STANDARD.encode("state/state:")).await;
    // The second symbol is saved in a round that began after all changes above.
    for marker in ["FIRST", "SECOND"] {
        publish(node, &[quote(marker, 8)]).await;
        wait_until_saved(node, &format!("quote/{marker}")).await;
    }
    assert!(node.metric("tickwire_store_unfolded_bytes", "").await > 0.0);
    cluster.nodes[0].kill().await;
    cluster.assert_no_errors();
    store.back_up(folder).await;
}

/// The first node replays the journal and folds it at its shutdown. The second one reads the result.
pub(super) async fn expect(release: &Release, folder: &Path) {
    let store = Store::restore(StoreKind::Embedded, folder).await;
    let written = if release.is_at_least("0.7.0") { COMPRESSED } else { PLAIN_WITH_JOURNAL };
    for format in [written, COMPRESSED] {
        store.expect_readable().await;
        assert_eq!(store.format().await, format);

        let mut cluster = start(&binary(), &store).await;
        let node = &cluster.nodes[0];
        seen::eventually_same(async || read(node).await, &seen::load(folder)).await;
        market::expect_removal(node).await;
        halts::expect_tickers(node).await;
        halts::expect_ticker(node, UNQUOTED, json!({"quote": null, "halt": {"reason": halts::REASON}})).await;
        assert_eq!(topics::try_join(node, "state:large").await.unwrap()["state"], large_state());
        assert_eq!(publish(node, &[quote(REPLACED, 8)]).await["duplicates"], 1);

        assert_eq!(cluster.sum("tickwire_store_unreadable_total", "").await, 0);
        cluster.nodes[0].drain().await;
        cluster.assert_no_errors();
    }
}

async fn read(node: &Node) -> Value {
    let mut seen = json!({});
    for symbol in [UNTOUCHED, REPLACED, ADDED] {
        seen[symbol] = read_symbol(node, symbol).await;
    }
    seen
}

/// Exceeds 16 KiB after compression, so its row of the journal is split into pieces.
fn large_state() -> Value {
    let noise: Vec<_> = iter::successors(Some(1_u64), |last| Some(last * 48_271 % 0x7fff_ffff)).take(4_500).collect();
    noise.chunks(100).enumerate().map(|(index, numbers)| (index.to_string(), numbers)).collect()
}
