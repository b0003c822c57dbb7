use bytes::Bytes;
use proptest::prelude::*;
use prost::Message as _;
use tickwire_proto::v1 as pb;

use super::*;
use crate::FieldError;

const TS: i64 = 1_797_926_180_845_468;

fn fields(pairs: &[(&str, &str)]) -> Fields {
    Fields::new(pairs.iter().map(|(name, path)| ((*name).to_owned(), (*path).to_owned()))).unwrap()
}

fn json(pairs: &[(&str, &str)]) -> Decoder {
    decoder(Format::Json(fields(pairs)))
}

fn decoder(format: Format) -> Decoder {
    Decoder {
        format,
        filter: Filter::default(),
        topic: "QUOTES".into(),
        publisher: "p".into(),
        uses_message_ids: false,
        quotes_max: 3,
        names: FieldNames::default(),
    }
}

fn record(value: impl AsRef<[u8]>) -> Record {
    Record { offset: 2, value: Bytes::copy_from_slice(value.as_ref()), ..Record::default() }
}

fn quotes(decoder: &Decoder, record: &Record) -> Vec<Quote> {
    let mut quotes = VecDeque::new();
    assert_eq!(decoder.decode(record, &mut quotes), None);
    quotes.into()
}

/// Symbol and bid of each quote, and then the code and the places of the fault.
fn summary(decoder: &Decoder, record: &Record) -> String {
    let mut quotes = VecDeque::new();
    let fault = decoder.decode(record, &mut quotes).map(|fault| format!("{} {:?}", fault.code, fault.places));
    quotes.retain(|quote| quote.notice().is_none());
    let quotes = quotes.iter().map(|quote| format!("{} {}", quote.symbol(), quote.sides().unwrap().bid.unwrap()));
    quotes.chain(fault).collect::<Vec<_>>().join(", ")
}

#[test]
fn refused_price_leaves_a_notice_in_its_place() {
    let body = r#"[{"symbol":"A","bid":1},{"symbol":"A","bid":-1},{"symbol":"A","bid":2}]"#;
    let mut quotes = VecDeque::new();
    assert_eq!(json(&[]).decode(&record(body), &mut quotes).unwrap().places, [1]);
    let places = quotes.iter().map(|quote| (pseq_of(quote) % (1 << PLACE_BITS), quote.notice().is_some()));
    assert_eq!(Vec::from_iter(places), [(0, false), (1, true), (2, false)]);
}

