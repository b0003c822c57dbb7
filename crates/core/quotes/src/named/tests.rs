use prost::Message as _;
use tickwire_proto::v1 as pb;

use super::*;
use crate::{Batch, BodyNotes, Quote, decode::decode_publish};

fn names() -> FieldNames {
    FieldNames::new(&["delta".to_owned(), "open_interest".to_owned()]).unwrap()
}

fn described(batch: &Batch) -> String {
    let describe = |quote: &Quote| {
        let fields = quote.named_fields().into_iter().flat_map(NamedFields::assignments);
        quote.last().map(|last| last.price.to_string()).into_iter().chain(fields).collect::<Vec<_>>().join(" ")
    };
    let rejected = batch.rejected().iter().map(|rejected| rejected.rejection.code().to_owned());
    batch.quotes().map(describe).chain(rejected).collect()
}

fn decode(names: &FieldNames, members: &str) -> Batch {
    names.decode_json(format!(r#"{{"symbol":"A",{members}}}"#).as_bytes(), 1).unwrap()
}

#[test]
fn fields_keep_their_digits_and_need_no_price() {
    for (members, expected) in [
        (r#""last":1,"delta":-0.42240,"open_interest":"15""#, "1 delta=-0.42240 open_interest=15"),
        (r#""delta":-2e-05"#, "delta=-0.00002"),
        (r#""delta":-0.0,"open_interest":1e-30"#, "delta=0.0 open_interest=0"),
        (r#""delta":null,"open_interest":NaN"#, "delta= open_interest="),
        (r#""last":1,"delta":"""#, "1"),
        (r#""last":1,"trade":7,"day_volume":0,"day_open":0"#, "1 day_volume=0 day_open="),
        (r#""status":"halted","delta":1"#, "delta=1"),
        (r#""status":"open","delta":1"#, "delta=1"),
        (r#""last":1,"gamma":"anything""#, "1"),
    ] {
        assert_eq!(described(&decode(&names(), members)), expected, "{members}");
    }
}

#[test]
fn figures_of_the_day_need_no_setting() {
    let batch = decode(&FieldNames::default(), r#""last":1,"previous_close":2,"day_volume":3"#);
    assert_eq!(described(&batch), "1 previous_close=2 day_volume=3");
}

#[test]
fn invalid_field_rejects_its_record_and_reports_the_lost_price() {
    for members in [
        r#""delta":"high""#,
        r#""delta":"--1""#,
        r#""delta":true"#,
        r#""delta":[1]"#,
        r#""delta":1e30"#,
        r#""previous_close":-1"#,
        r#""day_low":3,"day_high":2"#,
    ] {
        let batch = decode(&names(), &format!(r#""last":1,{members}"#));
        assert_eq!(described(&batch), "invalid_field", "{members}");
        assert_eq!(batch.notices.len(), 1, "{members}");
    }
}

#[test]
fn fields_do_not_excuse_an_incomplete_trade_or_side() {
    for members in [r#""trade":1,"delta":1"#, r#""bid_size":5,"delta":1"#, r#""gamma":1"#] {
        assert_eq!(described(&decode(&names(), members)), "missing_field", "{members}");
    }
}

#[test]
fn publisher_is_warned_of_well_known_keys_that_are_not_read() {
    let warnings = |names: &FieldNames, members| {
        let batch = decode(names, members);
        assert_eq!(batch.quotes().len(), 1);
        BodyNotes::of_json(&batch).map(|notes| notes.warnings.join("\n")).unwrap_or_default()
    };
    let undeclared = FieldNames::default();

    assert!(warnings(&undeclared, r#""last":1,"prev_close":2"#).contains("send it as previous_close"));
    assert!(warnings(&undeclared, r#""last":1,"open_interest":null"#).contains("add open_interest to market.fields"));
    assert!(warnings(&names(), r#""last":1,"openInterest":5"#).contains("send it as open_interest"));
    assert!(warnings(&names(), r#""last":1,"volume":5"#).contains("day_volume"));
    assert_eq!(warnings(&names(), r#""last":1,"previous_close":2,"venue":"X""#), "");
}

#[test]
fn protobuf_has_the_fields_in_a_map() {
    let decode = |name: &str, value: &str| {
        let fields = [(name.to_owned(), value.to_owned())].into();
        let quote = pb::Quote { symbol: "A".into(), fields, ..Default::default() };
        described(&decode_publish(&pb::PublishRequest { quotes: vec![quote] }.encode_to_vec(), 1).unwrap())
    };
    assert_eq!(decode("delta", "-0.50"), "delta=-0.50");
    assert_eq!(decode("delta", ""), "delta=");
    assert_eq!(decode("delta", "x"), "invalid_field");
    assert_eq!(decode("a\"b", "1"), "invalid_field");
}

#[test]
fn declared_names_are_plain_and_hide_nothing() {
    for name in ["", "Delta", "1st", "a-b", "bid", "volume", "day_high", &"a".repeat(33)] {
        assert!(FieldNames::new(&[name.to_owned()]).is_err(), "{name}");
    }
    assert!(FieldNames::new(&["a".to_owned(), "a".to_owned()]).is_err());
}
