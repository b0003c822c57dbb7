//! The columns of a block and the numbers in them. Similar bytes are next to each other, so they compress well.

use tickwire_market::Decimal;

/// The order is a part of the format. A later format may append columns, which this version ignores.
#[derive(Debug, Clone, Copy)]
pub(super) enum Column {
    Series,
    Flags,
    Names,
    Epochs,
    Seqs,
    Accepted,
    Times,
    Ids,
    Publishers,
    Pseqs,
    Terms,
    Scales,
    /// The first of two columns for each [`Number`]: its tags and its digits.
    Numbers,
    /// The index and the kind of each tick from an auction. A block without any lacks this column.
    Auctions = Self::Numbers as isize + 2 * NUMBERS.cast_signed(),
}

/// The prices and sizes of a tick. A trade has the last two.
#[derive(Debug, Clone, Copy)]
pub(super) enum Number {
    Bid,
    Ask,
    BidSize,
    AskSize,
    Last,
    LastSize,
}

pub(super) const NUMBERS: usize = Number::LastSize as usize + 1;
const COLUMNS: usize = Column::Auctions as usize + 1;

impl Number {
    fn tags(self) -> usize {
        Column::Numbers as usize + self as usize
    }

    fn digits(self) -> usize {
        self.tags() + NUMBERS
    }
}

const TAG_ABSENT: u8 = 0;
const TAG_UNCHANGED: u8 = 1;
/// The number of trailing zeros of the difference is added to this tag, because exchanges often pad their numbers to
/// eight places.
const TAG_DIFFERENCE: u8 = 2;
/// Says that the previous number had another scale.
const TAG_NEW_SCALE: u8 = 0x40;

/// The numbers from which the next one is predicted.
#[derive(Debug, Clone, Copy)]
pub(super) struct Prediction {
    /// The last number of the same field and series.
    pub(super) previous: Option<Decimal>,
    /// The difference to this number is stored. `None` means zero.
    pub(super) base: Option<Decimal>,
}

impl Prediction {
    fn scale(self) -> u8 {
        self.previous.or(self.base).map_or(0, Decimal::scale)
    }

    /// The mantissa of the base at another scale. It is less than 10^36.
    fn base_at(self, scale: u8) -> i128 {
        let Some(base) = self.base else { return 0 };
        let mantissa = base.signed_mantissa();
        match scale.checked_sub(base.scale()) {
            Some(0) => mantissa,
            Some(more) => mantissa * 10_i128.pow(more.into()),
            None => mantissa / 10_i128.pow((base.scale() - scale).into()),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct ColumnsWriter([Vec<u8>; COLUMNS]);

impl ColumnsWriter {
    pub(super) fn byte(&mut self, column: Column, byte: u8) {
        self.0[column as usize].push(byte);
    }

    pub(super) fn length(&mut self, column: Column, length: usize) {
        write_varint(&mut self.0[column as usize], length as u128);
    }

    /// Writes the difference to the previous value, and replaces that.
    pub(super) fn step(&mut self, column: Column, previous: &mut u64, value: u64) {
        let step = value.wrapping_sub(std::mem::replace(previous, value)).cast_signed();
        write_varint(&mut self.0[column as usize], zigzag(step.into()));
    }

    pub(super) fn text(&mut self, column: Column, text: &str) {
        self.length(column, text.len());
        self.0[column as usize].extend_from_slice(text.as_bytes());
    }

    pub(super) fn number(&mut self, number: Number, prediction: Prediction, value: Option<Decimal>) {
        let tag = match (value, prediction.previous) {
            (None, _) => TAG_ABSENT,
            (Some(value), Some(previous)) if value.scale() == previous.scale() && value.split() == previous.split() => {
                TAG_UNCHANGED
            }
            (Some(value), _) => self.difference(number, prediction, value),
        };
        self.0[number.tags()].push(tag);
    }

    fn difference(&mut self, number: Number, prediction: Prediction, value: Decimal) -> u8 {
        let mut tag = TAG_DIFFERENCE;
        let mut difference = value.signed_mantissa() - prediction.base_at(value.scale());
        // A division of 128 bits is slow, and such differences are rare.
        if let Ok(mut short) = i64::try_from(difference) {
            while short != 0 && short % 10 == 0 {
                short /= 10;
                tag += 1;
            }
            difference = short.into();
        }
        write_varint(&mut self.0[number.digits()], zigzag(difference));
        if value.scale() != prediction.scale() {
            self.byte(Column::Scales, value.scale());
            tag |= TAG_NEW_SCALE;
        }
        tag
    }

    /// Moves everything to `out`: the number of columns, their sizes, and their bytes.
    pub(super) fn finish(&mut self, out: &mut Vec<u8>) {
        let count = COLUMNS - usize::from(self.0[Column::Auctions as usize].is_empty());
        write_varint(out, count as u128);
        self.0[..count].iter().for_each(|column| write_varint(out, column.len() as u128));
        self.0.iter_mut().for_each(|column| out.append(column));
    }
}

/// Each method returns `None` if the bytes are invalid.
#[derive(Debug)]
pub(super) struct ColumnsReader<'a>([&'a [u8]; COLUMNS]);

impl<'a> ColumnsReader<'a> {
    pub(super) fn new(mut bytes: &'a [u8]) -> Option<Self> {
        let count = read_length(&mut bytes)?;
        let sizes: Vec<usize> = (0..count).map(|_| read_length(&mut bytes)).collect::<Option<_>>()?;
        let mut columns = [&[][..]; COLUMNS];
        for (column, size) in columns.iter_mut().zip(sizes) {
            *column = bytes.split_off(..size)?;
        }
        Some(Self(columns))
    }

