//! Sorts the bytes of neighbouring entries into columns, in which they resemble each other. Pure, and safe on any bytes.
//!
//! Most values are Protobuf messages. Each of their fields gets a column, so the prices of all bars lie together, and
//! so do their volumes. This needs no schema: bytes that look like a message are taken apart, all others stay whole,
//! and both come back exactly.
//!
//! The encoded form is the number of columns, the length of each, and their bytes. All numbers are varints.

use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};

use crate::StoreStamp;

/// For each key, how many bytes it shares with the one before, how many follow, and these.
const KEYS: usize = 0;
/// What is mostly the same in all entries: tags, the fields that are numbers, and the codes below.
const SHAPES: usize = 1;
/// The differences to earlier numbers, in stamps and for [`NEAR_BYTES`].
const STEPS: usize = 2;
/// How many bytes each field takes from its column.
const LENGTHS: usize = 3;
/// The values that are no messages. The columns of fields follow, in the order in which these first appear.
const VALUES: usize = 4;

/// Further fields share the column of their message.
const COLUMNS_MAX: usize = 128;

/// A message ends.
const END: u8 = 0;
/// A field stays whole.
const BYTES: u8 = 1;
/// The same, but it begins with a number close to the last one of its column, such as a time or a price.
const NEAR_BYTES: u8 = 2;

/// The tags that take one byte. A message with others stays whole.
const TAGS: std::ops::Range<u8> = 8..128;

/// The wire types of Protobuf for a number, and for bytes behind their length.
const VARINT: u8 = 0;
const DELIMITED: u8 = 2;

/// Deeper messages stay whole.
const DEPTH_MAX: usize = 5;

/// A smaller number is hardly longer than a difference.
const NEAR_MIN: u64 = 1 << 14;

/// A near number differs by less than one such part of it.
const NEAR_PARTS: u64 = 64;

/// What the writer and the reader both learn from the entries so far.
struct Context {
    key: Vec<u8>,
    stamp: StampNumbers,
    columns: Vec<ColumnContext>,
}

#[derive(Clone, Default)]
struct ColumnContext {
    /// If this is a message, the column of each of its fields. Zero until the field appears.
    fields: [u8; 16],
    /// The number with which its last bytes began.
    leading: u64,
}

impl Context {
    fn new() -> Self {
        Self { key: Vec::new(), stamp: StampNumbers::default(), columns: vec![ColumnContext::default(); VALUES + 1] }
    }

    fn column_of(&mut self, message: usize, tag: u8) -> usize {
        let unused = self.columns.len();
        match &mut self.columns[message].fields[usize::from(tag >> 3)] {
            0 if unused == COLUMNS_MAX => message,
            column @ 0 => {
                *column = unused.to_le_bytes()[0];
                self.columns.push(ColumnContext::default());
                unused
            }
            column => usize::from(*column),
        }
    }
}

/// A stamp with its clock in two parts, because that of a row of bars is a whole second.
type StampNumbers = [u64; 5];

/// The column for the difference of each of them to the stamp before.
const STAMP_COLUMNS: [usize; 5] = [STEPS, SHAPES, SHAPES, SHAPES, STEPS];

const SECOND_US: u64 = 1_000_000;

fn split_stamp(StoreStamp { clock, incarnation, node, seq }: StoreStamp) -> StampNumbers {
    [clock / SECOND_US, clock % SECOND_US, incarnation, node, seq]
}

fn join_stamp([second, micros, incarnation, node, seq]: StampNumbers) -> Option<StoreStamp> {
    Some(StoreStamp { clock: second.checked_mul(SECOND_US)?.checked_add(micros)?, incarnation, node, seq })
}

pub(super) struct ColumnWriter {
    context: Context,
    columns: Vec<Vec<u8>>,
}

impl ColumnWriter {
    pub(super) fn new() -> Self {
        Self { context: Context::new(), columns: vec![Vec::new(); COLUMNS_MAX] }
    }

    pub(super) fn clear(&mut self) {
        self.context = Context::new();
        self.columns.iter_mut().for_each(Vec::clear);
    }

