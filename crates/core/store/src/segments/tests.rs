//! A log in a real folder: restarts, damage and retention.

use std::{
    fs,
    ops::Range,
    path::Path,
    time::{Duration, SystemTime},
};

use super::{files::segment_path, frame::seal, *};
use crate::SizeLimit;

const DAY: Duration = Duration::from_secs(24 * 3600);
const PLENTY: Retention = Retention { age: DAY, bytes: SizeLimit::Fixed(1 << 30) };

fn open(folder: &Path) -> (SegmentWriter, Repairs) {
    SegmentWriter::open(folder, PLENTY).unwrap()
}

/// Ten records, whose bytes are their position.
fn block_at(first: u64) -> Block {
    Block { records: 10, payload: first.to_le_bytes().repeat(4) }
}

fn append(writer: &mut SegmentWriter, blocks: usize) {
    for _ in 0..blocks {
        writer.append(&[block_at(writer.next_position())], SystemTime::now()).unwrap();
    }
}

/// The ranges from a position to the end, with `None` for intact ones. Checks the bytes of each block.
fn content(folder: &Path, from: u64) -> Vec<(Range<u64>, Option<GapCause>)> {
    let extent = LogExtent::of(folder).unwrap();
    let mut reader = BlockReader::new(folder, extent.id);
    let mut ranges: Vec<(Range<u64>, Option<GapCause>)> = Vec::new();
    let mut position = from;
    while position < extent.end {
        let (end, cause) = match reader.read(position..extent.end).unwrap() {
            BlockRead::Block { first, block } => {
                assert_eq!(block, block_at(first));
                (first + 10, None)
            }
            BlockRead::Gap { end, cause } => (end, Some(cause)),
        };
        assert!(end > position);
        match ranges.last_mut().filter(|(_, last)| *last == cause) {
            Some((range, _)) => range.end = end,
            None => ranges.push((position..end, cause)),
        }
        position = end;
    }
    ranges
}

#[test]
fn restart_continues_the_id_and_the_positions() {
    let folder = tempfile::tempdir().unwrap();
    let (mut writer, _) = open(folder.path());
    let id = writer.id();
    append(&mut writer, 3);
    drop(writer);
    for has_head in [true, false] {
        if !has_head {
            fs::write(folder.path().join("head"), "damaged").unwrap();
        }
        let (mut writer, repairs) = open(folder.path());
        assert_eq!((writer.id(), repairs), (id, Repairs::default()));
        append(&mut writer, 2);
    }
    assert_eq!(content(folder.path(), 0), [(0..70, None)]);
    assert_eq!(content(folder.path(), 45), [(45..70, None)]);
}

#[test]
fn second_writer_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let _first = open(folder.path());
    assert!(matches!(SegmentWriter::open(folder.path(), PLENTY), Err(LogError::InUse(_))));
}

#[test]
fn crash_at_any_byte_of_a_write_keeps_the_whole_blocks() {
    let folder = tempfile::tempdir().unwrap();
    let segment = segment_path(folder.path(), 0);
    let (mut writer, _) = open(folder.path());
    append(&mut writer, 1);
    let head = fs::read(folder.path().join("head")).unwrap();
    let synced = fs::read(&segment).unwrap().len();
    append(&mut writer, 2);
    drop(writer);
    let whole = fs::read(&segment).unwrap();
    let block_bytes = (whole.len() - synced) / 2;
    for length in synced..=whole.len() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("head"), &head).unwrap();
        fs::write(segment_path(folder.path(), 0), &whole[..length]).unwrap();
        let (mut writer, repairs) = open(folder.path());
        assert_eq!(repairs, Repairs { cut_bytes: ((length - synced) % block_bytes) as u64, lost_records: 0 });
        append(&mut writer, 1);
        assert_eq!(content(folder.path(), 0), [(0..20 + 10 * ((length - synced) / block_bytes) as u64, None)]);
    }
}

#[test]
fn positions_of_lost_synced_records_are_not_used_again() {
    let folder = tempfile::tempdir().unwrap();
    append(&mut open(folder.path()).0, 3);
    let segment = segment_path(folder.path(), 0);
    let whole = fs::read(&segment).unwrap();
    fs::write(&segment, &whole[..whole.len() - 1]).unwrap();
    let (mut writer, repairs) = open(folder.path());
    assert_eq!(repairs.lost_records, 10);
    assert_eq!(content(folder.path(), 0), [(0..20, None), (20..30, Some(GapCause::Damaged))]);
    append(&mut writer, 1);
    assert_eq!(content(folder.path(), 0), [(0..20, None), (20..30, Some(GapCause::Damaged)), (30..40, None)]);
}

