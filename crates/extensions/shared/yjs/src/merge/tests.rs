use super::*;
use crate::Update;

fn merged(parts: &[&[u8]]) -> Vec<u8> {
    for part in parts {
        Update::check(Bytes::copy_from_slice(part)).unwrap();
    }
    let merged = merge(parts, &StateVector::default()).bytes;
    Update::check(merged.clone()).unwrap();
    merged.to_vec()
}

/// Client 1 has written this text into "t".
fn text(text: &str) -> Vec<u8> {
    [b"\x01\x01\x01\0\x04\x01\x01t", &[u8::try_from(text.len()).unwrap()][..], text.as_bytes(), b"\0"].concat()
}

/// Yjs shows half of a character as U+FFFD, if a client deletes or separates the other half.
#[test]
fn half_of_a_character_is_replaced() {
    let text = text("a😀b");
    assert_eq!(
        merged(&[&text, b"\0\x01\x01\x01\x01\x01"]),
        b"\x01\x03\x01\0\x04\x01\x01t\x01a\x81\x01\0\x01\x84\x01\x01\x04\xef\xbf\xbdb\x01\x01\x01\x01\x01"
    );
    assert_eq!(
        merged(&[&text, b"\0\x01\x01\x01\x02\x01"]),
        b"\x01\x03\x01\0\x04\x01\x01t\x04a\xef\xbf\xbd\x81\x01\x01\x01\x84\x01\x02\x01b\x01\x01\x01\x02\x01"
    );
    let known: StateVector = [(1, 2)].into_iter().collect();
    assert_eq!(merge(&[&text], &known).bytes[..], *b"\x01\x01\x01\x02\x84\x01\x01\x04\xef\xbf\xbdb\0");
}

/// Client 1 types "a", and then "b" between it and a letter of client 2.
#[test]
fn letters_with_different_right_neighbours_stay_apart() {
    let letters = b"\x01\x02\x01\0\x04\x01\x01t\x01a\xc4\x01\0\x02\0\x01b\0";
    assert_eq!(merged(&[letters]), letters);
}

#[test]
fn first_of_several_versions_of_an_insertion_counts() {
    let long = text("abcdef");
    // Client 1 claims other letters for the clocks 2 and 4 to 7.
    let other = b"\x01\x03\x01\x02\x84\x01\x01\x01X\x0a\x01\x84\x01\x03\x04YYYY\0";
    assert_eq!(merged(&[&long, other]), text("abcdefYY"));
    assert_eq!(merged(&[other, &long]), text("abXdYYYY"));
    // It claims that they were deleted, but without a deletion.
    assert_eq!(merged(&[&long, b"\x01\x01\x01\0\0\x06\0"]), long);
}

/// The map 1:0 contains a text with a letter of client 2.
#[test]
fn content_of_deleted_types_is_collected() {
    let nested = b"\x02\x01\x02\0\x04\0\x01\x01\x01x\x03\x01\0\x27\x01\x01m\x01k\x01\x27\0\x01\0\x01t\x02\x21\x01\x01m\x01l\x01\0";
    let kept = merged(&[nested]);
    assert_eq!(merged(&[&kept, b"\0\x01\x01\x01\0\x01"]), b"\x02\x01\x02\0\0\x01\x03\x01\0\x21\x01\x01m\x01k\x01\0\x01\x21\x01\x01m\x01l\x01\x02\x02\x01\0\x01\x01\x01\0\x03");
}

/// No real client creates this. Yjs keeps the first two for later, and regards a letter as a deleted type.
#[test]
fn insertions_that_refer_to_each_other_are_kept() {
    let circle = b"\x02\x01\x02\0\x84\x01\0\x01a\x01\x01\0\x84\x02\0\x01b\0";
    let in_a_letter = b"\x01\x01\x03\0\x04\0\x02\0\x01c\0";
    let expected = b"\x03\x01\x03\0\0\x01\x01\x02\0\x84\x01\0\x01a\x01\x01\0\x84\x02\0\x01b\x01\x03\x01\0\x01";
    assert_eq!(merged(&[circle, in_a_letter]), expected);
}

#[test]
fn known_part_of_a_range_is_removed() {
    let range = |client, start, end| ClockRange { client, start, end };
    let all = [range(9, 0, 10), range(9, 12, 14), range(5, 3, 9)];
    let known = [range(9, 2, 3), range(9, 5, 13), range(6, 0, 99), range(5, 0, 4)];
    let left = [range(9, 0, 2), range(9, 3, 5), range(9, 13, 14), range(5, 4, 9)];
    assert_eq!(difference(&all, &known), left);
    assert_eq!(difference(&all, &[]), all);
    assert!(difference(&all, &all).is_empty());
}
