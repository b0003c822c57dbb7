use super::*;

impl Outbox {
    fn take(&self) -> Option<Packet> {
        self.queues.lock().take()
    }

    async fn next(&self) -> Packet {
        std::future::poll_fn(|context| self.poll_next(context)).await.unwrap()
    }
}

fn message(part: u32, body: &'static str) -> QueuedMessage {
    QueuedMessage::new(part, Kind::Message, body.into())
}

fn bodies(packet: &Packet) -> Vec<(u32, u32, Vec<&[u8]>)> {
    packet.runs.iter().map(|run| (run.lane, run.part, run.messages.iter().map(|body| &body[..]).collect())).collect()
}

#[test]
fn urgent_lanes_are_sent_first_and_each_lane_stays_in_order() {
    let outbox = Outbox::default();
    for (lane, part, body) in [
        (Lane::Publish, 2, "1"),
        (Lane::Publish, 2, "2"),
        (Lane::Control, 3, "3"),
        (Lane::Publish, 3, "4"),
        (Lane::Publish, 2, "5"),
    ] {
        outbox.push(lane, message(part, body)).unwrap();
    }
    let packet = outbox.take().unwrap();
    let expected: [(u32, u32, Vec<&[u8]>); 4] =
        [(1, 3, vec![b"3"]), (4, 2, vec![b"1", b"2"]), (4, 3, vec![b"4"]), (4, 2, vec![b"5"])];
    assert_eq!(bodies(&packet), expected);
    assert_eq!(outbox.take(), None);
}

/// Otherwise a request could be taken for a message of the run before or after it.
#[test]
fn requests_and_answers_are_runs_of_their_own() {
    let outbox = Outbox::default();
    for kind in [Kind::Message, Kind::Request(7), Kind::Message, Kind::Answer(8), Kind::Unserved(9, Unserved::Busy)] {
        outbox.push(Lane::Ingest, QueuedMessage::new(3, kind, "x".into())).unwrap();
    }
    let runs = outbox.take().unwrap().runs;
    let numbers: Vec<_> = runs.iter().map(|run| (run.request, run.answer, run.unserved)).collect();
    assert_eq!(numbers, [(0, 0, 0), (7, 0, 0), (0, 0, 0), (0, 8, 0), (0, 9, 1)]);
}

#[test]
fn full_lane_rejects_messages_but_accepts_answers() {
    let outbox = Outbox::default();
    for _ in 0..capacity(Lane::Ingest) {
        outbox.push(Lane::Ingest, message(2, "x")).unwrap();
    }
    assert_eq!(outbox.push(Lane::Ingest, message(2, "x")), Err(SendError::Full));
    outbox.push(Lane::Publish, message(2, "x")).unwrap();
    outbox.push(Lane::Ingest, QueuedMessage::new(2, Kind::Answer(1), Bytes::new())).unwrap();
    let mut taken = 0;
    while let Some(packet) = outbox.take() {
        let messages: usize = packet.runs.iter().map(|run| run.messages.len()).sum();
        assert!(messages <= PACKET_MESSAGES_MAX);
        taken += messages;
    }
    assert_eq!(taken, capacity(Lane::Ingest) + 2);
}

/// A few large messages need as much memory as many small ones.
#[test]
fn queued_bytes_are_limited() {
    let (outbox, large) = (Outbox::default(), Bytes::from(vec![0; BYTES_MAX / 4]));
    let push = || outbox.push(Lane::Bulk, QueuedMessage::new(2, Kind::Message, large.clone()));
    for _ in 0..4 {
        push().unwrap();
    }
    assert_eq!(push(), Err(SendError::Full));
    assert_eq!(outbox.take().unwrap().runs[0].messages.len(), 1, "a packet over the size limit has one message");
    push().unwrap();
    outbox.close();
    assert_eq!(push(), Err(SendError::Unknown));
    assert_eq!(outbox.take(), None);
}

#[tokio::test]
async fn waiting_writer_is_woken() {
    let outbox = std::sync::Arc::new(Outbox::default());
    let waiting = tokio::join!(outbox.next(), async { outbox.pong(5) });
    assert_eq!(waiting.0.pong, 5);
    let waiting = tokio::join!(outbox.next(), async { outbox.push(Lane::Control, message(2, "x")).unwrap() });
    assert_eq!(bodies(&waiting.0), [(1, 2, vec![&b"x"[..]])]);
}

#[test]
fn batch_takes_the_room_of_its_updates() {
    let outbox = Outbox::default();
    let push = |weight| outbox.push(Lane::Publish, QueuedMessage { weight, ..message(2, "batch") });
    assert_eq!([push(capacity(Lane::Publish) - 1), push(2), push(1)], [Ok(()), Err(SendError::Full), Ok(())]);
    outbox.take().unwrap();
    assert_eq!(outbox.depth(Lane::Publish), 0);
}

#[tokio::test(start_paused = true)]
async fn peer_is_stalled_only_if_messages_wait_and_none_leaves() {
    let urgent = Outbox::default();
    let bulk = Outbox::default();
    let started = tokio::time::Instant::now();
    let slow_peer = async {
        tokio::time::sleep(std::time::Duration::from_secs(60)).await;
        for _ in 0..3 {
            tokio::time::sleep(std::time::Duration::from_secs(9)).await;
            bulk.take();
            bulk.push(Lane::Bulk, message(2, "x")).unwrap();
        }
    };
    tokio::join!(crate::sending::stalled([&urgent, &bulk]), slow_peer);
    assert_eq!(started.elapsed().as_secs(), 98, "the last packet has left after 87 s");
}