    pub(super) fn byte(&mut self, column: Column) -> Option<u8> {
        self.0[column as usize].split_off_first().copied()
    }

    pub(super) fn length(&mut self, column: Column) -> Option<usize> {
        read_length(&mut self.0[column as usize])
    }

    pub(super) fn step(&mut self, column: Column, previous: &mut u64) -> Option<u64> {
        let step = unzigzag(read_varint(&mut self.0[column as usize])?);
        *previous = previous.wrapping_add_signed(step.try_into().ok()?);
        Some(*previous)
    }

    pub(super) fn text(&mut self, column: Column) -> Option<&'a str> {
        let length = self.length(column)?;
        str::from_utf8(self.0[column as usize].split_off(..length)?).ok()
    }

    /// The inner `None` is a number that the tick does not have.
    pub(super) fn number(&mut self, number: Number, prediction: Prediction) -> Option<Option<Decimal>> {
        let tag = match *self.0[number.tags()].split_off_first()? {
            TAG_ABSENT => return Some(None),
            TAG_UNCHANGED => return prediction.previous.map(Some),
            tag => tag,
        };
        let scale = if tag & TAG_NEW_SCALE == 0 { prediction.scale() } else { self.byte(Column::Scales)? };
        if scale > Decimal::DIGITS_MAX {
            return None;
        }
        let unit = 10_i64.checked_pow((tag & !TAG_NEW_SCALE).checked_sub(TAG_DIFFERENCE)?.into())?;
        let difference = unzigzag(read_varint(&mut self.0[number.digits()])?).checked_mul(unit.into())?;
        let mantissa = prediction.base_at(scale).checked_add(difference)?;
        Decimal::from_signed_parts(mantissa, scale).map(Some)
    }
}

/// Gives small negative numbers few digits too.
fn zigzag(value: i128) -> u128 {
    ((value << 1) ^ (value >> 127)).cast_unsigned()
}

fn unzigzag(value: u128) -> i128 {
    (value >> 1).cast_signed() ^ -(value & 1).cast_signed()
}

/// Seven bits in each byte, the lowest first. The highest bit says that another byte follows.
fn write_varint(out: &mut Vec<u8>, mut value: u128) {
    while value >= 0x80 {
        out.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    out.push(value.to_le_bytes()[0]);
}

fn read_varint(bytes: &mut &[u8]) -> Option<u128> {
    let mut value = 0;
    for shift in (0..u128::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        value |= u128::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

fn read_length(bytes: &mut &[u8]) -> Option<usize> {
    read_varint(bytes)?.try_into().ok()
}
