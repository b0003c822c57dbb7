//! Encodes the messages of followed topics for the link. `proto/tickwire/mesh/v1/README.md` describes the bytes.

use std::time::Duration;

use bytes::{Buf as _, Bytes};
use hashbrown::HashMap;
use prost::encoding::{decode_varint, encode_varint};
use tickwire_pubsub::{Epoch, Payload, Role, Stamp};

use crate::patch;

/// The kinds of frames that carry a whole payload. An edge node skips kinds that it does not know.
const UPDATE: u64 = 0;
const SNAPSHOT: u64 = 1;
const STATUS: u64 = 2;
const BINARY: u64 = 3;

/// One message of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// The number that the edge node has given the topic.
    pub id: u64,
    /// Whether it is an update, a snapshot or a status.
    pub role: Role,
    /// Its stream position.
    pub stamp: Stamp,
    /// The number of updates that it stands for.
    pub covers: u32,
    /// The time since the core cluster accepted it.
    pub age: Duration,
    /// The payload, as clients of the core cluster get it.
    pub payload: Payload,
}

/// A message from the other side cannot be read. The link must end, because later frames may depend on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a message on the link between an edge location and the core cluster is malformed")]
pub struct Malformed;

/// Writes or reads the frames of one link. An update is sent as its difference from the one before.
#[derive(Debug, Default)]
pub struct FrameCodec {
    last_updates: HashMap<u64, (Stamp, Bytes)>,
}

impl FrameCodec {
    /// Appends a frame.
    pub fn write(&mut self, frame: &Frame, out: &mut Vec<u8>) {
        let Frame { id, role, stamp, covers, age, ref payload } = *frame;
        let age_us = u64::try_from(age.as_micros()).unwrap_or(u64::MAX);
        let kind = match (role, payload) {
            (_, Payload::Binary(_)) => BINARY,
            (Role::Update, _) => UPDATE,
            (Role::Snapshot, _) => SNAPSHOT,
            (Role::Status, _) => STATUS,
        };
        let payload = payload.bytes();
        let last = (kind == UPDATE).then(|| self.last_updates.insert(id, (stamp, payload.clone()))).flatten();
        if let Some((last, before)) = last.filter(|(last, _)| last.epoch == stamp.epoch && last.seq < stamp.seq) {
            let step = stamp.seq - last.seq;
            let has_gap = step != u64::from(covers);
            let numbers = [2 * id, 2 * step + u64::from(has_gap)].into_iter().chain(has_gap.then_some(covers.into()));
            numbers.chain([age_us]).for_each(|number| encode_varint(number, out));
            return patch::write(&before, payload, out);
        }
        let Epoch { clock, incarnation, node } = stamp.epoch;
        let length = payload.len() as u64;
        for number in [2 * id + 1, kind, clock, incarnation, node, stamp.seq, covers.into(), age_us, length] {
            encode_varint(number, out);
        }
        out.extend_from_slice(payload);
    }

    /// Reads the next frame. `None` for a topic that the edge node has left in the meantime.
    ///
    /// # Errors
    /// If the bytes are malformed.
    pub fn read(&mut self, bytes: &mut Bytes, is_followed: impl Fn(u64) -> bool) -> Result<Option<Frame>, Malformed> {
        let head = number(bytes)?;
        let id = head / 2;
        let frame = if head % 2 == 0 { self.read_patched(id, bytes)? } else { read_whole(id, bytes)? };
        let frame = frame.filter(|_| is_followed(id));
        if let Some(Frame { role: Role::Update, stamp, payload: Payload::Json(payload), .. }) = &frame {
            self.last_updates.insert(id, (*stamp, payload.clone()));
        }
        Ok(frame)
    }