#[test]
fn each_format_is_read_with_and_without_the_prefix_of_a_schema_registry() {
    let quote = |symbol: &str, bid: &str| pb::Quote { symbol: symbol.into(), bid: bid.into(), ..Default::default() };
    let message = pb::PublishRequest { quotes: vec![quote("A", "1.10"), quote("B", "2")] }.encode_to_vec();
    let short = fields(&[("symbol", "s"), ("bid", "b")]);
    let cases: [(Format, &[u8], &[u8]); 8] = [
        (Format::Json(Fields::default()), b"", br#"[{"symbol":"A","bid":1.10},{"symbol":"B","bid":"2"}]"#),
        (Format::Json(short.clone()), b"", br#" [{"s":"A","b":1.10},{"s":"B","b":"2"}]"#),
        (Format::Ndjson(Fields::default()), b"", b"{\"symbol\":\"A\",\"bid\":1.10}\n{\"symbol\":\"B\",\"bid\":2}"),
        (Format::Ndjson(short), b"", b"{\"s\":\"A\",\"b\":1.10}\r\n\r\n{\"s\":\"B\",\"b\":2}\r\n"),
        (Format::Csv { columns: None }, b"", b"bid,symbol\n1.10,A\n2,B\n"),
        (Format::Csv { columns: Some("symbol,bid".into()) }, b"", b"A,1.10\nB,2"),
        (Format::Protobuf, b"\x00", &message),
        (Format::Protobuf, b"\x04\x02\x06", &message),
    ];
    for (format, indexes, body) in cases {
        let decoder = decoder(format);
        assert_eq!(summary(&decoder, &record(body)), "A 1.10, B 2", "{decoder:?}");
        assert_eq!(summary(&decoder, &record([b"\0\0\x01\x86\xa1", indexes, body].concat())), "A 1.10, B 2");
    }
}

#[test]
fn paths_reach_into_objects_and_arrays() {
    let decoder = json(&[("symbol", "data.s"), ("bid", "data.bids.0.0"), ("ask", "best.ask"), ("id", "")]);
    let text = r#"{"id":5,"best.ask":"1.3","data":{"s":"A","bids":[["1.20","7"],["1.1","9"]]},"ask_size":4}"#;
    let quote = &quotes(&decoder, &record(text))[0];
    let sides = quote.sides().unwrap();
    assert_eq!([sides.bid, sides.ask, sides.ask_size].map(|it| it.unwrap().to_string()), ["1.20", "1.3", "4"]);
    assert_eq!((quote.symbol().as_str(), quote.id()), ("A", None));
}

#[test]
fn renamed_fields_accept_the_same_spellings_as_usual_ones() {
    let text = "\u{feff}{\"s\":\"A\",\"\\u0062\":+1.5,\"ask\":NaN}\n";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
    for body in [text.as_bytes(), &utf16] {
        assert_eq!(summary(&json(&[("symbol", "s"), ("bid", "b")]), &record(body)), "A 1.5");
    }
}

#[test]
fn symbol_comes_from_the_fields_or_else_the_header_or_else_the_key() {
    let with_key = |value| Record { key: Some("KEY".into()), ..record(value) };
    let with_header = |value| Record { headers: vec![("symbol".into(), "HEADER".into())], ..with_key(value) };
    for decoder in [json(&[]), json(&[("ask", "a")]), decoder(Format::Ndjson(Fields::default()))] {
        assert_eq!(summary(&decoder, &with_header(r#"{"symbol":"A","bid":1}"#)), "A 1");
        assert_eq!(summary(&decoder, &with_header(r#"{"symbol":null,"bid":1}"#)), "HEADER 1");
        assert_eq!(summary(&decoder, &with_key(r#"{"bid":1}"#)), "KEY 1");
        assert_eq!(summary(&decoder, &record(r#"{"bid":1}"#)), "missing_field [0]");
        let injected = Record { key: Some(r#"A","ask":"2"#.into()), ..record(r#"{"bid":1}"#) };
        assert_eq!(summary(&decoder, &injected), "invalid_symbol [0]");
    }
}

#[test]
fn key_is_no_symbol_if_it_names_the_topic_or_the_symbol_has_a_path() {
    let with_key = |key: &'static str| Record { key: Some(key.into()), ..record(r#"{"ticker":"A","bid":1}"#) };
    assert_eq!(summary(&json(&[]), &with_key("quotes")), "missing_field [0]");
    assert_eq!(summary(&json(&[("symbol", "s")]), &with_key("KEY")), "missing_field [0]");
    assert_eq!(summary(&json(&[("symbol", "")]), &with_key("KEY")), "KEY 1");
}

#[test]
fn key_that_may_be_the_suffix_of_a_symbol_counts_only_if_the_settings_say_so() {
    let doubtful = |value| Record { key: Some("B".into()), is_key_doubtful: true, ..record(value) };
    let fault = json(&[]).decode(&doubtful(r#"{"bid":1}"#), &mut VecDeque::new()).unwrap();

    assert!(fault.message.contains("BRK.B"), "{}", fault.message);
    assert_eq!(summary(&json(&[]), &doubtful(r#"{"symbol":"BRK.B","bid":1}"#)), "BRK.B 1");
    assert_eq!(summary(&json(&[("symbol", "")]), &doubtful(r#"{"bid":1}"#)), "B 1");
}

#[test]
fn quotes_get_the_time_of_their_record_and_a_mark_from_its_offset() {
    let text = format!(
        r#"[{{"symbol":"A","bid":1,"ts":{TS},"publisher":"x","pseq":9}},{{"symbol":"A","last":2,"trade":true}}]"#
    );
    let read = quotes(&json(&[]), &Record { timestamp_us: Some(TS + 1), id: Some("m".into()), ..record(text) });
    let marks = [131_072, 131_073].map(|pseq| PublisherMark { publisher: "p".into(), pseq });
    assert_eq!((read[0].ts(), read[0].mark(), read[0].id()), (Some(TS), Some(&marks[0]), None));
    assert_eq!((read[1].ts(), read[1].mark(), read[1].id()), (Some(TS + 1), Some(&marks[1]), Some(&"p/131073".into())));
}

#[test]
fn id_of_a_message_in_a_queue_identifies_each_of_its_quotes() {
    let decoder = Decoder { uses_message_ids: true, ..json(&[]) };
    let text = r#"[{"symbol":"A","bid":1},{"symbol":"A","bid":2},{"symbol":"A","bid":3,"id":"own"}]"#;
    let read = quotes(&decoder, &Record { id: Some("m".into()), ..record(text) });
    assert_eq!(read.iter().map(|quote| quote.id().unwrap().as_str()).collect::<Vec<_>>(), ["m", "m/1", "own"]);
}

#[test]
fn bad_quotes_are_reported_with_their_places_and_the_others_are_kept() {
    for decoder in [json(&[]), json(&[("ask", "a")])] {
        for (text, expected) in [
            (r#"[7,{"symbol":"A","bid":1},{"symbol":"A","bid":-1}]"#, "A 1, malformed [0, 2]"),
            (r#"{"symbol":"A","bid":"x"}"#, "invalid_price [0]"),
            (r#"{"symbol":"A","bid":1"#, "malformed []"),
            ("[{},{},{},{}]", "too_large []"),
            ("", ""),
        ] {
            assert_eq!(summary(&decoder, &record(text)), expected, "{text}");
        }
    }
}

#[test]
fn chosen_quotes_are_decoded_again_in_their_order() {
    let text = r#"[{"symbol":"A","bid":1},{"symbol":"B","bid":2}]"#;
    let records = [1, 2, 5].map(|offset| Record { offset, ..record(text) });
    let again = json(&[]).decode_again(&records, &[5 << 16, (1 << 16) + 1, 3 << 16, (5 << 16) + 1]);
    assert_eq!(again.iter().map(pseq_of).collect::<Vec<_>>(), [(1 << 16) + 1, 5 << 16, (5 << 16) + 1]);
}

#[test]
fn unknown_field_is_refused_with_the_known_ones() {
    let message = Fields::new([("b".to_owned(), "bid".to_owned())]).unwrap_err().to_string();
    assert!(message.starts_with("\"b\" is not a field") && message.contains("symbol, bid, ask"), "{message}");
}

#[test]
fn key_does_not_replace_a_symbol_under_another_name() {
    let with_key = |value| Record { key: Some("us".into()), ..record(value) };
    assert_eq!(summary(&json(&[]), &with_key(r#"{"Symbol":"A","bid":1}"#)), "missing_field [0]");
    assert_eq!(summary(&json(&[]), &with_key(r#"{"ticker":"us","bid":1}"#)), "us 1");
    let with_header = Record { headers: vec![("Symbol".into(), "B".into())], ..with_key(r#"{"bid":1}"#) };
    assert_eq!(summary(&json(&[]), &with_header), "B 1");
}

#[test]
fn columns_yield_to_the_header_and_the_separator_of_a_record() {
    let decoder = decoder(Format::Csv { columns: Some("symbol,bid,ask".into()) });
    for text in ["symbol,ask,bid\nA,1.2,1.1", "A\t1.1\t1.2", "A|1.1|1.2", "A;1,1;1,2", "A,1.1,1.2"] {
        assert_eq!(summary(&decoder, &record(text)), "A 1.1", "{text}");
    }
}

#[test]
fn row_of_a_sink_does_not_return_to_its_partition() {
    let row = |publisher| record(format!(r#"{{"symbol":"A","bid":1,"publisher":"{publisher}","pseq":1}}"#));
    assert_eq!([row("p"), row("q")].map(|row| summary(&json(&[]), &row)), ["invalid_mark []", "A 1"]);
}

#[test]
fn fault_names_the_setting_that_may_be_wrong() {
    let csv = decoder(Format::Csv { columns: None });
    let cases: [(&Decoder, &[u8], &str); 6] = [
        (&json(&[]), b"{\"bid\":1}\n{\"bid\":2}", "format = \"ndjson\""),
        (&json(&[]), b"symbol,bid\nA,1", "format = \"csv\""),
        (&json(&[]), b"\x1f\x8b\x08", "gzip"),
        (&json(&[]), b"\0\0\0\0\x01\x02A\xf0\xf0", "Avro"),
        (&json(&[]), br#"{"Symbol":"A","Bid":1}"#, r#"`fields` for the keys of the record: ["Bid", "Symbol"]"#),
        (&csv, b"A,1,2", "`columns`"),
    ];
    for (decoder, value, advice) in cases {
        let message = decoder.decode(&record(value), &mut VecDeque::new()).unwrap().message;
        assert!(message.contains(advice), "{message}");
    }
}

#[test]
fn paths_that_match_nothing_and_quotes_without_a_time_are_reported() {
    let decoder = json(&[("bid", "data.b"), ("ask", "data.a"), ("id", "")]);
    let untimed = record(r#"{"symbol":"A","data":{"bp":1,"a":2}}"#);
    let warnings = decoder.warnings(&[untimed]);
    assert!(matches!(&warnings[..], [path, time] if path.contains("fields.bid") && time.contains("without a time")));
    let timed = Record { timestamp_us: Some(TS), ..record(r#"{"symbol":"A","data":{"b":1,"a":2}}"#) };
    assert_eq!(decoder.warnings(&[timed]), [""; 0]);
}

#[test]
fn paths_of_other_tools_are_refused() {
    for path in ["$.data.b", "bids[0][0]", "/data/b"] {
        assert_eq!(Fields::new([("bid".to_owned(), path.to_owned())]), Err(FieldError::Path(path.to_owned())));
    }
}

proptest! {
    #[test]
    fn renaming_a_field_changes_nothing_else(
        members in proptest::collection::btree_map(
            "(symbol|bid|ask|bid_size|last|ts|id|trade|side|other)",
            "(\"A\"|\"buy\"|1|0|2\\.50|\"3e2\"|null|true|\\[1\\]|NaN|1797926180)",
            0..6,
        ),
    ) {
        let members: Vec<_> = members.iter().map(|(key, value)| format!("\"{key}\":{value}")).collect();
        let usual = format!("{{{}}}", members.join(","));
        let read = |decoder: Decoder, text: &str| {
            let mut quotes = VecDeque::new();
            let fault = decoder.decode(&record(text), &mut quotes);
            format!("{quotes:?} {:?}", fault.map(|fault| fault.code))
        };
        prop_assert_eq!(read(json(&[("bid", "b")]), &usual.replace("\"bid\"", "\"b\"")), read(json(&[]), &usual));
    }
}

#[test]
fn each_reads_the_records_inside_a_message() {
    let fields = fields(&[("symbol", "^.s"), ("bid", "b")]).with_each(Some("data".into())).unwrap();
    for decoder in [Format::Json(fields.clone()), Format::Ndjson(fields)].map(decoder) {
        let read = |text: &str| summary(&decoder, &record(text));
        assert_eq!(read(r#"{"s":"A","data":[{"b":1.10}, 7 ,{"b":2}]}"#), "A 1.10, A 2, missing_field [1]");
        assert_eq!(read(r#"{"s":"A","data":{"b":3}}"#), "A 3");
        assert_eq!(read(r#"{"s":"A","data":[]}"#), "");
        assert_eq!(read(r#"{"s":"A","b":3}"#), "missing_field [0]");
    }
}

#[test]
fn key_does_not_replace_the_symbol_of_a_message_with_each() {
    let decoder = decoder(Format::Json(Fields::default().with_each(Some("ticks".into())).unwrap()));
    let read = |text: &str| summary(&decoder, &Record { key: Some("FX".into()), ..record(text) });
    assert_eq!(read(r#"{"ticks":[{"bid":1}]}"#), "FX 1");
    assert_eq!(read(r#"{"symbol":"A","ticks":[{"bid":1}]}"#), "missing_field [0]");
}

#[test]
fn book_record_keeps_its_fields_under_any_names() {
    let book = |decoder: Decoder, value: &str| {
        let record = Record { key: Some("A".into()), ..record(value) };
        quotes(&decoder, &record)[0].book().cloned()
    };
    let rest = r#""book":"delta","book_prev":3,"book_seq":5,"bids":[["1.10","2"]],"asks":[[3,0]],"publisher":"x""#;
    let expected = book(json(&[]), &format!(r#"{{"symbol":"A",{rest}}}"#));
    assert_eq!(expected.as_ref().unwrap().level_count(), 2);
    assert_eq!(book(json(&[]), &format!("{{{rest}}}")), expected, "the key is the symbol");
    assert_eq!(book(json(&[]), &format!(r#"{{"bid":"","ask":null,{rest}}}"#)), expected);
    let paths = [("book", "=delta"), ("book_prev", "pu"), ("book_seq", "u"), ("bids", "d.b"), ("asks", "d.a")];
    assert_eq!(book(json(&paths), r#"{"pu":3,"u":5,"d":{"b":[["1.10","2"]],"a":[[3,0]]},"publisher":"x"}"#), expected);
    assert_eq!(book(json(&[("bid", "bids.0.0")]), &format!("{{{rest}}}")), None, "a record with a price is a quote");
}

#[test]
fn halt_is_read_from_mapped_fields_and_from_rows_without_a_header() {
    for (decoder, body) in [
        (json(&[("symbol", "S"), ("status", "state"), ("reason", "rc")]), r#"{"S":"A","state":"Halted","rc":"T1"}"#),
        (decoder(Format::Csv { columns: Some("symbol,bid,status,reason".into()) }), "A,,halted,T1"),
    ] {
        assert_eq!(quotes(&decoder, &record(body))[0].trading_status().unwrap().texts(), ["halted", "T1"], "{body}");
    }
}
