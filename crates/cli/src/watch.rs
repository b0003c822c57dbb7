//! `tickwire watch`

mod book;
mod columns;
mod content;
mod ladder;
mod lines;
mod palette;
mod screen;
mod table;

use std::{io::IsTerminal as _, pin::Pin, time::Duration};

use futures_util::{Stream, StreamExt as _, future, stream};
use tickwire_client::{Change, Client, ConnectError, Disconnect, Event, Follow, Link, Params, Payload, Ticker};
use tickwire_quotes::Symbol;
use tokio::sync::watch;

use self::{book::Book, content::Content};
use crate::{
    connection::{Login, PublicPort, Remote},
    failure::{Failure, Outcome},
    output, remote,
};

/// Join topics and show their messages: a live table on a terminal, otherwise one JSON object per line
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire watch EURUSD GBPUSD                     a table; q quits
  tickwire watch ticker:BTCUSDT --max-rate 250ms   at most four updates per second
  tickwire watch BTCUSDT book:BTCUSDT              the price, and a ladder of the order book
  tickwire watch book:BTCUSDT@10@0.5               10 levels on each side, in steps of 0.5
  tickwire watch trades:BTCUSDT --json             every trade
  tickwire watch EURUSD --json | jq -r .payload.bid
  tickwire watch EURUSD --count 10 --for 5s        stop at the first limit
  tickwire watch room:lobby --token \"$(tickwire token --sub alice --allow room:lobby)\"

A symbol stands for its ticker: EURUSD means ticker:EURUSD, and OKX:BTCUSDT ticker:OKX:BTCUSDT.
Each line of JSON is {topic, event, payload}.
After a lost connection the command reconnects, and tickers resume where they were.")]
pub(crate) struct Args {
    /// Topics or symbols
    #[arg(required = true, value_name = "TOPIC", value_parser = parse_topic)]
    topics: Vec<String>,
    #[command(flatten)]
    node: PublicPort,
    /// Show at most one update per symbol and interval. The newest value is always shown
    #[arg(long, value_name = "TIME", value_parser = remote::parse_time)]
    max_rate: Option<Duration>,
    /// Print one JSON object per line, also on a terminal
    #[arg(long)]
    json: bool,
    /// Stop after N messages
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// Stop after this time
    #[arg(long = "for", value_name = "TIME", value_parser = remote::parse_time)]
    duration: Option<Duration>,
}

/// A message of a topic. Topics are identified by their index on the command line.
#[expect(clippy::large_enum_variant, reason = "the large variant is the most frequent one, and is moved, not stored")]
enum TopicEvent {
    Ticker(Change),
    Joined(Payload),
    Channel(Event),
    /// The last 24 hours of a ticker's symbol.
    Statistics(Payload),
}

type EventStream = Pin<Box<dyn Stream<Item = (usize, TopicEvent)>>>;

pub(crate) async fn run(args: Args) -> Outcome {
    let mut topics = args.topics;
    let mut known = std::collections::HashSet::new();
    topics.retain(|topic| known.insert(topic.clone()));

    let (client, login) = connect(&args.node.resolve_for_reading()?).await?;
    let is_anonymous = matches!(login, Login::Anonymous);
    let follow = Follow { max_rate: args.max_rate, since: None };
    let joins = topics.iter_mut().enumerate().map(|(index, name)| join_name(&client, index, name, &follow));
    let joined = future::try_join_all(joins).await.map_err(|failure| match failure {
        Failure::Failed(error) if is_anonymous && error.to_string().ends_with("unauthorized") => {
            Failure::failed(format!("{error:#}\npass a token or an API key with --token, or set TICKWIRE_TOKEN"))
        }
        other => other,
    })?;
    let mut feed = stream::SelectAll::new();
    let mut content = Content::default();
    for (topic, (events, book)) in topics.iter().zip(joined) {
        feed.push(events);
        content.add(topic, book);
    }
    let link = client.link();
    let limits = Limits { count: args.count, duration: args.duration };
    let mut watched = WatchedTopics { topics, feed, link: link.clone(), limits };
    match open_screen(args.json, &content) {
        Some(screen) => {
            let tickers = watched.topics.iter().enumerate();
            let symbols = tickers.filter_map(|(index, topic)| Some((index, topic.strip_prefix("ticker:")?)));
            watched.feed.extend(symbols.map(|(index, symbol)| follow_statistics(client.clone(), index, symbol)));
            screen.show(watched, content).await?;
        }
        None => lines::show(watched).await?,
    }
    let closed = match &*link.borrow() {
        Link::Closed(why) if *why != Disconnect::Local => Some(why.to_string()),
        _ => None,
    };
    client.close().await;
    closed.map_or(Ok(()), |why| Err(Failure::failed(why)))
}

/// Connects, and returns the login that the server accepted.
async fn connect(node: &Remote) -> Result<(Client, Login), Failure> {
    let login = node.login()?;
    match Client::connect(node.socket(&login).await?).await {
        // A key in the environment may be meant for another server, and must not lock the user out of public topics.
        Err(refusal @ ConnectError::Refused { .. }) if matches!(login, Login::Key(_)) && !node.has_key_flag() => {
            let client = Client::connect(node.socket(&Login::Anonymous).await?).await.map_err(|_| refusal)?;
            output::print_warning("the server refused the API key, so the topics are joined without it");
            Ok((client, Login::Anonymous))
        }
        connected => Ok((connected?, login)),
    }
}

/// Opens the live table if it is wanted and the terminal supports it.
fn open_screen(json: bool, content: &Content) -> Option<screen::Screen> {
    if json || !std::io::stdout().is_terminal() {
        return None;
    }
    let opened = screen::Screen::open(content);
    opened
        .map_err(|error| {
            output::print_info(format!("this terminal cannot show a table, so updates are printed as lines: {error:#}"))
        })
        .ok()
}

