//! The blocks of an update. Yjs calls them structs.

use crate::{UpdateError, content::Content, ranges::ClockRange, read::Reader, update::clock};

/// An insertion: its client, and how many this client had made before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Id {
    pub(crate) client: u64,
    pub(crate) clock: u32,
}

/// Consecutive insertions of one client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Block<'a> {
    pub(crate) id: Id,
    pub(crate) len: u32,
    pub(crate) body: Body<'a>,
}

/// The kinds of blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Body<'a> {
    /// Insertions that the update does not contain.
    Gap,
    /// Insertions into a type that was deleted. Only their number is left. Yjs calls this GC.
    Collected,
    /// Insertions with their content, or deleted ones of which the place is known.
    Item(Item<'a>),
}

/// Something that was inserted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Item<'a> {
    pub(crate) place: Place<'a>,
    /// Whether it is the value of a key.
    pub(crate) has_key: bool,
    pub(crate) content: Content<'a>,
}

/// Where something was inserted. Neighbours have the same parent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place<'a> {
    After(Id),
    Before(Id),
    Between(Id, Id),
    /// Into an empty type.
    Within(Parent<'a>, Option<&'a str>),
}

/// The type that contains something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Parent<'a> {
    /// It has a name in the document.
    Root(&'a str),
    /// This insertion has created it.
    Nested(Id),
}

pub(crate) const COLLECTED: u8 = 0;
pub(crate) const GAP: u8 = 10;
pub(crate) const HAS_LEFT: u8 = 0x80;
pub(crate) const HAS_RIGHT: u8 = 0x40;
pub(crate) const HAS_KEY: u8 = 0x20;
const KIND: u8 = 0x1f;

/// Reads the blocks of an update, and calls `found` with each.
pub(crate) fn read_blocks<'a>(reader: &mut Reader<'a>, mut found: impl FnMut(Block<'a>)) -> Result<(), UpdateError> {
    // A client has at least the number of its blocks, its id and a clock.
    for _ in 0..reader.count(3)? {
        let count = reader.count(2)?;
        let client = reader.var_uint()?;
        let mut start = clock(reader.var_uint()?)?;
        for _ in 0..count {
            let block = Block::read(Id { client, clock: start }, reader)?;
            start = clock(u64::from(start) + u64::from(block.len))?;
            // Old versions of `yrs` have created empty texts.
            if block.len > 0 {
                found(block);
            }
        }
    }
    Ok(())
}

impl<'a> Block<'a> {
    fn read(id: Id, reader: &mut Reader<'a>) -> Result<Self, UpdateError> {
        let info = reader.u8()?;
        if info == COLLECTED || info == GAP {
            let len = clock(reader.var_uint()?)?;
            let body = if info == GAP { Body::Gap } else { Body::Collected };
            return if len > 0 { Ok(Self { id, len, body }) } else { Err(UpdateError::EmptyBlock) };
        }
        let has_key = info & HAS_KEY != 0;
        let place = match (info & HAS_LEFT != 0, info & HAS_RIGHT != 0) {
            (true, true) => Place::Between(read_earlier(id, reader)?, read_earlier(id, reader)?),
            (true, false) => Place::After(read_earlier(id, reader)?),
            (false, true) => Place::Before(read_earlier(id, reader)?),
            (false, false) => {
                let parent = Parent::read(id, reader)?;
                Place::Within(parent, if has_key { Some(reader.var_str()?) } else { None })
            }
        };
        let (content, len) = Content::read(info & KIND, reader)?;
        Ok(Self { id, len, body: Body::Item(Item { place, has_key, content }) })
    }

    pub(crate) fn range(&self) -> ClockRange {
        ClockRange { client: self.id.client, start: self.id.clock, end: self.end() }
    }

    /// The clock after the last insertion.
    pub(crate) fn end(&self) -> u32 {
        self.id.clock + self.len
    }

    /// Joins two collected blocks that follow each other. Returns whether they do.
    pub(crate) fn extend_collected(&mut self, next: &Self) -> bool {
        let is_joined = self.body == Body::Collected
            && next.body == Body::Collected
            && next.id == Id { clock: self.end(), ..self.id };
        self.len += if is_joined { next.len } else { 0 };
        is_joined
    }

    /// Removes the first insertions and returns them: at least one, and at most `len`.
    pub(crate) fn take(&mut self, len: u32) -> Self {
        if len >= self.len {
            return std::mem::replace(self, Self { id: Id { clock: self.end(), ..self.id }, len: 0, body: Body::Gap });
        }
        let mut taken = *self;
        taken.len = len;
        if let (Body::Item(rest), Body::Item(item)) = (&mut self.body, &mut taken.body) {
            (item.content, taken.len) = rest.content.take(len);
        }
        self.id.clock += taken.len;
        self.len -= taken.len;
        if let Body::Item(rest) = &mut self.body {
            let left = Id { clock: self.id.clock - 1, ..self.id };
            rest.place = rest.place.right().map_or(Place::After(left), |right| Place::Between(left, right));
        }
        taken
    }
}

impl<'a> Place<'a> {
    pub(crate) fn left(&self) -> Option<Id> {
        match self {
            Self::After(left) | Self::Between(left, _) => Some(*left),
            Self::Before(_) | Self::Within(..) => None,
        }
    }

    pub(crate) fn right(&self) -> Option<Id> {
        match self {
            Self::Before(right) | Self::Between(_, right) => Some(*right),
            Self::After(_) | Self::Within(..) => None,
        }
    }
}

impl<'a> Parent<'a> {
    fn read(id: Id, reader: &mut Reader<'a>) -> Result<Self, UpdateError> {
        Ok(if reader.var_uint()? == 1 {
            Self::Root(reader.var_str()?)
        } else {
            Self::Nested(read_earlier(id, reader)?)
        })
    }
}

/// Reads a reference to an insertion. If it refers to a later one of the same client, Yjs fails each time it loads the
/// document, so it is refused.
fn read_earlier(id: Id, reader: &mut Reader<'_>) -> Result<Id, UpdateError> {
    let client = reader.var_uint()?;
    let earlier = Id { client, clock: clock(reader.var_uint()?)? };
    if earlier.client == id.client && earlier.clock >= id.clock {
        return Err(UpdateError::ForwardReference);
    }
    Ok(earlier)
}
