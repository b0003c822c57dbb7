//! The metrics of the tick log.

use metrics::{counter, describe_counter, describe_gauge, gauge};
use tickwire_bars::metrics::{QUEUE_CAPACITY, QUEUE_DEPTH};
use tickwire_store::segments::Retained;

const TICKS: &str = "tickwire_tick_log_ticks_total";
const WRITTEN_BYTES: &str = "tickwire_tick_log_written_bytes_total";
const BYTES: &str = "tickwire_tick_log_bytes";
const LOST: &str = "tickwire_tick_log_lost_total";
const FAILING: &str = "tickwire_tick_log_failing";
const CUT_BYTES: &str = "tickwire_tick_log_cut_bytes_total";
const REMOVED: &str = "tickwire_tick_log_segments_removed_total";

/// The reason why the log lacks accepted ticks.
#[derive(Debug, Clone, Copy)]
pub(super) enum Loss {
    Disk,
    Queue,
    Damaged,
}

pub(super) fn describe() {
    describe_counter!(TICKS, "Ticks written to the tick log and synced");
    describe_counter!(WRITTEN_BYTES, "Bytes written to the tick log");
    describe_gauge!(BYTES, "Size of the segments of the tick log");
    describe_counter!(LOST, "Accepted ticks that the tick log lacks, by reason");
    describe_gauge!(FAILING, "1 if the last write to the tick log has failed, or unsent ticks fill it");
    describe_counter!(CUT_BYTES, "Bytes of incomplete blocks that were cut off at the start");
    describe_counter!(REMOVED, "Segments removed by retention, by the setting that was exceeded");
    written(0, 0);
    failing(false);
    for reason in [Loss::Disk, Loss::Queue, Loss::Damaged] {
        lost(reason, 0);
    }
}

pub(super) fn written(ticks: u64, bytes: u64) {
    counter!(TICKS).increment(ticks);
    counter!(WRITTEN_BYTES).increment(bytes);
}

pub(super) fn lost(reason: Loss, ticks: u64) {
    let reason = match reason {
        Loss::Disk => "disk",
        Loss::Queue => "queue",
        Loss::Damaged => "damaged",
    };
    counter!(LOST, "reason" => reason).increment(ticks);
}

pub(super) fn failing(is_failing: bool) {
    gauge!(FAILING).set(u8::from(is_failing));
}

pub(super) fn cut(bytes: u64) {
    counter!(CUT_BYTES).increment(bytes);
}

pub(super) fn retained(retained: &Retained) {
    gauge!(BYTES).set(retained.bytes as f64);
    counter!(REMOVED, "limit" => "keep").increment(retained.removed_by_age);
    counter!(REMOVED, "limit" => "bytes").increment(retained.removed_by_size);
}

pub(super) fn queued(ticks: usize) {
    gauge!(QUEUE_DEPTH, "queue" => "tick_log").set(ticks as f64);
    gauge!(QUEUE_CAPACITY, "queue" => "tick_log").set(super::queue::TICKS_MAX as f64);
}
