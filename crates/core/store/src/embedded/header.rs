//! The header of redb's file format 3, which names the last two commits.

use std::{fs::File, io, ops::Range, os::unix::fs::FileExt};

use xxhash_rust::xxh3::xxh3_128;

use super::page::{Link, Shape, array_at, undo_flipped_bit};

/// The header takes one block, and each page a power of two of them.
pub(super) const BLOCK_BYTES: u64 = 4096;

const RESERVED_BLOCKS_AT: usize = 16;
const REGION_BLOCKS_AT: usize = 20;

/// The files of all releases have regions of this size, without reserved blocks.
const REGION_BLOCKS: u32 = 1 << 20;

const FLAGS_AT: u8 = 9;
const SECOND_SLOT_IS_CURRENT: u8 = 1;

/// The flag of a two-phase commit. It promises that all pages of the current commit have reached the disk.
const IS_COMPLETE: u8 = 4;

/// The first bytes of a file, which may be damaged.
#[derive(Debug)]
pub(super) struct Header([u8; 320]);

/// The roots of the file after one transaction.
#[derive(Debug, Clone, Copy)]
pub(super) struct Commit {
    /// The catalog of the store's tables.
    pub(super) tables: Option<Link>,
    /// The catalog of the tables in which redb tracks free pages.
    pub(super) system: Option<Link>,
    /// Whether its slot in the header has the right checksum.
    pub(super) is_valid: bool,
    id: Option<u64>,
}

impl Header {
    pub(super) fn read(file: &File) -> io::Result<Self> {
        let mut header = Self([0; _]);
        if file.metadata()?.len() >= BLOCK_BYTES {
            file.read_exact_at(&mut header.0, 0)?;
        }
        Ok(header)
    }

    /// Undoes damage to the layout, which has no checksum, and a single flipped bit in each slot.
    pub(super) fn mend(&mut self) {
        self.0[RESERVED_BLOCKS_AT..][..4].fill(0);
        self.0[REGION_BLOCKS_AT..][..4].copy_from_slice(&REGION_BLOCKS.to_le_bytes());
        for slot in self.0[64..].chunks_mut(128).filter(|slot| !is_valid(slot)) {
            undo_flipped_bit(slot, slot.len(), is_valid);
        }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// The current commit, unless a crash may have interrupted it.
    pub(super) fn complete_commit(&self) -> Option<Commit> {
        self.has(IS_COMPLETE).then(|| self.commit(self.has(SECOND_SLOT_IS_CURRENT)))
    }

    /// Both commits, the newer one last.
    pub(super) fn commits(&self) -> [Commit; 2] {
        let is_second = self.has(SECOND_SLOT_IS_CURRENT);
        let mut commits = [self.commit(!is_second), self.commit(is_second)];
        commits.sort_by_key(|commit| commit.id);
        commits
    }

    /// Where a page lies in the file. Its number holds its size, its region, and its position in that region.
    pub(super) fn locate(&self, link: &Link) -> Range<u64> {
        const MASK: u64 = (1 << 20) - 1;
        let field = |at| u64::from(array_at(&self.0, at).map_or(0, u32::from_le_bytes));
        let reserved_blocks = field(RESERVED_BLOCKS_AT);
        let region_blocks = reserved_blocks + field(REGION_BLOCKS_AT);

        let order = link.number >> 59;
        let region = (link.number >> 20) & MASK;
        let block = 1 + region * region_blocks + reserved_blocks + ((link.number << order) & MASK);
        let start = block.saturating_mul(BLOCK_BYTES);
        start..start.saturating_add(BLOCK_BYTES << order)
    }

    fn has(&self, flag: u8) -> bool {
        self.0[usize::from(FLAGS_AT)] & flag != 0
    }

    fn commit(&self, is_second: bool) -> Commit {
        let slot = if is_second { &self.0[192..] } else { &self.0[64..192] };
        let root = |is_present, bytes| if is_present { Link::to_root(bytes, Shape::CATALOG) } else { None };
        Commit {
            tables: root(slot[1] != 0, &slot[8..]),
            system: root(slot[2] != 0, &slot[40..]),
            is_valid: is_valid(slot),
            id: array_at(slot, 104).map(u64::from_le_bytes),
        }
    }
}

fn is_valid(slot: &[u8]) -> bool {
    xxh3_128(&slot[..112]).to_le_bytes() == slot[112..]
}

/// Notes that the last commit is on the disk. Call it after the commit's sync, and before the next transaction.
///
/// After a crash, redb would otherwise take damage in that commit for an interrupted write, and silently undo it. This
/// leaves the same file as a two-phase commit does, without waiting for a second sync.
pub(super) fn mark_complete(file: &File) -> io::Result<()> {
    let mut flags = [0];
    file.read_exact_at(&mut flags, FLAGS_AT.into())?;
    if flags[0] & IS_COMPLETE == 0 {
        file.write_all_at(&[flags[0] | IS_COMPLETE], FLAGS_AT.into())?;
    }
    Ok(())
}
