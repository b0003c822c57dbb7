use std::collections::BTreeMap;

use proptest::prelude::*;
use serde_json::{Value, json};

use super::{
    record::BookKind,
    side::Level,
    view::{PriceStep, ViewShape},
    *,
};
use crate::{Decimal, Quote, Rejection, decode::decode_json};

fn decode(members: &str) -> Result<Quote, Rejection> {
    let batch = decode_json(format!(r#"{{"symbol":"A",{members}}}"#).as_bytes(), 1).unwrap();
    let quote = batch.quotes().next().cloned();
    quote.ok_or_else(|| batch.rejected()[0].rejection.clone())
}

fn record(kind: &str, members: &str) -> BookRecord {
    decode(&format!(r#""book":"{kind}",{members}"#)).unwrap().book().unwrap().clone()
}

fn book(members: &str) -> Book {
    Book::new(&record("snapshot", members), Book::LEVELS_MAX)
}

fn view(book: &Book, depth: usize, step: Option<&str>) -> Value {
    let step = step.map(|step| PriceStep::new(step.parse().unwrap()).unwrap());
    let mut json = b"{".to_vec();
    book.write_view(ViewShape { depth, step }, &mut json);
    json.push(b'}');
    serde_json::from_slice(&json).unwrap()
}

fn is_incomplete(book: &Book, depth: usize, step: Option<&str>) -> bool {
    view(book, depth, step)["incomplete"] == true
}

#[test]
fn usual_spellings_give_the_same_record() {
    let expected = record("delta", r#""book_seq":7,"bids":[["1.5","2"],["1.4","0"]]"#);
    for members in [
        r#""book_seq":"7","bids":[[1.4,0],[1.5,2]],"asks":null"#,
        r#""book_seq":7.0,"bids": [ [ "15e-1" , 2 , 3, [] ] , [1.4, 1e-30] ] ,"asks":[ ]"#,
        r#""book_seq":7,"book_prev":NaN,"bid":null,"ask":NaN,"bids":[[1.5,9],[1.4,0],[1.50,2]],"asks":NaN"#,
    ] {
        assert_eq!(record("DELTA", members), expected, "{members}");
    }
    assert_eq!(record("stale", r#""publisher":"a""#).fields().kind, BookKind::Stale);
}

#[test]
fn malformed_record_is_refused_with_its_cause() {
    let too_many = format!(r#""book":"delta","book_seq":1,"bids":[{}[1,1]]"#, "[1,1],".repeat(BookRecord::LEVELS_MAX));
    for (members, cause) in [
        (r#""book":"update""#, "expected snapshot, delta or stale"),
        (r#""book":"delta","bids":[]"#, "needs book_seq"),
        (r#""book":"delta","book_seq":-1"#, "whole number"),
        (r#""book":"delta","book_prev":1,"book_seq":2,"b":[]"#, "needs bids or asks"),
        (r#""book":"snapshot","buys":[]"#, "needs bids or asks"),
        (r#""book":"snapshot","bids":[[0,1]]"#, "price in bids is 0"),
        (r#""book":"snapshot","asks":[[1,-1]]"#, "size in asks is below zero"),
        (r#""book":"snapshot","asks":[[1,NaN]]"#, "size in asks is not a number"),
        (r#""book":"snapshot","bids":[[1.1,1],[1.10,2]]"#, "twice"),
        (r#""book":"snapshot","bids":[[1]]"#, "list of [price, size]"),
        (r#""book":"snapshot","bids":[{"price":1,"size":1}]"#, "list of [price, size]"),
        (r#""book":"snapshot","bids":"[[1,1]""#, "list of [price, size]"),
        (&too_many, "at most 100,000"),
    ] {
        let rejection = decode(members).unwrap_err();
        assert_eq!(rejection.label(), "invalid_book");
        assert!(rejection.to_string().contains(cause), "{rejection}");
    }
}

#[test]
fn quote_with_a_field_book_stays_a_quote() {
    for members in [r#""book":"snapshot","bid":1,"bids":7"#, r#""book":"fx","bid":null,"ask":null"#] {
        assert!(decode(members).unwrap().sides().is_some(), "{members}");
    }
}

#[test]
fn delta_must_continue_the_number_of_the_book() {
    use DeltaPlace::{AfterGap, Heartbeat, Next, Repeated};
    let numbered = book(r#""book_seq":100,"bids":[]"#);
    for (members, place) in [
        (r#""book_seq":101"#, Next),
        (r#""book_prev":95,"book_seq":107"#, Next),
        (r#""book_prev":100,"book_seq":3"#, Next),
        (r#""book_seq":100"#, Heartbeat),
        (r#""book_seq":100,"bids":[[1,1]]"#, Repeated),
        (r#""book_seq":99"#, Repeated),
        (r#""book_seq":102"#, AfterGap),
        (r#""book_prev":101,"book_seq":101"#, AfterGap),
        (r#""book_prev":105,"book_seq":3"#, AfterGap),
    ] {
        assert_eq!(numbered.place_of(&record("delta", &format!(r#""asks":[],{members}"#))), place, "{members}");
    }
    assert_eq!(numbered.place_of(&record("delta", r#""book_seq":100"#)), Heartbeat);
    assert_eq!(numbered.place_of(&record("delta", r#""book_seq":101,"b":[[1,1]]"#)), AfterGap);
    assert_eq!(book(r#""bids":[]"#).place_of(&record("delta", r#""book_seq":1"#)), AfterGap);
}

#[test]
fn groups_round_away_from_the_spread_and_have_exact_sums() {
    let book = book(r#""bids":[["9.90",0.1],[9.5,0.2],[9.4,1],[0.1,1]],"asks":[[10,1],[10.1,2],[10.5,0.25]]"#);
    assert_eq!(view(&book, 1, None), json!({"bids": [["9.90", "0.1"]], "asks": [["10", "1"]]}));
    let grouped = view(&book, 5, Some("0.50"));
    assert_eq!(grouped["bids"], json!([["9.5", "0.3"], ["9.0", "1"], ["0.0", "1"]]));
    assert_eq!(grouped["asks"], json!([["10.0", "1"], ["10.5", "2.25"]]));
    for step in ["0", "0.25", "3", "15"] {
        assert_eq!(PriceStep::new(step.parse().unwrap()), None);
    }
}

#[test]
fn largest_numbers_are_grouped_without_an_overflow() {
    let most = "999999999999999999.9";
    let book = book(&format!(r#""asks":[[{most},{most}],[{most}9,{most}]]"#));
    assert_eq!(view(&book, 5, Some("5e17"))["asks"], json!([["1000000000000000000", "1999999999999999999.8"]]));
}

#[test]
fn view_beyond_the_known_levels_is_incomplete() {
    let partial = book(r#""partial":true,"bids":[[9,1],[8,1]]"#);
    let limited = Book::new(&record("snapshot", r#""bids":[[9,1],[8,1],[7,1]]"#), 2);
    for mut book in [partial, limited] {
        assert!(!is_incomplete(&book, 2, None) && !is_incomplete(&book, 1, Some("2")));
        assert!(is_incomplete(&book, 3, None) && is_incomplete(&book, 1, Some("5")));
        book.apply(&record("delta", r#""book_seq":1,"bids":[[9,0],[5,1]]"#));
        let moved = Book::new(&book.snapshot(None), Book::LEVELS_MAX);
        assert!(!is_incomplete(&moved, 1, None) && is_incomplete(&moved, 2, None));
        assert_eq!(moved.bids().known_count(), 1);
    }
}

#[test]
fn level_that_leaves_the_window_is_gone() {
    let mut book = book(r#""window":2,"bids":[[9,1],[8,1]],"asks":[[8.5,1]]"#);
    book.apply(&record("delta", r#""book_seq":1,"bids":[[10,1]]"#));
    book.apply(&record("delta", r#""book_seq":2,"bids":[[10,0],[7,1]]"#));
    let expected = json!({"bids": [["9", "1"], ["7", "1"]], "asks": [["8.5", "1"]], "book_seq": 2, "crossed": true});
    assert_eq!(view(&book, 2, None), expected);
    assert!(is_incomplete(&book, 3, None));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn small_and_large_deltas_agree_with_a_map(
        deltas in prop::collection::vec(prop::collection::vec((1..900_u128, 0..3_u128), 0..600), 1..5)
    ) {
        let number = |digits| Decimal::from_parts(digits, 1).unwrap();
        let level = |(price, size)| Level { price: number(price), size: number(size) };
        let mut book = book(r#""bids":[]"#);
        let mut model = BTreeMap::new();
        for changes in deltas {
            let bids: Vec<_> = changes.iter().copied().map(level).collect();
            let asks = bids.clone();
            let fields = BookFields { kind: BookKind::Delta, seq: Some(1), bids, asks, ..BookFields::default() };
            book.apply(&BookRecord::new(fields).unwrap());
            model.extend(changes);
            model.retain(|_, size| *size > 0);
            prop_assert!(book.asks().levels().eq(model.clone().into_iter().map(level)));
            prop_assert!(book.bids().levels().eq(book.asks().levels().rev()));
        }
    }
}

#[test]
fn sides_can_have_capitals_and_asks_can_be_offers() {
    let usual = record("snapshot", r#""bids":[[1,1]],"asks":[[2,1]]"#);
    assert_eq!(record("snapshot", r#""Bids":[[1,1]],"offers":[[2,1]]"#), usual);
}
