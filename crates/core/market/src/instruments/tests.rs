//! Tests of files of instruments, and of splits.

use proptest::prelude::*;
use serde_json::{Value, json};
use tickwire_calendar::{Calendar, parse_day, start_of_day};

use super::*;
use crate::parse_ts;

fn read(text: &[u8]) -> Value {
    let file = InstrumentsFile::parse(text, &InstrumentColumns::default()).unwrap();
    file.instruments.iter().map(|(symbol, instrument)| (symbol.as_str(), json!(instrument))).collect()
}

#[test]
fn spellings_of_a_table_give_the_same_instruments() {
    let expected = json!({"NESN": {"name": "Nestlé, SA", "tick_size": "0.005"}, "NULL": {}});
    for text in [
        "symbol,name,tick_size\nNESN,\"Nestlé, SA\",0.005\nNULL,,\n".as_bytes(),
        b"sep=;\r\nTicker;Company Name;Tick Size\r\nNESN;Nestl\xc3\xa9, SA;0,005\r\n;;\r\nNULL;N/A;-\r\nTotal;;1\r\n\x1a",
        "Our list\r\rMIN_TICK\tdescription\tSYMBOL\tname\r5E-3\tFood\t NESN \t\"Nestlé,\nSA\"\r\t\tNULL".as_bytes(),
        "symbol|name|tick\n# a \"comment\nNULL|||\n\u{feff}symbol|name|tick\nNULL|||\nNESN| \"Nestlé, SA\"|0.0050|"
            .as_bytes(),
    ] {
        assert_eq!(read(text), expected, "{}", String::from_utf8_lossy(text));
    }
}

