//! Writes blocks as an update, and joins neighbours.

use bytes::Bytes;

use super::{Layered, Merged};
use crate::{
    StateVector,
    block::{Block, Body, COLLECTED, GAP, HAS_KEY, HAS_LEFT, HAS_RIGHT, Id, Item, Parent, Place},
    content::{Content, DELETED, HALF, TEXT},
    ranges::{ClockRange, push_range},
    write,
};

/// Writes the blocks that `known` does not contain, and all deletions. Both are sorted.
pub(super) fn encode(blocks: &[Layered<'_>], deleted: &[ClockRange], known: &StateVector) -> Merged {
    let clients = blocks.chunk_by(|left, right| left.block.id.client == right.block.id.client);
    let clients = clients.filter_map(|blocks| {
        let client = blocks[0].block.id.client;
        let known = known.get(client);
        let first = blocks.partition_point(|next| next.block.end() <= known);
        (first < blocks.len()).then(|| (client, known, &blocks[first..]))
    });
    let mut to = Vec::new();
    let mut ranges = Vec::new();
    let mut encoder = BlockEncoder::default();
    write::var_uint(&mut to, clients.clone().count() as u64);
    let mut deleted_later = deleted;
    for (client, known, blocks) in clients {
        let first = deleted_later.partition_point(|range| range.client > client);
        deleted_later = &deleted_later[first..];
        let mut start = None;
        for next in blocks {
            let mut block = next.block;
            while block.id.clock < known {
                block.take(known - block.id.clock);
            }
            start.get_or_insert(block.id.clock);
            push_range(&mut ranges, block.range());
            encoder.push_parts(block, &mut deleted_later);
        }
        encoder.finish();
        write::var_uint(&mut to, encoder.count);
        write::var_uint(&mut to, client);
        write::var_uint(&mut to, start.unwrap_or_default().into());
        to.append(&mut encoder.bytes);
        encoder.count = 0;
    }
    let deletions_at = to.len();
    write_deletions(&mut to, deleted);
    to.shrink_to_fit();
    Merged { bytes: Bytes::from(to), deletions_at, ranges }
}

fn write_deletions(to: &mut Vec<u8>, deleted: &[ClockRange]) {
    let clients = deleted.chunk_by(|left, right| left.client == right.client);
    write::var_uint(to, clients.clone().count() as u64);
    for ranges in clients {
        write::var_uint(to, ranges[0].client);
        write::var_uint(to, ranges.len() as u64);
        for range in ranges {
            write::var_uint(to, range.start.into());
            write::var_uint(to, (range.end - range.start).into());
        }
    }
}

/// Encodes the blocks of one client.
#[derive(Debug, Default)]
struct BlockEncoder<'a> {
    bytes: Vec<u8>,
    count: u64,
    /// The last block, which may still become longer.
    open: Option<Block<'a>>,
    /// The texts or values of `open`.
    content: Vec<u8>,
}

impl<'a> BlockEncoder<'a> {
    /// Adds a block, without the content that was deleted. `deleted` are ranges from this client on.
    fn push_parts(&mut self, mut block: Block<'a>, deleted: &mut &[ClockRange]) {
        if block.body == Body::Collected {
            return self.push(block);
        }
        while block.len > 0 {
            let end = block.end();
            while deleted.first().is_some_and(|range| range.client == block.id.client && range.end <= block.id.clock) {
                *deleted = &deleted[1..];
            }
            let range = deleted.first().filter(|range| range.client == block.id.client && range.start < end);
            match range {
                Some(range) if range.start <= block.id.clock => {
                    let len = range.end.min(end) - block.id.clock;
                    let mut part = block.take(len);
                    if let Body::Item(item) = &mut part.body {
                        item.content = Content::Deleted;
                    }
                    self.push(part);
                }
                Some(range) => {
                    let len = range.start - block.id.clock;
                    self.push(block.take(len));
                }
                None => self.push(block.take(u32::MAX)),
            }
        }
    }

