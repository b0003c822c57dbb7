//! Prints messages as lines of JSON for scripts. Changes of the connection go to standard error.

use futures_util::{FutureExt as _, StreamExt as _};
use serde_json::json;
use tickwire_client::{Change, Event, Interruption, Payload};

use super::{TopicEvent, WatchedTopics, book::Book, describe};
use crate::{
    failure::Outcome,
    output::{self, StdoutWriter},
};

/// Largest number of lines that are written before a flush.
const BATCH: usize = 1000;

pub(super) async fn show(watched: WatchedTopics) -> Outcome {
    let WatchedTopics { topics, mut feed, mut link, limits } = watched;
    let mut timed_out = std::pin::pin!(limits.timed_out());
    let mut shown = 0;
    while !limits.reached(shown) {
        let mut next = tokio::select! {
            seen = feed.next() => seen,
            () = &mut timed_out => return Ok(()),
            Ok(()) = link.changed() => {
                output::print_info(describe(&link.borrow_and_update()));
                continue;
            }
        };
        if next.is_none() {
            return Ok(());
        }
        let mut writer = StdoutWriter::stdout();
        for _ in 0..BATCH {
            let Some((index, seen)) = next.take() else { break };
            let topic = topics.get(index).map_or("", String::as_str);
            if let Some(line) = line(topic, seen) {
                writer.line(line)?;
                shown += 1;
            }
            if limits.reached(shown) {
                break;
            }
            next = feed.next().now_or_never().flatten();
        }
        writer.flush()?;
    }
    Ok(())
}

/// The line for a message, if it has data.
fn line(topic: &str, seen: TopicEvent) -> Option<String> {
    let (event, payload) = match seen {
        TopicEvent::Ticker(change) => ticker_line(topic, change)?,
        TopicEvent::Statistics(_) => return None,
        TopicEvent::Joined(payload) => {
            if Book::new(topic, &payload).is_some_and(|book| book.is_missing()) {
                output::print_info(format_args!("{topic}: no book yet; waiting for a snapshot"));
            }
            ("joined".to_owned(), text(&payload))
        }
        TopicEvent::Channel(Event::Message { event, payload }) => (event, text(&payload)),
        TopicEvent::Channel(Event::Rejoined(payload)) => ("joined".to_owned(), text(&payload)),
        TopicEvent::Channel(Event::Interrupted(why)) => {
            print_interruption(topic, &why);
            return None;
        }
        TopicEvent::Channel(Event::Ended) => {
            output::print_info(format_args!("{topic}: closed"));
            return None;
        }
    };
    // The payload is copied as text, so that no digit changes.
    Some(format!(r#"{{"topic":{},"event":{},"payload":{payload}}}"#, json!(topic), json!(event)))
}

fn ticker_line(topic: &str, change: Change) -> Option<(String, String)> {
    let raw = |json: &[u8]| String::from_utf8_lossy(json).into_owned();
    Some(match change {
        Change::Snapshot(snapshot) => {
            if snapshot.quote.is_none() {
                output::print_info(format_args!("{topic}: no quote yet; waiting for updates"));
            }
            ("snapshot".to_owned(), raw(&snapshot.json))
        }
        Change::Update { update, fault } => {
            if let Some(fault) = fault {
                output::print_warning(format_args!("{topic}: seq {}: {fault:?}", update.mark.seq));
            }
            ("update".to_owned(), raw(&update.json))
        }
        Change::Status(feed) => ("status".to_owned(), json!(feed).to_string()),
        Change::Other { event, payload } => (event, text(&payload)),
        Change::Resumed { missed, .. } => {
            output::print_info(format_args!("{topic}: resumed; {missed} missed updates follow"));
            return None;
        }
        Change::Interrupted(why) => {
            print_interruption(topic, &why);
            return None;
        }
        Change::Malformed(malformed) => {
            output::print_warning(format_args!("{topic}: {malformed}"));
            return None;
        }
    })
}

/// Prints why a topic was interrupted. A lost connection is reported once, not for every topic.
fn print_interruption(topic: &str, why: &Interruption) {
    match why {
        Interruption::Disconnected(_) => {}
        Interruption::Crashed => {
            output::print_info(format_args!("{topic}: the channel crashed on the server; joining again"))
        }
        Interruption::TimedOut => output::print_info(format_args!("{topic}: no reply to the join; trying again")),
        Interruption::Refused(response) => {
            output::print_info(format_args!("{topic}: the join was refused: {}; trying again", text(response)));
        }
    }
}

/// A payload as JSON. Binary payloads have no JSON form, so only their length is printed.
fn text(payload: &Payload) -> String {
    match payload {
        Payload::Json(text) => String::from_utf8_lossy(text).into_owned(),
        Payload::Binary(bytes) => json!({"binary_bytes": bytes.len()}).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use tickwire_client::Follower;

    use super::*;

    fn payload(json: &'static str) -> Payload {
        Payload::Json(bytes::Bytes::from_static(json.as_bytes()))
    }

    #[test]
    fn payloads_are_printed_unchanged() {
        let mut follower = Follower::default();
        let reply = payload(r#"{"quote":null,"epoch":"a","seq":0,"new_key":1}"#);
        let mut lines = follower
            .apply(Event::Rejoined(reply))
            .into_iter()
            .filter_map(|change| line("t", TopicEvent::Ticker(change)));
        let expected = r#"{"topic":"t","event":"snapshot","payload":{"quote":null,"epoch":"a","seq":0,"new_key":1}}"#;
        assert_eq!(lines.next().as_deref(), Some(expected));
        let event = Event::Message { event: "say".to_owned(), payload: payload("1.10") };
        assert_eq!(
            line("room:a", TopicEvent::Channel(event)).unwrap(),
            r#"{"topic":"room:a","event":"say","payload":1.10}"#
        );
        assert_eq!(line("t", TopicEvent::Channel(Event::Ended)), None);
    }
}