#[test]
fn any_changed_byte_costs_at_most_its_block() {
    let folder = tempfile::tempdir().unwrap();
    append(&mut open(folder.path()).0, 3);
    let segment = segment_path(folder.path(), 0);
    let whole = fs::read(&segment).unwrap();
    let header_bytes = usize::try_from(frame::FIRST_OFFSET).unwrap();
    for place in 0..whole.len() {
        let mut damaged = whole.clone();
        damaged[place] ^= 0x10;
        fs::write(&segment, damaged).unwrap();
        let block = place.checked_sub(header_bytes).map(|place| (3 * place / (whole.len() - header_bytes)) as u64);
        let expected = block.map(|block| (10 * block..10 * block + 10, Some(GapCause::Damaged)));
        let gaps: Vec<_> = content(folder.path(), 0).into_iter().filter(|(_, cause)| cause.is_some()).collect();
        assert_eq!(gaps, Vec::from_iter(expected), "byte {place}");
    }
}

#[test]
fn dropped_records_are_a_gap_also_across_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let (mut writer, _) = open(folder.path());
    writer.skip(3);
    append(&mut writer, 1);
    writer.skip(7);
    drop(writer);
    append(&mut open(folder.path()).0, 1);
    let dropped = Some(GapCause::Dropped);
    assert_eq!(content(folder.path(), 0), [(0..3, dropped), (3..13, None), (13..20, dropped), (20..30, None)]);
}

#[test]
fn size_limit_removes_the_oldest_segments() {
    let folder = tempfile::tempdir().unwrap();
    let retention = Retention { age: DAY, bytes: SizeLimit::Fixed(1_600) };
    let (mut writer, _) = SegmentWriter::open(folder.path(), retention).unwrap();
    append(&mut writer, 60);
    let retained = writer.remove_old(Removal::default(), SystemTime::now()).unwrap();
    assert!((1_300..=1_600).contains(&retained.bytes) && retained.removed_by_size > 0, "{retained:?}");
    let expected = [(0..retained.first, Some(GapCause::Expired)), (retained.first..600, None)];
    assert_eq!(content(folder.path(), 0), expected);
}

#[test]
fn needed_records_exceed_only_a_default_limit() {
    for (bytes, are_kept) in [(SizeLimit::WhileRoom(1_600), true), (SizeLimit::Fixed(1_600), false)] {
        let folder = tempfile::tempdir().unwrap();
        let (mut writer, _) = SegmentWriter::open(folder.path(), Retention { age: DAY, bytes }).unwrap();
        append(&mut writer, 60);
        let mut remove =
            |needed| writer.remove_old(Removal { needed, ..Removal::default() }, SystemTime::now()).unwrap();

        let retained = remove(Some(100));
        assert!(retained.first > 0, "delivered records make room first");
        assert_eq!(retained.first <= 100, are_kept, "{retained:?}");
        assert!(remove(None).bytes <= 1_600);
    }
}

#[test]
fn log_continues_after_all_segments_have_expired() {
    let folder = tempfile::tempdir().unwrap();
    let (mut writer, _) = open(folder.path());
    append(&mut writer, 2);
    assert_eq!(writer.remove_old(Removal::default(), SystemTime::now() + DAY / 2).unwrap().first, 0);
    let retained = writer.remove_old(Removal::default(), SystemTime::now() + 2 * DAY).unwrap();
    assert_eq!(retained, Retained { first: 20, bytes: 0, bytes_max: 1 << 30, removed_by_age: 1, removed_by_size: 0 });
    drop(writer);
    append(&mut open(folder.path()).0, 1);
    assert_eq!(content(folder.path(), 0), [(0..20, Some(GapCause::Expired)), (20..30, None)]);
}

#[test]
fn writer_replaces_a_segment_that_an_operator_has_removed() {
    let folder = tempfile::tempdir().unwrap();
    let (mut writer, _) = open(folder.path());
    append(&mut writer, 1);
    fs::remove_file(segment_path(folder.path(), 0)).unwrap();
    append(&mut writer, 1);
    assert_eq!(content(folder.path(), 0), [(0..10, Some(GapCause::Expired)), (10..20, None)]);
}

#[test]
fn later_format_is_read_only_if_it_allows_this_reader() {
    let folder = tempfile::tempdir().unwrap();
    append(&mut open(folder.path()).0, 1);
    let segment = segment_path(folder.path(), 0);
    let whole = fs::read(&segment).unwrap();
    let rewrite = |oldest_reader: u8| {
        let mut bytes = [&whole[..8], &[3, 0, oldest_reader, 0], &whole[12..20]].concat();
        seal(&mut bytes, 0, 0);
        fs::write(&segment, [&bytes, &whole[24..]].concat()).unwrap();
    };
    rewrite(1);
    assert_eq!(content(folder.path(), 0), [(0..10, None)]);
    rewrite(3);
    assert!(matches!(SegmentWriter::open(folder.path(), PLENTY), Err(LogError::NewerFormat { needed: 3, .. })));
}
