//! The rules by which the packets of a client are read.

use crate::{ConnectStart, Version};

/// MQTT servers add this bit to the protocol level when they connect as a bridge. It is a convention of Mosquitto, not
/// part of a specification.
const BRIDGE_BIT: u8 = 0x80;

/// The protocol level that a client has named in its CONNECT.
///
/// Versions 3.1 and 3.1.1 have the same packets, so both are [`Version::V3`]. But 3.1 leaves bits unused that later
/// versions prescribe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dialect(u8);

impl Dialect {
    pub(crate) const fn of_level(level: u8) -> Self {
        Self(level)
    }

    /// The dialect of the client that sends this first packet. It is 3.1.1 if the packet is not a CONNECT.
    #[must_use]
    pub fn of_connect(packet: &[u8]) -> Self {
        ConnectStart::read(packet).map_or(Version::V3.into(), |start| Self(start.level))
    }

    /// The level without the bit of bridges.
    pub(crate) const fn level(self) -> u8 {
        self.0 & !BRIDGE_BIT
    }

    /// The form of the packets. Versions after 5 would understand a refusal of version 5.
    #[must_use]
    pub const fn version(self) -> Version {
        if self.level() >= 5 { Version::V5 } else { Version::V3 }
    }

    /// Whether the client speaks version 3.1.
    #[must_use]
    pub const fn is_3_1(self) -> bool {
        self.level() == 3
    }

    /// Whether the client is another broker that passes messages on in both directions.
    #[must_use]
    pub const fn is_bridge(self) -> bool {
        self.0 & BRIDGE_BIT != 0
    }
}

impl From<Version> for Dialect {
    fn from(version: Version) -> Self {
        match version {
            Version::V3 => Self(4),
            Version::V5 => Self(5),
        }
    }
}
