//! A page of redb's file format 3. Pure, and safe on any bytes.
//!
//! Each table is a B-tree, and a catalog is a B-tree whose values describe tables. Whatever points to a page also
//! holds its checksum. All numbers are little-endian.

use xxhash_rust::xxh3::xxh3_128;

const LEAF: u8 = 1;
const BRANCH: u8 = 2;

/// The kind of table that has one value for each key. The store has no others.
const PLAIN_TABLE: u8 = 3;

/// The search for a flipped bit hashes the page once for each bit. This covers a catalog, and the links of a branch
/// with 40 children. In a wider branch, one broken link costs only a small share.
const MENDED_BYTES_MAX: usize = 1024;

/// What a reader must know about a tree, because its pages do not say it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Shape {
    /// `None` if keys differ in length. The page then lists where each one ends.
    key_bytes: Option<usize>,
    value_bytes: Option<usize>,
    pub(super) is_catalog: bool,
}

impl Shape {
    pub(super) const CATALOG: Self = Self { key_bytes: None, value_bytes: None, is_catalog: true };
}

/// A pointer to a page.
#[derive(Debug, Clone, Copy)]
pub(super) struct Link {
    pub(super) number: u64,
    pub(super) checksum: u128,
    pub(super) shape: Shape,
}

impl Link {
    pub(super) fn to_root(bytes: &[u8], shape: Shape) -> Option<Self> {
        let number = u64::from_le_bytes(array_at(bytes, 0)?);
        let checksum = u128::from_le_bytes(array_at(bytes, 8)?);
        Some(Self { number, checksum, shape })
    }

    /// Reads a value of a catalog. `None` if the table is empty.
    pub(super) fn to_table(description: &[u8]) -> Option<Self> {
        let optional = |at: usize| description.get(at + 1..).filter(|_| description[at] != 0);
        if description.first() != Some(&PLAIN_TABLE) {
            return None;
        }

        let width = |at| length_at(optional(at)?, 0);
        Self::to_root(optional(9)?, Shape { key_bytes: width(42), value_bytes: width(47), is_catalog: false })
    }

    pub(super) fn matches(&self, bytes: &[u8]) -> bool {
        Page::new(bytes, self.shape).and_then(|page| page.checksum()) == Some(self.checksum)
    }

    /// Undoes a single flipped bit in a page on which others depend. Returns whether the checksum matches again.
    pub(super) fn mend(&self, bytes: &mut [u8]) -> bool {
        let searched_bytes = match bytes.first() {
            Some(&LEAF) if !self.shape.is_catalog => 0,
            Some(&(LEAF | BRANCH)) => MENDED_BYTES_MAX,
            _ => 1,
        };

        undo_flipped_bit(bytes, searched_bytes, |bytes| self.matches(bytes))
    }
}

/// After a head of 4 bytes, a leaf has the ends of its keys and of its values, the keys, and the values. After 8 bytes,
/// a branch has the checksums and the numbers of its children, the ends of its keys, and the keys.
#[derive(Debug, Clone, Copy)]
pub(super) struct Page<'a> {
    bytes: &'a [u8],
    shape: Shape,
    is_leaf: bool,
    keys: usize,
}

impl<'a> Page<'a> {
    pub(super) fn new(bytes: &'a [u8], shape: Shape) -> Option<Self> {
        let [kind @ (LEAF | BRANCH), _, low, high] = array_at(bytes, 0)? else { return None };
        Some(Self { bytes, shape, is_leaf: kind == LEAF, keys: u16::from_le_bytes([low, high]).into() })
    }

    /// The unused end of the page does not count.
    pub(super) fn checksum(&self) -> Option<u128> {
        let end = if self.is_leaf { self.value_start(self.keys) } else { self.key_start(self.keys) };
        self.bytes.get(..end?).map(xxh3_128)
    }

    /// The keys and values of a leaf.
    pub(super) fn pairs(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let count = if self.is_leaf { self.keys } else { 0 };
        (0..count).filter_map(move |index| {
            let key = self.bytes.get(self.key_start(index)?..self.key_start(index + 1)?)?;
            let value = self.bytes.get(self.value_start(index)?..self.value_start(index + 1)?)?;
            Some((key, value))
        })
    }

    /// The children of a branch, or the tables in a leaf of a catalog.
    pub(super) fn links(self) -> Vec<Link> {
        match (self.is_leaf, self.shape.is_catalog) {
            (true, true) => self.pairs().filter_map(|(_, table)| Link::to_table(table)).collect(),
            _ => self.children().collect(),
        }
    }

    pub(super) fn children(self) -> impl Iterator<Item = Link> {
        let count = if self.is_leaf { 0 } else { self.keys + 1 };
        (0..count).map_while(move |index| {
            let checksum = u128::from_le_bytes(array_at(self.bytes, 8 + 16 * index)?);
            let number = u64::from_le_bytes(array_at(self.bytes, 8 + 16 * count + 8 * index)?);
            Some(Link { number, checksum, shape: self.shape })
        })
    }

    fn key_start(&self, index: usize) -> Option<usize> {
        let list = if self.is_leaf { 4 } else { 8 + 24 * (self.keys + 1) };
        let value_list_bytes = if self.is_leaf { self.list_bytes(self.shape.value_bytes) } else { 0 };
        let first = list + self.list_bytes(self.shape.key_bytes) + value_list_bytes;
        match self.shape.key_bytes {
            None if index > 0 => length_at(self.bytes, list + 4 * (index - 1)),
            width => first.checked_add(index.checked_mul(width.unwrap_or(0))?),
        }
    }

    fn value_start(&self, index: usize) -> Option<usize> {
        let list = 4 + self.list_bytes(self.shape.key_bytes);
        match self.shape.value_bytes {
            None if index > 0 => length_at(self.bytes, list + 4 * (index - 1)),
            width => self.key_start(self.keys)?.checked_add(index.checked_mul(width.unwrap_or(0))?),
        }
    }

    fn list_bytes(&self, width: Option<usize>) -> usize {
        if width.is_some() { 0 } else { 4 * self.keys }
    }
}

/// Flips the one bit among the first bytes that makes them intact. Returns whether there is one.
pub(super) fn undo_flipped_bit(bytes: &mut [u8], searched_bytes: usize, is_intact: impl Fn(&[u8]) -> bool) -> bool {
    for bit in 0..searched_bytes.min(bytes.len()) * 8 {
        bytes[bit / 8] ^= 1 << (bit % 8);
        if is_intact(bytes) {
            return true;
        }
        bytes[bit / 8] ^= 1 << (bit % 8);
    }
    false
}

pub(super) fn array_at<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

fn length_at(bytes: &[u8], at: usize) -> Option<usize> {
    u32::from_le_bytes(array_at(bytes, at)?).try_into().ok()
}
