//! Each node has a cache of quotes. One node has all others refresh a symbol within five seconds.

use std::{collections::HashMap, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use tickwire::{App, Call, Error, Node, Payload};
use tokio::sync::Mutex;

/// The value of one node.
pub struct Cache {
    node: Node,
    /// The quotes by symbol.
    pub quotes: Mutex<HashMap<String, Payload>>,
}

#[derive(Serialize, Deserialize)]
struct Refresh {
    symbol: String,
}

impl Call for Refresh {
    const NAME: &'static str = "refresh";
    const OPERATORS: bool = true;
    type Answer = ();
}

async fn refresh(cache: Arc<Cache>, Refresh { symbol }: Refresh) -> Result<(), Error> {
    let quote = cache.node.latest(&symbol).await?.ok_or_else(|| Error::refused("unknown symbol"))?;
    cache.quotes.lock().await.insert(symbol, quote);
    Ok(())
}

impl Cache {
    /// Refreshes a symbol on all other nodes, and returns the nodes that have failed.
    pub async fn refresh_others(&self, symbol: &str) -> Vec<String> {
        let answers = self.node.call_others(&Refresh { symbol: symbol.to_owned() }, Duration::from_secs(5)).await;
        answers.into_iter().filter(|answer| answer.result.is_err()).map(|answer| answer.node).collect()
    }
}

/// The program.
pub fn app() -> App<Cache> {
    App::new(async |node| Ok(Cache { node, quotes: Mutex::default() })).call(refresh)
}
