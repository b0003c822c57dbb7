use std::{
    io::{self, Write},
    time::Duration,
};

use proptest::prelude::*;
use tickwire_pubsub::{MergedUpdates, Payload, Topic, Track};

use super::*;
use crate::{fixtures::batch, lag_histogram::LagHistogram};

/// Short text frames that name the topic, the event and the payload.
static TEXT: Encoding = Encoding {
    number: 0,
    frame: |_, message| message.frame(0, || Some(text_frame(message, ""))),
    merged_frame: |_, message, n| Some(text_frame(message, &format!(",\"n\":{n}"))),
};

fn text_frame(message: &Broadcast, more: &str) -> Bytes {
    let Payload::Json(payload) = &message.payload else { panic!("test payloads are JSON") };
    let payload = std::str::from_utf8(payload).unwrap();
    let (last, payload) = if more.is_empty() { ("", payload) } else { ("}", payload.strip_suffix('}').unwrap()) };
    let text = format!("[null,null,\"{}\",\"{}\",{payload}{more}{last}]", message.topic, message.event);
    let len = u16::try_from(text.len()).unwrap().to_be_bytes();
    let header = if text.len() < 126 { vec![0x81, len[1]] } else { vec![0x81, 126, len[0], len[1]] };
    [&header, text.as_bytes()].concat().into()
}

/// A socket that accepts a limited number of bytes.
#[derive(Default)]
struct Pipe {
    taken: Vec<u8>,
    room: usize,
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let take = bytes.len().min(self.room);
        if take == 0 {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.taken.extend_from_slice(&bytes[..take]);
        self.room -= take;
        Ok(take)
    }