    fn read_patched(&self, id: u64, bytes: &mut Bytes) -> Result<Option<Frame>, Malformed> {
        let steps = number(bytes)?;
        let covers = if steps % 2 == 1 { number(bytes)? } else { steps / 2 };
        let age = Duration::from_micros(number(bytes)?);
        let last = self.last_updates.get(&id);
        let payload = patch::read(bytes, last.map(|(_, payload)| &payload[..])).ok_or(Malformed)?;
        let Some((last, _)) = last else { return Ok(None) };
        let stamp = Stamp { seq: last.seq.checked_add(steps / 2).ok_or(Malformed)?, ..*last };
        let covers = u32::try_from(covers).map_err(|_| Malformed)?;
        Ok(Some(Frame { id, role: Role::Update, stamp, covers, age, payload: Payload::Json(payload.into()) }))
    }

    /// Forgets the last update of a topic that the edge node no longer follows.
    pub fn forget(&mut self, id: u64) {
        self.last_updates.remove(&id);
    }
}

fn number(bytes: &mut Bytes) -> Result<u64, Malformed> {
    decode_varint(bytes).map_err(|_| Malformed)
}

fn read_whole(id: u64, bytes: &mut Bytes) -> Result<Option<Frame>, Malformed> {
    let mut numbers = [0; 8];
    for place in &mut numbers {
        *place = number(bytes)?;
    }
    let [kind, clock, incarnation, node, seq, covers, age_us, length] = numbers;
    let length = usize::try_from(length).map_err(|_| Malformed)?;
    // A copy, because the value of a quiet symbol would keep a whole packet in memory.
    let payload = Bytes::copy_from_slice(bytes.get(..length).ok_or(Malformed)?);
    bytes.advance(length);
    let (role, payload) = match kind {
        UPDATE => (Role::Update, Payload::Json(payload)),
        SNAPSHOT => (Role::Snapshot, Payload::Json(payload)),
        STATUS => (Role::Status, Payload::Json(payload)),
        BINARY => (Role::Update, Payload::Binary(payload)),
        _ => return Ok(None),
    };
    let stamp = Stamp { epoch: Epoch { clock, incarnation, node }, seq };
    let covers = u32::try_from(covers).map_err(|_| Malformed)?;
    Ok(Some(Frame { id, role, stamp, covers, age: Duration::from_micros(age_us), payload }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update(seq: u64, covers: u32, json: &'static str) -> Frame {
        let stamp = Stamp { epoch: Epoch { clock: 7, incarnation: 8, node: 9 }, seq };
        let payload = Payload::Json(json.into());
        Frame { id: 5, role: Role::Update, stamp, covers, age: Duration::from_micros(20), payload }
    }

    /// Edge nodes of all versions read these bytes.
    #[test]
    fn frames_have_the_bytes_of_the_first_version() {
        let frames = [update(1, 1, "[1,2]"), update(2, 1, "[1,3]"), update(9, 2, "[10,3]")];
        let expected = [
            &[11, 0, 7, 8, 9, 1, 1, 20, 5][..],
            b"[1,2]",
            &[10, 2, 20, 4, 2, b'3', 0],
            &[10, 15, 2, 20, 3, 3, 0, b'0', 0],
        ];
        let mut writer = FrameCodec::default();
        let mut written = Vec::new();
        frames.iter().for_each(|frame| writer.write(frame, &mut written));
        assert_eq!(written, expected.concat());
        for is_followed in [true, false] {
            let mut reader = FrameCodec::default();
            let mut bytes = Bytes::from(written.clone());
            for frame in &frames {
                assert_eq!(reader.read(&mut bytes, |_| is_followed), Ok(is_followed.then(|| frame.clone())));
            }
            assert!(bytes.is_empty());
        }
    }

    #[test]
    fn cut_frame_is_malformed() {
        let mut written = Vec::new();
        FrameCodec::default().write(&update(1, 1, "[1,2]"), &mut written);
        for length in 0..written.len() {
            let mut bytes = Bytes::copy_from_slice(&written[..length]);
            assert_eq!(FrameCodec::default().read(&mut bytes, |_| true), Err(Malformed));
        }
    }
}