    fn push(&mut self, block: Block<'a>) {
        if let Some(open) = &mut self.open {
            if open.end() < block.id.clock {
                let gap = Block {
                    id: Id { clock: open.end(), ..open.id },
                    len: block.id.clock - open.end(),
                    body: Body::Gap,
                };
                self.finish();
                self.open = Some(gap);
            } else if can_join(open, &block) {
                open.len += block.len;
                return self.push_content(&block);
            }
        }
        self.finish();
        self.open = Some(block);
        self.push_content(&block);
    }

    fn push_content(&mut self, block: &Block<'_>) {
        let Body::Item(item) = block.body else { return };
        match item.content {
            Content::Deleted => {}
            Content::Text(text) => self.content.extend_from_slice(text.as_bytes()),
            Content::HalfText(text) => {
                self.content.extend_from_slice(HALF.as_bytes());
                self.content.extend_from_slice(&text.as_bytes()[4..]);
            }
            Content::Values { values: bytes, .. } | Content::Single { bytes, .. } => {
                self.content.extend_from_slice(bytes)
            }
        }
    }

    /// Writes the last block.
    fn finish(&mut self) {
        let Some(block) = self.open.take() else { return };
        self.count += 1;
        match block.body {
            Body::Gap => self.bytes.push(GAP),
            Body::Collected => self.bytes.push(COLLECTED),
            Body::Item(item) => return self.write_item(&item, block.len),
        }
        write::var_uint(&mut self.bytes, block.len.into());
    }

    fn write_item(&mut self, item: &Item<'_>, len: u32) {
        let to = &mut self.bytes;
        let (left, right) = (item.place.left(), item.place.right());
        let kind = match item.content {
            Content::Deleted => DELETED,
            Content::Text(_) | Content::HalfText(_) => TEXT,
            Content::Values { kind, .. } | Content::Single { kind, .. } => kind,
        };
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        to.push(kind | flag(left.is_some(), HAS_LEFT) | flag(right.is_some(), HAS_RIGHT) | flag(item.has_key, HAS_KEY));
        for id in [left, right].into_iter().flatten() {
            write_id(to, id);
        }
        if let Place::Within(parent, key) = item.place {
            match parent {
                Parent::Root(name) => {
                    to.push(1);
                    write::var_bytes(to, name.as_bytes());
                }
                Parent::Nested(id) => {
                    to.push(0);
                    write_id(to, id);
                }
            }
            if let Some(key) = key {
                write::var_bytes(to, key.as_bytes());
            }
        }
        match item.content {
            Content::Deleted | Content::Values { .. } => write::var_uint(to, len.into()),
            Content::Text(_) | Content::HalfText(_) => write::var_uint(to, self.content.len() as u64),
            Content::Single { .. } => {}
        }
        to.append(&mut self.content);
    }
}

fn write_id(to: &mut Vec<u8>, id: Id) {
    write::var_uint(to, id.client);
    write::var_uint(to, id.clock.into());
}

/// Whether a block continues another one. If something was inserted between them later, clients split the joined block
/// there, and get the same two blocks again.
fn can_join(open: &Block<'_>, next: &Block<'_>) -> bool {
    let (Body::Item(open_item), Body::Item(item)) = (open.body, next.body) else {
        return open.body == Body::Collected && next.body == Body::Collected;
    };
    let is_same_content = match (open_item.content, item.content) {
        (Content::Deleted, Content::Deleted) => true,
        // The values of a key replace each other, so they stay apart.
        (Content::Text(_) | Content::HalfText(_), Content::Text(_) | Content::HalfText(_)) => !item.has_key,
        (Content::Values { kind: open, .. }, Content::Values { kind, .. }) => !item.has_key && open == kind,
        _ => false,
    };
    let last = Id { clock: open.end() - 1, ..open.id };
    is_same_content
        && item.place.left() == Some(last)
        && item.place.right() == open_item.place.right()
        && item.has_key == open_item.has_key
}
