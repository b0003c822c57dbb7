use super::*;
use crate::{
    Batch,
    decode::{decode_csv, decode_json, decode_ndjson},
    mapping::fields::Fields,
};

/// The only record of a batch: its kind with the size and the time of its last price, or its rejection.
fn outcome(batch: &Batch) -> String {
    let Some(record) = batch.quotes().next() else { return batch.rejected()[0].rejection.to_string() };
    let kind = record.trade().map_or("quote", |terms| terms.action.as_str());
    let size = record.last().and_then(|last| last.size).map(|size| format!(" size {size}"));
    let ts = record.ts().map(|ts| format!(" at {}", ts / 1_000_000));
    format!("{kind}{}{}", size.unwrap_or_default(), ts.unwrap_or_default())
}

#[track_caller]
fn check_json(members: &str, expected: &str) {
    let plain = format!(r#"{{"symbol":"A",{members}}}"#);
    let nested = format!(r#"{{"symbol":"A","more":[],{members}}}"#);
    let of_broker = Fields::default().rename(&format!("{{{members}}}"), Some("A")).unwrap();

    for text in [plain, nested, of_broker] {
        assert_eq!(outcome(&decode_json(text.as_bytes(), 1).unwrap()), expected, "{text}");
        assert_eq!(outcome(&decode_ndjson(text.as_bytes(), 1).unwrap()), expected, "{text}");
    }
}

#[test]
fn record_is_refused_if_a_misnamed_field_would_change_its_meaning() {
    for (members, expected) in [
        (r#""last":1,"trade_id":7,"action":"cancel""#, ACTION),
        (r#""last":1,"bid":1,"tradeId":7,"action":"correct""#, ACTION),
        (r#""last":1,"id":"7","action":"cancel""#, ACTION),
        (r#""last":1,"trade":null,"action":"cancel""#, ACTION),
        (r#""last":1,"trade":7,"Action":"cancel""#, ACTION),
        (r#""last":1,"trade":7,"type":"CORRECTION""#, ACTION),
        (r#""last":1,"trade":7,"status":"cancelled""#, ACTION),
        (r#""last":1,"trade":7,"is_cancelled":true"#, ACTION),
        (r#""last":1,"trade":7,"isCorrection":true"#, ACTION),
        (r#""last":1,"effect":"volume""#, EFFECT),
        (r#""last":1,"trade":7,"Effect":"none""#, EFFECT),
        (r#""last":1,"last_size":5,"trade_id":7"#, TRADE_ID),
        (r#""last":1,"Trade":true"#, TRADE_ID),
        (r#""last":1,"trade":7,"size":500"#, SIZE),
        (r#""last":1,"trade":true,"lastSize":"500""#, SIZE),
        (r#""last":1,"trade":7,"action":"correct","volume":500"#, SIZE),
        (r#""last":1,"trade":7,"time":"2024-01-02 09:30:00""#, TIME),
        (r#""last":1,"trade":7,"time":93000"#, TIME),
        (r#""bid":1,"offer":2"#, ASK),
        (r#""ask":2,"bidPrice":1"#, BID),
        (r#""bid":1,"ap":2"#, ASK),
        (r#""last":1,"bid_price":1,"ask_price":2"#, BID),
        (r#""bid":1,"ask":2,"lastPrice":1"#, LAST),
        (r#""last":1,"trade":7,"q":"3""#, SIZE),
        (r#""last":1,"bid":1,"ask":2,"id":"7","action":"cancel""#, ACTION),
        (r#""last":1,"id":"7","action":"delete""#, ACTION),
        (r#""last":1,"trade":7,"isTradeBreak":true"#, ACTION),
        (r#""last":1,"trade":7,"correction":8"#, ACTION),
        (r#""last":1,"trade":7,"ExecType":"H""#, ACTION),
        (r#""last":1,"trade":7,"T":"x""#, ACTION),
        (r#""bid":1,"halted":true"#, HALT),
        (r#""bid":1,"status":"suspended""#, HALT),
        (r#""last":1,"securityStatus":"Halted""#, HALT),
    ] {
        check_json(members, expected);
    }
}

#[test]
fn other_keys_are_ignored_where_they_change_nothing() {
    for (members, expected) in [
        (r#""last":1,"size":5,"timestamp":"noon","action":"update","type":"ticker""#, "quote"),
        (r#""bid":1,"ask":2,"last":1,"trade_id":7,"best_ask":3"#, "quote"),
        (r#""bid":1,"action":"cancel","offer":0,"price":1,"halted":false"#, "quote"),
        (r#""bid":1,"status":"halted","halted":true,"tradeTime":1704187800"#, "quote"),
        (r#""last":1,"last_size":5,"trade":7,"t":1704187800,"a":8,"b":9,"best_bid":1"#, "new size 5"),
        (r#""last":1,"trade":false,"trade_id":7"#, "quote"),
        (r#""last":1,"trade":7,"last_size":5,"volume":900,"trade_id":8,"cancelled":false"#, "new size 5"),
        (r#""last":1,"trade":7,"size":null,"epoch":"Zk3","correction":1"#, "new"),
        (r#""last":1,"trade":7,"action":"cancel","type":"cancel","size":5"#, "cancel"),
        (r#""last":1,"trade":7,"ts":1704187800,"time":"noon""#, "new at 1704187800"),
    ] {
        check_json(members, expected);
    }
}

#[test]
fn record_keeps_the_time_that_it_has_under_another_name() {
    check_json(r#""bid":1,"time":"2024-01-02T09:30:00Z""#, "quote at 1704187800");
    check_json(r#""last":1,"trade":7,"t":1704187800000"#, "new at 1704187800");
    check_json(r#""last":1,"trade":7,"received_at":1704187809,"timestamp":1704187800000"#, "new at 1704187800");
}

#[test]
fn path_of_a_feed_settles_what_a_key_means() {
    let decode = |field: &str, path: &str| {
        let fields = Fields::new([(field.to_owned(), path.to_owned())]).unwrap();
        let renamed = fields.rename(r#"{"last":1,"trade":7,"size":5}"#, Some("A")).unwrap();
        outcome(&decode_json(renamed.as_bytes(), 1).unwrap())
    };

    assert_eq!(decode("id", "key"), SIZE);
    assert_eq!(decode("last_size", "size"), "new size 5");
    assert_eq!(decode("last_size", ""), "new");
}

#[test]
fn table_reads_the_size_of_a_trade_and_refuses_a_change_that_it_cannot_apply() {
    for (table, expected) in [
        ("symbol,trade,last,size\nA,7,1,5", "new size 5"),
        ("symbol,trade_id,last,qty\nA,7,1,5", "new size 5"),
        ("symbol,trade,last,size,volume\nA,7,1,5,900", "new size 5"),
        ("symbol,id,last,action\nA,7,1,cancel", ACTION),
        ("symbol,bid,ask,last,trade_id,action\nA,,,1,7,cancel", ACTION),
        ("symbol,trade_id,price,size,status\nA,7,1,5,Cancelled", ACTION),
        ("symbol,trade,last,cancelled\nA,7,1,true", ACTION),
        ("symbol,bid,halted\nA,1,true", HALT),
        ("symbol,last,effect\nA,1,none", EFFECT),
        ("symbol,last,size,action\nA,1,5,update", "quote"),
    ] {
        assert_eq!(outcome(&decode_csv(table.as_bytes(), 1).unwrap()), expected, "{table}");
    }

    let refused = decode_csv(b"symbol,trade,last,volume\nA,7,1,5", 1).unwrap_err().to_string();
    assert!(refused.ends_with("name it last_size or day_volume"), "{refused}");
}
