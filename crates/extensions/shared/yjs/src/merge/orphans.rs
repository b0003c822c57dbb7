//! Finds insertions into types that were deleted.
//!
//! Nothing can refer to them in a way that matters, so clients keep only their number. This makes documents smaller in
//! which paragraphs or objects come and go.

use std::cmp::Reverse;

use super::Layered;
use crate::{
    block::{Body, Id, Item, Parent, Place},
    content::{Content, TYPE},
    ranges::{ClockRange, contains},
};

/// Whether a block is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Unknown,
    /// The search is on its way through this block. If it comes back, the blocks refer to each other, and no client can
    /// integrate them.
    Visited,
    Kept,
    Collected,
}

/// The reason for the fate of a block.
enum Reason {
    Known(Fate),
    /// It has the fate of another block: its neighbour, or the type that contains it.
    SameAs(usize),
}

/// Replaces insertions into deleted types by their number. Returns whether there were any. The blocks are sorted, and
/// `deleted` is normalized.
pub(super) fn collect(blocks: &mut [Layered<'_>], deleted: &[ClockRange]) -> bool {
    let may_be_orphan = |next: &Layered<'_>| match next.block.body {
        Body::Item(item) => matches!(item.place, Place::Within(Parent::Nested(_), _)),
        Body::Collected | Body::Gap => true,
    };
    if !blocks.iter().any(may_be_orphan) {
        return false;
    }
    let mut fates = vec![Fate::Unknown; blocks.len()];
    let mut path = Vec::new();
    for start in 0..blocks.len() {
        let mut index = start;
        let fate = loop {
            match fates[index] {
                Fate::Unknown => {}
                Fate::Visited => break Fate::Kept,
                known => break known,
            }
            fates[index] = Fate::Visited;
            path.push(index);
            match reason(blocks, deleted, index) {
                Reason::Known(fate) => break fate,
                Reason::SameAs(other) => index = other,
            }
        };
        for index in path.drain(..) {
            fates[index] = fate;
        }
    }
    let mut has_changed = false;
    for (next, fate) in blocks.iter_mut().zip(fates) {
        if fate == Fate::Collected && next.block.body != Body::Collected {
            next.block.body = Body::Collected;
            has_changed = true;
        }
    }
    has_changed
}

fn reason(blocks: &[Layered<'_>], deleted: &[ClockRange], index: usize) -> Reason {
    let Body::Item(item) = blocks[index].block.body else { return Reason::Known(Fate::Collected) };
    let other = match item.place {
        Place::After(neighbour) | Place::Before(neighbour) | Place::Between(neighbour, _) => {
            find(blocks, neighbour, index)
        }
        Place::Within(Parent::Root(_), _) => None,
        Place::Within(Parent::Nested(id), _) => {
            let parent = find(blocks, id, index);
            // Yjs treats everything else as a deleted type.
            let is_type = |index: usize| {
                matches!(blocks[index].block.body, Body::Item(Item { content: Content::Single { kind: TYPE, .. }, .. }))
            };
            if parent.is_some_and(|parent| !is_type(parent)) || parent.is_some() && contains(deleted, id) {
                return Reason::Known(Fate::Collected);
            }
            parent
        }
    };
    other.map_or(Reason::Known(Fate::Kept), Reason::SameAs)
}

/// The block with an insertion. Most blocks refer to the one before them.
fn find(blocks: &[Layered<'_>], id: Id, index: usize) -> Option<usize> {
    let contains = |index: usize| {
        let block = &blocks[index].block;
        block.id.client == id.client && block.id.clock <= id.clock && id.clock < block.end()
    };
    let before = index.checked_sub(1).filter(|before| contains(*before));
    before.or_else(|| {
        let key = (Reverse(id.client), id.clock);
        let after = blocks.partition_point(|next| (Reverse(next.block.id.client), next.block.id.clock) <= key);
        after.checked_sub(1).filter(|found| contains(*found))
    })
}
