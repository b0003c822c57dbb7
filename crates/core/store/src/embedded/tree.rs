//! The entries that are folded out of the journal, in either layout. All functions block.

use std::{cell::RefCell, collections::VecDeque, iter::Peekable, ops::Bound, sync::Arc};

use bytes::Bytes;
use redb::{ReadOnlyTable, ReadTransaction, ReadableTable, Table, TableDefinition, TableError, WriteTransaction};

use super::block::{Block, PackedBlock, Packer, Pair};
use crate::{
    StoreStamp,
    pages::{KeyRange, Order},
};

/// A key, and its encoded stamp with its value. `None` removes the key.
pub(super) type Write<'a> = (&'a [u8], Option<&'a [u8]>);

type Raw = &'static [u8];

/// How a file keeps its entries. It has the table of exactly one layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// Each entry is a row of the table. Formats 1 and 2 have this layout, which is only read.
    Plain,
    /// Each row is a [block](super::block), under its first key.
    Packed,
}

impl Layout {
    pub(super) const ALL: [Self; 2] = [Self::Plain, Self::Packed];

    pub(super) fn of(transaction: &ReadTransaction) -> Result<Self, redb::Error> {
        match transaction.open_table(Self::Packed.table()) {
            Ok(_) => Ok(Self::Packed),
            Err(TableError::TableDoesNotExist(_)) => Ok(Self::Plain),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) const fn table(self) -> TableDefinition<'static, Raw, Raw> {
        TableDefinition::new(match self {
            Self::Plain => "entries",
            Self::Packed => "blocks",
        })
    }

    /// Visits the entries in a row of the table. An unreadable block has none.
    pub(super) fn visit(
        self,
        (key, value): Pair<'_>,
        mut visit: impl FnMut(Pair<'_>) -> Result<(), redb::Error>,
    ) -> Result<(), redb::Error> {
        match self {
            Self::Plain => visit((key, value)),
            Self::Packed => Block::unpack(value).iter().filter_map(|block| block.pairs()).flatten().try_for_each(visit),
        }
    }
}

fn unpack(packed: &[u8]) -> Result<Arc<Block>, redb::Error> {
    Block::unpack(packed).ok_or_else(unreadable)
}

fn all_pairs(block: &Block) -> Result<Vec<Pair<'_>>, redb::Error> {
    block.pairs().ok_or_else(unreadable)
}

fn unreadable() -> redb::Error {
    redb::Error::Corrupted("a block of entries is unreadable".to_owned())
}

/// The entries as one transaction sees them.
pub(super) struct Tree<T> {
    table: T,
    layout: Layout,
    /// Keys are mostly read in their order, so the next one needs no search if it is in this block too.
    last_block: RefCell<Option<Arc<Block>>>,
}

pub(super) type ReadOnlyTree = Tree<ReadOnlyTable<Raw, Raw>>;

/// It always has the packed layout.
pub(super) type WritableTree<'a> = Tree<Table<'a, Raw, Raw>>;

impl ReadOnlyTree {
    pub(super) fn read(transaction: &ReadTransaction, layout: Layout) -> Result<Self, redb::Error> {
        Ok(Self { table: transaction.open_table(layout.table())?, layout, last_block: RefCell::default() })
    }
}

impl<T: ReadableTable<Raw, Raw>> Tree<T> {
    /// The stamp of a key, and the length of its stamp and value together.
    pub(super) fn head(&self, key: &[u8]) -> Result<Option<(StoreStamp, usize)>, redb::Error> {
        self.find(key, stamp_and_length)?.transpose()
    }

    /// Passes the stamp and value of a key to `read`.
    pub(super) fn find<R>(&self, key: &[u8], read: impl FnOnce(&[u8]) -> R) -> Result<Option<R>, redb::Error> {
        if self.layout == Layout::Plain {
            return Ok(self.table.get(key)?.map(|stored| read(stored.value())));
        }

        let Some(block) = self.block_at(key)? else { return Ok(None) };
        Ok(block.find(key).ok_or_else(unreadable)?.map(read))
    }

    /// The last block that begins at this key or before it.
    fn block_at(&self, key: &[u8]) -> Result<Option<Arc<Block>>, redb::Error> {
        let mut last = self.last_block.borrow_mut();
        if !last.as_ref().is_some_and(|block| block.covers(key, key)) {
            let row = self.table.range(..=key)?.next_back().transpose()?;
            *last = row.map(|(_, packed)| unpack(packed.value())).transpose()?;
        }
        Ok(last.clone())
    }

    pub(super) fn entries<'a>(&'a self, range: &'a KeyRange, order: Order) -> Result<Entries<'a>, redb::Error> {
        let mut entries = Entries {
            rows: None,
            layout: self.layout,
            range,
            order,
            unread: VecDeque::new(),
            last_block: &self.last_block,
        };
        if let Some((block, end)) = self.last_block.borrow().as_ref().zip(range.end.as_ref())
            && block.covers(&range.start, end)
        {
            entries.copy_from(block)?;
            return Ok(entries);
        }

        let (start, end) = range.bounds();
        let first_block = match self.layout {
            Layout::Plain => None,
            Layout::Packed => self.table.range(..=&*range.start)?.next_back().transpose()?,
        };

        let start = first_block.as_ref().map_or(start, |(first_key, _)| Bound::Included(first_key.value()));
        entries.rows = Some(self.table.range((start, end))?);
        Ok(entries)
    }
}

