//! `tickwire check`

mod admin;
mod feeds;
mod storage;

use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use serde_json::json;
use tickwire_client::{Change, Client, ConnectError, Follow, Options, Ticker};
use tickwire_pipelines::check::{has_connecting_sink, sink_results};

use self::admin::{AdminPort, Members};
use crate::{
    connection::{BothPorts, Login, Port, Remote, Scope},
    failure::{Failure, Outcome},
    output, plain,
    remote::{self, ContentType, HttpPublisher, Url},
};

/// The pause after a failed attempt.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// How long a step may take before the command says that it waits.
const NOTICE_AFTER: Duration = Duration::from_secs(2);

/// Test whether a server works: join a symbol, publish a quote, and wait for the update
///
/// Use it after a deployment or as an external health check. Behind a load balancer, the quote can be published at one node and received
/// from another.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire check
  tickwire check -c tickwire.toml
  tickwire check --url https://quotes.example --key \"$KEY\"
  tickwire check --url http://10.0.0.5:4000 --admin http://10.0.0.5:4040 --expect 3
  tickwire check --read-only --within 30s

The test quote has a meaningless price. The server keeps TICKWIRE.CHECK out of lists, searches and
rankings, but not a symbol that you choose. The command stops at the first step that fails, with
exit code 1, or 3 if the server cannot be reached.")]
#[command(mut_arg("token", |arg| arg.help("The client token for the join. By default, the API key is used")))]
pub struct Args {
    /// First wait until at least N nodes of the cluster are ready
    #[arg(long, value_name = "N")]
    expect: Option<usize>,
    /// An API key with the scope admin, to test feeds and sinks too. By default, --key or one of --config
    #[arg(long, env = "TICKWIRE_ADMIN_KEY", value_name = "KEY", hide_env_values = true, value_parser = plain::parse)]
    admin_key: Option<String>,
    /// Only join the symbol, and do not publish. This needs no API key
    #[arg(long)]
    read_only: bool,
    /// The symbol to join and to publish
    #[arg(long, default_value = "TICKWIRE.CHECK")]
    symbol: String,
    /// Time limit for the whole check. Until then, the command retries if the server cannot be reached
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = remote::parse_time)]
    within: Duration,
    #[command(flatten)]
    ports: BothPorts,
    /// Print one JSON object for each step
    #[arg(long)]
    json: bool,
}

/// Runs `tickwire check`.
pub async fn run(args: Args) -> Outcome {
    let node = args.ports.resolve(Scope::Publish, false)?;
    let deadline = Instant::now() + args.within;
    if let Some(expected) = args.expect {
        let ready = count_nodes(&args, &args.admin(&node)?, expected, deadline).await?;
        args.print_step("cluster", &format!("{}, {expected} expected", ready_text(ready)))?;
    }

    let (client, mut ticker) = args.with_timeout(deadline, &node.url, Box::pin(join(&args, &node, deadline))).await?;
    args.print_step("join", &format!("{} at {}", ticker.topic(), node.url))?;

    if !args.read_only {
        Box::pin(send_quote_through(&args, &node, &mut ticker, deadline)).await?;
    }
    client.close().await;

    if args.uses_admin_port(&node) {
        let admin = args.admin(&node)?;
        storage::run(&args, &admin.remote, deadline).await?;
        test_feeds_and_sinks(&args, &admin, deadline).await?;
    }
    Ok(())
}

async fn test_feeds_and_sinks(args: &Args, admin: &AdminPort, deadline: Instant) -> Outcome {
    if let Ok(Err(Failure::Failed(_))) = tokio::time::timeout_at(deadline.into(), admin.report()).await {
        output::print_info(format_args!("feeds and sinks were not tested: that needs an admin key (--admin-key)"));
        return Ok(());
    }

    let report = admin.settled_report(deadline, |report| feeds::results(report).any(|it| it.is_err())).await;
    for seen in all_passed(feeds::results(&report))? {
        args.print_step("feed", &seen)?;
    }

    let report = admin.settled_report(deadline, has_connecting_sink).await;
    for seen in all_passed(sink_results(&report))? {
        args.print_step("sink", &seen)?;
    }
    Ok(())
}

