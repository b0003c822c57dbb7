//! Merges all tracks into one time line.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use crate::Tick;

use super::TickSource;
use super::track::{Problems, Track};

/// Merges tracks by the times of their ticks. For equal times the earlier track comes first, so every playback has the same order.
pub(super) struct Timeline {
    tracks: Vec<Track>,
    /// The next tick of each track, if it has one.
    pending: Vec<Option<Tick>>,
    order: BinaryHeap<Reverse<(Duration, usize)>>,
    problems: Problems,
}

impl Timeline {
    pub(super) fn new(tracks: Vec<Track>) -> Self {
        let mut timeline = Self {
            pending: tracks.iter().map(|_| None).collect(),
            order: BinaryHeap::with_capacity(tracks.len()),
            tracks,
            problems: Problems::default(),
        };
        for track in 0..timeline.tracks.len() {
            timeline.refill(track);
        }
        timeline
    }

    fn refill(&mut self, track: usize) {
        if let Some(tick) = self.tracks[track].next_tick(&mut self.problems) {
            self.order.push(Reverse((tick.at, track)));
            self.pending[track] = Some(tick);
        }
    }
}

impl TickSource for Timeline {
    fn next_tick(&mut self) -> Option<Tick> {
        let Reverse((_, track)) = self.order.pop()?;
        let tick = self.pending[track].take();
        self.refill(track);
        tick
    }

    fn take_problems(&mut self) -> Problems {
        std::mem::take(&mut self.problems)
    }

    /// The number of finished passes of the slowest track.
    fn passes(&self) -> u64 {
        self.tracks.iter().map(Track::passes).min().unwrap_or(0)
    }
}
