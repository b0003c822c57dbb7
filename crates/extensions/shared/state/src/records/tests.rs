use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::change::{ChangeRequest, KeyRule, Writer};

const LIMITS: Limits = Limits { record_bytes: 1_000, records: 100, bytes: 100_000 };

fn accepted(seq: u64) -> Accepted {
    Accepted { seq, at_us: i64::try_from(seq).unwrap(), node: 1, now: Instant::now() }
}

fn writer(channel: u64, user: Option<&str>) -> Arc<Writer> {
    Arc::new(Writer { node: (1, 1), channel, user: user.map(Into::into) })
}

fn change(json: &Value, writer: Option<Arc<Writer>>, rule: KeyRule) -> Change {
    let request = ChangeRequest::read(json.to_string().as_bytes()).unwrap();
    let operations = request.operations.into_iter().map(|(key, action)| Operation { key, action, rule }).collect();
    Change { operations, conditions: request.conditions, epoch: request.epoch, writer, limits: LIMITS }
}

/// Applies changes of a server, numbered from `first`.
fn apply(records: &mut Records, first: u64, changes: &[Value]) {
    for (seq, json) in (first..).zip(changes) {
        records.apply(&change(json, None, KeyRule::default()), accepted(seq)).unwrap();
    }
}

fn state(records: &Records) -> Value {
    let mut json = Vec::new();
    records.write_state(&mut json);
    serde_json::from_slice(&json).unwrap()
}

fn changes_since(records: &Records, after: u64) -> Option<Value> {
    let mut json = b"{".to_vec();
    let is_known = records.write_changes(after, &mut json);
    json.push(b'}');
    is_known.then(|| serde_json::from_slice(&json).unwrap())
}

/// Applies a change as a client does.
fn apply_as_client(state: &mut Value, change: &Value) {
    let state = state.as_object_mut().unwrap();
    for key in change["drop"].as_array().unwrap() {
        state.remove(key.as_str().unwrap());
    }
    state.extend(change["put"].as_object().unwrap().clone());
    for (key, patch) in change["patch"].as_object().unwrap() {
        let record = state.entry(key).or_insert_with(|| json!({})).as_object_mut().unwrap();
        for (name, value) in patch.as_object().unwrap() {
            match value {
                Value::Null => drop(record.remove(name)),
                value => drop(record.insert(name.clone(), value.clone())),
            }
        }
    }
}

#[test]
fn change_contains_only_what_has_changed() {
    let mut records = Records::default();
    apply(
        &mut records,
        1,
        &[
            json!({"put": {"a": {"x": 1, "y": 2}, "b": 5, "c": {}}}),
            json!({"patch": {"a": {"x": 3, "y": 2}, "d": {"z": 1, "n": null}}, "drop": ["c"]}),
            json!({"patch": {"a": {"y": null}}}),
        ],
    );
    assert_eq!(state(&records), json!({"a": {"x": 3}, "b": 5, "d": {"z": 1}}));
    let expected = json!({"put": {"d": {"z": 1}}, "patch": {"a": {"x": 3, "y": null}}, "drop": ["c"]});
    assert_eq!(changes_since(&records, 1), Some(expected));
    assert_eq!(changes_since(&records, 2), Some(json!({"put": {}, "patch": {"a": {"y": null}}, "drop": []})));
}

