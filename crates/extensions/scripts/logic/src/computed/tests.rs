use tickwire_quotes::Sides;

use super::*;

const WAIT_US: i64 = 20_000;
const SECOND_US: i64 = 1_000_000;

/// Each formula adds the bids of its inputs. It fails if the sum is 13.
struct Bench {
    computation: Computation,
    now_us: i64,
}

fn symbol(name: &str) -> Symbol {
    Symbol::new(name).unwrap()
}

fn sum(call: &Call) -> Option<Answer> {
    let Call::Derive { symbol, inputs } = call else { panic!("{call:?}") };
    let sum: u128 = inputs.iter().map(|input| input.bid.unwrap().mantissa()).sum();
    (sum != 13).then(|| Answer::Quote(format!(r#"{{"symbol":"{symbol}","bid":{sum},"ask":{sum}}}"#).into()))
}

impl Bench {
    fn new(formulas: &str) -> Self {
        let limits = ComputationLimits {
            input_wait: Duration::from_micros(WAIT_US.unsigned_abs()),
            call_wait: Duration::from_secs(1),
            changes_max: 1_000,
            stale_after: Duration::from_secs(15),
        };
        let mut bench =
            Self { computation: Computation::new(limits, SignedSymbols::default()), now_us: 1_700_000_000 * SECOND_US };
        bench.set(formulas);
        bench
    }

    /// Takes formulas such as `X=A+B Y=X`.
    fn set(&mut self, formulas: &str) {
        let read = |(name, from): (&str, &str)| (symbol(name), from.split('+').map(symbol).collect());
        let formulas: Formulas = formulas.split(' ').filter_map(|it| it.split_once('=')).map(read).collect();
        self.computation.set_formulas(&formulas, &formulas.keys().cloned().collect(), &BTreeSet::new());
    }

    /// Offers pairs of a time from now and a price.
    fn offer(&mut self, name: &str, quotes: impl IntoIterator<Item = (i64, i64)>) {
        for (time, price) in quotes {
            let price = price.to_string().parse().ok();
            let sides = Some(Sides { bid: price, ask: price, ..Sides::default() });
            let change =
                InputChange { sides, ts: Some(self.now_us + time), accepted_us: self.now_us, ..InputChange::default() };
            self.computation.offer(&symbol(name), change, self.now_us);
        }
    }

    fn quotes_after(&mut self, time_us: i64) -> Vec<String> {
        self.now_us += time_us;
        let mut quotes = Vec::new();
        while let Some(FormulaCalls { group, calls, .. }) = self.computation.take(self.now_us) {
            quotes.extend(self.computation.answer(group, calls.iter().map(sum).collect()));
            self.computation.resume(group);
        }
        let shown = |ComputedQuote { quote, is_stale, .. }| {
            format!(
                "{}={}{}",
                quote.symbol(),
                quote.sides().unwrap().bid.unwrap(),
                if is_stale { " stale" } else { "" }
            )
        };
        quotes.into_iter().map(shown).collect()
    }
}

#[test]
fn changes_are_computed_in_the_order_of_their_times() {
    let mut bench = Bench::new("X=A+B");
    bench.offer("A", [(1, 100), (3, 200), (3, 300)]);
    assert!(bench.quotes_after(0).is_empty());
    bench.offer("B", [(1, 1), (2, 2), (3, 3)]);
    assert_eq!(bench.quotes_after(WAIT_US), ["X=101", "X=102", "X=203", "X=303"]);
}

#[test]
fn time_of_a_computed_change_does_not_move_later_ones() {
    let mut bench = Bench::new("X=A+B");
    bench.offer("A", [(60 * SECOND_US, 100)]);
    assert!(bench.quotes_after(WAIT_US).is_empty());
    bench.offer("B", [(1, 1), (3, 3)]);
    bench.offer("A", [(2, 200)]);
    assert_eq!(bench.quotes_after(WAIT_US), ["X=101", "X=201", "X=203"]);
}

#[test]
fn delayed_feed_does_not_hold_back_a_live_one() {
    let mut bench = Bench::new("X=A+B");
    bench.offer("A", [(-900 * SECOND_US, 100)]);
    bench.offer("B", [(0, 1)]);
    assert_eq!(bench.quotes_after(WAIT_US), ["X=101"]);
}

#[test]
fn failed_formula_makes_its_users_stale_until_it_has_a_result() {
    let mut bench = Bench::new("X=A+Y Y=A");
    bench.offer("A", [(1, 1), (2, 13), (3, 2)]);
    assert_eq!(bench.quotes_after(0), ["Y=1", "Y=1 stale", "Y=2", "X=2", "X=2 stale", "X=4"]);
}

#[test]
fn published_value_becomes_stale_if_a_new_formula_lacks_an_input() {
    let mut bench = Bench::new("X=A+B");
    bench.offer("A", [(1, 1)]);
    let FormulaCalls { group, calls, needs_seed, .. } = bench.computation.take(bench.now_us + WAIT_US).unwrap();
    assert!(calls.is_empty() && needs_seed);
    let sides = Some(Sides { bid: "7".parse().ok(), ask: "8".parse().ok(), ..Sides::default() });
    bench.computation.seed(group, &InputChange { sides, accepted_us: bench.now_us, ..InputChange::default() });
    let [status] = bench.computation.answer(group, Vec::new()).try_into().unwrap();
    assert_eq!((status.cause, status.is_stale, status.quote.sides().copied()), (ChangeCause::Status, true, sides));
}

#[test]
fn published_value_stays_live_while_the_first_prices_wait_for_their_turn() {
    let mut bench = Bench::new("X=A+B");
    bench.offer("A", [(1, 1)]);
    bench.offer("B", [(2, 1)]);
    let FormulaCalls { calls, needs_seed, .. } = bench.computation.take(bench.now_us).unwrap();
    assert!(calls.is_empty() && !needs_seed);
}

#[test]
fn overdue_changes_are_merged_and_keep_their_peaks() {
    let mut bench = Bench::new("X=A");
    bench.offer("A", (0..).zip([5, 6, 9, 4, 1, 3, 2]));
    assert_eq!(bench.quotes_after(2 * SECOND_US), ["X=9", "X=1", "X=2"]);
    assert_eq!(bench.computation.take_merged(), 4);
}

#[test]
fn recording_is_merged_only_beyond_the_limit_of_waiting_changes() {
    let day_ago = -86_400 * SECOND_US;
    let mut bench = Bench::new("X=A");
    bench.offer("A", (day_ago..).zip(100..1_000));
    assert_eq!(bench.quotes_after(60 * SECOND_US).len(), 900);
    bench.offer("A", (day_ago..).zip(100..10_100));
    let quotes = bench.quotes_after(0);
    assert!(quotes.len() <= 1_000 && quotes[0] == "X=100" && quotes[quotes.len() - 1] == "X=10099");
    assert_eq!(quotes.len() as u64 + bench.computation.take_merged(), 10_000);
}

#[test]
fn new_formula_loses_no_waiting_change_of_its_inputs() {
    let mut bench = Bench::new("X=A+B");
    bench.offer("A", [(1, 100)]);
    bench.offer("B", [(1, 9), (2, 2)]);
    bench.set("X=A+B Y=X");
    bench.offer("B", [(3, 3)]);
    assert_eq!(bench.quotes_after(WAIT_US), ["X=109", "X=102", "X=102", "Y=102", "X=103", "Y=103"]);
    assert_eq!(bench.computation.groups.len(), 1);
}

#[test]
fn cycle_is_reported_and_stops_no_other_symbol() {
    let mut bench = Bench::new("X=A Y=X+Z Z=Y");
    bench.offer("A", [(1, 1)]);
    assert_eq!(bench.quotes_after(0), ["X=1"]);
    assert_eq!(Vec::from_iter(bench.computation.obstacles().map(|(it, _)| it.as_str())), ["Y", "Z"]);
}

#[test]
fn slow_snapshot_delays_only_its_users_and_loses_no_change() {
    let mut bench = Bench::new("X=A+B");
    bench.computation.set_loading(&symbol("B"), true);
    bench.set("X=A+B Y=A");
    bench.offer("A", [(1, 100), (2, 200)]);
    assert_eq!(bench.quotes_after(WAIT_US), ["Y=100", "Y=200"]);
    bench.offer("B", [(-SECOND_US, 1)]);
    bench.computation.set_loading(&symbol("B"), false);
    assert_eq!(bench.quotes_after(0), ["X=101", "X=201"]);
}
