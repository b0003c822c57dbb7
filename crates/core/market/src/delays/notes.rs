//! Notes: what the tick log keeps only for delayed copies.
//!
//! The format of the log has no place for them, and no tick may exceed a kilobyte. So a note is written in pieces, as
//! the ids of consecutive ticks without prices. Other readers skip these.

use std::fmt::Write as _;

use tickwire_pubsub::Stamp;
use tickwire_quotes::{Notice, Recency};

use super::wire::{decode_note, encode_note, encode_preface};
use crate::{Quote, Tick, tick::wire::tick_with_text};

/// Begins a piece that is followed by another one, or by the tick that the note describes.
const MORE_PREFIX: &str = "more:";

/// Begins the last piece of a note that stands alone.
const LAST_PREFIX: &str = "note:";

const PIECE_BYTES: usize = 400;

/// Far more than the state of a symbol with all its named fields.
const NOTE_BYTES_MAX: usize = 64 << 10;

/// A tick of an original with what its notes say.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Noted {
    /// A tick with prices, a trading status or a named field.
    Tick {
        /// How late it had reached the node.
        recency: Recency,
        /// Whether trades before it may be missing.
        follows_gap: bool,
    },
    /// A notice that has changed the status or the age of the value.
    Notice(Notice, Recency),
    /// A checkpoint. The tick has the stamp of the value, and its `ts` is when the state has last changed.
    Checkpoint {
        /// The state.
        state: Vec<u8>,
        /// The number of the last trade in it.
        trades_seq: u64,
    },
}

/// Joins the pieces of notes while a log is read.
#[derive(Debug, Default)]
pub struct NoteReader {
    bytes: Vec<u8>,
    pieces: u64,
}

impl NoteReader {
    /// Takes the next tick. Unless more pieces follow, returns its meaning and the number of pieces before it. A note
    /// that cannot be read is left out.
    pub fn read(&mut self, tick: &Tick) -> Option<(Noted, u64)> {
        let text = if tick.is_without_prices() { tick.id.as_deref().unwrap_or_default() } else { "" };
        if let Some(piece) = text.strip_prefix(MORE_PREFIX) {
            self.append(piece);
            self.pieces += 1;
            return None;
        }

        let last = text.strip_prefix(LAST_PREFIX);
        self.append(last.unwrap_or_default());
        let Self { bytes, pieces } = std::mem::take(self);
        let noted = match decode_note(&bytes) {
            Some(noted) if matches!(noted, Noted::Tick { .. }) == last.is_none() => noted,
            _ if last.is_some() => return None,
            _ => Noted::Tick { recency: Recency::default(), follows_gap: false },
        };
        Some((noted, pieces))
    }

    fn append(&mut self, hex: &str) {
        let byte = |digits: &[u8]| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
        if self.bytes.len() < NOTE_BYTES_MAX {
            self.bytes.extend(hex.as_bytes().chunks(2).map_while(byte));
        }
    }
}

/// The note before the tick of a record that was late, or follows a gap.
pub(crate) fn preface(record: &Quote, recency: Recency, follows_gap: bool, accepted_us: i64) -> Tick {
    piece(record, MORE_PREFIX, &encode_preface(recency, follows_gap), accepted_us)
}

/// The ticks of a notice or a checkpoint. Only a checkpoint has a stamp and trades.
pub(crate) fn note_ticks(record: &Quote, stamp: Stamp, trades_seq: u64, accepted_us: i64) -> Vec<Tick> {
    let bytes = encode_note(record, trades_seq);
    let mut pieces = bytes.chunks(PIECE_BYTES);
    let last = pieces.next_back().unwrap_or_default();

    let mut ticks: Vec<_> = pieces.map(|bytes| piece(record, MORE_PREFIX, bytes, accepted_us)).collect();
    ticks.push(Tick { stamp, ..piece(record, LAST_PREFIX, last, accepted_us) });
    ticks
}

fn piece(record: &Quote, prefix: &str, bytes: &[u8], accepted_us: i64) -> Tick {
    let mut text = prefix.to_owned();
    for byte in bytes {
        let _ = write!(text, "{byte:02x}");
    }
    Tick { mark: None, ..tick_with_text(record, text.into(), accepted_us) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::QuoteFields;

    fn checkpoint(bytes: usize) -> (Vec<Tick>, Noted) {
        let state: Vec<_> = (0..=u8::MAX).cycle().take(bytes).collect();
        let record = Quote::new_checkpoint(QuoteFields::new("A".parse().unwrap()), &state).unwrap();
        (note_ticks(&record, Stamp::default(), 7, 1), Noted::Checkpoint { state, trades_seq: 7 })
    }

    #[test]
    fn long_note_is_written_in_short_ticks_and_read_whole() {
        let (ticks, expected) = checkpoint(3_000);
        assert!(ticks.iter().all(|tick| tick.id.as_ref().unwrap().len() < 900));
        assert!(ticks.iter().all(|tick| tick.logged_status().is_none() && tick.logged_fields().is_none()));

        let mut reader = NoteReader::default();
        let read: Vec<_> = ticks.iter().filter_map(|tick| reader.read(tick)).collect();
        assert_eq!(read, [(expected, 7)]);
    }

    #[test]
    fn note_without_its_beginning_is_left_out() {
        let (ticks, _) = checkpoint(3_000);
        let mut reader = NoteReader::default();
        assert_eq!(ticks[1..].iter().filter_map(|tick| reader.read(tick)).count(), 0);
    }
}
