use super::*;
use crate::DecodeError;

type States = Awareness<u32, &'static str>;

fn states() -> States {
    Awareness::new(AwarenessLimits { state_bytes_max: 20, clients_per_connection_max: 2 })
}

fn message(entries: &[(u64, u64, &str)]) -> Vec<u8> {
    let entries: Vec<_> =
        entries.iter().map(|(client, clock, json)| Entry { client: *client, clock: *clock, json }).collect();
    encode(&entries)
}

/// Applies one state of the user "ann", and returns the entries that are new.
fn apply(states: &mut States, connection: u32, entry: (u64, u64, &str)) -> Option<Vec<u8>> {
    states.apply(&message(&[entry]), connection, &"ann", Instant::now()).unwrap()
}

#[test]
fn only_newer_states_are_passed_on() {
    let mut states = states();
    let first = message(&[(7, 3, "{}")]);
    assert_eq!(apply(&mut states, 1, (7, 3, "{}")), Some(first.clone()));
    assert_eq!(apply(&mut states, 1, (7, 3, "{}")), None);
    assert_eq!(apply(&mut states, 1, (7, 2, "{}")), None);
    assert_eq!(states.all(), Some(first));
    assert_eq!(apply(&mut states, 1, (7, 3, "null")), Some(message(&[(7, 3, "null")])));
    assert_eq!((states.all(), states.len()), (None, 0));
    assert_eq!(apply(&mut states, 1, (7, 4, "null")), None);
}

/// `y-websocket` sends back all states that it receives, also newer ones of other browser tabs.
#[test]
fn state_belongs_to_the_connection_that_sent_it() {
    let mut states = states();
    apply(&mut states, 1, (7, 3, "{}"));
    apply(&mut states, 2, (8, 0, "{}"));
    for entry in [(7, 3, "{}"), (7, 4, "{}"), (7, 4, "null")] {
        assert_eq!(apply(&mut states, 2, entry), None);
    }
    assert_eq!(states.remove_connection(2), Some(message(&[(8, 0, "null")])));
    assert_eq!(states.remove_connection(2), None);
    assert!(apply(&mut states, 1, (7, 4, "{}")).is_some());
}

#[test]
fn client_takes_its_state_along_when_it_reconnects() {
    let mut states = states();
    apply(&mut states, 1, (7, 3, "{}"));
    assert_eq!(apply(&mut states, 2, (7, 3, "{}")), None, "others have this state");
    assert_eq!(states.remove_connection(1), None, "the old connection has no state any more");
    assert!(apply(&mut states, 2, (7, 4, "{}")).is_some());

    let other_user = states.apply(&message(&[(7, 5, "{}")]), 3, &"bob", Instant::now());
    assert_eq!(other_user, Ok(None));
    let all_of_others = message(&[(7, 5, "{}"), (9, 0, "{}")]);
    let change = states.apply(&all_of_others, 4, &"ann", Instant::now()).unwrap().unwrap();
    assert_eq!(change, message(&[(9, 0, "{}")]));
}

/// Other clients ignore a state with the clock of its removal. So they get higher clocks from then on.
#[test]
fn client_is_visible_at_once_when_it_reconnects_after_its_removal() {
    let mut states = states();
    apply(&mut states, 1, (7, 3, "{}"));
    apply(&mut states, 2, (8, 0, "{}"));
    assert_eq!(states.remove_connection(1), Some(message(&[(7, 3, "null")])));
    assert_eq!(apply(&mut states, 2, (7, 3, "{}")), None, "an echo does not bring it back");
    assert_eq!(apply(&mut states, 3, (7, 3, "{}")), Some(message(&[(7, 4, "{}")])));
    assert!(!states.has_news_from(2, &message(&[(8, 0, "{}")])) && states.has_news_from(3, &message(&[(7, 4, "{}")])));
    assert_eq!(apply(&mut states, 3, (7, 4, "{}")), Some(message(&[(7, 5, "{}")])));
    assert_eq!(apply(&mut states, 4, (7, 4, "{}")), None, "taken over");
    assert_eq!(states.remove_connection(4), Some(message(&[(7, 5, "null")])));
    assert_eq!(apply(&mut states, 2, (7, 5, "{}")), None, "an echo of the higher clock");
    assert_eq!(apply(&mut states, 5, (7, 4, "{}")), Some(message(&[(7, 6, "{}")])));
}

#[test]
fn states_expire_unless_they_are_renewed() {
    let (mut states, start) = (states(), Instant::now());
    let after = |seconds| start + Duration::from_secs(seconds);
    for (client, clock, seconds) in [(7, 0, 0), (8, 0, 0), (7, 1, 15)] {
        let connection = u32::try_from(client).unwrap();
        states.apply(&message(&[(client, clock, "{}")]), connection, &"ann", after(seconds)).unwrap().unwrap();
    }
    assert_eq!(states.expire(after(29)), None);
    assert_eq!(states.expire(after(30)), Some(message(&[(8, 0, "null")])));
    assert_eq!(states.expire(after(45)), Some(message(&[(7, 1, "null")])));
    assert!(states.is_empty() && states.connections.is_empty());
}

#[test]
fn limits_are_enforced_without_a_change() {
    let mut states = states();
    let mut error =
        |entries: &[(u64, u64, &str)]| states.apply(&message(entries), 1, &"ann", Instant::now()).unwrap_err();
    let long = format!("\"{}\"", "x".repeat(19));
    assert_eq!(error(&[(1, 0, "{}"), (2, 0, &long)]).code(), "cursor_too_large");
    assert_eq!(error(&[(1, 0, "{}"), (2, 0, "{")]).code(), "invalid_cursor");
    assert_eq!(error(&[(1, 1 << 31, "{}")]), AwarenessError::ClockTooLarge { client: 1, clock: 1 << 31 });
    assert_eq!(error(&[(1, 0, "{}"), (2, 0, "{}"), (3, 0, "{}")]), AwarenessError::TooManyClients { max: 2 });
    let claimed = states.apply(b"\xff\xff\x03\x01\x01\x01", 1, &"ann", Instant::now());
    assert_eq!(claimed, Err(AwarenessError::Invalid(DecodeError::Truncated { claimed: 65_535, left: 3 })));
    assert!(states.is_empty());
}