    pub(super) fn push(&mut self, key: &[u8], stamp: StoreStamp, value: &[u8]) {
        let shared = key.iter().zip(&self.context.key).take_while(|(own, last)| own == last).count();
        let keys = &mut self.columns[KEYS];
        encode_varint(shared as u64, keys);
        encode_varint((key.len() - shared) as u64, keys);
        keys.extend_from_slice(&key[shared..]);
        key.clone_into(&mut self.context.key);

        let numbers = split_stamp(stamp).into_iter();
        for ((number, last), column) in numbers.zip(&mut self.context.stamp).zip(STAMP_COLUMNS) {
            encode_varint(step(std::mem::replace(last, number), number), &mut self.columns[column]);
        }

        self.write_field(VALUES, value, 0);
    }

    fn write_field(&mut self, column: usize, mut bytes: &[u8], depth: usize) {
        if depth == DEPTH_MAX || !is_message(bytes) {
            return self.write_whole(column, bytes);
        }

        while let Some((tag, content)) = take_field(&mut bytes) {
            self.columns[SHAPES].push(tag);
            if wire_type(tag) == VARINT {
                self.columns[SHAPES].extend_from_slice(content);
            } else {
                let inner = self.context.column_of(column, tag);
                self.write_field(inner, content, depth + 1);
            }
        }
        self.columns[SHAPES].push(END);
    }

    fn write_whole(&mut self, column: usize, mut bytes: &[u8]) {
        let leading = leading_number(bytes);
        let last = std::mem::replace(&mut self.context.columns[column].leading, leading);
        let is_near = leading >= NEAR_MIN && leading.abs_diff(last) < leading / NEAR_PARTS;
        if is_near {
            encode_varint(step(last, leading), &mut self.columns[STEPS]);
            bytes = &bytes[encoded_len_varint(leading)..];
        }

        self.columns[SHAPES].push(if is_near { NEAR_BYTES } else { BYTES });
        encode_varint(bytes.len() as u64, &mut self.columns[LENGTHS]);
        self.columns[column].extend_from_slice(bytes);
    }

    /// The beginning of the encoded form, and the columns that follow it.
    pub(super) fn encoded(&self) -> (Vec<u8>, &[Vec<u8>]) {
        let columns = &self.columns[..self.context.columns.len()];
        let mut head = Vec::new();
        encode_varint(columns.len() as u64, &mut head);
        columns.iter().for_each(|column| encode_varint(column.len() as u64, &mut head));
        (head, columns)
    }
}

/// Its methods return `None` if the bytes are malformed.
pub(super) struct ColumnReader<'a> {
    context: Context,
    /// What is left of each column.
    columns: [&'a [u8]; COLUMNS_MAX],
}

impl<'a> ColumnReader<'a> {
    pub(super) fn new(mut encoded: &'a [u8]) -> Option<Self> {
        let mut lengths = [0; COLUMNS_MAX];
        for length in lengths.get_mut(..take_length(&mut encoded)?)? {
            *length = take_length(&mut encoded)?;
        }

        let mut columns = [&[][..]; COLUMNS_MAX];
        for (column, length) in columns.iter_mut().zip(lengths) {
            *column = encoded.split_off(..length)?;
        }
        encoded.is_empty().then(|| Self { context: Context::new(), columns })
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.columns.iter().all(|column| column.is_empty())
    }

    pub(super) fn read_key(&mut self) -> Option<&[u8]> {
        let keys = &mut self.columns[KEYS];
        let shared = take_length(keys).filter(|shared| *shared <= self.context.key.len())?;
        let further = take_length(keys)?;

        self.context.key.truncate(shared);
        self.context.key.extend_from_slice(keys.split_off(..further)?);
        Some(&self.context.key)
    }

    /// Appends the next stamp and its value.
    pub(super) fn read_stored(&mut self, out: &mut Vec<u8>) -> Option<()> {
        for (last, column) in self.context.stamp.iter_mut().zip(STAMP_COLUMNS) {
            *last = after_step(*last, take_number(&mut self.columns[column])?);
        }
        out.extend_from_slice(&join_stamp(self.context.stamp)?.to_bytes());
        self.read_field(VALUES, 0, out)
    }

