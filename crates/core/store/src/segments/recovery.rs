//! Finds the end of a log after a crash.

use std::path::Path;

use super::{
    LogError,
    files::segment_path,
    frame::{FIRST_OFFSET, SegmentFile, Unreadable},
    head::Head,
};

/// The damage that a writer has found at the end of its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Repairs {
    /// The size of an incomplete block, which was cut off.
    pub cut_bytes: u64,
    /// Records that were synced and are gone. Their positions are not used again.
    pub lost_records: u64,
}

/// The true head of a log, from its saved head and its segments. `None` if neither has an id.
///
/// It reads only the blocks after the saved head, so the time does not depend on the size of the log.
pub(super) fn recover(folder: &Path, saved: Option<Head>, starts: &[u64]) -> Result<Option<(Head, Repairs)>, LogError> {
    let saved = match saved {
        Some(saved) => saved,
        None => match id_in_segments(folder, starts)? {
            Some(id) => Head { id, ..Head::default() },
            None => return Ok(None),
        },
    };
    let Some(&segment) = starts.last() else { return Ok(Some((saved, Repairs::default()))) };
    let Some(file) = SegmentFile::open(&segment_path(folder, segment), Unreadable::Fail)? else {
        return Ok(Some((saved, Repairs::default())));
    };
    let is_known = saved.segment == segment && (FIRST_OFFSET..=file.bytes).contains(&saved.offset);
    let mut head = if is_known { saved } else { Head { end: segment, segment, offset: FIRST_OFFSET, ..saved } };
    let mut offset = head.offset;
    while let Some(frame) = file.frame_from(head.id, offset)? {
        offset = frame.next_offset();
        if file.block(head.id, &frame)?.is_some() {
            head.end = frame.end();
            head.offset = offset;
        }
    }
    let repairs =
        Repairs { cut_bytes: file.bytes.saturating_sub(head.offset), lost_records: saved.end.saturating_sub(head.end) };
    head.end = head.end.max(saved.end);
    head.next = head.end.max(saved.next);
    Ok(Some((head, repairs)))
}

fn id_in_segments(folder: &Path, starts: &[u64]) -> Result<Option<u64>, LogError> {
    for &start in starts.iter().rev() {
        if let Some(id) = SegmentFile::open(&segment_path(folder, start), Unreadable::Fail)?.and_then(|file| file.id) {
            return Ok(Some(id));
        }
    }
    Ok(None)
}
