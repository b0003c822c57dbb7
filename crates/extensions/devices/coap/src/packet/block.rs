//! The value of the options Block1 and Block2 (RFC 7959, section 2.2).

/// One part of a large payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Block {
    /// The position of the block, in blocks. It has 20 bits.
    pub number: u32,
    /// Whether more blocks follow.
    pub has_more: bool,
    /// A block has `16 << exponent` bytes. 7 stands for any multiple of 1,024 bytes, on connections only (RFC 8323,
    /// section 6).
    pub exponent: u8,
}

impl Block {
    /// The exponent of the largest block, which has 1,024 bytes.
    pub const EXPONENT_MAX: u8 = 6;

    /// Reads the value of an option. `None` if it is too long.
    #[must_use]
    pub fn read(value: &[u8]) -> Option<Self> {
        let bits = super::option::number(value).filter(|_| value.len() <= 3)?;
        Some(Self { number: bits >> 4, has_more: bits & 8 != 0, exponent: bits.to_le_bytes()[0] & 7 })
    }

    /// The value of the option.
    #[must_use]
    pub fn bits(self) -> u32 {
        self.number << 4 | u32::from(self.has_more) << 3 | u32::from(self.exponent)
    }

    /// The bytes of a full block.
    #[must_use]
    pub fn size(self) -> usize {
        16 << self.exponent.min(Self::EXPONENT_MAX)
    }

    /// The bytes in front of this block.
    #[must_use]
    pub fn offset(self) -> usize {
        self.number as usize * self.size()
    }
}
