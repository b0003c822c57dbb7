//! Methods, statuses and signals.

use std::fmt;

/// The code of a message: three bits for its class, and five for its detail.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Code(pub u8);

impl Code {
    /// An acknowledgement, a reset or a ping without content.
    pub const EMPTY: Self = Self(0);
    /// The method GET.
    pub const GET: Self = Self(1);
    /// The method POST.
    pub const POST: Self = Self(2);
    /// The method PUT.
    pub const PUT: Self = Self(3);
    /// The method DELETE.
    pub const DELETE: Self = Self(4);
    /// 2.01
    pub const CREATED: Self = Self::new(2, 1);
    /// 2.02
    pub const DELETED: Self = Self::new(2, 2);
    /// 2.03: the client has the content already.
    pub(crate) const VALID: Self = Self::new(2, 3);
    /// 2.04
    pub const CHANGED: Self = Self::new(2, 4);
    /// 2.05
    pub const CONTENT: Self = Self::new(2, 5);
    /// 2.31: the server waits for the next block.
    pub const CONTINUE: Self = Self::new(2, 31);
    /// 4.13
    pub const TOO_LARGE: Self = Self::new(4, 13);
    /// 4.29
    pub const TOO_MANY_REQUESTS: Self = Self::new(4, 29);
    /// 5.03
    pub const UNAVAILABLE: Self = Self::new(5, 3);
    /// 5.05
    pub(crate) const PROXYING_NOT_SUPPORTED: Self = Self::new(5, 5);
    /// 7.01: the capabilities and settings of a connection.
    pub const SETTINGS: Self = Self::new(7, 1);
    /// 7.02
    pub const PING: Self = Self::new(7, 2);
    /// 7.03
    pub const PONG: Self = Self::new(7, 3);
    /// 7.04: the sender ends the connection in order.
    pub const RELEASE: Self = Self::new(7, 4);
    /// 7.05: the sender ends the connection because of an error.
    pub const ABORT: Self = Self::new(7, 5);

    /// The code that is written as `class.detail`.
    #[must_use]
    pub const fn new(class: u8, detail: u8) -> Self {
        Self(class << 5 | detail)
    }

    /// 0 for requests, 2 to 5 for responses, 7 for signals.
    #[must_use]
    pub const fn class(self) -> u8 {
        self.0 >> 5
    }

    /// Whether it is a method.
    #[must_use]
    pub fn is_request(self) -> bool {
        self.class() == 0 && self != Self::EMPTY
    }
}

impl fmt::Debug for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:02}", self.class(), self.0 & 31)
    }
}
