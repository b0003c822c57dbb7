use super::*;

fn symbol(name: &str) -> Symbol {
    Symbol::new(name).unwrap()
}

fn offered(price: f64) -> Offered {
    let json = serde_json::json!({"price": price, "low": price, "high": price, "ts": 0, "n": 1, "exact": {}});
    Offered { update: serde_json::from_value(json).unwrap(), cause: None, follows_handover: false }
}

fn after_handover(price: f64) -> Offered {
    Offered { follows_handover: true, ..offered(price) }
}

fn state(json: &str) -> Option<Box<RawValue>> {
    RawValue::from_string(json.to_owned()).ok()
}

/// The next job in short.
fn next(queue: &mut SymbolQueue, now: Instant) -> String {
    match queue.take(now) {
        Ok((symbol, Job::Call { start, update: MergedUpdate { price, low, high, n, .. }, .. })) => {
            let start = if let Start::Encoded(state) = start { state.to_string() } else { format!("{start:?}") };
            format!("{symbol} {start} {} n={n} {}..{}", price.unwrap(), low.unwrap(), high.unwrap())
        }
        Ok((symbol, job)) => format!("{symbol} {job:?}"),
        Err(None) => "idle".to_owned(),
        Err(Some(at)) => format!("wait {:?}", at - now),
    }
}

/// A queue whose thread has the state of `A`.
fn holding(now: Instant) -> SymbolQueue {
    let mut queue = SymbolQueue::default();
    queue.offer(&symbol("A"), offered(1.0), now);
    assert_eq!(next(&mut queue, now), "A Empty 1 n=1 1..1");
    queue
}

/// Sends the work on `A` as nodes do.
fn send(from: &mut SymbolQueue, to: &mut SymbolQueue, now: Instant) {
    let moving = from.remove(&symbol("A"), now).unwrap();
    to.arrive(&symbol("A"), serde_json::from_str(&serde_json::to_string(&moving).unwrap()).unwrap(), now);
}

#[test]
fn waiting_updates_are_merged_and_symbols_take_turns() {
    let now = Instant::now();
    let mut queue = holding(now);
    for (name, price) in [("A", 5.0), ("B", 7.0), ("A", 9.0), ("A", 2.0), ("A", 4.0)] {
        queue.offer(&symbol(name), offered(price), now);
    }
    assert_eq!(next(&mut queue, now), "A InThread 4 n=4 2..9");
    queue.offer(&symbol("A"), offered(3.0), now);
    assert_eq!(next(&mut queue, now), "B Empty 7 n=1 7..7");
    assert_eq!(next(&mut queue, now), "A InThread 3 n=1 3..3");
    assert_eq!(next(&mut queue, now), "idle");
}

#[test]
fn state_moves_before_other_work_and_takes_its_waiting_update_along() {
    let now = Instant::now();
    let a = symbol("A");
    let mut old = holding(now);
    old.offer(&symbol("B"), offered(7.0), now);
    old.offer(&a, offered(2.0), now);
    old.leave(&a, now);
    assert!(old.remove(&a, now).is_none() && old.is_leaving(&a), "the thread still has the state");
    assert_eq!(next(&mut old, now), "A Release");
    old.released(&a, state("null"), now);
    let mut new = SymbolQueue::default();
    new.offer(&a, after_handover(3.0), now);
    assert_eq!(next(&mut new, now), "wait 5s");
    send(&mut old, &mut new, now);
    assert_eq!(next(&mut new, now), "A null 3 n=2 2..3");
    assert_eq!(next(&mut old, now), "B Empty 7 n=1 7..7");
    assert_eq!(next(&mut old, now), "idle");
    assert!(!old.symbols.contains_key(&a));
}

#[test]
fn state_follows_a_symbol_that_moves_twice() {
    let now = Instant::now();
    let a = symbol("A");
    let mut first = holding(now);
    let mut second = SymbolQueue::default();
    let mut third = SymbolQueue::default();
    second.offer(&a, after_handover(2.0), now);
    second.leave(&a, now);
    send(&mut second, &mut third, now);
    assert_eq!(next(&mut third, now), "wait 5s");
    first.leave(&a, now);
    assert_eq!(next(&mut first, now), "A Release");
    first.released(&a, state("1"), now);
    send(&mut first, &mut third, now);
    assert_eq!(next(&mut third, now), "A 1 2 n=1 2..2");
}

#[test]
fn symbol_that_returns_continues_with_its_released_state() {
    let now = Instant::now();
    let a = symbol("A");
    let mut queue = holding(now);
    queue.leave(&a, now);
    assert_eq!(next(&mut queue, now), "A Release");
    queue.offer(&a, after_handover(2.0), now);
    queue.released(&a, state("1"), now);
    assert!(queue.remove(&a, now).is_none());
    assert_eq!(next(&mut queue, now), "A 1 2 n=1 2..2");
}

#[test]
fn state_of_an_endless_call_is_given_up_and_the_new_owner_waits_no_longer() {
    let now = Instant::now();
    let a = symbol("A");
    let mut old = holding(now);
    let mut new = SymbolQueue::default();
    old.leave(&a, now);
    new.offer(&a, after_handover(2.0), now);
    let later = now + RELEASE_TIMEOUT;
    old.leave(&a, later);
    send(&mut old, &mut new, later);
    assert_eq!(next(&mut new, later), "A Missing 2 n=1 2..2");
    assert!(!old.is_leaving(&a));
    assert_eq!(next(&mut old, later), "A Discard");
    assert!(old.symbols.is_empty());
}

#[test]
fn state_that_arrives_after_the_timeout_is_ignored() {
    let now = Instant::now();
    let a = symbol("A");
    let mut queue = SymbolQueue::default();
    queue.offer(&a, after_handover(2.0), now);
    let later = now + ARRIVAL_TIMEOUT;
    assert_eq!(next(&mut queue, later), "A Missing 2 n=1 2..2");
    let moved =
        MovingWork { state: state("1").into_iter().collect(), waiting: None, is_awaited: false, is_lost: false };
    queue.arrive(&a, moved, later);
    queue.offer(&a, offered(3.0), later);
    assert_eq!(next(&mut queue, later), "A InThread 3 n=1 3..3");
}

#[test]
fn symbol_begins_again_after_a_panic_and_after_its_removal() {
    let now = Instant::now();
    let a = symbol("A");
    let mut queue = holding(now);
    queue.released(&a, None, now);
    queue.offer(&a, offered(2.0), now);
    assert_eq!(next(&mut queue, now), "A Empty 2 n=1 2..2");
    queue.offer(&a, offered(9.0), now);
    queue.forget(&a, now);
    queue.offer(&a, offered(3.0), now);
    assert_eq!(next(&mut queue, now), "A Empty 3 n=1 3..3");
    assert_eq!(next(&mut queue, now), "idle");
}
