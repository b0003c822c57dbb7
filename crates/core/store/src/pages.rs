//! Reads a range of keys page by page.
//!
//! Each page is a short transaction of its own. So a slow reader keeps no old data alive and blocks no other request on its connection.

use std::borrow::Borrow;

use bytes::Bytes;
use futures_util::{Stream, stream};

use crate::{Entry, StoreError};

/// The maximum number of entries in a page.
pub(crate) const ENTRIES_MAX: usize = 4096;

/// A page ends after the value with which it reaches this size.
pub(crate) const BYTES_MAX: usize = 4 << 20;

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

    fn after(self, key: &[u8]) -> Self {
        // No key lies between a key and the same key with a zero at its end.
        Self { start: [key, &[0]].concat().into(), end: self.end }
    }
}

/// The entries of a range, as `read` returns them page by page.
pub(crate) fn scan<T, F, R>(range: KeyRange, read: F) -> impl Stream<Item = Result<Vec<T>, StoreError>> + use<T, F, R>
where
    T: Borrow<Entry>,
    F: Fn(KeyRange) -> R,
    R: Future<Output = Result<Vec<T>, StoreError>>,
{
    stream::try_unfold((Some(range), read), async |(range, read)| {
        let Some(range) = range else { return Ok(None) };
        let page = read(range.clone()).await?;
        let Some(last) = page.last() else { return Ok(None) };
        let rest = is_full(&page).then(|| range.after(&last.borrow().key));
        Ok(Some((page, (rest, read))))
    })
}

fn is_full(page: &[impl Borrow<Entry>]) -> bool {
    page.len() >= ENTRIES_MAX || page.iter().map(|entry| entry.borrow().value.len()).sum::<usize>() >= BYTES_MAX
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
