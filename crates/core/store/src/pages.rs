//! Reads a range of keys page by page.
//!
//! Each page is a short transaction of its own. So a slow reader keeps no old data alive and blocks no other request on its connection.

use std::{borrow::Borrow, cmp::Ordering, ops::Bound};

use bytes::Bytes;
use futures_util::{Stream, stream};

use crate::{Entry, StoreError};

/// The maximum number of entries in a page.
pub(crate) const ENTRIES_MAX: usize = 4096;

/// A page ends after the value with which it reaches this size.
pub(crate) const BYTES_MAX: usize = 4 << 20;

/// Each further page of a scan has up to this many times the entries of the one before.
const GROWTH: usize = 4;

/// A range of keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRange {
    /// The smallest key.
    pub start: Bytes,
    /// The first key behind the range. `None` if the range reaches to the greatest possible key.
    pub end: Option<Bytes>,
}

impl KeyRange {
    /// All keys that begin with `prefix`.
    #[must_use]
    pub fn with_prefix(prefix: &[u8]) -> Self {
        // The last byte that can be raised ends the range: the keys with the prefix "a\xff" end before "b".
        let end = prefix.iter().rposition(|byte| *byte < u8::MAX).map(|last| {
            let mut end = prefix[..=last].to_vec();
            end[last] += 1;
            end.into()
        });
        Self { start: Bytes::copy_from_slice(prefix), end }
    }

    pub(crate) fn only(key: &Bytes) -> Self {
        Self { start: key.clone(), end: Some([key, &[0][..]].concat().into()) }
    }

    pub(crate) fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        // An end before the start would make a map panic.
        let end = self.end.as_ref().map_or(Bound::Unbounded, |end| Bound::Excluded(&**end.max(&self.start)));
        (Bound::Included(&self.start), end)
    }
}

/// The order in which a scan returns its keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Ascending,
    Descending,
}

impl Order {
    /// `Less` if the first key comes first.
    pub(crate) fn compare(self, one: &[u8], other: &[u8]) -> Ordering {
        match self {
            Self::Ascending => one.cmp(other),
            Self::Descending => other.cmp(one),
        }
    }

    /// Takes the next item of a list that is in the order of its keys.
    pub(crate) fn next<T>(self, items: &mut impl DoubleEndedIterator<Item = T>) -> Option<T> {
        match self {
            Self::Ascending => items.next(),
            Self::Descending => items.next_back(),
        }
    }
}

/// Asks for the first entries of a range.
#[derive(Debug, Clone)]
pub(crate) struct PageRequest {
    pub(crate) range: KeyRange,
    pub(crate) order: Order,
    pub(crate) entries_max: usize,
}

impl PageRequest {
    pub(crate) fn ascending(range: KeyRange) -> Self {
        Self { range, order: Order::Ascending, entries_max: ENTRIES_MAX }
    }

    pub(crate) fn descending(range: KeyRange, entries: usize) -> Self {
        Self { range, order: Order::Descending, entries_max: entries.clamp(1, ENTRIES_MAX) }
    }

    /// The request for the entries behind a page. `None` if that was the last one.
    pub(crate) fn after(self, page: &[impl Borrow<Entry>]) -> Option<Self> {
        let bytes: usize = page.iter().map(|entry| entry.borrow().value.len()).sum();
        if page.len() < self.entries_max && bytes < BYTES_MAX {
            return None;
        }

        let last = &page.last()?.borrow().key;
        let range = match self.order {
            // No key lies between a key and the same key with a zero at its end.
            Order::Ascending => KeyRange { start: [last, &[0][..]].concat().into(), ..self.range },
            Order::Descending => KeyRange { end: Some(last.clone()), ..self.range },
        };
        Some(Self { range, order: self.order, entries_max: ENTRIES_MAX.min(GROWTH * self.entries_max) })
    }
}

/// The entries of a range, as `read` returns them page by page.
pub(crate) fn scan<T, F, R>(
    first: PageRequest,
    read: F,
) -> impl Stream<Item = Result<Vec<T>, StoreError>> + use<T, F, R>
where
    T: Borrow<Entry>,
    F: Fn(PageRequest) -> R,
    R: Future<Output = Result<Vec<T>, StoreError>>,
{
    stream::try_unfold((Some(first), read), async |(request, read)| {
        let Some(request) = request else { return Ok(None) };
        let page = read(request.clone()).await?;
        let rest = request.after(&page);
        Ok((!page.is_empty()).then_some((page, (rest, read))))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_ends_before_the_next_greater_key() {
        let end = |prefix: &[u8]| KeyRange::with_prefix(prefix).end.map(|end| end.to_vec());
        assert_eq!(end(b"last/"), Some(b"last0".to_vec()));
        assert_eq!(end(b"a\xff\xff"), Some(b"b".to_vec()));
        assert_eq!(end(b"\xff"), None);
        assert_eq!(end(b""), None);
    }
}
