//! Removes insertions that several updates contain.

use std::{cmp::Reverse, collections::BinaryHeap};

use super::Layered;

/// Keeps each insertion once, from the first update that has it. The blocks are sorted by client and clock.
pub(super) fn remove(mut blocks: Vec<Layered<'_>>) -> Vec<Layered<'_>> {
    let overlaps = |pair: &[Layered<'_>]| {
        let (last, next) = (&pair[0].block, &pair[1].block);
        last.id.client == next.id.client && next.id.clock < last.end()
    };
    if !blocks.windows(2).any(overlaps) {
        return blocks;
    }
    let mut kept = Vec::with_capacity(blocks.len());
    for of_client in blocks.chunk_by_mut(|left, right| left.block.id.client == right.block.id.client) {
        remove_of_client(of_client, &mut kept);
    }
    kept
}

/// Goes through the clocks once. `open` has the blocks that contain the current clock or a later one, with the first
/// update on top.
fn remove_of_client<'a>(blocks: &mut [Layered<'a>], kept: &mut Vec<Layered<'a>>) {
    let (mut open, mut next, mut clock) = (BinaryHeap::new(), 0, 0);
    loop {
        while next < blocks.len() && blocks[next].block.id.clock <= clock {
            open.push(Reverse((blocks[next].update, next)));
            next += 1;
        }
        let Some(&Reverse((update, index))) = open.peek() else {
            let Some(after_gap) = blocks.get(next) else { return };
            clock = after_gap.block.id.clock;
            continue;
        };
        let block = &mut blocks[index].block;
        if block.end() <= clock {
            open.pop();
            continue;
        }
        while block.id.clock < clock {
            block.take(clock - block.id.clock);
        }
        let end = block.end();
        // A block of an earlier update that begins inside of this one ends it.
        let earlier = blocks[next..].iter().take_while(|other| other.block.id.clock < end);
        let end = earlier.filter(|other| other.update < update).map(|other| other.block.id.clock).next().unwrap_or(end);
        while clock < end {
            let taken = blocks[index].block.take(end - clock);
            clock = taken.end();
            kept.push(Layered { block: taken, update });
        }
    }
}
