//! State vectors: how many insertions of each client a document contains.

use crate::{UpdateError, ranges::ClockRange, read::Reader, write};

/// For each client, how many of its insertions are known without a gap.
///
/// Deletions are not counted. Two documents with the same state vector may still differ in them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StateVector {
    /// Sorted by client, without clocks of 0. A list takes 16 bytes for a client, and a map two to three times as much.
    clocks: Vec<(u64, u32)>,
}

impl StateVector {
    /// Reads the encoding of Yjs.
    pub fn decode(bytes: &[u8]) -> Result<Self, UpdateError> {
        let mut reader = Reader(bytes);
        let count = reader.count(2)?;
        let mut clocks = Vec::with_capacity(count);
        for _ in 0..count {
            let client = reader.var_uint()?;
            clocks.push((client, crate::update::clock(reader.var_uint()?)?));
        }
        if !reader.is_empty() {
            return Err(UpdateError::TrailingBytes(reader.0.len()));
        }
        Ok(clocks.into_iter().collect())
    }

    /// The encoding of Yjs.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut to = Vec::with_capacity(1 + 8 * self.clocks.len());
        write::var_uint(&mut to, self.clocks.len() as u64);
        for (client, clock) in &self.clocks {
            write::var_uint(&mut to, *client);
            write::var_uint(&mut to, u64::from(*clock));
        }
        to
    }

    /// The number of known insertions of a client.
    #[must_use]
    pub fn get(&self, client: u64) -> u32 {
        let position = self.clocks.binary_search_by_key(&client, |(client, _)| *client);
        position.map_or(0, |index| self.clocks[index].1)
    }

    /// Whether no insertion is known.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.clocks.is_empty()
    }

    /// The number of clients.
    #[must_use]
    pub fn len(&self) -> usize {
        self.clocks.len()
    }

    /// The clients and their clocks, sorted by client.
    pub fn iter(&self) -> impl Iterator<Item = (u64, u32)> {
        self.clocks.iter().copied()
    }

    /// Whether this one has every insertion of the other one.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        other.iter().all(|(client, clock)| clock <= self.get(client))
    }

    /// Adds insertions. Ranges after a gap stay in `ranges`.
    pub(crate) fn extend(&mut self, ranges: &mut Vec<ClockRange>) {
        ranges.sort_unstable_by_key(|range| (range.client, range.start));
        let mut added: Vec<(u64, u32)> = Vec::new();
        ranges.retain(|range| {
            let known = match added.last() {
                Some((client, clock)) if *client == range.client => *clock,
                _ => self.get(range.client),
            };
            if range.start <= known && range.end > known {
                match added.last_mut() {
                    Some((client, clock)) if *client == range.client => *clock = range.end,
                    _ => added.push((range.client, range.end)),
                }
            }
            range.start > known
        });
        if !added.is_empty() {
            *self = self.iter().chain(added).collect();
        }
    }
}

impl FromIterator<(u64, u32)> for StateVector {
    /// The highest clock of each client counts.
    fn from_iter<I: IntoIterator<Item = (u64, u32)>>(clocks: I) -> Self {
        let mut clocks: Vec<_> = clocks.into_iter().filter(|(_, clock)| *clock > 0).collect();
        clocks.sort_unstable_by_key(|(client, clock)| (*client, std::cmp::Reverse(*clock)));
        clocks.dedup_by_key(|(client, _)| *client);
        clocks.shrink_to_fit();
        Self { clocks }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(client: u64, start: u32, end: u32) -> ClockRange {
        ClockRange { client, start, end }
    }

    #[test]
    fn state_vectors_are_read_and_written() {
        let state = StateVector::decode(&[2, 9, 3, 0x80, 1, 5]).unwrap();
        assert_eq!((state.get(9), state.get(128), state.get(1), state.len()), (3, 5, 0, 2));
        assert_eq!(state.encode(), [2, 9, 3, 0x80, 1, 5]);
        assert!(StateVector::decode(&[0]).unwrap().is_empty());
        assert_eq!(StateVector::decode(&[2, 9, 3]).unwrap_err().code(), "invalid_update");
        assert_eq!(StateVector::decode(&[0, 0]), Err(UpdateError::TrailingBytes(1)));
    }

    #[test]
    fn changes_after_a_gap_wait() {
        let mut state: StateVector = [(1, 5), (2, 1)].into_iter().collect();
        let mut ranges =
            vec![range(1, 9, 12), range(3, 0, 2), range(1, 3, 7), range(2, 0, 1), range(4, 1, 2), range(1, 7, 8)];
        state.extend(&mut ranges);
        assert_eq!(state.iter().collect::<Vec<_>>(), [(1, 8), (2, 1), (3, 2)]);
        assert_eq!(ranges, [range(1, 9, 12), range(4, 1, 2)]);
        let other: StateVector = [(1, 7), (3, 2)].into_iter().collect();
        assert!(state.covers(&other) && !other.covers(&state));
    }
}
