//! Decides which rows of a batch are sent next. A request that the receiver refuses is halved, until each bad row is
//! alone.
//!
//! A wrong schema makes every row look bad. So a row is only given up if the receiver accepts another row of the same
//! batch.

use std::ops::Range;

use tickwire_faults::mutated;

use super::AllRefused;

/// After this many consecutive refused rows, the schema counts as wrong. Finding each of them costs two requests.
pub(super) const SUSPECTS_MAX: usize = 100;

/// A row that the receiver has refused when it was alone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedRow {
    /// Its place in the batch.
    pub row: usize,
    /// The receiver's answer.
    pub reason: String,
}

/// The receiver accepts no rows. This has its first reason.
#[derive(Debug, PartialEq, Eq)]
pub struct NoRowAccepted(pub String);

/// The progress of one batch.
#[derive(Debug)]
pub struct Delivery {
    rows: usize,
    all_refused: AllRefused,
    /// The requests to make, the next one last.
    requests: Vec<Range<usize>>,
    /// The refused rows since the last accepted one.
    suspects: Vec<RefusedRow>,
    /// The row after the last one that the receiver has accepted.
    accepted_end: usize,
}

impl Delivery {
    /// Divides the rows into requests.
    pub fn new(rows: usize, request_rows: usize, all_refused: AllRefused) -> Self {
        let requests = (0..rows).step_by(request_rows).map(|start| start..rows.min(start + request_rows));
        Self { rows, all_refused, requests: requests.rev().collect(), suspects: Vec::new(), accepted_end: 0 }
    }

    /// `None` at the end of the batch.
    pub fn next_request(&self) -> Option<Range<usize>> {
        self.requests.last().cloned()
    }

    /// The number of rows from the start that are accepted or given up.
    pub fn done(&self) -> usize {
        let suspect = self.suspects.first().map(|suspect| suspect.row);
        suspect.or(self.next_request().map(|rows| rows.start)).unwrap_or(self.rows)
    }

    /// Whether the receiver has rows after the first one that is not [done](Self::done).
    pub fn is_ahead(&self) -> bool {
        self.accepted_end > self.done()
    }

    /// The receiver has accepted the request. Returns the rows to give up.
    pub fn accept(&mut self) -> Vec<RefusedRow> {
        self.requests.pop().map(|rows| self.note_accepted(rows.end)).unwrap_or_default()
    }

    /// The same if it has accepted only the rows whose flag is set in `confirmed`. The others are sent next, in their
    /// order.
    pub fn accept_some(&mut self, confirmed: &[bool]) -> Vec<RefusedRow> {
        let last = confirmed.iter().rposition(|it| *it).filter(|_| !mutated(SinkMutation::ConfirmedRowsRepeated));
        let Some(last) = last else { return Vec::new() };
        let Some(rows) = self.requests.pop() else { return Vec::new() };
        let mut end = rows.end;
        for run in confirmed.chunk_by(bool::eq).rev() {
            let start = end - run.len();
            let is_ignored = start > rows.start && mutated(SinkMutation::LaterConfirmationsIgnored);
            let is_skipped = end < rows.end && mutated(SinkMutation::FailedRowsSkipped);
            if (!run[0] || is_ignored) && !is_skipped {
                self.requests.push(start..end);
            }
            end = start;
        }
        self.note_accepted(rows.start + last + 1)
    }

    fn note_accepted(&mut self, end: usize) -> Vec<RefusedRow> {
        let is_first = self.accepted_end == 0;
        self.accepted_end = self.accepted_end.max(end);
        if !is_first {
            return std::mem::take(&mut self.suspects);
        }
        // The schema may have been repaired just now, so the rows before this one are tried once more.
        self.requests.extend(self.suspects.drain(..).rev().map(|suspect| suspect.row..suspect.row + 1));
        Vec::new()
    }

    /// The receiver has refused the request. Returns the rows to give up. After an error, the batch ends.
    pub fn refuse(&mut self, reason: String) -> Result<Vec<RefusedRow>, NoRowAccepted> {
        let Some(rows) = self.requests.pop() else { return Ok(Vec::new()) };
        if rows.len() > 1 {
            let middle = rows.start.midpoint(rows.end);
            self.requests.extend([middle..rows.end, rows.start..middle]);
            return Ok(Vec::new());
        }
        self.suspects.push(RefusedRow { row: rows.start, reason });
        let is_last = self.requests.is_empty();
        if self.all_refused == AllRefused::Skip || self.accepted_end > rows.start {
            return Ok(std::mem::take(&mut self.suspects));
        }
        if self.suspects.len() >= SUSPECTS_MAX || (is_last && self.accepted_end == 0) {
            return Err(NoRowAccepted(self.suspects[0].reason.clone()));
        }
        Ok(if is_last { std::mem::take(&mut self.suspects) } else { Vec::new() })
    }
}