#[test]
fn conflicting_change_is_refused_as_a_whole_with_the_current_record() {
    let mut records = Records::default();
    apply(&mut records, 1, &[json!({"put": {"a": {"x": 1}}}), json!({"patch": {"a": {"x": 2}}})]);
    let mut try_change = |json| records.apply(&change(&json, None, KeyRule::default()), accepted(3));
    let conflict = Refusal::Conflict { key: "a".into(), record: Some(r#"{"x":2}"#.into()), seq: 2 };
    assert_eq!(try_change(json!({"put": {"b": 1}, "drop": ["a"], "if": {"a": 1}})), Err(conflict.clone()));
    assert_eq!(try_change(json!({"put": {"a": 1}, "if": {"a": 0}})), Err(conflict));
    assert_eq!(try_change(json!({"put": {"b": 1}, "if": {"a": 2, "b": 0}})), Ok(true));
    assert_eq!(state(&records), json!({"a": {"x": 2}, "b": 1}));
}

#[test]
fn owned_record_belongs_to_a_client_and_then_to_its_next_connection() {
    let mut records = Records::default();
    let rule = KeyRule { is_owned: true, ends_with_writer: true, ttl: None };
    let (first, second, other) = (writer(1, Some("ann")), writer(2, Some("ann")), writer(3, Some("bob")));
    let mut seq = 0;
    let mut try_change = |json: Value, writer: &Arc<Writer>| {
        seq += 1;
        records.apply(&change(&json, Some(Arc::clone(writer)), rule), accepted(seq))
    };
    assert_eq!(try_change(json!({"put": {"p": {"x": 1}}}), &first), Ok(true));
    assert_eq!(try_change(json!({"patch": {"p": {"x": 2}}}), &other), Err(Refusal::NotOwner("p".into())));
    assert_eq!(try_change(json!({"patch": {"p": {"x": 3}}}), &second), Ok(true));
    let end = |writer: &Arc<Writer>| Change {
        operations: vec![Operation { key: "p".into(), action: Action::End, rule }],
        conditions: Vec::new(),
        epoch: None,
        writer: Some(Arc::clone(writer)),
        limits: LIMITS,
    };
    records.apply(&end(&first), accepted(10)).unwrap();
    assert_eq!(state(&records), json!({"p": {"x": 3}}), "the record belongs to the second connection now");
    apply(&mut records, 11, &[json!({"patch": {"p": {"x": 4}}})]);
    records.apply(&end(&second), accepted(12)).unwrap();
    assert_eq!(state(&records), json!({}), "a server does not take a record from its owner");
}

#[test]
fn records_end_with_their_time_and_with_lost_nodes() {
    let mut records = Records::default();
    let rule = KeyRule { ttl: Some(Duration::from_micros(10)), ..KeyRule::default() };
    records.apply(&change(&json!({"put": {"a": 1}}), None, rule), accepted(1)).unwrap();
    records.apply(&change(&json!({"put": {"a": 2}}), None, rule), accepted(5)).unwrap();
    assert!(!records.expire(accepted(14)) && records.expire(accepted(15)));
    let rule = KeyRule { ends_with_writer: true, ..KeyRule::default() };
    records.apply(&change(&json!({"put": {"b": 1}}), Some(writer(1, None)), rule), accepted(16)).unwrap();
    // The other side of a network partition may have dropped it, so this copy has to be merged.
    assert!(records.drop_lost(|_| true, accepted(17)) && records.len() == 1);
    assert!(records.drop_lost(|_| false, accepted(18)) && !records.drop_lost(|_| false, accepted(19)));
    assert_eq!((state(&records), records.bytes()), (json!({}), 0));
}

#[test]
fn limits_refuse_growth_and_allow_changes() {
    let mut records = Records::default();
    let put = |key: usize, len: usize| json!({"put": {key.to_string(): "x".repeat(len)}});
    (0..100).for_each(|key| apply(&mut records, key as u64 + 1, &[put(key, 5)]));
    let mut try_change = |json: Value| records.apply(&change(&json, None, KeyRule::default()), accepted(200));
    assert_eq!(try_change(put(100, 5)), Err(Refusal::Full));
    assert_eq!(try_change(put(99, 500)), Ok(true));
    assert_eq!(try_change(put(99, 1_000)), Err(Refusal::RecordTooLarge("99".into())));
}

#[test]
fn long_forgotten_records_need_the_whole_state() {
    let mut records = Records::default();
    let churn = DROPPED_MAX as u64 + 10;
    for seq in 0..churn {
        let key = seq.to_string();
        apply(&mut records, 2 * seq + 1, &[json!({"put": {&key: 1}}), json!({"drop": [&key]})]);
    }
    assert_eq!((changes_since(&records, 3), records.records.len()), (None, DROPPED_MAX));
    assert!(changes_since(&records, 20).is_some());
    let mut copy = Records::default();
    apply(&mut copy, 1, &[json!({"put": {"0": 1}})]);
    copy.receive(records.everything(), true, 2 * churn, Instant::now());
    // The copy does not know the forgotten ones either, for example as the next leader.
    assert_eq!((state(&copy), changes_since(&copy, 3)), (json!({}), None));
    assert!(changes_since(&copy, 30).is_some());
}

#[test]
fn record_that_the_leader_lacks_removes_no_earlier_one_in_a_merge() {
    let (mut copy, mut other_side) = (Records::default(), Records::default());
    apply(&mut other_side, 1, &[json!({"put": {"a": 1}})]);
    apply(&mut copy, 2, &[json!({"put": {"a": 2}})]);
    copy.receive(RecordsPart::default(), true, 3, Instant::now());
    assert_eq!(state(&copy), json!({}));
    assert_eq!(copy.everything().records[0].1.version.at_us, 2, "a store ignores the removal of an earlier version");
    copy.merge(RecordsPart::default(), 4, Instant::now());
    copy.merge(other_side.everything(), 5, Instant::now());
    assert_eq!(state(&copy), json!({"a": 1}));
}

/// A random change of a few keys and fields.
fn random_change() -> impl Strategy<Value = Value> {
    let fields = |values: std::ops::Range<i32>| {
        prop::collection::btree_map(0..4_u8, values, 0..4).prop_map(|fields| {
            let value = |value: i32| if value < 0 { Value::Null } else { value.into() };
            Value::Object(fields.into_iter().map(|(name, it)| (format!("f{name}"), value(it))).collect())
        })
    };
    let operation = prop_oneof![
        3 => fields(0..9).prop_map(|record| ("put", record)),
        4 => fields(-3..9).prop_map(|patch| ("patch", patch)),
        2 => Just(("drop", Value::Null)),
    ];
    prop::collection::btree_map(0..5_u8, operation, 1..4).prop_map(|operations| {
        let (mut objects, mut dropped) = (BTreeMap::from([("put", json!({})), ("patch", json!({}))]), BTreeSet::new());
        for (key, (kind, value)) in operations {
            match objects.get_mut(kind) {
                Some(object) => object[format!("k{key}")] = value,
                None => drop(dropped.insert(format!("k{key}"))),
            }
        }
        json!({"put": objects["put"], "patch": objects["patch"], "drop": dropped})
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// A client can also get the state late, when a change that it already contains is still on its way.
    #[test]
    fn slow_and_late_clients_end_equal_to_fast_ones(
        changes in prop::collection::vec(random_change(), 1..12),
        steps in prop::collection::vec(1..5_usize, 1..12),
    ) {
        let (mut records, mut fast, mut slow) = (Records::default(), json!({}), json!({}));
        let (mut late, mut written, mut next) = (None::<Value>, 0, 0);
        for (index, json) in changes.iter().enumerate() {
            let seq = index as u64 + 1;
            apply(&mut records, seq, std::slice::from_ref(json));
            let news = changes_since(&records, seq - 1).unwrap();
            apply_as_client(&mut fast, &news);
            next += 1;
            if next >= steps[index % steps.len()] {
                let merged = changes_since(&records, written).unwrap();
                apply_as_client(&mut slow, &merged);
                match &mut late {
                    None => late = Some(state(&records)),
                    Some(late) => apply_as_client(late, &merged),
                }
                (written, next) = (seq, 0);
                // An old change again, as after a join.
                if let Some(late) = &mut late {
                    apply_as_client(late, &merged);
                }
            }
        }
        let merged = changes_since(&records, written).unwrap();
        apply_as_client(&mut slow, &merged);
        let expected = state(&records);
        prop_assert_eq!(&fast, &expected);
        prop_assert_eq!(&slow, &expected);
        if let Some(mut late) = late {
            apply_as_client(&mut late, &merged);
            prop_assert_eq!(&late, &expected);
        }
    }

    /// Two sides of a network partition end equal, whichever of them is the leader. Clients of both get the missing
    /// changes.
    #[test]
    fn sides_of_a_split_end_equal(
        before in prop::collection::vec(random_change(), 0..4),
        left in prop::collection::vec(random_change(), 0..5),
        right in prop::collection::vec(random_change(), 0..5),
    ) {
        let first = before.len() as u64 + 1;
        let side = |changes: &[Value], node: u64| {
            let mut records = Records::default();
            apply(&mut records, 1, &before);
            for (seq, json) in (first..).zip(changes) {
                let at = Accepted { at_us: accepted(seq * 2 + node).at_us, seq, node, now: Instant::now() };
                records.apply(&change(json, None, KeyRule::default()), at).unwrap();
            }
            (state(&records), records)
        };
        let ((mut seen_left, left_records), (mut seen_right, right_records)) = (side(&left, 0), side(&right, 1));
        let last = first + left.len().max(right.len()) as u64;
        let merge = |mut leader: Records, other: &Records| {
            leader.merge(other.everything(), last, Instant::now());
            leader
        };
        let (merged, other) = (merge(side(&left, 0).1, &right_records), merge(side(&right, 1).1, &left_records));
        prop_assert_eq!(state(&merged), state(&other));
        for (seen, changes) in [(&mut seen_left, &left), (&mut seen_right, &right)] {
            let position = before.len() as u64 + changes.len() as u64;
            apply_as_client(seen, &changes_since(&merged, position).unwrap());
            prop_assert_eq!(&*seen, &state(&merged));
        }
    }
}

#[test]
fn record_with_two_positions_gets_a_new_one_in_a_merge() {
    let written = || {
        let mut records = Records::default();
        apply(&mut records, 3, &[json!({"put": {"r": {"x": 1}}})]);
        records
    };
    let merged_later = || {
        let mut records = Records::default();
        records.merge(written().everything(), 10, Instant::now());
        records
    };
    let sent_after_merge = |mut leader: Records, other: Records| {
        leader.merge(other.everything(), 13, Instant::now());
        changes_since(&leader, 12).unwrap()["put"].clone()
    };
    assert_eq!(sent_after_merge(written(), merged_later()), json!({"r": {"x": 1}}));
    assert_eq!(sent_after_merge(merged_later(), written()), json!({"r": {"x": 1}}));
    assert_eq!(sent_after_merge(written(), written()), json!({}));
}

#[test]
fn store_gets_the_removal_of_a_later_version_before_the_older_one() {
    let written = |seq| {
        let mut records = Records::default();
        apply(&mut records, seq, &[json!({"put": {"r": seq}})]);
        records
    };
    let rows = |records: &Records| -> Vec<_> {
        records.unsaved_records(2).records.iter().map(|(_, it)| (it.version.at_us, it.is_live())).collect()
    };
    let mut replaced = written(2);
    replaced.replace(written(1).everything(), 3, Instant::now());
    assert_eq!(rows(&replaced), [(2, false), (1, true)]);
    let mut merged = written(2);
    merged.replace(RecordsPart::default(), 3, Instant::now());
    merged.merge(written(1).everything(), 4, Instant::now());
    assert_eq!(rows(&merged), [(2, false), (1, true)]);
    apply(&mut merged, 5, &[json!({"put": {"r": 5}})]);
    assert_eq!(rows(&merged), [(5, true)]);
}
