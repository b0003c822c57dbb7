//! Returns the memory of a burst to the system.
//!
//! mimalloc looks for the unused pages of a thread only while that thread allocates. So a quiet node would keep tens of
//! megabytes for each thread, and count them against its budget. The library cannot call the allocator's own
//! function for this, because a user's program may link another one. Ordinary allocations have the same effect.

use std::hint::black_box;

use tokio::{runtime::Handle, task::JoinSet};

/// mimalloc collects the unused pages of a thread after this many allocations above 1 KiB (its option
/// `generic_collect`). Making them takes half a millisecond.
const ALLOCATIONS: usize = 10_000;
const ALLOCATION_BYTES: usize = 2 << 10;

/// A larger change of the memory counts as a burst.
const BURST_BYTES: u64 = 4 << 20;

/// The buffers of a burst are freed within two rounds, and their pages leave the process four seconds after they are
/// found.
const ROUNDS_AFTER_BURST: u32 = 8;

#[derive(Debug, Default)]
pub(crate) struct FreedMemory {
    /// The allocated memory at the last burst.
    bytes: u64,
    rounds_left: u32,
}

impl FreedMemory {
    /// After a burst, tidies the heaps of all threads of this runtime. Call it once a second.
    pub(crate) async fn release(&mut self, allocated: u64) {
        if !self.follows_burst(allocated) {
            return;
        }

        // Idle threads steal these tasks. One that is missed has its chance in the next round.
        let mut others = JoinSet::new();
        for _ in 0..Handle::current().metrics().num_workers() {
            others.spawn(async { tidy_heap() });
        }

        tidy_heap();
        while others.join_next().await.is_some() {}
    }

    fn follows_burst(&mut self, allocated: u64) -> bool {
        if allocated.abs_diff(self.bytes) >= BURST_BYTES {
            *self = Self { bytes: allocated, rounds_left: ROUNDS_AFTER_BURST };
        }

        let is_due = self.rounds_left > 0;
        self.rounds_left = self.rounds_left.saturating_sub(1);
        is_due
    }
}

#[inline(never)] // `make guard` finds it by its name.
fn tidy_heap() {
    // Its allocator would record each of these.
    if cfg!(heap_profile) {
        return;
    }

    for _ in 0..ALLOCATIONS {
        drop(black_box(Vec::<u8>::with_capacity(ALLOCATION_BYTES)));
    }
}

#[test]
fn threads_are_woken_only_for_a_while_after_a_burst() {
    let mut freed = FreedMemory::default();
    let mut rounds = |mebibytes: u64| (0..20).filter(|_| freed.follows_burst(mebibytes << 20)).count();

    assert_eq!([100, 102, 104, 101, 60].map(&mut rounds), [8, 0, 8, 0, 8]);
}
