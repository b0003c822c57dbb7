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

/// The rows, oldest first.
#[derive(Debug, Default)]
pub struct PackedRows<const COLUMNS: usize> {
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
        let mut any_bits = [0; COLUMNS];
        for row in rows {
            any_bits.iter_mut().zip(row).for_each(|(bits, number)| *bits |= number);
        }
        let used = any_bits.iter().rfold(0, |used, bits| used << 1 | u64::from(*bits != 0));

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

    /// Those of the first columns that are not all zeros, each with its index.
    #[inline]
    fn columns(&self, wanted: usize) -> impl Iterator<Item = (usize, Column<'_>)> {
        let mut bytes = &self.bytes[..];
        let length = usize::try_from(varint::read(&mut bytes)).unwrap_or_default();
        let mut used = varint::read(&mut bytes);

        std::iter::from_fn(move || {
            let index = used.trailing_zeros() as usize;
            used &= used.wrapping_sub(1);
            (index < wanted).then(|| (index, Column::read(&mut bytes, length)))
        })
    }

    /// The first columns of the rows from this number on. They must be zero before the call.
    #[inline]
    fn read<const WANTED: usize>(&self, number: usize, rows: &mut [[i64; WANTED]]) {
        for (index, column) in self.columns(WANTED) {
            (number - self.first..).zip(&mut *rows).for_each(|(place, row)| row[index] = column.get(place));
        }
    }
}

impl<const COLUMNS: usize> PackedRows<COLUMNS> {
    /// The number of rows.
    pub fn len(&self) -> usize {
        self.numbers.end - self.numbers.start
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.numbers.is_empty()
    }

    /// The first columns of a row.
    pub fn get<const WANTED: usize>(&self, position: usize) -> Option<[i64; WANTED]> {
        let number = (position < self.len()).then(|| self.numbers.start + position)?;
        let mut row = [[0; WANTED]];
        self.blocks[self.block_of(number)].read(number, &mut row);
        Some(row[0])
    }

    /// Neighbouring rows, for which the headers of a block are read once.
    pub fn range(&self, positions: Range<usize>) -> impl DoubleEndedIterator<Item = [i64; COLUMNS]> {
        let mut block_numbers = 0..0;
        let mut columns = Vec::new();

        (positions.start..positions.end.min(self.len())).map(move |position| {
            let number = self.numbers.start + position;
            if !block_numbers.contains(&number) {
                let index = self.block_of(number);
                block_numbers = self.blocks[index].first..self.numbers_in(index).end;
                columns.clear();
                columns.reserve(COLUMNS);
                columns.extend(self.blocks[index].columns(COLUMNS));
            }

            let mut row = [0; COLUMNS];
            columns.iter().for_each(|(index, column)| row[*index] = column.get(number - block_numbers.start));
            row
        })
    }

    /// The position of the first row that has another number than zero in a column.
    pub(crate) fn first_nonzero(&self, wanted: usize) -> Option<usize> {
        self.blocks.iter().enumerate().find_map(|(index, block)| {
            let (_, column) = block.columns(wanted + 1).find(|(column, _)| *column == wanted)?;
            let number = self.numbers_in(index).find(|number| column.get(number - block.first) != 0)?;
            Some(number - self.numbers.start)
        })
    }

    fn block_of(&self, number: usize) -> usize {
        self.blocks.partition_point(|block| block.first <= number) - 1
    }

    /// The numbers of the rows that a block still has in the list.
    fn numbers_in(&self, index: usize) -> Range<usize> {
        let end = self.blocks.get(index + 1).map_or(self.numbers.end, |next| next.first);
        self.blocks[index].first.max(self.numbers.start)..end
    }

    /// Appends rows. Several at once cost less than one after the other.
    pub fn extend(&mut self, rows: &[[i64; COLUMNS]]) {
        let joined = self.first_joined(rows.len())..self.blocks.len();
        if joined.is_empty() {
            return self.append_blocks(rows);
        }

        let first = self.numbers_in(joined.start).start;
        let mut all = Vec::with_capacity(self.numbers.end - first + rows.len());
        for index in joined.clone() {
            let numbers = self.numbers_in(index);
            all.resize(numbers.end - first, [0; COLUMNS]);
            self.blocks[index].read(numbers.start, &mut all[numbers.start - first..]);
        }
        all.extend_from_slice(rows);

        self.remove_blocks(joined);
        self.numbers.end = first;
        self.append_blocks(&all);
    }

    /// The index of the first block that is written again together with so many new rows.
    fn first_joined(&self, mut rows: usize) -> usize {
        let lengths = (0..self.blocks.len()).rev().map(|index| self.numbers_in(index).len());
        let loose: usize = lengths.clone().take(GROUP_ROWS).take_while(|length| *length < GROUP_ROWS).sum();
        if rows == 0 || loose + rows < GROUP_ROWS {
            return self.blocks.len();
        }

        let mut first = self.blocks.len();
        for before in lengths {
            if before >= GROUP_ROWS.max(MERGE_RATIO * rows) || before + rows > BLOCK_ROWS {
                break;
            }
            rows += before;
            first -= 1;
        }
        first
    }

    fn append_blocks(&mut self, rows: &[[i64; COLUMNS]]) {
        for part in rows.chunks(BLOCK_ROWS) {
            self.insert_block(self.blocks.len(), Block::new(self.numbers.end, part));
            self.numbers.end += part.len();
        }
    }

    /// Inserts a row, or replaces the one at this position. Only its block is written again.
    pub(crate) fn put(&mut self, position: usize, row: &[i64; COLUMNS], replaces: bool) {
        if position >= self.len() {
            return self.extend(&[*row]);
        }

        let index = self.block_of(self.numbers.start + position);
        let Range { start: first, end } = self.numbers_in(index);
        let place = self.numbers.start + position - first;
        let mut rows: Vec<_> = self.range(first - self.numbers.start..end - self.numbers.start).collect();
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

    /// Removes the first rows.
    pub fn remove_oldest(&mut self, count: usize) {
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
    pub fn capacity_bytes(&self) -> usize {
        self.block_bytes + self.blocks.capacity() * size_of::<Block>()
    }
}

/// The lower and the upper half of a number, as columns.
#[expect(clippy::cast_possible_truncation, reason = "both halves are kept")]
pub fn split_wide(number: u128) -> [i64; 2] {
    [number as i64, (number >> 64) as i64]
}

/// The reverse of [`split_wide`].
pub fn join_wide(lower: i64, upper: i64) -> u128 {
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
                    packed.extend(&rows);
                }
                3..40 => {
                    let replaces = random.bool() && position < plain.len();
                    packed.put(position, &row, replaces);
                    plain.splice(position..position + usize::from(replaces), [row]);
                }
                _ => {
                    packed.extend(&[row]);
                    plain.push(row);
                }
            }

            assert_eq!((0..).map_while(|position| packed.get::<6>(position)).collect::<Vec<_>>(), plain);
            assert!(packed.range(position..usize::MAX).rev().eq(plain.iter().copied().skip(position).rev()));
            assert_eq!(packed.first_nonzero(5), plain.iter().position(|row| row[5] != 0));
            assert_eq!(packed.block_bytes, packed.blocks.iter().map(|block| block.bytes.len()).sum::<usize>());
        }
    }

    #[test]
    fn rows_that_come_one_by_one_fill_their_blocks() {
        let mut packed = PackedRows::<1>::default();
        (0..5_000).for_each(|number| packed.extend(&[[number]]));
        assert!(packed.blocks.len() <= 90, "{} blocks", packed.blocks.len());
    }
}