/// Publishes a quote, and measures the time from its request to its update, which often precedes the response.
async fn send_quote_through(args: &Args, node: &Remote, ticker: &mut Ticker, deadline: Instant) -> Outcome {
    // The current time in microseconds is a price that no other check uses, so it identifies the update.
    let price = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros().max(1).to_string();
    let publisher =
        args.with_timeout(deadline, &node.url, HttpPublisher::new(&node.url, node.key()?, &node.ca)).await?;

    let sent = Instant::now();
    let accepted = async {
        args.with_timeout(deadline, &node.url, publish(&publisher, &args.symbol, &price)).await?;
        args.print_step("publish", &format!("{} at {price} was accepted", args.symbol))
    };
    let update = async {
        let has_arrived = tokio::time::timeout_at(deadline.into(), wait_for_price(ticker, &price)).await;
        Ok((has_arrived, sent.elapsed()))
    };
    let ((), (has_arrived, waited)) = tokio::try_join!(accepted, update)?;

    match has_arrived {
        Ok(true) => args.print_step("update", &format!("it arrived within {:.1} ms", millis(waited))),
        Ok(false) => Err(Failure::failed("the server closed the subscription before the update arrived")),
        Err(_) => Err(Failure::failed(format!(
            "the quote was accepted, but its update did not arrive within {waited:.1?}; the nodes may have lost their \
             connection to each other; see `tickwire cluster status`"
        ))),
    }
}

/// Joins with the token. Without one, it tries the API key and then no credentials, because `--read-only` needs no valid key.
async fn join(args: &Args, node: &Remote, deadline: Instant) -> Result<(Client, Ticker), Failure> {
    let join_with = async |login: Login| {
        let client = retry_until(deadline, async || connect(node.socket(&login).await?).await).await?;
        let ticker = Ticker::join(&client, &args.symbol, Follow::default()).await.map_err(Failure::failed)?;
        Ok((client, ticker))
    };
    let joined = match node.token() {
        Some(token) => join_with(Login::Token(token)).await,
        None => match node.key()? {
            None => join_with(Login::Anonymous).await,
            Some(key) => match join_with(Login::Key(key)).await {
                Err(refusal @ Failure::Failed(_)) => join_with(Login::Anonymous).await.or(Err(refusal)),
                joined => joined,
            },
        },
    };
    joined.map_err(|failure| match failure {
        Failure::Failed(error) => Failure::failed(format!(
            "{error:#}\nif the server requires credentials, pass a --key or --token that may read ticker:{}",
            args.symbol
        )),
        other => other,
    })
}

/// The lines of several feeds or sinks, or one failure that names all broken ones.
fn all_passed(results: impl Iterator<Item = Result<String, String>>) -> Result<Vec<String>, Failure> {
    let (passed, failed): (Vec<_>, Vec<_>) = results.partition(Result::is_ok);
    let problems: Vec<_> = failed.into_iter().filter_map(Result::err).collect();
    if problems.is_empty() {
        Ok(passed.into_iter().flatten().collect())
    } else {
        Err(Failure::failed(problems.join("\n")))
    }
}

impl Args {
    /// With another URL, the default admin port would belong to another server.
    fn uses_admin_port(&self, node: &Remote) -> bool {
        let is_named = self.expect.is_some() || self.ports.given_admin().is_some();
        is_named || node.url.origin() == remote::DEFAULT_URL || node.is_configured_address(Port::Public)
    }

    fn admin(&self, node: &Remote) -> Result<AdminPort, Failure> {
        let remote = node.at(node.address(Port::Admin, self.ports.given_admin())?, Scope::Admin);
        let key = if self.admin_key.is_some() { self.admin_key.clone() } else { remote.key()? };
        Ok(AdminPort { remote, key })
    }

    /// Limits the time of a step, because a server can accept a connection and never answer.
    async fn with_timeout<T>(
        &self,
        deadline: Instant,
        url: &Url,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let late = |_| Err(Failure::Unreachable(format!("{url} did not answer within {:?}", self.within)));
        let mut work = std::pin::pin!(tokio::time::timeout_at(deadline.into(), work));
        let answered = match tokio::time::timeout(NOTICE_AFTER, &mut work).await {
            Ok(answered) => answered,
            Err(_) => {
                output::print_info(format_args!("still waiting for {url}"));
                work.await
            }
        };
        answered.unwrap_or_else(late)
    }

