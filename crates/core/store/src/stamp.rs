//! The position of a value.

/// Ordered position of a value: the epoch (`clock`, `incarnation`, `node`), then the sequence number in it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoreStamp {
    /// The logical clock of the epoch.
    pub clock: u64,
    /// The run of the node that opened the epoch.
    pub incarnation: u64,
    /// The node that opened the epoch.
    pub node: u64,
    /// The number of the value within its epoch.
    pub seq: u64,
}

impl StoreStamp {
    /// No stamp is newer. A delete with it removes the key whatever is stored.
    pub const MAX: Self = Self { clock: u64::MAX, incarnation: u64::MAX, node: u64::MAX, seq: u64::MAX };

    /// The length of an encoded stamp.
    pub const LEN: usize = 32;

    /// Encodes the stamp. The bytes have the order of the stamps, so that databases can compare them.
    #[must_use]
    #[inline]
    pub fn to_bytes(self) -> [u8; Self::LEN] {
        let mut bytes = [0; Self::LEN];
        let parts = [self.clock, self.incarnation, self.node, self.seq];
        for (place, part) in bytes.as_chunks_mut().0.iter_mut().zip(parts) {
            *place = part.to_be_bytes();
        }
        bytes
    }

    /// Decodes a stamp. `None` if `bytes` has another length than [`Self::LEN`].
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; Self::LEN] = bytes.try_into().ok()?;
        let mut parts = bytes.as_chunks::<8>().0.iter().map(|part| u64::from_be_bytes(*part));
        Some(Self { clock: parts.next()?, incarnation: parts.next()?, node: parts.next()?, seq: parts.next()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_stamps_keep_their_order() {
        let numbers = [0, 1, 255, 256, u64::MAX];
        let mut stamps = Vec::new();
        for clock in numbers {
            for incarnation in numbers {
                for node in numbers {
                    stamps.extend(numbers.map(|seq| StoreStamp { clock, incarnation, node, seq }));
                }
            }
        }
        assert!(stamps.is_sorted());
        assert!(stamps.is_sorted_by_key(|stamp| stamp.to_bytes()));
        assert!(stamps.iter().all(|stamp| StoreStamp::from_bytes(&stamp.to_bytes()) == Some(*stamp)));
    }

    #[test]
    fn other_lengths_are_not_stamps() {
        assert_eq!(StoreStamp::from_bytes(&[0; 31]), None);
        assert_eq!(StoreStamp::from_bytes(&[0; 33]), None);
    }
}