    fn read_field(&mut self, column: usize, depth: usize, out: &mut Vec<u8>) -> Option<()> {
        let mut tag = *self.columns[SHAPES].split_off_first()?;
        if tag == BYTES || tag == NEAR_BYTES {
            return self.read_whole(column, tag == NEAR_BYTES, out);
        }

        while TAGS.contains(&tag) && depth < DEPTH_MAX {
            out.push(tag);
            if wire_type(tag) == VARINT {
                encode_varint(take_number(&mut self.columns[SHAPES])?, out);
            } else {
                let inner = self.context.column_of(column, tag);
                write_with_length(out, |out| self.read_field(inner, depth + 1, out))?;
            }
            tag = *self.columns[SHAPES].split_off_first()?;
        }
        (tag == END).then_some(())
    }

    fn read_whole(&mut self, column: usize, is_near: bool, out: &mut Vec<u8>) -> Option<()> {
        let length = take_length(&mut self.columns[LENGTHS])?;
        let bytes = self.columns[column].split_off(..length)?;

        let leading = &mut self.context.columns[column].leading;
        if is_near {
            *leading = after_step(*leading, take_number(&mut self.columns[STEPS])?);
            encode_varint(*leading, out);
        } else {
            *leading = leading_number(bytes);
        }
        out.extend_from_slice(bytes);
        Some(())
    }
}

/// Puts the length in front of the bytes that `write` appends.
fn write_with_length(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> Option<()>) -> Option<()> {
    let place = out.len();
    out.push(0);
    write(out)?;

    let length = (out.len() - place - 1) as u64;
    if let Ok(short @ ..0x80) = u8::try_from(length) {
        out[place] = short;
    } else {
        let mut encoded = Vec::new();
        encode_varint(length, &mut encoded);
        out.splice(place..=place, encoded);
    }
    Some(())
}

/// A short list of numbers can look like a message. So the fields must be in order, and one must have a length.
fn is_message(mut bytes: &[u8]) -> bool {
    let mut last_tag = 0;
    let mut has_length = false;
    while !bytes.is_empty() {
        let Some((tag, _)) = take_field(&mut bytes).filter(|(tag, _)| *tag >= last_tag) else { return false };
        last_tag = tag;
        has_length |= wire_type(tag) == DELIMITED;
    }
    has_length
}

/// The tag of the next field, and its bytes without their length.
fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let tag = *bytes.split_off_first().filter(|tag| TAGS.contains(tag))?;
    let length = match wire_type(tag) {
        VARINT => encoded_len_varint(take_number(&mut &bytes[..])?),
        DELIMITED => take_length(bytes)?,
        _ => return None,
    };
    Some((tag, bytes.split_off(..length)?))
}

fn wire_type(tag: u8) -> u8 {
    tag & 7
}

/// Zero if the bytes begin with no number.
fn leading_number(mut bytes: &[u8]) -> u64 {
    take_number(&mut bytes).unwrap_or(0)
}

/// Takes only the shortest form of a number, because no other would come back exactly.
#[inline]
fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    if *bytes.first()? < 0x80 {
        return bytes.split_off_first().map(|byte| u64::from(*byte));
    }
    let before = bytes.len();
    decode_varint(bytes).ok().filter(|number| encoded_len_varint(*number) == before - bytes.len())
}

#[inline]
fn take_length(bytes: &mut &[u8]) -> Option<usize> {
    take_number(bytes)?.try_into().ok()
}

/// The difference in the zigzag encoding, which is small in both directions.
fn step(from: u64, to: u64) -> u64 {
    let difference = to.wrapping_sub(from).cast_signed();
    (difference << 1 ^ difference >> 63).cast_unsigned()
}

fn after_step(from: u64, step: u64) -> u64 {
    from.wrapping_add(step >> 1 ^ (step & 1).wrapping_neg())
}
