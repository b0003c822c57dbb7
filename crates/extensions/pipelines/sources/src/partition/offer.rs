//! Offers the quotes of a batch to the market until each one is accepted, late, or a dead letter. Nothing more is read
//! in the meantime.

use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    time::Duration,
};

use tickwire_connectors::{Batch, Record};
use tickwire_faults::mutated;
use tickwire_market::{Quote, Rejected, Rejection, is_overtaken};
use tickwire_timing::Backoff;

use super::Reading;
use crate::{
    Ack, SourceMutation,
    dead_letters::{DeadLetter, StoreError, is_dead_letter},
    decode::{Fault, pseq_of, record_of},
    unacknowledged::Span,
};

/// The pauses before refused quotes are offered again.
const BUSY_PAUSES: Backoff = Backoff { first: Duration::from_millis(2), cap: Duration::from_millis(100) };

/// The records that are being offered.
#[derive(Debug, Default)]
struct Work {
    span: Span,
    /// The quotes that must still be offered, in their order.
    quotes: VecDeque<Quote>,
    /// By the offsets of the records.
    letters: BTreeMap<u64, DeadLetter>,
}

impl Reading<'_> {
    /// Also offers the quotes of dead owners again, before newer ones if possible.
    pub(super) async fn offer(&self, batch: Option<Batch>) {
        let mut work = batch.map(|batch| self.decode(batch)).unwrap_or_default();
        let mut refusals = 0;
        self.take_back(&mut work);
        while !work.quotes.is_empty() {
            let count = self.reader.feed.admit(work.quotes.len()).await;
            if self.offer_next(&mut work, count).await {
                refusals = 0;
                // A backlog never lets the reader wait, so other tasks need their turn.
                tokio::task::yield_now().await;
            } else {
                self.reader.feed.metrics.busy.increment(1);
                tokio::time::sleep(BUSY_PAUSES.steady_delay_at(refusals, 1.0)).await;
                refusals = refusals.saturating_add(1);
            }
            self.take_back(&mut work);
        }
        if work.span.next > 0 {
            self.store(work.letters.into_values().collect()).await;
            self.wait_for_logs(work.span);
        }
    }

    fn decode(&self, Batch { records, next }: Batch) -> Work {
        let mut quotes = VecDeque::with_capacity(records.len());
        let mut letters = BTreeMap::new();
        for record in &records {
            let before = quotes.len();
            if is_dead_letter(record) {
                self.reader.feed.metrics.skipped_letter();
            } else if let Some(fault) = self.decoder.decode(record, &mut quotes) {
                self.reader.feed.metrics.rejected.increment(fault.places.len() as u64);
                add_letter(&mut letters, record, fault);
            } else if quotes.len() == before && !self.decoder.filter.is_empty() {
                self.reader.feed.metrics.filtered.increment(1);
            }
        }
        Work { span: Span { records, next, ..Span::default() }, quotes, letters }
    }

    fn take_back(&self, work: &mut Work) {
        let feed = &self.reader.feed;
        let view = feed.node.peers.view();
        let Some((earlier, lost)) = self.unacknowledged.lock().take_back(&view) else { return };
        feed.metrics.repeated_for_lost_owner.increment(lost.len() as u64);
        work.quotes.extend(self.decoder.decode_again(&earlier.records, &lost));
        work.quotes.make_contiguous().sort_by_key(pseq_of);
        let later = std::mem::replace(&mut work.span, earlier);
        work.span.append(later);
    }

    /// Offers the first quotes. Returns `false` if some of them must be offered again.
    async fn offer_next(&self, work: &mut Work, count: usize) -> bool {
        let feed = &self.reader.feed;
        let pseqs: Vec<_> = work.quotes.range(..count).map(pseq_of).collect();
        let batch = work.quotes.drain(..count).collect::<tickwire_market::Batch>().published_by(&feed.config.name);
        let report = match feed.config.ack {
            Ack::Stamped => feed.node.market.ingest(batch).await,
            Ack::Logged => {
                let (report, receivers) = feed.node.market.ingest_partition(&self.decoder.publisher, batch).await;
                work.span.add_receivers(receivers);
                report
            }
        };
        let mut refused = Vec::new();
        for Rejected { index, rejection } in &report.rejected {
            let pseq = pseqs[*index as usize];
            if rejection.retryable() && !mutated(SourceMutation::RefusedQuotesSkipped) {
                refused.push(pseq);
            } else if let Some(record) = record_of(&work.span.records, pseq).filter(|_| is_bad(rejection)) {
                add_letter(&mut work.letters, record, Fault::of_quote(pseq, rejection));
            }
        }
        feed.metrics.quotes.increment(report.accepted);
        feed.metrics.rejected.increment((report.rejected.len() - refused.len()) as u64);
        for quote in self.decoder.decode_again(&work.span.records, &refused).into_iter().rev() {
            work.quotes.push_front(quote);
        }
        refused.is_empty()
    }

    /// The partition waits until its dead letters are stored. A full or broken disk must not stop live quotes, so it
    /// waits for a file only if the operator has chosen that with [`Ack::Logged`].
    async fn store(&self, letters: Vec<DeadLetter>) {
        if letters.is_empty() {
            return;
        }
        let reader = self.reader;
        let mut failures = 0;
        while let Err(error) = reader.feed.dead_letters.store(&*reader.connection, &reader.partition, &letters).await {
            if matches!(error, StoreError::File { .. }) && reader.feed.config.ack != Ack::Logged {
                reader.feed.report_lost_letters(letters.len(), &error);
                break;
            }

            reader.feed.report(&error);
            reader.update(|status| status.is_blocked = true);
            reader.feed.pause(&mut failures).await;
        }
        reader.update(|status| status.is_blocked = false);
        reader.feed.report_letters(&reader.partition, &letters);
    }
}

/// Whether a rejection makes the record a dead letter. Late quotes do not, because the tick log has them. Unknown
/// symbols do not, because `market.listed` is how operators filter a topic. Nor do refused book records, because only
/// the next snapshot can repair their book.
fn is_bad(rejection: &Rejection) -> bool {
    let is_valid = matches!(rejection.code(), "unknown_symbol" | "book_gap" | "book_taken" | "books_full");
    !is_overtaken(rejection) && !is_valid
}

/// A record gets one letter, however many of its quotes are bad.
fn add_letter(letters: &mut BTreeMap<u64, DeadLetter>, record: &Record, fault: Fault) {
    match letters.entry(record.offset) {
        Entry::Vacant(entry) => drop(entry.insert(DeadLetter { record: record.clone(), fault })),
        Entry::Occupied(entry) => entry.into_mut().fault.places.extend(fault.places),
    }
}
