//! Publishers that retry until every quote is acknowledged.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde_json::{Value, json};
use tokio::{task::JoinSet, time::MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::Numbers;
use crate::PUBLISH_KEY;

/// Request timeout. After it, the publisher does not know whether the quotes were accepted.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before a retry.
const PAUSE: Duration = Duration::from_millis(20);

/// The rate of a publisher.
#[derive(Debug, Clone, Copy)]
pub struct Pace {
    /// The interval between two batches of a symbol.
    pub every: Duration,
    /// The number of quotes in a batch.
    pub batch: usize,
}

/// Publishes each symbol independently, one request at a time. Quotes that are refused for now are sent again with the same `pseq` until they are
/// accepted.
#[derive(Debug)]
pub struct Publisher {
    tasks: JoinSet<PublishStats>,
    stop: CancellationToken,
}

/// The results of a publisher.
#[derive(Debug, Default, Clone)]
pub struct PublishStats {
    /// Acknowledged quotes.
    pub taken: u64,
    /// Quotes refused because a newer one was there.
    pub late: u64,
    /// The number of retries by reason.
    pub retries: BTreeMap<String, u64>,
}

impl Publisher {
    /// Publishes to the first of these base URLs, and switches to the next one when it fails.
    #[must_use]
    pub fn start(name: &str, numbers: &Arc<Numbers>, urls: &[String], pace: Pace) -> Self {
        let (mut tasks, stop) = (JoinSet::new(), CancellationToken::new());
        let client = reqwest::Client::builder().timeout(TIMEOUT).build().unwrap();
        for index in 0..numbers.symbols.len() {
            let line = Line {
                name: name.to_owned(),
                numbers: Arc::clone(numbers),
                index,
                urls: urls.to_vec(),
                client: client.clone(),
                tried: PublishStats::default(),
            };
            tasks.spawn(line.run(pace, stop.clone()));
        }
        Self { tasks, stop }
    }

    /// Stops after all started quotes are accepted or refused.
    pub async fn stop(mut self) -> PublishStats {
        self.stop.cancel();
        let mut all = PublishStats::default();
        while let Some(tried) = self.tasks.join_next().await {
            let tried = tried.unwrap();
            all.taken += tried.taken;
            all.late += tried.late;
            tried.retries.into_iter().for_each(|(why, count)| *all.retries.entry(why).or_default() += count);
        }
        all
    }
}

/// The quotes of one symbol.
struct Line {
    name: String,
    numbers: Arc<Numbers>,
    index: usize,
    urls: Vec<String>,
    client: reqwest::Client,
    tried: PublishStats,
}

impl Line {
    async fn run(mut self, Pace { every, batch }: Pace, stop: CancellationToken) -> PublishStats {
        let mut pace = tokio::time::interval(every);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while stop.run_until_cancelled(pace.tick()).await.is_some() {
            let mut quotes: Vec<_> = std::iter::repeat_with(|| self.numbers.next(self.index)).take(batch).collect();
            loop {
                quotes = self.send(quotes).await;
                if quotes.is_empty() {
                    break;
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
        self.tried
    }

    /// Sends numbers with their timestamps, and returns those that must be sent again.
    async fn send(&mut self, quotes: Vec<(u64, u64)>) -> Vec<(u64, u64)> {
        let symbol = &self.numbers.symbols[self.index];
        let record = |(number, ts): &(u64, u64)| json!({"symbol": symbol, "bid": number.to_string(), "ts": ts, "publisher": self.name, "pseq": number});
        let body: Vec<_> = quotes.iter().map(record).collect();
        let request = self.client.post(format!("{}/v1/quotes", self.urls[0])).bearer_auth(PUBLISH_KEY).json(&body);
        let answer = async {
            let answer = request.send().await?;
            Ok::<_, reqwest::Error>((answer.status().as_u16(), answer.text().await?))
        };
        let (status, text) = match answer.await {
            Ok(answer) => answer,
            Err(error) => {
                self.try_elsewhere(if error.is_timeout() { "no answer" } else { "no connection" });
                return quotes;
            }
        };
        let body: Value = serde_json::from_str(&text).unwrap_or_default();
        let Some(rejected) = body["rejected"].as_array() else {
            assert!(status >= 500 || status == 429, "{status}: {text}");
            self.try_elsewhere(&status.to_string());
            return quotes;
        };
        let rejected: BTreeMap<_, _> = rejected.iter().map(|one| (one["index"].as_u64(), one)).collect();
        let mut again = Vec::new();
        for (index, quote) in (0..).zip(quotes) {
            match rejected.get(&Some(index)) {
                None => {
                    self.numbers.acknowledge(self.index, quote.0);
                    self.tried.taken += 1;
                }
                Some(refusal) if refusal["retryable"] == true => again.push(quote),
                Some(refusal) if refusal["code"] == "out_of_order" => self.tried.late += 1,
                Some(refusal) => panic!("{refusal}"),
            }
        }
        if !again.is_empty() {
            let first = rejected.values().find(|refusal| refusal["retryable"] == true);
            self.try_elsewhere(first.and_then(|refusal| refusal["code"].as_str()).unwrap_or_default());
        }
        again
    }

    fn try_elsewhere(&mut self, why: &str) {
        *self.tried.retries.entry(why.to_owned()).or_default() += 1;
        self.urls.rotate_left(1);
    }
}