    fn print_step(&self, step: &str, detail: &str) -> Outcome {
        if self.json {
            return output::print_json(&json!({"step": step, "ok": true, "seen": detail}));
        }
        output::print(format_args!(
            "ok  {step:<8} {detail}
"
        ))
    }
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}

/// A failed attempt to reach the server.
struct Attempt {
    failure: Failure,
    /// Whether another attempt may succeed, for example because the server is still starting.
    may_retry: bool,
}

impl From<Failure> for Attempt {
    fn from(failure: Failure) -> Self {
        Self { may_retry: matches!(failure, Failure::Unreachable(_)), failure }
    }
}

/// Retries while the server cannot be reached, until the deadline. The first failed attempt is reported at once.
async fn retry_until<T>(deadline: Instant, mut attempt: impl AsyncFnMut() -> Result<T, Attempt>) -> Result<T, Failure> {
    let mut is_reported = false;
    loop {
        let Attempt { failure, may_retry } = match attempt().await {
            Ok(value) => return Ok(value),
            Err(attempt) => attempt,
        };
        let left = deadline.saturating_duration_since(Instant::now());
        if !may_retry || left <= RETRY_PAUSE {
            return Err(failure);
        }
        if let Some(message) = failure.message().filter(|_| !is_reported) {
            output::print_info(format_args!("{message}\ntrying again for {:.0} s (--within)", left.as_secs_f64()));
            is_reported = true;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn connect(options: Options) -> Result<Client, Attempt> {
    Client::connect(options).await.map_err(|error| Attempt {
        may_retry: matches!(error, ConnectError::Unreachable { .. } | ConnectError::TimedOut { .. }),
        failure: error.into(),
    })
}

/// Waits until `expected` nodes are ready, and returns the number of ready nodes.
async fn count_nodes(args: &Args, admin: &AdminPort, expected: usize, deadline: Instant) -> Result<usize, Failure> {
    let request = async || admin.members().await.map_err(Attempt::from);
    let mut too_few = None;
    loop {
        let answer = args.with_timeout(deadline, &admin.remote.url, retry_until(deadline, request)).await;
        let Members { ready, concern } = match (answer, too_few) {
            // The deadline passed during another request. The check failed because of the previous response.
            (Err(Failure::Unreachable(_)), Some(too_few)) => return Err(too_few),
            (answer, _) => answer?,
        };
        if ready >= expected {
            concern.as_deref().into_iter().for_each(output::print_warning);
            return Ok(ready);
        }
        let concern = concern.map_or_else(String::new, |concern| format!(": {concern}"));
        let failure = Failure::failed(format!("{}, {expected} expected{concern}", ready_text(ready)));
        if Instant::now() + RETRY_PAUSE >= deadline {
            return Err(failure);
        }
        too_few = Some(failure);
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

fn ready_text(ready: usize) -> String {
    format!("{} {} ready", output::count(ready, "node"), if ready == 1 { "is" } else { "are" })
}

async fn publish(publisher: &HttpPublisher, symbol: &str, price: &str) -> Outcome {
    let quote = json!({"symbol": symbol, "last": price}).to_string();
    let result = publisher.send(ContentType::Json, Bytes::from(quote), 1).await?;
    match result.rejected.first() {
        Some(quote) => Err(Failure::failed(format!("{symbol}: the quote was rejected: {}", quote.error))),
        None => Ok(()),
    }
}

/// Waits for the update. Returns `false` if the server closed the subscription.
async fn wait_for_price(ticker: &mut Ticker, price: &str) -> bool {
    while let Some(change) = ticker.next().await {
        let quote = match change {
            Change::Update { update, .. } => Some(update.quote),
            Change::Snapshot(snapshot) => snapshot.quote,
            _ => None,
        };
        if quote.is_some_and(|quote| quote.last.as_deref() == Some(price)) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::*;

    #[test]
    fn named_admin_port_is_checked_even_if_it_is_the_default() {
        let uses_admin_port = |further: &[&str]| {
            let line = [&["check", "--url", "https://localhost:4000"], further].concat();
            let matches = Args::augment_args(clap::Command::new("check")).get_matches_from(line);
            let args = Args::from_arg_matches(&matches).unwrap();
            args.uses_admin_port(&args.ports.resolve(Scope::Publish, false).unwrap())
        };
        assert!(uses_admin_port(&["--admin", remote::DEFAULT_ADMIN]));
        assert!(!uses_admin_port(&[]));
    }
}
