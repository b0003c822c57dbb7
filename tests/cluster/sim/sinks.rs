//! Runs the delivery of a batch against a receiver that takes a part of a request: a queue that fills up and is emptied, with a limit for the
//! size of a row.

use tickwire_faults::mutate;
use tickwire_sinks::sink::{AllRefused, Delivery, SinkMutation};

use crate::seeds::{mutate_named, try_seeds};

const ROWS: usize = 300;
const REQUESTS_MAX: usize = 100_000;

/// With `is_read_meanwhile`, the queue gets room in the middle of a request, so it can take a row after it has refused one.
fn run(seed: u64, is_read_meanwhile: bool) -> Result<(), String> {
    let mut random = fastrand::Rng::with_seed(seed);
    let (bad, good): (Vec<_>, Vec<_>) = (0..ROWS).partition(|_| random.u8(..20) == 0);
    let mut delivery = Delivery::new(ROWS, random.usize(10..=ROWS), AllRefused::Wait);
    let mut received = Vec::new();
    let mut given_up = Vec::new();
    for _ in 0..REQUESTS_MAX {
        let Some(rows) = delivery.next_request() else { break };
        let mut room = random.usize(..40);
        let mut confirmed = Vec::new();
        for row in rows.clone() {
            room += usize::from(is_read_meanwhile && random.u8(..5) == 0);
            let is_taken = room > 0 && !bad.contains(&row);
            if is_taken && received.contains(&row) {
                return Err(format!("row {row} arrives twice"));
            }
            room -= usize::from(is_taken);
            received.extend(is_taken.then_some(row));
            confirmed.push(is_taken);
        }
        let refused = if bad.contains(&rows.start) && !confirmed.contains(&true) {
            delivery.refuse("too large".to_owned()).map_err(|_| "the schema is blamed")?
        } else {
            delivery.accept_some(&confirmed)
        };
        given_up.extend(refused.iter().map(|refused| refused.row));
        if let Some(row) = (0..delivery.done()).find(|row| !received.contains(row) && !given_up.contains(row)) {
            return Err(format!("the cursor passes row {row}"));
        }
    }
    if is_read_meanwhile {
        received.sort_unstable();
    }
    if received == good && given_up == bad {
        Ok(())
    } else {
        Err(format!("{received:?} arrive, {given_up:?} are given up"))
    }
}

fn failure(seed: u64) -> Option<String> {
    run(seed, false).and_then(|()| run(seed, true)).err()
}

#[test]
fn any_seed_gives_each_row_once_to_a_receiver_that_takes_a_part() {
    let _active = mutate_named(SinkMutation::ALL);
    try_seeds(failure);
}

#[test]
fn simulator_finds_each_mutation_of_a_delivery() {
    for mutation in SinkMutation::ALL {
        let _active = mutate(*mutation);
        assert!(failure(0).is_some(), "{mutation:?}");
    }
}
