//! A list of rows of numbers in little memory. Neighbours are alike, so a row has only its differences to the first row of its block.
//!
//! The bytes of a row are its length, a bit for each column that differs, and these differences as varints. Put the columns that differ most often first.

use std::{collections::VecDeque, ops::Range};

/// More rows take less memory, and a read skips half of them.
const BLOCK_ROWS: usize = 32;

/// The open block grows in steps of this size, which the allocator can reuse.
const GROWTH_BYTES: usize = 128;

#[derive(Debug, Default)]
pub(crate) struct PackedRows<const COLUMNS: usize> {
    blocks: VecDeque<Block>,
    /// The numbers of the rows in the list. The first block can have earlier ones.
    numbers: Range<usize>,
    /// The capacity of all blocks.
    block_bytes: usize,
}

#[derive(Debug)]
struct Block {
    /// The number of its first row.
    first: usize,
    bytes: Vec<u8>,
}

impl Block {
    fn offset_of(&self, number: usize) -> usize {
        (self.first..number).fold(0, |offset, _| offset + usize::from(self.bytes[offset]))
    }

    fn read<const WANTED: usize>(&self, number: usize) -> [i64; WANTED] {
        let mut row = [0; WANTED];
        add_differences(&self.bytes, &mut row);
        if number > self.first {
            add_differences(&self.bytes[self.offset_of(number)..], &mut row);
        }
        row
    }
}

impl<const COLUMNS: usize> PackedRows<COLUMNS> {
    pub(crate) fn len(&self) -> usize {
        self.numbers.end - self.numbers.start
    }

    /// The first columns of a row.
    pub(crate) fn get<const WANTED: usize>(&self, position: usize) -> Option<[i64; WANTED]> {
        let number = (position < self.len()).then(|| self.numbers.start + position)?;
        Some(self.blocks[self.block_of(number)].read(number))
    }

    fn block_of(&self, number: usize) -> usize {
        self.blocks.partition_point(|block| block.first <= number) - 1
    }

    pub(crate) fn push(&mut self, row: &[i64; COLUMNS]) {
        if self.blocks.back().is_none_or(|open| self.numbers.end - open.first >= BLOCK_ROWS) {
            self.begin_block();
        }
        let Some(open) = self.blocks.back_mut() else { return };
        let base = if open.bytes.is_empty() { [0; COLUMNS] } else { open.read(open.first) };
        let mut buffer = [0; 256];
        let encoded = encode(row, &base, &mut buffer);
        self.block_bytes -= open.bytes.capacity();
        open.bytes.reserve_exact((open.bytes.len() + encoded.len()).next_multiple_of(GROWTH_BYTES) - open.bytes.len());
        open.bytes.extend_from_slice(encoded);
        self.block_bytes += open.bytes.capacity();
        self.numbers.end += 1;
    }

    fn begin_block(&mut self) {
        if let Some(full) = self.blocks.back_mut() {
            self.block_bytes -= full.bytes.capacity() - full.bytes.len();
            // An allocator keeps the whole place of a list that only shrinks.
            full.bytes = full.bytes.as_slice().into();
        }
        self.blocks.push_back(Block { first: self.numbers.end, bytes: Vec::new() });
    }

    /// Inserts a row, or replaces the one at this position. Only its block is written again.
    pub(crate) fn put(&mut self, position: usize, row: &[i64; COLUMNS], replaces: bool) {
        if position >= self.len() {
            return self.push(row);
        }
        let added = usize::from(!replaces);
        let Range { start, end } = self.numbers;
        let index = self.block_of(start + position);
        let later = self.blocks.split_off(index + 1);
        let Some(old) = self.blocks.pop_back() else { return };
        self.block_bytes -= old.bytes.capacity();
        let numbers = old.first.max(start)..later.front().map_or(end, |next| next.first);
        self.numbers.end = numbers.start;
        // A full block becomes two halves. Otherwise each further row would get a block of its own.
        let half = (numbers.len() + added > BLOCK_ROWS).then_some(numbers.start + BLOCK_ROWS / 2);
        for number in numbers.clone() {
            if number == numbers.start || Some(number) == half {
                self.begin_block();
            }
            if number == start + position {
                self.push(row);
            }
            if number != start + position || !replaces {
                self.push(&old.read(number));
            }
        }
        self.blocks.extend(later.into_iter().map(|block| Block { first: block.first + added, ..block }));
        self.numbers.end = end + added;
    }