/// Copies of the keys and stored values in a range.
pub(super) struct Entries<'a> {
    /// `None` if the last block had the whole range.
    rows: Option<redb::Range<'a, Raw, Raw>>,
    layout: Layout,
    range: &'a KeyRange,
    order: Order,
    /// Those of the last row that was read.
    unread: VecDeque<(Bytes, Bytes)>,
    last_block: &'a RefCell<Option<Arc<Block>>>,
}

impl Entries<'_> {
    pub(super) fn try_next(&mut self) -> Result<Option<(Bytes, Bytes)>, redb::Error> {
        while self.unread.is_empty()
            && let Some(rows) = &mut self.rows
            && let Some((key, value)) = self.order.next(rows).transpose()?
        {
            match self.layout {
                Layout::Plain => self.unread.push_back(copy((key.value(), value.value()))),
                Layout::Packed => {
                    let block = unpack(value.value())?;
                    self.copy_from(&block)?;
                    self.last_block.replace(Some(block));
                }
            }
        }

        Ok(match self.order {
            Order::Ascending => self.unread.pop_front(),
            Order::Descending => self.unread.pop_back(),
        })
    }

    fn copy_from(&mut self, block: &Block) -> Result<(), redb::Error> {
        let pairs = block.pairs_in(&self.range.start, self.range.end.as_deref()).ok_or_else(unreadable)?;
        self.unread.extend(pairs.into_iter().map(copy));
        Ok(())
    }
}

fn copy((key, stored): Pair<'_>) -> (Bytes, Bytes) {
    (Bytes::copy_from_slice(key), Bytes::copy_from_slice(stored))
}

impl<'a> WritableTree<'a> {
    /// Creates the table if it is missing.
    pub(super) fn open(transaction: &'a WriteTransaction) -> Result<Self, redb::Error> {
        let layout = Layout::Packed;
        Ok(Self { table: transaction.open_table(layout.table())?, layout, last_block: RefCell::default() })
    }

    /// The writes must be in the order of their keys, and have each key once.
    pub(super) fn write(&mut self, mut writes: &[Write<'_>]) -> Result<(), redb::Error> {
        if writes.is_empty() {
            return Ok(());
        }

        self.last_block.take();
        let mut packer = Packer::new();
        while !writes.is_empty() {
            writes = self.write_first_block(writes, &mut packer)?;
        }
        Ok(())
    }

    /// Replaces the block to which the first write belongs. Returns the writes for later blocks.
    fn write_first_block<'w, 'b>(
        &mut self,
        writes: &'w [Write<'b>],
        packer: &mut Packer,
    ) -> Result<&'w [Write<'b>], redb::Error> {
        let [home, next] = self.home_and_next(writes[0].0)?;
        let is_own = |(key, _): &Write<'_>| next.as_ref().is_none_or(|next| *key < &*next.first_key);
        let (own, later) = writes.split_at(writes.partition_point(is_own));

        let old = home.as_ref().map(|home| unpack(&home.bytes)).transpose()?;
        let old = old.as_deref().map(all_pairs).transpose()?;
        let mut blocks = packer.pack(&merge(old.into_iter().flatten().peekable(), own))?;
        let mut replaced = Vec::from_iter(home);

        // Otherwise, what overflows from a full block would begin a tiny one each time.
        if let Some(next) = next
            && let Some(last) = blocks.pop_if(|last| last.has_room_for(&next))
        {
            let parts = [unpack(&last.bytes)?, unpack(&next.bytes)?];
            blocks.extend(packer.pack(&[all_pairs(&parts[0])?, all_pairs(&parts[1])?].concat())?);
            replaced.push(next);
        }

        for old in replaced.iter().filter(|old| blocks.iter().all(|new| new.first_key != old.first_key)) {
            self.table.remove(&*old.first_key)?;
        }
        for PackedBlock { first_key, bytes } in &blocks {
            self.table.insert(&**first_key, &**bytes)?;
        }
        Ok(later)
    }

    /// The last block that begins at this key or before it, and the block behind that.
    fn home_and_next(&self, key: &[u8]) -> Result<[Option<PackedBlock>; 2], redb::Error> {
        let home = self.table.range(..=key)?.next_back().transpose()?;
        let next = self.table.range((Bound::Excluded(key), Bound::Unbounded))?.next().transpose()?;
        Ok([home, next].map(|row| {
            row.map(|(key, packed)| PackedBlock { first_key: key.value().to_vec(), bytes: packed.value().to_vec() })
        }))
    }
}

/// The entries after the writes.
fn merge<'a>(mut old: Peekable<impl Iterator<Item = Pair<'a>>>, writes: &[Write<'a>]) -> Vec<Pair<'a>> {
    let mut pairs = Vec::new();
    for &(key, stored) in writes {
        pairs.extend(std::iter::from_fn(|| old.next_if(|(earlier, _)| *earlier < key)));
        old.next_if(|(same, _)| *same == key);
        pairs.extend(stored.map(|stored| (key, stored)));
    }
    pairs.extend(old);
    pairs
}

/// The stamp of a stored value, and the length of both together.
pub(super) fn stamp_and_length(stored: &[u8]) -> Result<(StoreStamp, usize), redb::Error> {
    let stamp = stored.get(..StoreStamp::LEN).and_then(StoreStamp::from_bytes);
    let stamp = stamp.ok_or_else(|| redb::Error::Corrupted("an entry is shorter than its stamp".to_owned()))?;
    Ok((stamp, stored.len()))
}
