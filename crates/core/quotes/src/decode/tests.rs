//! Valid and invalid bodies in every format.

use proptest::prelude::*;

use super::*;

/// For each record its values, or the code of its rejection.
fn outcomes(batch: &Batch) -> Vec<String> {
    let mut outcomes = vec![String::new(); batch.len()];
    for indexed in &batch.quotes {
        let quote = &indexed.quote;
        let sides = quote.sides().copied().unwrap_or_default();
        let last = quote.last().map(|last| last.price);
        outcomes[indexed.index as usize] =
            format!("{} {:?} {:?} {last:?} {:?}", quote.symbol(), sides.bid, sides.ask, quote.ts());
    }
    for rejected in batch.rejected() {
        outcomes[rejected.index as usize] = rejected.rejection.code().to_owned();
    }
    outcomes
}

fn json(body: &str) -> Vec<String> {
    outcomes(&decode_json(body.as_bytes(), 100).unwrap())
}

fn refusal(decoded: Result<Batch, BodyError>) -> String {
    let error = decoded.unwrap_err();
    format!("{}: {error}", error.code())
}

#[test]
fn json_may_be_utf_16_and_have_bare_carriage_returns() {
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    let one = json(r#"{"symbol":"A","bid":1}"#);
    assert_eq!(outcomes(&decode_json(&utf16("\u{feff}{\"symbol\":\"A\",\"bid\":1}"), 100).unwrap()), one);
    for text in [
        "{\"symbol\":\"A\",\"bid\":1}\r{\"symbol\":\"A\",\"bid\":1}\r",
        "{\"symbol\":\"A\",\"bid\":1}\r\n{\"symbol\":\"A\",\"bid\":1}",
    ] {
        let both = [one.clone(), one.clone()].concat();
        assert_eq!(outcomes(&decode_ndjson(text.as_bytes(), 100).unwrap()), both, "{text:?}");
        assert_eq!(outcomes(&decode_ndjson(&utf16(&format!("\u{feff}{text}")), 100).unwrap()), both, "{text:?}");
    }
}

/// The same time in JSON, NDJSON and two tables, and in protobuf if it is a whole number.
fn batches_with_ts(ts: &str) -> Vec<Batch> {
    use prost::Message as _;
    use tickwire_proto::v1 as pb;

    let object = format!(r#"{{"symbol":"A","bid":1,"ts":{ts}}}"#);
    let mut batches = vec![decode_json(object.as_bytes(), 1).unwrap(), decode_ndjson(object.as_bytes(), 1).unwrap()];
    for name in ["ts", "date"] {
        batches.push(decode_csv(format!("symbol,bid,{name}\nA,1,{ts}").as_bytes(), 1).unwrap());
    }
    if let Ok(ts) = ts.parse() {
        let quote = pb::Quote { symbol: "A".to_owned(), bid: "1".to_owned(), ts, ..pb::Quote::default() };
        batches.push(decode_publish(&pb::PublishRequest { quotes: vec![quote] }.encode_to_vec(), 1).unwrap());
    }
    batches
}

#[test]
fn numbers_that_do_not_count_from_1970_are_rejected_with_their_cause() {
    for (ts, cause) in [
        ("45293.395833", "date of a spreadsheet"),
        ("202401020930", "time zone"),
        ("20240102093000", "time zone"),
        ("20240102093000250", "time zone"),
        ("638397846002500000", "Ticks of .NET"),
    ] {
        for batch in batches_with_ts(ts) {
            let rejection = &batch.rejected().first().unwrap_or_else(|| panic!("{ts}: {batch:?}")).rejection;
            assert!(rejection.code() == "invalid_ts" && rejection.to_string().contains(cause), "{rejection}");
        }
    }
    // Prices of March 1990 are valid.
    for ts in ["638397846", "638397846000", "638397846000000000"] {
        for batch in batches_with_ts(ts) {
            assert_eq!(batch.quotes().next().unwrap().ts(), Some(638_397_846_000_000), "{ts}");
        }
    }
}

#[test]
fn quote_without_ts_is_accepted_beside_a_time_without_a_zone() {
    let body = |text: &str| outcomes(&decode_csv(text.as_bytes(), 1).unwrap());
    assert_eq!(body("symbol,bid,ts,time\nA,1,,2024-05-01 09:30:00"), body("symbol,bid\nA,1"));
}

#[test]
fn time_that_a_table_cannot_hold_is_rejected() {
    for ts in ["71455580025001000", "9999-12-31T00:00:00Z"] {
        let batch = decode_csv(format!("symbol,bid,ts\nA,1,{ts}").as_bytes(), 1).unwrap();
        let rejection = batch.rejected()[0].rejection.to_string();
        assert!(rejection.contains("between the years 1970 and 2262"), "{rejection}");
    }
}

#[test]
fn refusal_of_a_binary_body_is_short() {
    let refusal = refusal(decode_csv(&[0x11; 50], 1));
    assert!(refusal.len() < 400, "{refusal}");
}

#[test]
fn zero_bytes_after_a_body_are_ignored() {
    let object = r#"{"symbol":"A","bid":1}"#;
    for end in ["\0", "\n\0", "\0\0\0\r\n", "\r\n\x1a"] {
        let body = |text: &str| format!("{text}{end}").into_bytes();
        for batch in [
            decode_json(&body(object), 9),
            decode_json(&body(&format!("[{object}]")), 9),
            decode_ndjson(&body(object), 9),
            decode_csv(&body("symbol,bid\nA,1"), 9),
        ] {
            assert_eq!(outcomes(&batch.unwrap()), json(object), "{end:?}");
        }
    }
    assert!(decode_json(format!("{object}\0x").as_bytes(), 9).is_err());
}

#[test]
fn rejections_quote_only_the_start_of_long_input() {
    let long = "x".repeat(1_000_000);
    for body in [
        format!(r#"{{"symbol":"A","bid":1,"pseq":"{long}"}}"#),
        format!(r#"{{"symbol":"{long}","bid":1}}"#),
        format!(r#"{{"symbol":"A","bid":"{long}"}}"#),
        format!(r#"{{"symbol":"A","bid":1,"ts":"{long}"}}"#),
        format!(r#"{{"symbol":["{long}"],"bid":1}}"#),
        format!(r#"["{long}"]"#),
    ] {
        let batch = decode_json(body.as_bytes(), 100).unwrap();
        let rejected = batch.rejected()[0].rejection.to_string();
        assert!(rejected.len() < 300, "{} bytes: {}", rejected.len(), &rejected[..100]);
    }
}

#[test]
fn json_body_is_an_object_or_an_array() {
    let plain = "EURUSD Some(1.10) Some(1.2) None Some(5)";
    assert_eq!(json(r#" {"symbol":"EURUSD","bid":1.10,"ask":"1.2","ts":5,"venue":{"x":[1]}} "#), [plain]);
    assert_eq!(json(r#"{"symbol":"EURUSD","bid":1.10,"ask":"1.2","ts":"1970-01-01T00:00:00.000005Z"}"#), [plain]);
    assert_eq!(json(r#"{"symbol":"EUR\u0055SD","bid":1.10,"ask":"1.2","ts":"5","last":null}"#), [plain]);
    assert_eq!(json("[]"), [""; 0]);
    let body = r#"[{"symbol":"A","last":1}, 7, {"symbol":"A","bid":"1,5"}, {"symbol":"A"}, {"bid":1}, {"symbol":"a b","bid":1},
        {"symbol":7,"bid":1}, {"symbol":"A","bid":1,"bid":2}, {"symbol":"A","bid":"1\u0030"}, {"symbol":"A","bid":1,"pseq":"x"},
        {"symbol":"A","bid":-1}, {"symbol":"A","bid":1,"ts":"soon"}, {"symbol":"A","bid":1,"ask_size":[1]}, {"symbol":"A","bid":1,"pseq":1},
        {"symbol":"A","bid":1,"id":7}]"#;
    let expected = [
        "A None None Some(1) None",
        "malformed",
        "invalid_price",
        "missing_field",
        "missing_field",
        "invalid_symbol",
        "malformed",
        "malformed",
        "invalid_price",
        "malformed",
        "invalid_price",
        "invalid_ts",
        "invalid_size",
        "missing_field",
        "malformed",
    ];
    assert_eq!(json(body), expected);
}

#[test]
fn numbers_of_common_json_writers_are_accepted() {
    let body = r#"[{"symbol":"A","bid":1.234e-05,"ask":"+.5"}, {"symbol":"A","bid":0.0012100000000000001,"ask":1E0},
        {"symbol":"A","bid":1,"ask":"","last":null,"ts":""}, {"symbol":"A","bid":1,"bid_size":1e-30}, {"symbol":"A","bid":1e-30},
        {"symbol":"A","bid":1,"publisher":"p","pseq":17.0}, {"symbol":"A","bid":1,"publisher":"p","pseq":"17"},
        {"symbol":"A","bid":1,"publisher":"p","pseq":17.5}]"#;
    let accepted = "A Some(1) None None None";
    let expected = [
        "A Some(0.00001234) Some(0.5) None None",
        "A Some(0.00121) Some(1) None None",
        accepted,
        accepted,
        "invalid_price",
        accepted,
        accepted,
        "malformed",
    ];
    assert_eq!(json(body), expected);
}

/// The other quotes of the body are accepted.
#[test]
fn number_that_json_does_not_allow_affects_only_its_quote() {
    let records =
        [r#"{"symbol":"A","bid":Infinity}"#, r#"{"symbol":"A","bid":.5,"ask":+1.5}"#, r#"{"symbol":"A","bid":1}"#];
    let expected = ["invalid_price", "A Some(0.5) Some(1.5) None None", "A Some(1) None None None"];
    assert_eq!(json(&format!("[{}]", records.join(","))), expected);
    assert_eq!(json(records[1]), expected[1..2]);
    assert_eq!(outcomes(&decode_ndjson(records.join("\n").as_bytes(), 9).unwrap()), expected);
}

#[test]
fn nan_is_no_value_in_every_format() {
    use prost::Message as _;
    use tickwire_proto::v1 as pb;
    let one_sided = "A None Some(1.2) None None";
    let body = r#"[{"symbol":"A","bid":NaN,"ask":1.2,"bid_size":NaN}, {"symbol":"A","bid":NaN,"ask":NaN}, {"symbol":"A","last":NaN}]"#;
    assert_eq!(json(body), [one_sided, "A None None None None", "missing_field"]);
    let table = b"symbol,bid,ask,bid_size,ask_size\nA,NaN,1.2,nan,1e-30\n";
    assert_eq!(outcomes(&decode_csv(table, 9).unwrap()), [one_sided]);
    let quote = pb::Quote { symbol: "A".into(), bid: "NaN".into(), ask: "1.2".into(), ..Default::default() };
    let message = pb::PublishRequest { quotes: vec![quote] }.encode_to_vec();
    assert_eq!(outcomes(&decode_publish(&message, 9).unwrap()), [one_sided]);
}

#[test]
fn side_without_orders_is_empty_in_every_format() {
    use prost::Message as _;
    use tickwire_proto::v1 as pb;
    let empty = "A None None None None";
    let body = r#"[{"symbol":"A","bid":0,"bid_size":0,"ask":"1.2"}, {"symbol":"A","bid":0.0,"ask":0}, {"symbol":"A","bid":null,"ask":null},
        {"symbol":"A","ask_size":0}, {"symbol":"A","bid":null,"ask":null,"last":1}, {"symbol":"A","bid":0,"bid_size":1}]"#;
    let sides_kept = "A None None Some(1) None";
    assert_eq!(json(body), ["A None Some(1.2) None None", empty, empty, empty, sides_kept, "invalid_price"]);
    let batch = decode_json(body.as_bytes(), 9).unwrap();
    let replaces: Vec<_> = batch.quotes().map(|quote| quote.sides().is_some()).collect();
    assert_eq!(replaces, [true, true, true, true, false]);
    let table = b"symbol,bid,bid_size,ask,ask_size,last\nA,0,0,1.2,5,0\nA,0,,0,,\n";
    assert_eq!(outcomes(&decode_csv(table, 9).unwrap()), ["A None Some(1.2) None None", empty]);
    let quote = pb::Quote { symbol: "A".into(), bid_size: "0".into(), ask: "1.2".into(), ..Default::default() };
    let message = pb::PublishRequest { quotes: vec![quote] }.encode_to_vec();
    assert_eq!(outcomes(&decode_publish(&message, 9).unwrap()), ["A None Some(1.2) None None"]);
}

#[test]
fn unit_of_ts_is_recognised_in_every_format() {
    use prost::Message as _;
    use tickwire_proto::v1 as pb;
    let expected = "A Some(1) None None Some(1714555800250000)";
    for ts in ["1714555800.25", "1714555800250", "1714555800250000", "\"1714555800250000123\"", "1.71455580025E12"] {
        assert_eq!(json(&format!(r#"{{"symbol":"A","bid":1,"ts":{ts}}}"#)), [expected], "{ts}");
        let table = format!("symbol,bid,ts\nA,1,{ts}\n");
        assert_eq!(outcomes(&decode_csv(table.as_bytes(), 1).unwrap()), [expected], "{ts}");
    }
    let quote = pb::Quote { symbol: "A".into(), bid: "1".into(), ts: 1_714_555_800_250, ..Default::default() };
    let message = pb::PublishRequest { quotes: vec![quote] }.encode_to_vec();
    assert_eq!(outcomes(&decode_publish(&message, 1).unwrap()), [expected]);
}

#[test]
fn malformed_json_body_is_refused() {
    let refused = |body: &[u8]| refusal(decode_json(body, 2));
    assert!(refused(b"").contains("empty"));
    assert!(refused(b"7").contains("an object") || refused(b"7").contains("JSON object"));
    assert!(refused(b"[{\"symbol\":\"A\",\"bid\":1},").contains("line 1 column"));
    assert!(refused(b"{\"symbol\":\"A\",\"bid\":1} x").contains("trailing"));
    assert!(refused(b"{\"symbol\":\"\xff\"}").contains("UTF-8"));
    assert!(refused(b"[1,2,3]").starts_with("too_large: a batch holds at most 2"));
}

#[test]
fn plain_line_with_a_wrong_type_is_rejected_with_its_number() {
    let batch = decode_ndjson(b"\n{\"symbol\":\"A\",\"bid\":1,\"id\":5}", 10).unwrap();
    assert_eq!(batch.rejected()[0].rejection.to_string(), "line 2: id must be a string, seen 5");
}

#[test]
fn bad_line_rejects_only_itself() {
    let body =
        b"{\"symbol\":\"A\",\"bid\":1}\r\n\n  \n{\"symbol\":\"A\",\"bid\":\n[]\n\xff\n{\"symbol\":\"B\",\"bid\":2}";
    let batch = decode_ndjson(body, 10).unwrap();
    assert_eq!(
        outcomes(&batch),
        ["A Some(1) None None None", "malformed", "malformed", "malformed", "B Some(2) None None None"]
    );
    let problem = batch.rejected()[0].rejection.to_string();
    assert!(problem.starts_with("line 4: EOF while parsing") && problem.ends_with("at column 20"), "{problem}");
    assert!(refusal(decode_ndjson(b"{}\n{}\n{}", 2)).starts_with("too_large"));
    assert_eq!(outcomes(&decode_ndjson(b"", 2).unwrap()), [""; 0]);
}

#[test]
fn csv_columns_are_named_in_any_order() {
    let body = "\u{feff}bid, symbol ,ts,id,publisher,pseq,ask\n1.10,EURUSD,5,,,,1.2\n,EURUSD,,,,,\n1,A,,x,p,7,\n1,A,,,p,,\n1,A,,,p,x,\n1,A\n\"1\",\"A\",,,,,\n\t1\x0c,A,,,,,\n1\x0b,A,,,,,\n";
    let batch = decode_csv(body.as_bytes(), 10).unwrap();
    assert_eq!(
        outcomes(&batch),
        [
            "EURUSD Some(1.10) Some(1.2) None Some(5)",
            "missing_field",
            "A Some(1) None None None",
            "missing_field",
            "invalid_mark",
            "malformed",
            "A Some(1) None None None",
            "A Some(1) None None None",
            "invalid_price",
        ]
    );
    let marked = batch.quotes().nth(1).unwrap();
    assert_eq!((marked.id().unwrap().as_str(), marked.mark().unwrap().pseq), ("x", 7));
    assert_eq!(batch.rejected()[3].rejection.to_string(), "line 7: has 2 cells, the header has 7");
}

#[test]
fn invalid_csv_headers_are_refused() {
    let refused = |body: &str| refusal(decode_csv(body.as_bytes(), 1));
    assert!(refused("EURUSD,1,2\n").contains("unknown column \"EURUSD\"; the columns are symbol"));
    assert!(refused("bid,ask\n1,2\n").contains("including symbol"));
    assert!(refused("").contains("including symbol"));
    assert!(refused("symbol,bid,bid\n").contains("twice"));
    assert!(refused("symbol,bid\nA,1\nA,2\n").starts_with("too_large"));
}

#[test]
fn protobuf_quotes_are_validated() {
    use prost::Message as _;
    use tickwire_proto::v1 as pb;
    let quote = |symbol: &str, bid: &str| pb::Quote { symbol: symbol.into(), bid: bid.into(), ..pb::Quote::default() };
    let quotes = vec![
        quote("A", "1.10"),
        quote("A", "1,5"),
        quote("", "1"),
        quote("A", ""),
        pb::Quote { pseq: 1, ..quote("A", "1") },
    ];
    let message = pb::PublishRequest { quotes }.encode_to_vec();
    let batch = decode_publish(&message, 10).unwrap();
    assert_eq!(
        outcomes(&batch),
        ["A Some(1.10) None None None", "invalid_price", "invalid_symbol", "missing_field", "missing_field"]
    );
    assert!(refusal(decode_publish(&message, 2)).starts_with("too_large"));
}

#[test]
fn byte_order_mark_is_skipped() {
    let object = "\u{feff}{\"symbol\":\"A\",\"bid\":1}";
    let table = "\u{feff}symbol,bid\nA,1\n";
    for batch in
        [decode_json(object.as_bytes(), 1), decode_ndjson(object.as_bytes(), 1), decode_csv(table.as_bytes(), 1)]
    {
        assert_eq!(batch.unwrap().quotes().count(), 1);
    }
}

#[test]
fn update_json_converts_to_the_public_message() {
    let payload =
        bytes::Bytes::from_static(br#"{"symbol":"A","bid":"1.10","ts":5,"crossed":true,"epoch":"e","seq":7,"n":3}"#);
    let update = update_from_json(&payload).unwrap();
    assert_eq!((update.bid.as_str(), update.ask.as_str(), update.ts, update.seq, update.n), ("1.10", "", 5, 7, 3));
}

proptest! {
    /// No input makes a decoder panic, and every record is either accepted or rejected.
    #[test]
    fn every_record_is_a_quote_or_a_rejection(body in "[\\[\\]{}\",:a-z0-9\\\\ \n.-]{0,200}") {
        let decoded = [decode_json(body.as_bytes(), 50), decode_ndjson(body.as_bytes(), 50), decode_csv(body.as_bytes(), 50)];
        for batch in decoded.into_iter().flatten() {
            prop_assert_eq!(batch.len(), batch.quotes().len() + batch.rejected().len());
        }
    }

    #[test]
    fn every_format_keeps_digits(bid in "(0|[1-9][0-9]{0,17})\\.[0-9]{0,17}[1-9]", ask in "[1-9][0-9]{0,17}") {
        let object = format!(r#"{{"symbol":"A","bid":{bid},"ask":"{ask}"}}"#);
        let table = format!("symbol,bid,ask\nA,{bid},{ask}\n");
        for batch in [decode_json(object.as_bytes(), 1), decode_ndjson(object.as_bytes(), 1), decode_csv(table.as_bytes(), 1)] {
            let batch = batch.unwrap();
            let sides = *batch.quotes().next().unwrap().sides().unwrap();
            prop_assert_eq!((sides.bid.unwrap().to_string(), sides.ask.unwrap().to_string()), (bid.clone(), ask.clone()));
        }
    }
}