    pub(crate) fn remove_oldest(&mut self, count: usize) {
        if count >= self.len() {
            *self = Self::default();
            return;
        }
        self.numbers.start += count;
        self.remove_blocks(0..self.block_of(self.numbers.start));
    }

    pub(crate) fn truncate(&mut self, len: usize) {
        if len == 0 {
            *self = Self::default();
        } else if len < self.len() {
            self.numbers.end = self.numbers.start + len;
            let last = self.block_of(self.numbers.end - 1);
            self.remove_blocks(last + 1..self.blocks.len());
            let open = &mut self.blocks[last];
            open.bytes.truncate(open.offset_of(self.numbers.end));
        }
    }

    fn remove_blocks(&mut self, indexes: Range<usize>) {
        self.block_bytes -= self.blocks.drain(indexes).map(|block| block.bytes.capacity()).sum::<usize>();
    }

    /// The allocated memory in bytes.
    pub(crate) fn capacity_bytes(&self) -> usize {
        self.block_bytes + self.blocks.capacity() * size_of::<Block>()
    }
}

fn encode<'a, const COLUMNS: usize>(row: &[i64; COLUMNS], base: &[i64; COLUMNS], out: &'a mut [u8; 256]) -> &'a [u8] {
    const { assert!(COLUMNS <= 24, "the length of a row must fit into a byte") };
    let mut length = 1_u8;
    let mut write = |mut number: u64| loop {
        let [low, ..] = number.to_le_bytes();
        number >>= 7;
        out[usize::from(length)] = if number == 0 { low } else { low | 128 };
        length += 1;
        if number == 0 {
            break;
        }
    };
    let differences = row.iter().zip(base).map(|(number, base)| number.wrapping_sub(*base));
    write(differences.clone().rev().fold(0, |bits, difference| bits << 1 | u64::from(difference != 0)));
    for difference in differences.filter(|difference| *difference != 0) {
        write(((difference << 1) ^ (difference >> 63)).cast_unsigned());
    }
    out[0] = length;
    &out[..length.into()]
}

fn add_differences(encoded: &[u8], row: &mut [i64]) {
    let mut bytes = encoded[1..].iter();
    let mut read = || {
        let mut number = 0_u64;
        for (place, byte) in bytes.by_ref().enumerate() {
            number |= u64::from(byte & 127) << (7 * place);
            if *byte < 128 {
                break;
            }
        }
        number
    };
    let mut columns = read();
    while let Some(number) = row.get_mut(columns.trailing_zeros() as usize) {
        let zigzag = read();
        *number = number.wrapping_add((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
        columns &= columns - 1;
    }
}

/// The lower and the upper half of a number, as columns.
#[expect(clippy::cast_possible_truncation, reason = "both halves are kept")]
pub(crate) fn split_wide(number: u128) -> [i64; 2] {
    [number as i64, (number >> 64) as i64]
}

pub(crate) fn join_wide(lower: i64, upper: i64) -> u128 {
    u128::from(upper.cast_unsigned()) << 64 | u128::from(lower.cast_unsigned())
}

#[test]
fn packed_rows_equal_a_plain_list() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut packed = PackedRows::<24>::default();
    let mut plain = Vec::new();
    for _ in 0..3_000 {
        let shift = random.u32(..64);
        let row = std::array::from_fn(|_| random.i64(..) >> shift);
        let position = random.usize(..=plain.len());
        match random.u8(..100) {
            0 => {
                packed.truncate(position);
                plain.truncate(position);
            }
            1 => {
                packed.remove_oldest(position);
                plain.drain(..position);
            }
            2..40 => {
                let replaces = random.bool() && position < plain.len();
                packed.put(position, &row, replaces);
                plain.splice(position..position + usize::from(replaces), [row]);
            }
            _ => {
                packed.push(&row);
                plain.push(row);
            }
        }
        assert_eq!((0..).map_while(|position| packed.get::<24>(position)).collect::<Vec<_>>(), plain);
        assert_eq!(packed.block_bytes, packed.blocks.iter().map(|block| block.bytes.capacity()).sum::<usize>());
    }
}