    fn write_vectored(&mut self, slices: &[io::IoSlice<'_>]) -> io::Result<usize> {
        let all: Vec<u8> = slices.iter().flat_map(|slice| slice.iter().copied()).collect();
        self.write(&all)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Pipe {
    /// Removes and returns the texts that have arrived completely.
    fn texts(&mut self) -> Vec<String> {
        let (mut texts, mut rest) = (Vec::new(), self.taken.as_slice());
        while let [_, len, tail @ ..] = rest
            && tail.len() >= usize::from(*len)
        {
            assert!(*len < 126, "test frames are short");
            texts.push(String::from_utf8(tail[..usize::from(*len)].to_vec()).unwrap());
            rest = &tail[usize::from(*len)..];
        }
        self.taken = rest.to_vec();
        texts
    }

    fn all(outbox: &mut Outbox) -> Vec<String> {
        let mut pipe = Pipe { room: usize::MAX, ..Self::default() };
        outbox.write(&mut pipe, &mut Bursts::default(), &mut Tally::default()).unwrap();
        assert!(outbox.is_empty() && outbox.bytes() == 0);
        pipe.texts()
    }
}

fn stamp(clock: u64, seq: u64) -> Stamp {
    Stamp { epoch: Epoch { clock, incarnation: 1, node: 1 }, seq }
}

fn message(topic: &str, role: Role, stamp: Stamp) -> Arc<Broadcast> {
    let event = match role {
        Role::Update => "u",
        Role::Snapshot => "s",
        Role::Status => "t",
    };
    let payload = Payload::Json(format!("{{\"q\":{}}}", stamp.seq).into());
    Arc::new(Broadcast::latest(Topic::new(topic).unwrap(), event.into(), payload, role, stamp, Instant::now()))
}

fn text(topic: &str, event: &str, seq: u64, n: u64) -> String {
    let n = if n == 1 { String::new() } else { format!(",\"n\":{n}") };
    format!("[null,null,\"{topic}\",\"{event}\",{{\"q\":{seq}{n}}}]")
}

/// A topic whose updates do not replace the earlier ones.
struct Changes;

impl MergedUpdates for Changes {
    fn payload(&self, _: u64, _: u64) -> Payload {
        Payload::empty()
    }

    fn newest(&self) -> u64 {
        0
    }
}

const LIMITED: Option<u32> = Some(0);

/// An outbox with one join, whose snapshot was taken before the first update.
struct Fixture {
    outbox: Outbox,
    track: Track,
    now: Instant,
}

impl Fixture {
    fn new(limited_from: Option<u32>) -> Self {
        let (mut outbox, mut track, now) = (Outbox::new(&TEXT), Track::default(), Instant::now());
        outbox.open_join(0, OriginId(1));
        let floor = Some(stamp(1, 0));
        outbox.start_join(0, track.join(floor), floor, limited_from, now);
        Self { outbox, track, now }
    }

    fn update(&mut self, seq: u64) -> OfferResult {
        let message = message("a", Role::Update, stamp(1, seq));
        let number = self.track.receive(stamp(1, seq)).unwrap();
        self.outbox.offer(0, &message, number, self.now)
    }

    fn change(&mut self, seq: u64) -> OfferResult {
        let message = message("a", Role::Update, stamp(1, seq)).covering(0).merged_by(Arc::new(Changes));
        let number = self.track.receive(stamp(1, seq)).unwrap();
        self.outbox.offer(0, &Arc::new(message), number, self.now)
    }

    fn tick(&mut self) -> bool {
        self.outbox.release(0, None)
    }

    fn reply(&mut self) {
        self.outbox.release_changes(0);
        self.outbox.push(Bytes::from_static(b"\x81\x01r"));
    }

    fn other(&mut self, role: Role, stamp: Stamp) {
        let number = if role == Role::Snapshot { self.track.restart(stamp).unwrap() } else { 0 };
        self.outbox.offer(0, &message("a", role, stamp), number, self.now);
    }

    /// Makes the socket refuse all data.
    fn block(&mut self) {
        self.outbox.push(Bytes::from_static(b"\x81\x01x"));
        self.outbox.write(&mut Pipe::default(), &mut Bursts::default(), &mut Tally::default()).unwrap();
        assert!(self.outbox.is_blocked());
    }
}

#[test]
fn large_changes_of_many_topics_leave_a_blocked_socket_a_small_backlog() {
    let mut fixture = Fixture::new(None);
    fixture.block();
    let payload = Payload::Json(format!("\"{}\"", "x".repeat(60_000)).into());
    for slot in 1..=20 {
        let mut track = Track::default();
        fixture.outbox.open_join(slot, OriginId(1));
        fixture.outbox.start_join(slot, track.join(Some(stamp(1, 0))), None, None, fixture.now);
        for stamp in [stamp(1, 1), stamp(1, 2)] {
            let topic = Topic::new("a").unwrap();
            let message = Broadcast::latest(topic, "trades".into(), payload.clone(), Role::Update, stamp, fixture.now);
            let message = Arc::new(message.merged_by(Arc::new(Changes)));
            fixture.outbox.offer(slot, &message, track.receive(stamp).unwrap(), fixture.now);
        }
    }
    assert_eq!(fixture.outbox.backlog_bytes(), 20 * CHANGES_BYTES_MAX);
}

#[test]
fn updates_are_not_merged_while_the_socket_accepts_data() {
    let mut fixture = Fixture::new(None);
    for seq in 1..=3 {
        fixture.update(seq);
    }
    assert_eq!(Pipe::all(&mut fixture.outbox), [text("a", "u", 1, 1), text("a", "u", 2, 1), text("a", "u", 3, 1)]);
}

#[test]
fn blocked_socket_gets_the_newest_update_with_the_merged_count() {
    let mut fixture = Fixture::new(None);
    fixture.update(1);
    fixture.block();
    for seq in 2..=5 {
        fixture.update(seq);
    }
    fixture.other(Role::Status, stamp(1, 5));
    fixture.other(Role::Status, stamp(1, 5));
    assert_eq!(Pipe::all(&mut fixture.outbox), [text("a", "u", 5, 5), "x".into(), text("a", "t", 5, 1)]);
    fixture.update(6);
    assert_eq!(Pipe::all(&mut fixture.outbox), [text("a", "u", 6, 1)]);
}

#[test]
fn snapshot_replaces_queued_messages_and_n_never_spans_epochs() {
    let mut fixture = Fixture::new(None);
    fixture.block();
    fixture.update(1);
    fixture.other(Role::Snapshot, stamp(2, 0));
    let after = message("a", Role::Update, stamp(2, 1));
    let number = fixture.track.receive(stamp(2, 1)).unwrap();
    fixture.outbox.offer(0, &after, number, fixture.now);
    assert_eq!(Pipe::all(&mut fixture.outbox), ["x".into(), text("a", "s", 0, 1), text("a", "u", 1, 1)]);
}

#[test]
fn snapshot_replaces_the_waiting_update_in_a_long_queue() {
    let mut fixture = Fixture::new(None);
    fixture.block();
    fixture.update(1);
    (0..SEARCHED_ENTRIES_MAX).for_each(|_| fixture.outbox.push(Bytes::new()));
    fixture.other(Role::Snapshot, stamp(2, 0));
    assert_eq!(Pipe::all(&mut fixture.outbox), ["x".into(), text("a", "s", 0, 1)]);
}

#[test]
fn updates_in_the_reply_are_omitted_but_their_status_is_sent() {
    let (mut outbox, mut track, now) = (Outbox::new(&TEXT), Track::default(), Instant::now());
    outbox.open_join(0, OriginId(1));
    for seq in 1..=4 {
        let number = track.receive(stamp(1, seq)).unwrap();
        outbox.offer(0, &message("a", Role::Update, stamp(1, seq)), number, now);
    }
    outbox.offer(0, &message("a", Role::Status, stamp(1, 4)), 0, now);
    assert!(outbox.is_empty(), "the reply comes first");
    let floor = Some(stamp(1, 4));
    outbox.start_join(0, track.join(floor), floor, None, now);
    let number = track.receive(stamp(1, 5)).unwrap();
    outbox.offer(0, &message("a", Role::Update, stamp(1, 5)), number, now);
    assert_eq!(Pipe::all(&mut outbox), [text("a", "t", 4, 1), text("a", "u", 5, 1)]);
}

/// The reply may be newer than the stream. A status that belongs to an older update would then mark a live value as stale, or a stale one as
/// live.
#[test]
fn status_older_than_the_reply_is_omitted() {
    let mut fixture = Fixture::new(None);
    fixture.outbox.open_join(1, OriginId(2));
    let floor = Some(stamp(1, 5));
    fixture.outbox.start_join(1, fixture.track.join(floor), floor, None, fixture.now);
    for seq in [4, 5] {
        fixture.outbox.offer(1, &message("a", Role::Status, stamp(1, seq)), 0, fixture.now);
    }
    assert_eq!(Pipe::all(&mut fixture.outbox), [text("a", "t", 5, 1)]);
}

/// The first update is written. The third replaces the second, so both count with at least the lag of the second.
#[test]
fn merged_update_counts_with_the_lag_of_the_oldest() {
    let mut fixture = Fixture::new(None);
    let [long_ago, soon_after] = [60, 50].map(|seconds| fixture.now.checked_sub(Duration::from_secs(seconds)).unwrap());
    for (seq, accepted) in [(1, long_ago), (2, soon_after)] {
        let number = fixture.track.receive(stamp(1, seq)).unwrap();
        let mut message = message("a", Role::Update, stamp(1, seq));
        Arc::get_mut(&mut message).unwrap().accepted_at = accepted;
        fixture.outbox.offer(0, &message, number, accepted);
    }
    let mut tally = Tally::default();
    let first = text("a", "u", 1, 1).len() + 2;
    fixture.outbox.write(&mut Pipe { room: first, ..Pipe::default() }, &mut Bursts::default(), &mut tally).unwrap();
    fixture.update(3);
    fixture
        .outbox
        .write(&mut Pipe { room: usize::MAX, ..Pipe::default() }, &mut Bursts::default(), &mut tally)
        .unwrap();
    let lag = LagHistogram::default();
    lag.add(&mut tally.lag);
    let sum = lag.snapshot().sum();
    assert!(sum >= Duration::from_secs(110), "{sum:?}: 60 s for the first, 50 s or more for the second");
    assert_eq!(lag.snapshot().count(), 3);
}

#[test]
fn updates_before_the_reply_are_merged_and_follow_it() {
    let (mut outbox, mut track, now) = (Outbox::new(&TEXT), Track::default(), Instant::now());
    outbox.open_join(0, OriginId(1));
    for seq in 1..=4 {
        let number = track.receive(stamp(1, seq)).unwrap();
        outbox.offer(0, &message("a", Role::Update, stamp(1, seq)), number, now);
    }
    let floor = Some(stamp(1, 1));
    outbox.start_join(0, track.join(floor), floor, None, now);
    assert_eq!(Pipe::all(&mut outbox), [text("a", "u", 4, 3)]);
}

#[test]
fn lossless_messages_before_the_reply_are_limited() {
    let mut outbox = Outbox::new(&TEXT);
    let now = Instant::now();
    outbox.open_join(0, OriginId(1));
    let chat = Broadcast::lossless(Topic::new("a").unwrap(), "c".into(), Payload::empty(), now);
    let own = Broadcast::lossless(Topic::new("a").unwrap(), "c".into(), Payload::empty(), now).except(OriginId(1));
    let (chat, own) = (Arc::new(chat), Arc::new(own));
    for _ in 0..BEFORE_REPLY_MAX {
        assert_eq!(outbox.offer(0, &own, 0, now), OfferResult::Accepted);
        assert_eq!(outbox.offer(0, &chat, 0, now), OfferResult::Accepted);
    }
    assert_eq!(outbox.offer(0, &chat, 0, now), OfferResult::Overflow);
    outbox.start_join(0, Cursor::default(), None, None, now);
    assert_eq!(Pipe::all(&mut outbox).len(), BEFORE_REPLY_MAX);
}

#[test]
fn stale_status_does_not_wait_for_the_interval() {
    let mut fixture = Fixture::new(LIMITED);
    let payload = Payload::Json(r#"{"state":"stale"}"#.into());
    let stale =
        Broadcast::latest(Topic::new("a").unwrap(), "t".into(), payload, Role::Status, stamp(1, 2), fixture.now);
    fixture.update(1);
    fixture.tick();
    fixture.update(2);
    fixture.outbox.offer(0, &Arc::new(stale), 0, fixture.now);
    assert_eq!(Pipe::all(&mut fixture.outbox)[1..], [r#"[null,null,"a","t",{"state":"stale"}]"#]);
}

#[test]
fn interval_limits_updates_and_sends_the_latest_last() {
    let mut fixture = Fixture::new(LIMITED);
    assert_eq!(fixture.update(1), OfferResult::Accepted);
    assert!(fixture.tick());
    assert_eq!(fixture.update(2), OfferResult::Accepted);
    assert_eq!(fixture.update(3), OfferResult::Accepted);
    fixture.other(Role::Status, stamp(1, 3));
    assert_eq!(Pipe::all(&mut fixture.outbox), [text("a", "u", 1, 1)]);
    assert!(fixture.tick());
    assert_eq!(Pipe::all(&mut fixture.outbox), [text("a", "u", 3, 2), text("a", "t", 3, 1)]);
    assert!(!fixture.tick());
    fixture.update(4);
    assert!(fixture.outbox.is_empty(), "too early");
    assert!(fixture.tick());
    assert_eq!(Pipe::all(&mut fixture.outbox), [text("a", "u", 4, 1)]);
}

#[test]
fn control_frame_overtakes_everything_except_a_partly_written_frame() {
    let mut fixture = Fixture::new(None);
    fixture.update(1);
    fixture.update(2);
    let mut pipe = Pipe { room: 5, ..Pipe::default() };
    fixture.outbox.write(&mut pipe, &mut Bursts::default(), &mut Tally::default()).unwrap();
    fixture.outbox.push_control(Bytes::from_static(b"\x8a\x01p"));
    fixture.outbox.push_control(Bytes::from_static(b"\x8a\x01q"));
    fixture.update(3);
    // Room for the rest of the first frame and a part of the first control frame.
    pipe.room = fixture.outbox.entries[0].len(&TEXT) + 1;
    fixture.outbox.write(&mut pipe, &mut Bursts::default(), &mut Tally::default()).unwrap();
    fixture.outbox.push_control(Bytes::from_static(b"\x8a\x01r"));
    pipe.room = usize::MAX;
    fixture.outbox.write(&mut pipe, &mut Bursts::default(), &mut Tally::default()).unwrap();
    fixture.outbox.push_control(Bytes::from_static(b"\x8a\x01s"));
    fixture.outbox.write(&mut pipe, &mut Bursts::default(), &mut Tally::default()).unwrap();
    let pongs = ["p", "q", "r"].map(String::from);
    let expected = [&[text("a", "u", 1, 1)], &pongs[..], &[text("a", "u", 3, 2), "s".into()]].concat();
    assert_eq!(pipe.texts(), expected);
}

#[test]
fn backlog_does_not_include_the_first_frame() {
    let mut fixture = Fixture::new(None);
    assert_eq!(fixture.outbox.backlog_bytes(), 0);
    fixture.outbox.push(vec![0; 1_000].into());
    assert_eq!(fixture.outbox.backlog_bytes(), 0);
    fixture.outbox.push(vec![0; 10].into());
    assert_eq!(fixture.outbox.backlog_bytes(), 10);
    let mut pipe = Pipe { room: 400, ..Pipe::default() };
    fixture.outbox.write(&mut pipe, &mut Bursts::default(), &mut Tally::default()).unwrap();
    assert_eq!((fixture.outbox.bytes(), fixture.outbox.backlog_bytes()), (610, 10));
}

#[test]
fn closing_a_join_removes_its_queued_updates() {
    let mut fixture = Fixture::new(None);
    fixture.update(1);
    fixture.outbox.push(Bytes::from_static(b"\x81\x01r"));
    fixture.outbox.close_joins(&[0], &Bursts::default());
    assert_eq!(fixture.update(2), OfferResult::Accepted);
    assert_eq!(Pipe::all(&mut fixture.outbox), ["r"]);
}

#[test]
fn compaction_keeps_the_newest_message_of_each_role() {
    let mut fixture = Fixture::new(None);
    for seq in 1..=50 {
        fixture.update(seq);
        fixture.other(Role::Status, stamp(1, seq));
    }
    fixture.outbox.push(Bytes::from_static(b"\x81\x01r"));
    fixture.outbox.compact();
    assert_eq!(Pipe::all(&mut fixture.outbox), [text("a", "u", 50, 50), text("a", "t", 50, 1), "r".into()]);
}

#[test]
fn compaction_keeps_changes_in_front_of_their_replies() {
    let mut fixture = Fixture::new(None);
    for seq in 1..=3 {
        fixture.change(seq);
        fixture.reply();
    }
    fixture.outbox.block();
    fixture.outbox.compact();
    fixture.change(4);
    assert_eq!(Pipe::all(&mut fixture.outbox), [text("a", "u", 4, 4), "r".into(), "r".into(), "r".into()]);
}

#[test]
fn closing_a_join_keeps_the_changes_in_front_of_a_reply() {
    let mut fixture = Fixture::new(None);
    fixture.block();
    fixture.change(1);
    fixture.change(2);
    fixture.reply();
    fixture.outbox.close_joins(&[0], &Bursts::default());
    assert_eq!(Pipe::all(&mut fixture.outbox), ["x".into(), text("a", "u", 2, 2), "r".into()]);
}

#[test]
fn reply_follows_changes_that_wait_for_the_interval() {
    let mut fixture = Fixture::new(LIMITED);
    fixture.change(1);
    fixture.tick();
    assert_eq!(fixture.change(2), OfferResult::Accepted);
    fixture.reply();
    assert_eq!(fixture.change(3), OfferResult::Accepted);
    assert_eq!(Pipe::all(&mut fixture.outbox), [text("a", "u", 1, 1), text("a", "u", 2, 1), "r".into()]);
    fixture.tick();
    assert_eq!(Pipe::all(&mut fixture.outbox), [text("a", "u", 3, 1)]);
}

#[test]
fn reply_does_not_end_the_interval_of_values() {
    let mut fixture = Fixture::new(LIMITED);
    fixture.update(1);
    fixture.tick();
    fixture.update(2);
    fixture.reply();
    assert_eq!(Pipe::all(&mut fixture.outbox), [text("a", "u", 1, 1), "r".into()]);
}

#[test]
fn idle_outbox_releases_its_memory() {
    let mut fixture = Fixture::new(None);
    for seq in 1..=10_000 {
        fixture.update(seq);
    }
    Pipe::all(&mut fixture.outbox);
    assert!(fixture.outbox.entries.capacity() <= 8);
}

#[derive(Debug, Clone)]
enum Step {
    /// An update of a topic. About every seventh is lost before it arrives.
    Update(u8, bool),
    /// Updates that one turn finds for a topic. The flag says whether the worker is late.
    Burst(u8, u8, bool),
    /// Lossless messages that one turn finds for a topic.
    Lossless(u8, u8),
    /// The join ends, and the client joins again with a current snapshot.
    Rejoin(u8),
    Reply,
    Pong,
    Write(usize),
    Compact,
    Status(u8),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (0_u8..3, prop::bool::weighted(0.15)).prop_map(|(topic, lost)| Step::Update(topic, lost)),
        6 => (0_u8..3, 1_u8..6, prop::bool::weighted(0.2)).prop_map(|(topic, count, late)| Step::Burst(topic, count, late)),
        3 => (0_u8..3, 1_u8..4).prop_map(|(topic, count)| Step::Lossless(topic, count)),
        1 => (0_u8..3).prop_map(Step::Rejoin),
        1 => Just(Step::Reply),
        1 => Just(Step::Pong),
        4 => (0_usize..200).prop_map(Step::Write),
        1 => Just(Step::Compact),
        1 => (0_u8..3).prop_map(Step::Status),
    ]
}

/// Marks the updates that the client of a new join has already received, for the test.
fn marker(index: usize, seq: u64, received: u64) -> Bytes {
    let text = format!("join {index} {seq} {received}");
    let mut frame = vec![0x81, u8::try_from(text.len()).unwrap()];
    frame.extend_from_slice(text.as_bytes());
    frame.into()
}

/// A lossless message.
fn lossless(topic: &str, number: u64) -> Arc<Broadcast> {
    let payload = Payload::Json(format!("{{\"q\":{number}}}").into());
    Arc::new(Broadcast::lossless(Topic::new(topic).unwrap(), "l".into(), payload, Instant::now()))
}

/// Delivers a burst to one join, as a worker does.
fn deliver_burst(outbox: &mut Outbox, slot: u32, burst: BurstId, bursts: &mut Bursts) {
    let queued = outbox.is_blocked() || !outbox.is_empty();
    if outbox.queue_burst(slot, burst, bursts) {
        return assert!(!queued);
    }
    let mut index = 0;
    while let Some((message, number, oldest_accepted_at)) = bursts.message(burst, index) {
        outbox.offer(slot, &message, number, oldest_accepted_at);
        index += 1;
    }
}

proptest! {
    /// With any sequence of slow writes, each join accounts for every received update exactly once and in order, all replies arrive in order,
    /// and the byte count is correct.
    #[test]
    fn n_adds_up_to_the_received_updates(steps in prop::collection::vec(step(), 1..400), is_batched: bool, takes_batch_frames: bool) {
        let topics = ["a", "b", "c"];
        let now = Instant::now();
        let mut outbox = Outbox { takes_batch_frames, ..Outbox::new(&TEXT) };
        let mut tracks = [Track::default(); 3];
        for slot in 0..3 {
            outbox.open_join(slot, OriginId(1));
            let floor = Some(stamp(1, 0));
            outbox.start_join(slot, tracks[slot as usize].join(floor), floor, None, now);
        }
        let (mut pipe, mut bursts, mut tally) = (Pipe::default(), Bursts::default(), Tally::default());
        let (mut seqs, mut arrived, mut received, mut replies) = ([0_u64; 3], [0_u64; 3], [0_u64; 3], 0_u64);
        let (mut texts, mut sent_lossless) = (Vec::new(), [0_u64; 3]);
        for step in steps {
            match step {
                Step::Lossless(topic, count) => {
                    let index = usize::from(topic);
                    let mut burst = None;
                    for _ in 0..count {
                        sent_lossless[index] += 1;
                        let message = lossless(topics[index], sent_lossless[index]);
                        match burst {
                            None => burst = Some(bursts.begin(message, 0, false)),
                            Some(burst) => prop_assert!(bursts.extend(burst, &message, 0)),
                        }
                    }
                    deliver_burst(&mut outbox, u32::from(topic), burst.unwrap(), &mut bursts);
                }
                Step::Update(topic, lost) => {
                    let index = usize::from(topic);
                    seqs[index] += 1;
                    if !lost {
                        received[index] += 1;
                        arrived[index] = seqs[index];
                        let stamp = stamp(1, seqs[index]);
                        let number = tracks[index].receive(stamp).unwrap();
                        outbox.offer(u32::from(topic), &message(topics[index], Role::Update, stamp), number, now);
                    }
                }
                Step::Burst(topic, count, late) => {
                    let (slot, index) = (u32::from(topic), usize::from(topic));
                    let mut burst = None;
                    for _ in 0..count {
                        (seqs[index], received[index]) = (seqs[index] + 1, received[index] + 1);
                        arrived[index] = seqs[index];
                        let stamp = stamp(1, seqs[index]);
                        let number = tracks[index].receive(stamp).unwrap();
                        let message = match is_batched {
                            true => Message::Batched { batch: bursts.add_batch(batch(topics[index], [stamp])), index: 0 },
                            false => message(topics[index], Role::Update, stamp).into(),
                        };
                        match burst {
                            None => burst = Some(bursts.begin(message, number, late)),
                            Some(burst) => prop_assert!(bursts.extend(burst, &message, number)),
                        }
                    }
                    deliver_burst(&mut outbox, slot, burst.unwrap(), &mut bursts);
                }
                Step::Rejoin(topic) => {
                    let (slot, index) = (u32::from(topic), usize::from(topic));
                    outbox.close_joins(&[slot], &bursts);
                    outbox.open_join(slot, OriginId(1));
                    // The floor covers only received updates. The track decides whether the snapshot contains lost ones.
                    let floor = Some(stamp(1, arrived[index]));
                    // The reply gives the client everything up to here. The marker tells the test so.
                    outbox.push(marker(index, arrived[index], received[index]));
                    outbox.start_join(slot, tracks[index].join(floor), floor, None, now);
                }
                Step::Status(topic) => {
                    let index = usize::from(topic);
                    outbox.offer(u32::from(topic), &message(topics[index], Role::Status, stamp(1, seqs[index])), 0, now);
                }
                Step::Reply => {
                    let text = format!("reply {replies}");
                    let mut frame = vec![0x81, u8::try_from(text.len()).unwrap()];
                    frame.extend_from_slice(text.as_bytes());
                    outbox.push(frame.into());
                    replies += 1;
                }
                Step::Pong => outbox.push_control(Bytes::from_static(b"\x8a\x04pong")),
                Step::Write(room) => {
                    pipe.room = room;
                    outbox.write(&mut pipe, &mut bursts, &mut tally).unwrap();
                    bursts.end(&mut tally);
                }
                Step::Compact => outbox.compact(),
            }
            let queued: usize = outbox.entries.iter().map(|entry| entry.len(&TEXT)).sum();
            prop_assert_eq!(outbox.bytes(), queued);
        }
        pipe.room = usize::MAX;
        outbox.write(&mut pipe, &mut bursts, &mut tally).unwrap();
        bursts.end(&mut tally);
        prop_assert!(outbox.is_empty());
        texts.extend(pipe.texts());
        prop_assert!(pipe.taken.is_empty());

        let (mut accounted, mut last, mut received_lossless, mut replied, mut merged) = ([0_u64; 3], [0_u64; 3], [0_u64; 3], 0, 0);
        for text in &texts {
            let Ok((_, _, topic, event, body)) = serde_json::from_str::<(Option<u8>, Option<u8>, String, String, serde_json::Value)>(text) else {
                if let Some(join) = text.strip_prefix("join ") {
                    let [index, seq, count] = <[u64; 3]>::try_from(join.split(' ').map(|part| part.parse().unwrap()).collect::<Vec<_>>()).unwrap();
                    let index = usize::try_from(index).unwrap();
                    (last[index], accounted[index]) = (seq, count);
                } else if text != "pong" {
                    prop_assert_eq!(text, &format!("reply {replied}"));
                    replied += 1;
                }
                continue;
            };
            let index = topics.iter().position(|known| **known == *topic).unwrap();
            let seq = body["q"].as_u64().unwrap();
            if event == "l" {
                received_lossless[index] += 1;
                prop_assert_eq!(seq, received_lossless[index], "lossless messages arrive exactly once and in order");
            }
            if event != "u" && event != "update" {
                continue;
            }
            prop_assert!(seq > last[index], "updates arrive in order");
            last[index] = seq;
            let n = body["n"].as_u64().unwrap_or(1);
            accounted[index] += n;
            merged += n - 1;
        }
        prop_assert_eq!(accounted, received);
        prop_assert_eq!(received_lossless, sent_lossless);
        prop_assert_eq!(replied, replies);
        prop_assert_eq!(tally.conflated, merged);
    }
}

/// A join's reply may contain some messages of a burst, with messages without a stamp between them.
#[test]
fn burst_messages_in_the_reply_are_omitted_at_any_position() {
    let (mut outbox, mut track, mut bursts, now) =
        (Outbox::new(&TEXT), Track::default(), Bursts::default(), Instant::now());
    outbox.open_join(0, OriginId(1));
    let floor = Some(stamp(1, 7));
    outbox.start_join(0, track.join(floor), floor, None, now);
    let say = |number, seq: Option<u64>| {
        let message = Arc::into_inner(lossless("a", number)).unwrap();
        Arc::new(if let Some(seq) = seq { message.stamped(stamp(1, seq)) } else { message })
    };
    let burst = bursts.begin(say(1, None), 0, false);
    assert!(bursts.extend(burst, &say(2, Some(7)), 0) && bursts.extend(burst, &say(3, Some(8)), 0));
    deliver_burst(&mut outbox, 0, burst, &mut bursts);
    assert_eq!(Pipe::all(&mut outbox), [text("a", "l", 1, 1), text("a", "l", 3, 1)]);
}

/// The bursts are too large to be copied into one buffer. They are written separately, in the same order.
#[test]
fn bursts_too_large_to_combine_are_written_in_order() {
    let mut fixture = Fixture::new(None);
    let mut bursts = Bursts::default();
    let mut expected = Vec::new();
    for number in 1..=5 {
        let payload = Payload::Json(format!("\"{number}{}\"", "x".repeat(60_000)).into());
        let message = Broadcast::lossless(Topic::new("a").unwrap(), "l".into(), payload, fixture.now);
        let burst = bursts.begin(Arc::new(message), 0, false);
        expected.extend_from_slice(bursts.encoded(burst, &TEXT).unwrap());
        assert!(fixture.outbox.queue_burst(0, burst, &mut bursts));
    }
    let mut pipe = Pipe { room: usize::MAX, ..Pipe::default() };
    fixture.outbox.write(&mut pipe, &mut bursts, &mut Tally::default()).unwrap();
    assert!(pipe.taken == expected && fixture.outbox.is_empty() && fixture.outbox.bytes() == 0);
}

#[test]
fn slow_reader_keeps_no_batch_alive() {
    let Fixture { mut outbox, mut track, .. } = Fixture::new(None);
    let mut bursts = Bursts::default();
    outbox.takes_batch_frames = true;
    let batch = batch("a", [stamp(1, 1), stamp(1, 2)]);
    let place = bursts.add_batch(Arc::clone(&batch));
    let [first, second] = [0, 1].map(|index| Message::Batched { batch: place, index });
    let burst = bursts.begin(first, track.receive(stamp(1, 1)).unwrap(), false);
    assert!(bursts.extend(burst, &second, track.receive(stamp(1, 2)).unwrap()));
    assert!(outbox.queue_burst(0, burst, &mut bursts));
    let mut pipe = Pipe { room: 5, ..Pipe::default() };
    let mut tally = Tally::default();
    outbox.write(&mut pipe, &mut bursts, &mut tally).unwrap();
    bursts.end(&mut tally);
    assert!(outbox.is_blocked() && Arc::into_inner(batch).is_some());
    pipe.room = usize::MAX;
    outbox.write(&mut pipe, &mut bursts, &mut tally).unwrap();
    assert_eq!(pipe.texts(), [text("a", "update", 1, 1), text("a", "update", 2, 1)]);
}

/// The first call offers all pending bursts, the second one the rest.
#[test]
fn partial_write_needs_two_system_calls() {
    let (mut fixture, mut bursts, mut tally) = (Fixture::new(None), Bursts::default(), Tally::default());
    let burst = bursts.begin(lossless("a", 1), 0, false);
    for number in 2..=100 {
        assert!(bursts.extend(burst, &lossless("a", number), 0));
    }
    assert!(fixture.outbox.queue_burst(0, burst, &mut bursts));
    let mut pipe = Pipe { room: 2_000, ..Pipe::default() };
    fixture.outbox.write(&mut pipe, &mut bursts, &mut tally).unwrap();
    assert!(fixture.outbox.is_blocked() && tally.calls == 2 && tally.bytes == 2_000, "{} calls", tally.calls);
}

/// Memory for an exceptionally large turn must be released.
#[test]
fn memory_of_a_large_turn_is_released() {
    let (mut bursts, mut tally) = (Bursts::default(), Tally::default());
    let mut turn = |bursts_pending: usize| {
        let burst = bursts.begin(lossless("a", 1), 0, false);
        for _ in 0..bursts_pending {
            bursts.add_pending(&mut None, burst, 0);
        }
        bursts.end(&mut tally);
        bursts.pending_capacity()
    };
    let big = turn(1_000_000);
    assert!(big >= 1_000_000 && turn(900_000) == big, "memory that is used again is kept");
    assert!(turn(10) < 20_000);
}

#[test]
fn no_update_overtakes_a_snapshot_behind_a_pending_burst() {
    let (mut fixture, mut bursts) = (Fixture::new(None), Bursts::default());
    let number = fixture.track.receive(stamp(1, 1)).unwrap();
    let burst = bursts.begin(message("a", Role::Update, stamp(1, 1)), number, false);
    assert!(fixture.outbox.queue_burst(0, burst, &mut bursts));
    fixture.other(Role::Snapshot, stamp(2, 0));
    fixture.outbox.write(&mut Pipe::default(), &mut bursts, &mut Tally::default()).unwrap();
    assert!(fixture.outbox.is_blocked());
    let number = fixture.track.receive(stamp(2, 1)).unwrap();
    fixture.outbox.offer(0, &message("a", Role::Update, stamp(2, 1)), number, fixture.now);
    assert_eq!(Pipe::all(&mut fixture.outbox), [text("a", "u", 1, 1), text("a", "s", 0, 1), text("a", "u", 1, 1)]);
}
