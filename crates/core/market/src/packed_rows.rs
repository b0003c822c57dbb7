//! A list of rows of numbers in little memory. A block of rows has them [column by column](column).
//!
//! The bytes of a block are its number of rows, a bit for each column that is not all zeros, and these columns. Any row
//! can be read without the others. A block is never changed, but only written again.

mod column;
mod factor;

use std::{collections::VecDeque, ops::Range};

use self::column::Column;
use crate::varint;

/// More rows share the headers of their columns, but differ more.
const BLOCK_ROWS: usize = 64;

/// New rows get a block of their own until so many can be packed together. A single row is quick to write.
const GROUP_ROWS: usize = 8;

/// They then join the block before them unless that is this many times as long. So a list ends with a few short
/// blocks, and a row is written three or four times until its block is full.
const MERGE_RATIO: usize = 2;

#[derive(Debug, Default)]
pub(crate) struct PackedRows<const COLUMNS: usize> {
    blocks: VecDeque<Block>,
    /// The numbers of the rows in the list. The first block can have earlier ones.
    numbers: Range<usize>,
    /// The size of all blocks.
    block_bytes: usize,
}

#[derive(Debug)]
struct Block {
    /// The number of its first row.
    first: usize,
    bytes: Box<[u8]>,
}

impl Block {
    fn new<const COLUMNS: usize>(first: usize, rows: &[[i64; COLUMNS]]) -> Self {
        const { assert!(COLUMNS <= 64, "each column needs a bit in a varint") };
        let is_used = |index: &usize| rows.iter().any(|row| row[*index] != 0);
        let used = (0..COLUMNS).filter(is_used).fold(0, |bits, index| bits | 1 << index);

        let mut bytes = Vec::with_capacity(8 * COLUMNS + 16 * rows.len());
        varint::write(rows.len() as u64, &mut bytes);
        varint::write(used, &mut bytes);
        let mut numbers = [0; BLOCK_ROWS];
        for index in (0..COLUMNS).filter(|index| used >> index & 1 == 1) {
            numbers.iter_mut().zip(rows).for_each(|(number, row)| *number = row[index]);
            Column::write(&mut numbers[..rows.len()], &mut bytes);
        }

        // An allocator keeps the whole place of a list that only shrinks.
        Self { first, bytes: bytes.as_slice().into() }
    }

    /// The first columns of the rows from this number on. They must be zero before the call.
    #[inline]
    fn read<const WANTED: usize>(&self, number: usize, rows: &mut [[i64; WANTED]]) {
        let mut bytes = &self.bytes[..];
        let length = usize::try_from(varint::read(&mut bytes)).unwrap_or_default();
        let mut used = varint::read(&mut bytes);

        while let index = used.trailing_zeros() as usize
            && index < WANTED
        {
            let column = Column::read(&mut bytes, length);
            (number - self.first..).zip(&mut *rows).for_each(|(place, row)| row[index] = column.get(place));
            used &= used - 1;
        }
    }
}

impl<const COLUMNS: usize> PackedRows<COLUMNS> {
    pub(crate) fn len(&self) -> usize {
        self.numbers.end - self.numbers.start
    }

    /// The first columns of a row.
    pub(crate) fn get<const WANTED: usize>(&self, position: usize) -> Option<[i64; WANTED]> {
        let number = (position < self.len()).then(|| self.numbers.start + position)?;
        let mut row = [[0; WANTED]];
        self.blocks[self.block_of(number)].read(number, &mut row);
        Some(row[0])
    }

    fn block_of(&self, number: usize) -> usize {
        self.blocks.partition_point(|block| block.first <= number) - 1
    }

    /// The numbers of the rows that a block still has in the list.
    fn numbers_in(&self, index: usize) -> Range<usize> {
        let end = self.blocks.get(index + 1).map_or(self.numbers.end, |next| next.first);
        self.blocks[index].first.max(self.numbers.start)..end
    }

    fn rows_in(&self, index: usize) -> Vec<[i64; COLUMNS]> {
        let numbers = self.numbers_in(index);
        let mut rows = vec![[0; COLUMNS]; numbers.len()];
        self.blocks[index].read(numbers.start, &mut rows);
        rows
    }