tickwire_faults::mutations! {
    /// A deliberate bug in the delivery of rows. The simulator must find each of them.
    SinkMutation:

    /// A request of which the receiver has taken a part is sent again whole.
    ConfirmedRowsRepeated,
    /// Only the rows before the first failed one count as confirmed.
    LaterConfirmationsIgnored,
    /// The rows before the last confirmed one count as confirmed.
    FailedRowsSkipped,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Debug, Default)]
    struct Outcome {
        accepted: Vec<usize>,
        given_up: Vec<usize>,
        requests: usize,
        done: usize,
    }

    fn deliver(is_bad: &[bool], request_rows: usize, all_refused: AllRefused) -> Outcome {
        let mut delivery = Delivery::new(is_bad.len(), request_rows, all_refused);
        let mut outcome = Outcome::default();
        while let Some(rows) = delivery.next_request() {
            assert!(rows.len() <= request_rows);
            outcome.requests += 1;
            let given_up = if is_bad[rows.clone()].contains(&true) {
                delivery.refuse("bad".to_owned())
            } else {
                outcome.accepted.extend(rows);
                Ok(delivery.accept())
            };
            let Ok(given_up) = given_up else { break };
            outcome.given_up.extend(given_up.iter().map(|refused| refused.row));
        }
        Outcome { done: delivery.done(), ..outcome }
    }

    proptest! {
        #[test]
        fn good_rows_arrive_once_in_order_and_bad_ones_are_given_up(
            is_bad in prop::collection::vec(prop::bool::weighted(0.3), 0..90),
            request_rows in 1_usize..100,
        ) {
            prop_assume!(is_bad.contains(&false));
            let outcome = deliver(&is_bad, request_rows, AllRefused::Wait);
            let (bad, good): (Vec<_>, Vec<_>) = (0..is_bad.len()).partition(|row| is_bad[*row]);
            prop_assert_eq!(outcome.accepted, good);
            prop_assert_eq!(outcome.given_up, bad);
            prop_assert_eq!(outcome.done, is_bad.len());
        }
    }

    #[test]
    fn one_bad_row_costs_two_requests_for_each_halving() {
        let is_bad: Vec<_> = (0..1 << 15).map(|row| row == 4_711).collect();
        assert_eq!(deliver(&is_bad, 50_000, AllRefused::Wait).requests, 31);
    }

    #[test]
    fn wrong_schema_gives_up_no_row() {
        for rows in [1, 7, 50_000] {
            let outcome = deliver(&vec![true; rows], 50_000, AllRefused::Wait);
            assert!(outcome.given_up.is_empty() && outcome.done == 0 && outcome.requests < 250, "{outcome:?}");
        }
    }

    #[test]
    fn schema_that_is_repaired_during_a_batch_costs_no_row() {
        let mut delivery = Delivery::new(4, 1, AllRefused::Wait);
        for _ in 0..2 {
            assert_eq!(delivery.refuse("no such column".to_owned()), Ok(Vec::new()));
        }
        let mut accepted = Vec::new();
        while let Some(rows) = delivery.next_request() {
            accepted.extend(rows);
            assert_eq!(delivery.accept(), []);
        }
        assert_eq!(accepted, [2, 0, 1, 3]);
    }

    #[test]
    fn long_run_of_bad_rows_stops_at_its_start_unless_rows_are_skipped() {
        let is_bad: Vec<_> = (0..500).map(|row| (10..300).contains(&row)).collect();
        let waiting = deliver(&is_bad, 500, AllRefused::Wait);
        assert_eq!((waiting.done, waiting.accepted.len(), waiting.given_up.len()), (10, 10, 0));
        let skipping = deliver(&is_bad, 500, AllRefused::Skip);
        assert_eq!((skipping.done, skipping.accepted.len(), skipping.given_up.len()), (500, 210, 290));
    }
}