/// The topics to show, as a table or as lines.
struct WatchedTopics {
    /// The topics in the order of the command line.
    topics: Vec<String>,
    feed: stream::SelectAll<EventStream>,
    link: watch::Receiver<Link>,
    limits: Limits,
}

/// When to stop.
struct Limits {
    count: Option<u64>,
    duration: Option<Duration>,
}

impl Limits {
    /// Whether `seen` messages are enough.
    fn reached(&self, seen: u64) -> bool {
        self.count.is_some_and(|count| seen >= count)
    }

    /// Waits until the time limit. Without a limit it waits for ever.
    async fn timed_out(&self) {
        match self.duration {
            Some(duration) => tokio::time::sleep(duration).await,
            None => future::pending().await,
        }
    }
}

/// Parses a topic. A symbol without a prefix means its ticker topic.
fn parse_topic(text: &str) -> Result<String, String> {
    let symbol = match text.strip_prefix("ticker:") {
        Some(symbol) => symbol,
        None if text.contains(':') => return Ok(text.to_owned()),
        None => text,
    };
    let symbol = Symbol::new(symbol).map_err(|error| format!("{error}, for example EURUSD"))?;
    Ok(symbol.ticker_topic().to_string())
}

/// Joins a name from the command line, and replaces it with the topic that it turned out to mean.
///
/// A name with a colon can be a topic or a symbol, and only the server knows which exists. An upper-case prefix suggests an exchange, and any
/// other a topic. A successful join proves little, because a server with MQTT accepts almost any topic.
async fn join_name(
    client: &Client,
    index: usize,
    name: &mut String,
    follow: &Follow,
) -> Result<(EventStream, Option<Book>), Failure> {
    let as_topic = join(client, index, name, follow.clone()).await;
    let has_exchange = !name.chars().take_while(|letter| *letter != ':').any(char::is_lowercase);
    if name.starts_with("ticker:") || Symbol::new(name).is_err() || (as_topic.is_ok() && !has_exchange) {
        return as_topic;
    }
    let must_be_symbol = has_exchange && as_topic.is_err();
    let ticker = format!("ticker:{name}");
    let mut events = match join(client, index, &ticker, follow.clone()).await {
        Ok((events, _)) => events,
        Err(failure) if must_be_symbol => return Err(failure),
        Err(_) => return as_topic,
    };
    let first = events.next().await;
    let has_quote =
        matches!(&first, Some((_, TopicEvent::Ticker(Change::Snapshot(snapshot)))) if snapshot.quote.is_some());
    if has_quote || must_be_symbol {
        *name = ticker;
        return Ok((Box::pin(stream::iter(first).chain(events)), None));
    }
    as_topic.inspect(|_| output::print_info(format_args!("joined the topic {name}; for the symbol, write {ticker}")))
}

/// Joins a topic. Returns its messages, and its book if it is one.
async fn join(
    client: &Client,
    index: usize,
    topic: &str,
    follow: Follow,
) -> Result<(EventStream, Option<Book>), Failure> {
    if topic.starts_with("ticker:") {
        let ticker = Ticker::join(client, topic, follow).await.map_err(Failure::failed)?;
        return Ok((Box::pin(ticker.map(move |change| (index, TopicEvent::Ticker(change)))), None));
    }
    let params = match follow.max_rate.filter(|_| topic.starts_with(book::PREFIX)) {
        Some(rate) => serde_json::json!({"max_rate": format!("{}ms", rate.as_millis())}).into(),
        None => Params::none(),
    };
    let (reply, channel) = client.join(topic, params).await.map_err(Failure::failed)?;
    let book = Book::new(topic, &reply);
    let first = stream::iter([(index, TopicEvent::Joined(reply))]);
    Ok((Box::pin(first.chain(channel.map(move |event| (index, TopicEvent::Channel(event))))), book))
}

/// The statistics of a symbol, which have its volume. If the server refuses them, the table has no volume.
fn follow_statistics(client: Client, index: usize, symbol: &str) -> EventStream {
    let topic = format!("stats:{symbol}");
    let joined = stream::once(async move { client.join(&topic, Params::none()).await.ok() });
    let payloads = joined.filter_map(future::ready).flat_map(|(reply, channel)| {
        let later = channel.filter_map(|event| {
            future::ready(match event {
                Event::Message { payload, .. } | Event::Rejoined(payload) => Some(payload),
                Event::Interrupted(_) | Event::Ended => None,
            })
        });
        stream::iter([reply]).chain(later)
    });
    Box::pin(payloads.map(move |payload| (index, TopicEvent::Statistics(payload))))
}

/// Describes a change of the connection to the user.
fn describe(link: &Link) -> String {
    match link {
        Link::Up => "reconnected".to_owned(),
        Link::Down { why, retry_in, .. } => format!("{why}; reconnecting in {:.1} s", retry_in.as_secs_f64()),
        Link::Closed(why) => why.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symbol_without_prefix_means_its_ticker_topic() {
        assert_eq!(parse_topic("EURUSD").unwrap(), "ticker:EURUSD");
        assert_eq!(parse_topic("ticker:EUR/USD").unwrap(), "ticker:EUR/USD");
        assert_eq!(parse_topic("room:lobby").unwrap(), "room:lobby");
        for bad in ["", "EUR USD", "ticker:", "ticker:EUR USD"] {
            assert!(parse_topic(bad).unwrap_err().contains("for example EURUSD"), "{bad}");
        }
    }
}
