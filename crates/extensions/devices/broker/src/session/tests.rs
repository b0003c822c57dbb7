use bytes::Bytes;

use super::*;

const LIMITS: SessionLimits = SessionLimits { messages: 4, bytes: 100_000 };

fn queued(text: &'static str, qos: Qos) -> Queued {
    let message = Message::new("t".into(), Bytes::from_static(text.as_bytes()), Bytes::new(), qos, false);
    Queued { message: Arc::new(message), qos, retain: false, subscription_ids: SmallVec::new() }
}

/// What the session delivers now, as text: the payload, the packet identifier, and `!` if it is a retry.
fn deliver(session: &mut Session, receive_maximum: u16) -> Vec<String> {
    let next = || session.next(receive_maximum, 0, |_| true);
    std::iter::from_fn(next)
        .map(|delivery| match delivery {
            Delivery::Publish { queued, packet_id, dup } => {
                let payload = std::str::from_utf8(&queued.message.payload).unwrap();
                format!(
                    "{payload}{}{}",
                    packet_id.map_or(String::new(), |id| id.to_string()),
                    if dup { "!" } else { "" }
                )
            }
            Delivery::Release(packet_id) => format!("release{packet_id}"),
            Delivery::Expired(_) => "expired".to_owned(),
        })
        .collect()
}

#[test]
fn unacknowledged_messages_are_repeated_on_a_new_connection() {
    let mut session = Session::default();
    for message in [queued("a", Qos::AtLeastOnce), queued("b", Qos::ExactlyOnce), queued("c", Qos::AtMostOnce)] {
        assert!(session.push(message, LIMITS).is_empty());
    }
    assert_eq!(deliver(&mut session, 10), ["c", "a1", "b2"]);
    session.push(queued("d", Qos::ExactlyOnce), LIMITS);
    session.push(queued("e", Qos::AtMostOnce), LIMITS);
    assert!(session.release(2).flatten().is_some() && session.release(9).is_none());
    session.disconnected();
    session.connected();
    let mut elsewhere = Session::restore(session.save());
    assert_eq!(deliver(&mut elsewhere, 10), ["a1!", "release2", "d3"]);
    assert_eq!(elsewhere.waiting_bytes(), 0);
    assert_eq!(deliver(&mut session, 10), ["a1!", "release2", "d3"]);
    assert!([1, 2, 3].into_iter().all(|packet_id| session.finish(packet_id).is_some()) && session.finish(3).is_none());
    session.connected();
    assert!(deliver(&mut session, 10).is_empty());
    assert_eq!((session.waiting_messages(), session.waiting_bytes()), (0, 0));
}

#[test]
fn acknowledgement_during_the_repetition_skips_nothing() {
    let mut session = Session::default();
    for text in ["a", "b", "c"] {
        session.push(queued(text, Qos::AtLeastOnce), LIMITS);
    }
    assert_eq!(deliver(&mut session, 3), ["a1", "b2", "c3"]);
    session.connected();
    assert!(matches!(session.next(3, 0, |_| true), Some(Delivery::Publish { packet_id: Some(1), .. })));
    assert!(session.finish(1).is_some());
    assert_eq!(deliver(&mut session, 3), ["b2!", "c3!"]);
    session.connected();
    assert!(session.finish(3).is_some(), "it is acknowledged before it is repeated");
    assert_eq!(deliver(&mut session, 3), ["b2!"]);
}

#[test]
fn client_decides_how_many_messages_it_takes_before_it_acknowledges() {
    let mut session = Session::default();
    for text in ["a", "b", "c"] {
        session.push(queued(text, Qos::AtLeastOnce), LIMITS);
    }
    session.push(queued("now", Qos::AtMostOnce), LIMITS);
    assert_eq!(deliver(&mut session, 2), ["now", "a1", "b2"]);
    session.finish(1);
    assert_eq!(deliver(&mut session, 2), ["c3"]);
}

#[test]
fn full_queue_drops_its_oldest_message() {
    let mut session = Session::default();
    for text in ["a", "b", "c", "d"] {
        assert!(session.push(queued(text, Qos::AtLeastOnce), LIMITS).is_empty());
    }
    let dropped = session.push(queued("e", Qos::AtLeastOnce), LIMITS);
    assert_eq!(&dropped[0].message.payload[..], b"a");
    assert_eq!(session.waiting_messages(), 4);
    let small = SessionLimits { bytes: 10, ..LIMITS };
    assert_eq!(session.push(queued("large", Qos::AtLeastOnce), small).len(), 4);
    assert_eq!(deliver(&mut session, 10), ["large1"]);
}

#[test]
fn messages_of_the_client_with_qos_2_are_known_until_released() {
    let mut session = Session::default();
    assert!(session.receive(7) && !session.receive(7));
    assert!(session.released(7) && !session.released(7));
    assert!(session.receive(7));
}

#[test]
fn repeats_obey_the_limit_of_the_new_connection() {
    let mut session = Session::default();
    for text in ["a", "b", "c"] {
        session.push(queued(text, Qos::AtLeastOnce), LIMITS);
    }
    assert_eq!(deliver(&mut session, 10), ["a1", "b2", "c3"]);
    session.connected();
    session.push(queued("now", Qos::AtMostOnce), LIMITS);
    assert_eq!(deliver(&mut session, 2), ["a1!", "b2!", "now"]);
    session.finish(1);
    assert_eq!(deliver(&mut session, 2), ["c3!"]);
}

#[test]
fn merge_revives_no_released_packet_identifier() {
    let mut session = Session::default();
    session.receive(7);
    let older = session.save();
    session.released(7);
    session.merge(older);
    assert!(session.receive(7));
}

#[test]
fn deliveries_of_another_copy_keep_their_free_packet_identifiers() {
    let mut session = Session::default();
    session.push(queued("own", Qos::ExactlyOnce), LIMITS);
    assert_eq!(deliver(&mut session, 10), ["own1"]);
    let sent = vec![(1, Some(queued("a", Qos::ExactlyOnce))), (8, None), (9, Some(queued("b", Qos::ExactlyOnce)))];
    let mut other = SavedSession { sent, ..SavedSession::default() };
    session.continue_deliveries(&mut other);
    session.merge(other);
    assert_eq!(deliver(&mut session, 10), ["release8", "b9!", "a2"]);
}
