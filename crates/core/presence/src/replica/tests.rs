use proptest::prelude::*;
use tickwire_pubsub::{NodeId, Topic};

use super::*;
use crate::{entry::Origin, journal::Journal};

fn make(version: u64) -> Entry {
    let (topic, origin) = (Topic::new("lobby").unwrap(), Origin::of(&NodeId::new("a", 1)));
    Entry { topic, key: format!("user:{version}").into(), meta: "{}".into(), origin, version, previous: 0 }
}

fn versions<'a>(entries: impl Iterator<Item = &'a Arc<Entry>>) -> Vec<u64> {
    entries.map(|entry| entry.version).collect()
}

fn known(replica: &Replica) -> Vec<u64> {
    versions(replica.entries.by_version.values())
}

/// A step of a node: a change of its entries, or a slice for a peer.
#[derive(Debug, Clone)]
enum Step {
    Track,
    Untrack(usize),
    Replace(usize),
    /// Sends a slice to a peer that has received this many tenths of all changes. 0 is a new node.
    Send(u64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        4 => Just(Step::Track),
        2 => any::<usize>().prop_map(Step::Untrack),
        1 => any::<usize>().prop_map(Step::Replace),
        2 => (0..=10_u64).prop_map(Step::Send),
    ];
    prop::collection::vec(step, 1..200)
}

/// Runs the steps. Returns the live entries at the end, all sent slices, and the journal.
fn run_steps(steps: &[Step]) -> (Vec<u64>, Vec<Slice>, Journal) {
    let (mut journal, mut live_entries, mut sent, mut changes) = (Journal::default(), Vec::new(), Vec::new(), 0);
    for step in steps {
        changes += match *step {
            Step::Track => {
                live_entries.push(journal.add(make).version);
                1
            }
            Step::Untrack(index) if !live_entries.is_empty() => {
                journal.remove(live_entries.remove(index % live_entries.len()));
                1
            }
            Step::Replace(index) if !live_entries.is_empty() => {
                let old = live_entries.remove(index % live_entries.len());
                live_entries.push(journal.replace(old, make).version);
                2
            }
            Step::Send(tenths) => {
                let until = changes * tenths / 10;
                sent.extend(journal.next(SyncCursor { entries: until, removals: until }));
                0
            }
            _ => 0,
        };
    }
    live_entries.sort_unstable();
    (live_entries, sent, journal)
}

/// Merges slices in this order, and repeats it for those after a gap until no more can be merged.
fn take_all(replica: &mut Replica, slices: &[Slice]) {
    let mut left: Vec<_> = slices.iter().collect();
    loop {
        let before = left.len();
        left.retain(|slice| replica.merge(slice).is_err());
        if left.is_empty() || left.len() == before {
            return;
        }
    }
}

proptest! {
    /// Merging is commutative, associative and idempotent: any selection of slices in any order, followed by the missing ones, gives the full state.
    #[test]
    fn slices_merge_to_the_same_state_in_any_order(
        (steps, order) in steps().prop_flat_map(|steps| (Just(steps), prop::collection::vec(any::<prop::sample::Index>(), 0..40))),
    ) {
        let (live_entries, mut sent, journal) = run_steps(&steps);
        // A resync resets the cursor. Such slices only arrive in order, so this test does without them.
        sent.iter_mut().for_each(|slice| slice.is_resync = false);
        let received: Vec<_> = order.iter().filter(|_| !sent.is_empty()).map(|index| index.get(&sent).clone()).collect();
        let (mut replica, mut reversed) = (Replica::default(), Replica::default());
        take_all(&mut replica, &received);
        take_all(&mut reversed, &received.iter().rev().chain(&received).cloned().collect::<Vec<_>>());
        prop_assert_eq!(replica.cursor(), reversed.cursor());
        prop_assert_eq!(known(&replica), known(&reversed));
        while let Some(slice) = journal.next(replica.cursor()) {
            let _ = replica.merge(&slice).unwrap();
            prop_assert!(replica.matches_digest(&slice));
        }
        prop_assert_eq!(known(&replica), live_entries);
    }
}

/// A peer that has missed more removals than are remembered gets all entries again, but only reports the real changes.
#[test]
fn resync_after_truncated_removals_reports_only_real_changes() {
    let (mut journal, mut replica) = (Journal::default(), Replica::default());
    let versions: Vec<_> = (0..1_000).map(|_| journal.add(make).version).collect();
    while let Some(slice) = journal.next(replica.cursor()) {
        let _ = replica.merge(&slice).unwrap();
    }
    journal.remove(versions[3]);
    for _ in 0..70_000 {
        let version = journal.add(make).version;
        journal.remove(version);
    }
    let new = journal.add(make).version;
    let (mut joined, mut left, mut slices) = (Vec::new(), Vec::new(), 0);
    while let Some(slice) = journal.next(replica.cursor()) {
        let changes = replica.merge(&slice).unwrap();
        joined.extend(changes.joined.iter().map(|entry| entry.version));
        left.extend(changes.left.iter().map(|entry| entry.version));
        assert!(replica.matches_digest(&slice));
        slices += 1;
    }
    assert_eq!((joined, left, slices), (vec![new], vec![versions[3]], 2));
}

#[test]
fn digest_mismatch_triggers_a_resync() {
    let (mut journal, mut replica) = (Journal::default(), Replica::default());
    let versions: Vec<_> = (0..5).map(|_| journal.add(make).version).collect();
    let _ = replica.merge(&journal.next(SyncCursor::default()).unwrap()).unwrap();
    replica.entries.remove(versions[2]);
    assert!(!replica.matches_digest(&journal.digest_only()));
    let slice = journal.next(replica.cursor()).unwrap();
    let changes = replica.merge(&slice).unwrap();
    assert!(slice.is_resync && replica.matches_digest(&slice));
    assert_eq!((known(&replica), changes.joined.len(), changes.left.len()), (versions, 1, 0));
}
