use std::collections::BTreeMap;

use proptest::prelude::*;
use tickwire_pubsub::{NodeId, Topic};

use super::*;
use crate::entry::Origin;

fn entry(key: u8, version: u64) -> Arc<Entry> {
    let (topic, origin) = (Topic::new("lobby").unwrap(), Origin::of(&NodeId::new("a", 1)));
    let (key, meta) = (format!("user:{key:03}").into(), "{}".into());
    Arc::new(Entry { topic, key, meta, origin, version, previous: 0 })
}

fn text(payload: &Payload) -> String {
    String::from_utf8(payload.bytes().to_vec()).unwrap()
}

proptest! {
    /// After any sequence of changes, a roster is sorted, counts its entries and finds them. A clone does not change.
    #[test]
    fn roster_behaves_like_a_sorted_set(changes in prop::collection::vec((any::<u8>(), any::<bool>()), 0..900)) {
        let (mut roster, mut expected, mut version) = (Roster::default(), BTreeMap::new(), 0);
        let mut snapshot = (Roster::default(), Vec::new());
        for (index, (key, is_join)) in changes.into_iter().enumerate() {
            if is_join {
                version += 1;
                let entry = entry(key, version);
                expected.insert((entry.key.clone(), version), Arc::clone(&entry));
                roster.insert(entry);
            } else if let Some(old) = expected.keys().nth(usize::from(key) % expected.len().max(1)).cloned() {
                roster.remove(&expected.remove(&old).unwrap());
            }
            if index == 400 {
                snapshot = (roster.clone(), expected.values().cloned().collect());
            }
        }
        let all: Vec<_> = expected.values().cloned().collect();
        let mut keys: Vec<_> = all.iter().map(|entry| &entry.key).collect();
        keys.dedup();
        prop_assert_eq!(roster.count(), Count { keys: keys.len(), entries: all.len() });
        prop_assert!(roster.iter().eq(all.iter()));
        prop_assert!(snapshot.0.iter().eq(snapshot.1.iter()));
        for key in ["", "user:100", "user:1005", "z"] {
            prop_assert!(roster.after(Some(key)).eq(all.iter().filter(|entry| &*entry.key > key)), "after {}", key);
            prop_assert!(roster.of(key).eq(all.iter().filter(|entry| &*entry.key == key)), "of {}", key);
        }
    }
}

#[test]
fn presence_state_lists_the_metas_of_each_key() {
    let mut roster = Roster::default();
    assert_eq!(text(&roster.to_state()), "{}");
    let mut replaced =
        Entry { key: "a\"b".into(), meta: r#"{"x":{}, "phx_ref":"mine"}"#.into(), ..(*entry(0, 3)).clone() };
    replaced.previous = 2;
    [entry(1, 1), Arc::new(replaced), entry(1, 2)].into_iter().for_each(|entry| roster.insert(entry));
    let tag = |version| entry(0, version).reference().to_string();
    let expected = format!(
        concat!(
            r#"{{"a\"b":{{"metas":[{{"x":{{}}, "phx_ref":"mine","phx_ref":"{}","phx_ref_prev":"{}"}}]}},"#,
            r#""user:001":{{"metas":[{{"phx_ref":"{}"}},{{"phx_ref":"{}"}}]}}}}"#
        ),
        tag(3),
        tag(2),
        tag(1),
        tag(2)
    );
    assert_eq!(text(&roster.to_state()), expected);
    let state: serde_json::Value = serde_json::from_slice(roster.to_state().bytes()).unwrap();
    assert_eq!(state["a\"b"]["metas"][0]["phx_ref"], *tag(3), "the last phx_ref wins over one in the meta");
}