#[test]
fn errors_name_their_line_and_cause() {
    for (text, expected) in [
        (&b""[..], "1: the file is empty"),
        (b"A,Agilent\nSYM,Symbotic", "1: \"A,Agilent\" has no column symbol"),
        (b"symbol,name,Name", "1: the column \"name\" appears twice"),
        (b"symbol,name\r\n\r\nA,\"a\r\nb\"\r\nBRK B,b", "5: \"BRK B\" is not a symbol"),
        (b"symbol,name\nA,a\nA,b", "3: an earlier row has other values for A"),
        (b"symbol,name,type\nA,a,\nB,b, Inc.,", "3: the row has 4 cells"),
        (b"symbol,name\nA,\"a\nB,b", "2: a cell begins with a quote"),
        (b"symbol,name\nA,Nestl\xe9", "2: the line is not UTF-8 text; save the file as UTF-8"),
        (b"symbol;tick\nA;1,000", "2: tick_size is \"1,000\""),
        (b"symbol,splits\nA,06/09/2014 7:1", "is not a split"),
        (b"symbol,splits\nA,2014-06-09 7", "is not a split"),
        (b"symbol,splits\nA,2014-06-09 7:0", "is not a split"),
        (b"symbol,splits\nA,2014-06-09 7:1;20140609 7:1", "two splits have the date 2014-06-09"),
    ] {
        let error = InstrumentsFile::parse(text, &InstrumentColumns::default()).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn spellings_of_an_option_give_the_same_contract() {
    let option =
        json!({"underlying": "GOOG", "expiry": "2027-03-19", "strike": "742.5", "right": "put", "multiplier": "100"});
    for text in [
        "symbol,underlying,expiry,strike,right,multiplier\nO,GOOG,2027-03-19,742.5,put,100",
        "Symbol;Underlying Symbol;Expiration Date;Strike Price;Put/Call;Contract Size\nO;GOOG;19.03.2027;742,50;P;100,0",
        "ticker,underlying_ticker,expiration,strike_price,contract_type,shares_per_contract\nO,GOOG,20270319.0,742.500,PE,1e2",
    ] {
        assert_eq!(read(text.as_bytes()), json!({"O": option}), "{text}");
    }

    for text in [
        "2027/3/19",
        "3/19/2027",
        "19/03/2027",
        "19-Mar-2027",
        "19MAR2027",
        "19-Mar-27",
        "March 19, 2027",
        "2027-Mar-19",
        "2027-03-19 00:00:00",
        "2027-03-19T20:00:00.000Z",
        "3/19/2027 4:00 PM",
        "Fri Mar 19 2027",
        "202703191600",
        "20270319160000",
        "1805443200",
        "1805443200000000000",
    ] {
        assert_eq!(text.parse::<Expiry>().map(|it| it.to_string()).as_deref(), Ok("2027-03-19"), "{text}");
    }
    for text in [
        "03/04/2027",
        "202703",
        "Mar 2027",
        "Mar-27",
        "19 Ma 2027",
        "2027-02-30",
        "46465",
        "2027031916",
        "3/19/27",
        ":",
        "é:1",
    ] {
        assert_eq!(text.parse::<Expiry>(), Err(ExpiryError), "{text}");
    }
}

#[test]
fn placeholders_are_no_terms_and_a_wrong_term_costs_only_itself() {
    let text = b"symbol,type,expiry,strike,multiplier\n\
        STOCK,EQ,1970-01-01,0,0\nFUTURE,FUT,2027-03-19,-1,50\nSPREAD,CE,2027-03-19,-0.50,\nODD,PE,03/04/2027,5,\n\
        NIFTY,,2027-03-19,,\nNIFTY,,2027-04-16,,\nNIFTY,,2027-04-16,,";
    let expected = json!({
        "STOCK": {"type": "EQ"},
        "FUTURE": {"type": "FUT", "expiry": "2027-03-19", "multiplier": "50"},
        "SPREAD": {"type": "CE", "expiry": "2027-03-19", "strike": "-0.5", "right": "call"},
        "ODD": {"type": "PE", "strike": "5", "right": "put"},
        "NIFTY": {},
    });
    assert_eq!(read(text), expected);

    let warnings = InstrumentsFile::parse(text, &InstrumentColumns::default())
        .unwrap()
        .verdicts
        .warnings()
        .collect::<Vec<_>>()
        .join("\n");
    assert!(warnings.contains("1 row by leaving out an expiry") && warnings.contains("line 5"), "{warnings}");
    assert!(warnings.contains("1 row by leaving out the contract"), "{warnings}");
}

#[test]
fn conventions_of_vendors_give_no_wrong_terms() {
    for (text, expected) in [
        ("symbol,Last Trade Date\nA,12/31/2026", json!({})),
        ("symbol,UndrlygFinInstrmId,XpryDt,StrkPric\nA,26000,1485613800,1735000", json!({})),
        ("symbol,expiration,strike,multiplier\nA,18446744073709551615,9223372036854775807,2147483647", json!({})),
        ("symbol,expiry,strike\nA,01-Jan-1980,600000000000", json!({})),
        ("symbol,expiry\nA,9999-12-31", json!({})),
        ("symbol,expiry\nA,32503708800000", json!({})),
        ("symbol;strike;multiplier\nA;24.000;1.000", json!({})),
        ("symbol;strike;multiplier\nA;1.250,5;0.125", json!({"strike": "1250.5", "multiplier": "0.125"})),
        ("symbol,strike,right\nA,\"$1,250.50\",Put Option", json!({"strike": "1250.5", "right": "put"})),
        ("symbol,StrikePrice,OptionsType\nA,3000,2", json!({"strike": "3000", "right": "put"})),
        ("symbol,underlying,underlying_symbol\nA,742.10,GOOG", json!({"underlying": "GOOG"})),
        ("symbol,expiry\nA,5/7/2027\nB,12/18/2026", json!({"expiry": "2027-05-07"})),
        ("symbol,expiry\nA,5/7/2027\nB,18/12/2026", json!({"expiry": "2027-07-05"})),
        ("symbol,expiry\nA,5/7/2027\nB,18/12/2026\nC,12/18/2026", json!({})),
        ("symbol,status,expiry\nA,expired,2017-03-17\nA,active,2027-03-19", json!({"expiry": "2027-03-19"})),
        ("symbol,Expiry,expiry\nA,2027-03-19,2027-03-19", json!({"expiry": "2027-03-19"})),
        ("Underlying,Expiry,Ticker\nGOOG,2027-03-19,goog\nsymbol,name\nA,Apple", json!({"name": "Apple"})),
    ] {
        assert_eq!(read(text.as_bytes()).get("A"), Some(&expected), "{text}");
    }
}

#[test]
fn chain_is_ordered_by_expiry_strike_and_right() {
    let text = "symbol,expiry,strike,right\nA,20270319,,\nB,20270319,-10,P\nC,20270319,-2,C\nD,20270319,0,C\n\
        E,20270319,9.5,C\nF,20270319,9.50,P\nG,20270319,10,C\nH,20270416,1,C";
    let instruments = InstrumentsFile::parse(text.as_bytes(), &InstrumentColumns::default()).unwrap().instruments;
    let mut chain: Vec<_> =
        instruments.iter().map(|(symbol, it)| (symbol.as_str(), it.contract.as_ref().unwrap())).collect();
    chain.sort_by(|(_, one), (_, other)| one.chain_order(other));
    assert_eq!(chain.iter().map(|(symbol, _)| *symbol).collect::<String>(), "ABCDEFGH");
}

#[test]
fn contract_expires_when_its_date_ends_in_its_market() {
    let entries = r#"{"entries": {
        "NY": {"exchangeTimeZone": "America/New_York", "weekdays": "09:30-16:00"},
        "CME": {"exchangeTimeZone": "America/Chicago", "weekdays": "17:00-16:00"}}}"#;
    let calendar = Calendar::parse(entries, false).unwrap();
    for (symbol, date, end) in [
        ("NONE", "2027-03-19", "2027-03-20T00:00:00Z"),
        ("NY", "2027-03-19", "2027-03-20T04:00:00Z"),
        ("CME", "2027-03-19", "2027-03-20T05:00:00Z"),
        ("CME", "2027-03-17", "2027-03-17T22:00:00Z"),
    ] {
        let expiry: Expiry = date.parse().unwrap();
        let end = parse_ts(end.as_bytes()).unwrap();
        let hours = || calendar.hours(&symbol.parse().unwrap()).map(AsRef::as_ref);
        let times = [0, end - 1, end, i64::MAX];
        assert_eq!(times.map(|time| expiry.is_over(time, hours)), [false, false, true, true], "{symbol} {date}");
    }
}

