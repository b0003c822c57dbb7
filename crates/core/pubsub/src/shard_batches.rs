//! The division of a batch among shards.

use smallvec::SmallVec;

/// The items of a batch, grouped by shard with a counting sort that keeps their order.
#[derive(Debug)]
pub struct ShardBatches {
    /// The positions of the items, shard by shard.
    positions: SmallVec<u32, 8>,
    /// The end of each shard's part.
    ends: SmallVec<usize, 8>,
}

impl ShardBatches {
    /// `shards` has the shard of each item, which is below `count`. With one shard, only its length is used.
    pub fn new(count: usize, shards: impl ExactSizeIterator<Item = usize>) -> Self {
        if count == 1 {
            return Self { positions: (0..).take(shards.len()).collect(), ends: SmallVec::from([shards.len()]) };
        }
        let shards: SmallVec<usize, 8> = shards.collect();
        let mut ends: SmallVec<usize, 8> = std::iter::repeat_n(0, count).collect();
        shards.iter().for_each(|&shard| ends[shard] += 1);
        // Each end begins as the start of its part, and moves on with every item.
        ends.iter_mut().fold(0, |start, count| start + std::mem::replace(count, start));
        let mut positions: SmallVec<u32, 8> = std::iter::repeat_n(0, shards.len()).collect();
        for (&shard, position) in shards.iter().zip(0..) {
            positions[ends[shard]] = position;
            ends[shard] += 1;
        }
        Self { positions, ends }
    }

    /// The positions of the items for each shard that gets any.
    pub fn by_shard(&self) -> impl Iterator<Item = (usize, &[u32])> {
        let starts = std::iter::once(&0).chain(&self.ends);
        let parts = starts.zip(&self.ends).map(|(&start, &end)| &self.positions[start..end]);
        parts.enumerate().filter(|(_, positions)| !positions.is_empty())
    }
}