    /// Appends rows. Several at once cost less than one after the other.
    pub(crate) fn extend(&mut self, mut rows: Vec<[i64; COLUMNS]>) {
        let lengths = (0..self.blocks.len()).rev().map(|index| self.numbers_in(index).len());
        let loose: usize = lengths.take(GROUP_ROWS).take_while(|length| *length < GROUP_ROWS).sum();

        let is_group = !rows.is_empty() && loose + rows.len() >= GROUP_ROWS;
        while is_group
            && let Some(last) = self.blocks.len().checked_sub(1)
            && let before = self.numbers_in(last).len()
            && before < GROUP_ROWS.max(MERGE_RATIO * rows.len())
            && before + rows.len() <= BLOCK_ROWS
        {
            let mut earlier = self.rows_in(last);
            earlier.append(&mut rows);
            rows = earlier;
            self.remove_blocks(last..last + 1);
            self.numbers.end -= before;
        }

        for part in rows.chunks(BLOCK_ROWS) {
            self.insert_block(self.blocks.len(), Block::new(self.numbers.end, part));
            self.numbers.end += part.len();
        }
    }

    /// Inserts a row, or replaces the one at this position. Only its block is written again.
    pub(crate) fn put(&mut self, position: usize, row: &[i64; COLUMNS], replaces: bool) {
        if position >= self.len() {
            return self.extend(vec![*row]);
        }

        let index = self.block_of(self.numbers.start + position);
        let first = self.numbers_in(index).start;
        let place = self.numbers.start + position - first;
        let mut rows = self.rows_in(index);
        rows.splice(place..place + usize::from(replaces), [*row]);

        self.remove_blocks(index..index + 1);
        let added = usize::from(!replaces);
        self.blocks.range_mut(index..).for_each(|later| later.first += added);
        self.numbers.end += added;

        // A full block becomes two halves. Otherwise each further row would get a block of its own.
        let length = rows.len().div_ceil(rows.len().div_ceil(BLOCK_ROWS));
        for (count, part) in rows.chunks(length).enumerate() {
            self.insert_block(index + count, Block::new(first + count * length, part));
        }
    }

    pub(crate) fn remove_oldest(&mut self, count: usize) {
        if count >= self.len() {
            *self = Self::default();
            return;
        }
        self.numbers.start += count;
        self.remove_blocks(0..self.block_of(self.numbers.start));
    }

    /// The last block keeps the bytes of its removed rows.
    pub(crate) fn truncate(&mut self, len: usize) {
        if len == 0 {
            *self = Self::default();
        } else if len < self.len() {
            self.numbers.end = self.numbers.start + len;
            self.remove_blocks(self.block_of(self.numbers.end - 1) + 1..self.blocks.len());
        }
    }

    fn insert_block(&mut self, index: usize, block: Block) {
        if self.blocks.len() == self.blocks.capacity() {
            self.blocks.reserve_exact(self.blocks.len() / 4 + 1);
        }
        self.block_bytes += block.bytes.len();
        self.blocks.insert(index, block);
    }

    fn remove_blocks(&mut self, indexes: Range<usize>) {
        self.block_bytes -= self.blocks.drain(indexes).map(|block| block.bytes.len()).sum::<usize>();
    }

    /// The allocated memory in bytes.
    pub(crate) fn capacity_bytes(&self) -> usize {
        self.block_bytes + self.blocks.capacity() * size_of::<Block>()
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Constant, rising and irregular columns, some with a common factor.
    fn random_row(random: &mut fastrand::Rng, number: i64) -> [i64; 6] {
        let shift = random.u32(..64);
        let extreme = [i64::MIN, 0, i64::MAX][random.usize(..3)];
        [number * 60 + random.i64(0..3), 0, -7, random.i64(-500..500) * 1_000, random.i64(..) >> shift, extreme]
    }

    #[test]
    fn packed_rows_equal_a_plain_list() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut packed = PackedRows::<6>::default();
        let mut plain = Vec::new();

        for number in 0..3_000 {
            let row = random_row(&mut random, number);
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
                2 => {
                    let rows: Vec<_> = (0..random.i64(0..150)).map(|n| random_row(&mut random, number + n)).collect();
                    plain.extend(&rows);
                    packed.extend(rows);
                }
                3..40 => {
                    let replaces = random.bool() && position < plain.len();
                    packed.put(position, &row, replaces);
                    plain.splice(position..position + usize::from(replaces), [row]);
                }
                _ => {
                    packed.extend(vec![row]);
                    plain.push(row);
                }
            }

            assert_eq!((0..).map_while(|position| packed.get::<6>(position)).collect::<Vec<_>>(), plain);
            assert_eq!(packed.block_bytes, packed.blocks.iter().map(|block| block.bytes.len()).sum::<usize>());
        }
    }

    #[test]
    fn rows_that_come_one_by_one_fill_their_blocks() {
        let mut packed = PackedRows::<1>::default();
        (0..5_000).for_each(|number| packed.extend(vec![[number]]));
        assert!(packed.blocks.len() <= 90, "{} blocks", packed.blocks.len());
    }
}