#[test]
fn split_counts_from_its_day_on() {
    let splits: Splits = "2020-08-31 4-for-1; 09.06.2014 7:1, 2021-01-04 1,5:1 | 2022-01-03 1/10".parse().unwrap();
    for (day, later_day, expected) in [
        ("2014-06-06", "2014-06-08", "645.57 101"),
        ("2014-06-06", "2014-06-09", "92.224286 707"),
        ("2014-06-09", "2020-08-31", "161.3925 404"),
        ("2014-06-06", "2020-08-31", "23.0560714 2828"),
        ("2021-01-01", "2021-01-04", "430.38 151.5"),
        ("2021-01-04", "2030-01-01", "6455.70 10.1"),
    ] {
        let ratio = splits.between(parse_day(day).unwrap(), parse_day(later_day).unwrap());
        let volume = ratio.volume("101".parse::<Decimal>().unwrap().into());
        assert_eq!(format!("{} {volume}", ratio.price("645.57".parse().unwrap())), expected);
    }
}

#[test]
fn decades_of_stock_dividends_do_not_overflow() {
    let splits: Vec<_> = (1970..2020).map(|year| format!("{year}-03-05 103:100")).collect();
    let ratio = splits.join(";").parse::<Splits>().unwrap().between(0, i64::MAX);
    assert_eq!(ratio.price("100".parse().unwrap()).to_string(), "22.810708");
}

#[test]
fn day_begins_with_its_night_session_or_at_local_midnight() {
    for (session, day, expected) in [
        ("09:30-16:00", "2026-03-08", "2026-03-08T05:00Z"),
        ("09:30-16:00", "2026-03-09", "2026-03-09T04:00Z"),
        ("17:00-17:00", "2026-12-01", "2026-11-30T22:00Z"),
        ("18:00-17:00", "2026-11-30", "2026-11-29T23:00Z"),
    ] {
        let text = json!({"entries": {"A": {"timeZone": "America/New_York", "weekdays": session}}}).to_string();
        let calendar = Calendar::parse(&text, false).unwrap();
        let hours = calendar.hours(&Symbol::new("A").unwrap()).unwrap();
        assert_eq!(start_of_day(parse_day(day).unwrap(), Some(hours)), parse_ts(expected.as_bytes()).unwrap(), "{day}");
    }
}

proptest! {
    #[test]
    fn error_of_any_rows_has_a_line_of_the_file(rows in "(A|é|,|;|\"|\n|\r| |#|2020-01-0[1-9] |[0-9.]{1,20}|:){0,30}") {
        let text = format!("symbol,splits,tick\n{rows}");
        if let Err(error) = InstrumentsFile::parse(text.as_bytes(), &InstrumentColumns::default()) {
            prop_assert!((2..=crate::text::split_lines(text.as_bytes()).count()).contains(&error.line));
        }
    }
}
