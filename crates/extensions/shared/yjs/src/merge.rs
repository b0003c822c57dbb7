//! Joins updates without building a document.
//!
//! A live document of `yrs` could do it too, but it loses edits. Version 0.28 forgets insertions that arrive before the
//! ones they depend on. It also refuses some updates that Yjs accepts, and panics on others, so one client could make a
//! document unreadable for the server.
//!
//! Here the blocks of all updates are sorted by client and clock. Those that exist twice are dropped, deleted content
//! is removed, and neighbours are joined. All this takes time and memory in proportion to the length of the updates,
//! whatever they contain. An insertion that waits for others is treated like all others, so it cannot be lost.

mod encode;
mod orphans;
mod overlaps;

use std::cmp::Reverse;

use bytes::Bytes;

use crate::{
    StateVector,
    block::{Block, Body, read_blocks},
    content::Content,
    ranges::{ClockRange, difference, normalize, push_range},
    read::Reader,
    update::read_deletions,
};

/// An update that contains others.
#[derive(Debug)]
pub(crate) struct Merged {
    pub(crate) bytes: Bytes,
    /// Where the deletions begin in `bytes`.
    pub(crate) deletions_at: usize,
    /// The insertions in `bytes`.
    pub(crate) ranges: Vec<ClockRange>,
}

/// A block, and the position of its update. If updates contain the same insertion, the first one counts.
#[derive(Debug, Clone, Copy)]
struct Layered<'a> {
    block: Block<'a>,
    update: u32,
}

/// Joins checked updates, which follow each other in `parts`. Leaves out the insertions that `known` contains.
pub(crate) fn merge(parts: &[&[u8]], known: &StateVector) -> Merged {
    let (blocks, deleted) = join(parts);
    encode::encode(&blocks, &deleted, known)
}

/// Leaves out the known insertions and deletions of a checked update.
pub(crate) fn subtract(update: &[u8], known: &StateVector, known_deleted: &[ClockRange]) -> Merged {
    let (blocks, deleted) = join(&[update]);
    encode::encode(&blocks, &difference(&deleted, known_deleted), known)
}

/// All blocks without overlaps, and the ranges of deleted insertions. Both are sorted by client, the highest first, and
/// by clock.
fn join<'a>(parts: &[&'a [u8]]) -> (Vec<Layered<'a>>, Vec<ClockRange>) {
    let (mut blocks, mut deleted) = read(parts);
    blocks.sort_unstable_by_key(|next| (Reverse(next.block.id.client), next.block.id.clock, next.update));
    let mut blocks = overlaps::remove(blocks);
    // Only now, because a client could claim that insertions of others were collected. Clients ignore this if they know
    // the insertions.
    add_deleted(&mut deleted, &blocks);
    if orphans::collect(&mut blocks, &deleted) {
        add_deleted(&mut deleted, &blocks);
    }
    (blocks, deleted)
}

/// Adds the blocks without content to the deletions, and normalizes these.
fn add_deleted(deleted: &mut Vec<ClockRange>, blocks: &[Layered<'_>]) {
    for Layered { block, .. } in blocks {
        let is_deleted = match block.body {
            Body::Item(item) => item.content == Content::Deleted,
            Body::Collected | Body::Gap => true,
        };
        if is_deleted {
            push_range(deleted, block.range());
        }
    }
    normalize(deleted);
}

/// Reads all blocks except gaps, and all deletions.
fn read<'a>(parts: &[&'a [u8]]) -> (Vec<Layered<'a>>, Vec<ClockRange>) {
    let (mut blocks, mut deleted) = (Vec::<Layered<'a>>::new(), Vec::new());
    let mut update = 0;
    for part in parts {
        let mut reader = Reader(part);
        while !reader.is_empty() {
            let is_read = read_blocks(&mut reader, |block| {
                let last = blocks.last_mut().filter(|last| last.update == update);
                let is_joined = last.is_some_and(|last| last.block.extend_collected(&block));
                if !is_joined && block.body != Body::Gap {
                    blocks.push(Layered { block, update });
                }
            });
            // Updates were checked before, so this cannot fail.
            if is_read.and_then(|()| read_deletions(&mut reader, |range| push_range(&mut deleted, range))).is_err() {
                break;
            }
            update += 1;
        }
    }
    (blocks, deleted)
}

#[cfg(test)]
mod tests;
