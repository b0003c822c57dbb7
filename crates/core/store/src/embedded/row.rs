//! A row of the journal: the effects of one commit. Pure.
//!
//! A row is a zstd frame with a checksum. It contains the [`Size`] of the store after the commit, and then a tag and a key for each effect. The value
//! follows if there is one. Keys and values begin with their lengths, and all numbers are little-endian.

use std::io;

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::StoreStamp;

const PUT: u8 = 1;
const DELETED: u8 = 2;
const IN_TREE: u8 = 3;

/// A tag and two lengths.
const EFFECT_OVERHEAD: usize = 9;

/// The values of a commit resemble each other, so a fast level suffices.
const COMPRESSION_LEVEL: i32 = 1;

/// The number of entries in a store, and of the bytes in their keys, stamps and values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Size {
    pub(super) entries: u64,
    pub(super) bytes: u64,
}

/// What a commit did to a key. Stamps are already compared, so an effect can be replayed whatever the tree contains.
#[derive(Debug)]
pub(super) enum Effect {
    /// The encoded stamp, followed by the value.
    Put(Bytes),
    Deleted,
    /// The change went straight into the tree, so earlier rows no longer count for this key.
    InTree,
}

#[derive(Debug)]
pub(super) struct Row<'a> {
    pub(super) size: Size,
    pub(super) effects: Vec<(&'a [u8], Effect)>,
}

impl<'a> Row<'a> {
    pub(super) fn compress(&self) -> io::Result<Vec<u8>> {
        let length = |(key, effect): &(&[u8], Effect)| match effect {
            Effect::Put(stored) => EFFECT_OVERHEAD + key.len() + stored.len(),
            Effect::Deleted | Effect::InTree => EFFECT_OVERHEAD + key.len(),
        };
        let mut plain = Vec::with_capacity(size_of::<Size>() + self.effects.iter().map(length).sum::<usize>());
        plain.put_u64_le(self.size.entries);
        plain.put_u64_le(self.size.bytes);
        for (key, effect) in &self.effects {
            plain.push(match effect {
                Effect::Put(_) => PUT,
                Effect::Deleted => DELETED,
                Effect::InTree => IN_TREE,
            });
            put_field(&mut plain, key)?;
            if let Effect::Put(stored) = effect {
                put_field(&mut plain, stored)?;
            }
        }
        let mut compressor = zstd::bulk::Compressor::new(COMPRESSION_LEVEL)?;
        compressor.include_checksum(true)?;
        compressor.compress(&plain)
    }

    /// Decompresses a row into `buffer`. `None` if it is damaged.
    pub(super) fn decompress(compressed: &[u8], buffer: &'a mut Vec<u8>) -> Option<Self> {
        buffer.clear();
        zstd::stream::copy_decode(compressed, &mut *buffer).ok()?;
        let mut rest = &buffer[..];
        let size = Size { entries: rest.try_get_u64_le().ok()?, bytes: rest.try_get_u64_le().ok()? };
        let mut effects = Vec::new();
        while let Ok(tag) = rest.try_get_u8() {
            let key = take_field(&mut rest)?;
            let effect = match tag {
                PUT => {
                    let stored = take_field(&mut rest).filter(|stored| stored.len() >= StoreStamp::LEN)?;
                    Effect::Put(Bytes::copy_from_slice(stored))
                }
                DELETED => Effect::Deleted,
                IN_TREE => Effect::InTree,
                _ => return None,
            };
            effects.push((key, effect));
        }
        Some(Self { size, effects })
    }
}

fn put_field(out: &mut Vec<u8>, field: &[u8]) -> io::Result<()> {
    out.put_u32_le(field.len().try_into().map_err(io::Error::other)?);
    out.extend_from_slice(field);
    Ok(())
}

fn take_field<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = rest.try_get_u32_le().ok()?;
    rest.split_off(..length as usize)
}
