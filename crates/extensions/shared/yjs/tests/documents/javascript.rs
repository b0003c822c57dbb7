//! Updates that Yjs 13.6 has created.

use bytes::Bytes;
use tickwire_yjs::{ClockRange, Document, StateVector, Update};

/// Text with formats, an embedded image and a deleted letter; a map with every kind of value, an overwritten key,
/// binary data and a subdocument; an array with a deleted map, a text, an array and an XML fragment; XML with an
/// element, an attribute, a text and a hook.
const ALL_TYPES: &str = concat!(
    "011601000601017404626f6c6404747275658101000184010109c3a4e282acf09f988086010504626f6c64046e756c6c8501061a7b2269",
    "6d616765223a5b2278222c6e756c6c2c2d313530305d7d2801016d03616e7901750c7f7e7d077dec047c3fc000007b3fb999999999999a",
    "7a100000000000000078797704746578747601016b75017d01740201022301016d0662696e617279030304052101016d016b01a8010a01",
    "7d0208010161027d01770374776f81010d01000187010e020400011002696e870110002901016d03646f6304677569647601086175746f",
    "4c6f6164780701017803017028000115016301770164870115060400011703786d6c8701170504686f6f6b8701130401010301010a010e",
    "02",
);

/// JSON values, which old versions have created.
const JSON: &str = "010102000201016103077b2261223a317d09756e646566696e65640322782200";

/// The first, third and fifth update of [`TYPED`]. They wait for the others.
const WITH_GAP: &str = "010303000401017401610a0184030101630103010301";

/// Somebody types "abcd" and deletes the last letter.
const TYPED: [&str; 5] =
    ["0101030004010174016100", "01010301840300016200", "01010302840301016300", "01010303840302016400", "000103010301"];

fn update(hex: &str) -> Update {
    let digits = hex.as_bytes().chunks(2).map(|digits| std::str::from_utf8(digits).unwrap());
    let bytes: Bytes = digits.map(|digits| u8::from_str_radix(digits, 16).unwrap()).collect();
    Update::check(bytes).unwrap()
}

fn compacted<'a>(updates: impl IntoIterator<Item = &'a &'a str>) -> Document {
    let mut document = Document::default();
    for (index, hex) in updates.into_iter().enumerate() {
        document.append(index as u64 + 1, &update(hex));
    }
    assert!(document.replace(document.snapshot().compact()));
    document
}

#[test]
fn compaction_does_not_change_a_document_that_yjs_has_compacted() {
    for hex in [ALL_TYPES, JSON, WITH_GAP] {
        assert_eq!(compacted([&hex]).compacted(), update(hex).bytes());
    }
}

#[test]
fn typed_letters_become_one_text() {
    let document = compacted(&TYPED);
    assert_eq!(document.compacted()[..], *b"\x01\x02\x03\0\x04\x01\x01t\x03abc\x81\x03\x02\x01\x01\x03\x01\x03\x01");
    let mut backwards = TYPED;
    backwards.reverse();
    assert_eq!(compacted(&backwards).compacted(), document.compacted());
    assert_eq!(document.state_vector().encode(), [1, 3, 4]);
}

#[test]
fn updates_that_wait_for_others_survive_compaction() {
    let mut document = compacted(&[TYPED[0], TYPED[2], TYPED[4]]);
    assert_eq!(document.compacted(), update(WITH_GAP).bytes());
    assert_eq!(document.state_vector().encode(), [1, 3, 1]);
    assert_eq!(document.quick_answer(&StateVector::default()), None);
    assert_eq!(document.unknown_part(&update(WITH_GAP)), None);
    document.append(4, &update(TYPED[1]));
    assert_eq!(document.state_vector().encode(), [1, 3, 3]);
    document.append(5, &update(TYPED[3]));
    assert_eq!(document.snapshot().compact().bytes(), compacted(&TYPED).compacted());
}

#[test]
fn insertions_of_an_update_are_known() {
    assert_eq!(update(TYPED[2]).insertions(), [ClockRange { client: 3, start: 2, end: 3 }]);
    assert!(update(TYPED[4]).insertions().is_empty() && !update(TYPED[4]).is_empty());
    assert!(update("0000").is_empty());
}

#[test]
fn client_gets_only_the_missing_part() {
    let mut document = compacted(&TYPED[..2]);
    document.append(3, &update(TYPED[2]));
    let state = |clock| StateVector::from_iter([(3, clock)]);
    let missing = |clock| document.snapshot().missing(&state(clock));
    assert_eq!(missing(1)[..], *b"\x01\x01\x03\x01\x84\x03\0\x02bc\0");
    assert_eq!(missing(3)[..], [0, 0]);
    let quick = |state: &StateVector| document.quick_answer(state).map(|parts| parts.concat());
    assert_eq!(
        quick(&StateVector::default()).unwrap(),
        *b"\x01\x01\x03\0\x04\x01\x01t\x02ab\0\x01\x01\x03\x02\x84\x03\x01\x01c\0"
    );
    assert_eq!(quick(&state(1)), None);
    assert_eq!(quick(&state(2)).unwrap(), *update(TYPED[2]).bytes());
}

/// A client sends all its deletions again when it reconnects.
#[test]
fn unknown_part_of_an_update_is_small() {
    let document = compacted(&TYPED);
    assert_eq!(document.unknown_part(&Update::check(document.compacted().clone()).unwrap()), None);
    let with_new_letter = update("0101030484030201650103010301");
    assert_eq!(document.unknown_part(&with_new_letter), Some(update("01010304840302016500")));
    let with_new_deletion = update("0001030200010202");
    assert_eq!(document.unknown_part(&with_new_deletion), Some(update("0001030200010201")));
}

#[test]
fn replacement_keeps_later_updates() {
    let mut document = Document::default();
    let empty = document.snapshot();
    document.append(1, &update(TYPED[0]));
    let first = document.snapshot();
    document.append(2, &update(TYPED[1]));
    let second = document.snapshot();
    document.append(3, &update(TYPED[2]));
    assert!(document.replace(second.compact()));
    assert!(!document.replace(first.compact()), "the document has changed");
    assert_eq!(document.updates().map(|(seq, _)| seq).collect::<Vec<_>>(), [3]);
    assert_eq!((document.compacted_seq(), document.state_vector().get(3)), (2, 3));

    assert!(document.replace(document.snapshot().compact()));
    assert!(!document.replace(empty.compact()), "the document is not empty any more");
    assert_eq!(document.state_vector().get(3), 3);
    let mut copy = Document::default();
    copy.append(2, &Update::check(document.compacted().clone()).unwrap());
    assert!(copy.replace(copy.snapshot().compact()));
    assert_eq!((copy.compacted(), copy.compacted_seq(), copy.size()), (document.compacted(), 2, 13));
}
