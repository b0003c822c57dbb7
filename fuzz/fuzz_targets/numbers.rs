//! Decimal numbers and timestamps: two texts, separated by a line break.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tickwire_quotes::{Decimal, DecimalError, parse_ts};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

fuzz_target!(|data: &[u8]| {
    let (first, second) = match data.iter().position(|byte| *byte == b'\n') {
        Some(end) => (&data[..end], &data[end + 1..]),
        None => (data, &b"1.5"[..]),
    };
    check_ts(first);
    let (a, b) = (check_decimal(first), check_decimal(second));
    if let (Some(a), Some(b)) = (a, b) {
        check_pair(a, b);
    }
});

/// The parsed number, and its value times 10^18 from an independent calculation.
fn check_decimal(text: &[u8]) -> Option<(Decimal, u128)> {
    let Some(expected) = independent_units(text) else {
        check_written(text);
        return None;
    };
    let decimal = Decimal::parse(text).unwrap_or_else(|error| panic!("{} {error}", text.escape_ascii()));
    assert_eq!(decimal.to_string().as_bytes(), text, "digits are kept");
    assert_eq!(decimal.mantissa() * 10_u128.pow(18 - u32::from(decimal.scale())), expected);
    assert_eq!(decimal.is_zero(), expected == 0);
    let back = Decimal::from_parts(decimal.mantissa(), decimal.scale()).expect("it was one");
    assert_eq!(back.to_string(), decimal.to_string());
    Some((decimal, expected))
}

/// Compares a number in another notation with the float of the standard library.
fn check_written(text: &[u8]) {
    let float = std::str::from_utf8(text).ok().and_then(|text| text.trim_ascii().parse::<f64>().ok());
    let float = float.filter(|float| !float.is_nan());
    match (Decimal::parse(text), float) {
        (Ok(decimal), Some(float)) => {
            let ours: f64 = decimal.to_string().parse().expect("a plain number");
            assert!((ours - float).abs() <= float * 1e-12 + 1e-18, "{} is not {decimal}", text.escape_ascii());
            assert_eq!(decimal.is_zero(), float == 0.0, "only zero is read as zero");
        }
        (Ok(decimal), None) => panic!("{} is not {decimal}", text.escape_ascii()),
        (Err(DecimalError::Negative), float) => assert!(float.is_some_and(|float| float <= 0.0)),
        (Err(DecimalError::TooManyDigits), float) => assert!(float.is_some_and(|float| float > 9.9e17)),
        (Err(DecimalError::TooSmall), float) => assert!(float.is_some_and(|float| float < 1e-18)),
        // Exponents with more than nine digits are refused.
        (Err(DecimalError::Notation), float) => {
            assert!(float.is_none_or(|float| float.is_infinite() || text.len() > 9), "{}", text.escape_ascii());
        }
    }
}

/// `(0|[1-9][0-9]{0,17})(\.[0-9]{1,18})?`
fn independent_units(text: &[u8]) -> Option<u128> {
    let text = std::str::from_utf8(text).ok()?;
    let (whole, fraction) = match text.split_once('.') {
        Some((whole, fraction)) => (whole, Some(fraction)),
        None => (text, None),
    };
    let digits = |text: &str| (1..=18).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
    if !digits(whole) || (whole.len() > 1 && whole.starts_with('0')) || !fraction.is_none_or(digits) {
        return None;
    }
    format!("{whole}{:0<18}", fraction.unwrap_or_default()).parse().ok()
}

fn check_pair((a, a_units): (Decimal, u128), (b, b_units): (Decimal, u128)) {
    assert_eq!(a.cmp(&b), a_units.cmp(&b_units));
    assert_eq!(a == b, a_units == b_units);
    let middle = a.midpoint(b);
    assert_eq!(middle.to_string(), b.midpoint(a).to_string());
    assert!(a.min(b) <= middle && middle <= a.max(b), "{a} and {b}: {middle}");
    let units = middle.mantissa() * 10_u128.pow(18 - u32::from(middle.scale()));
    // The nineteenth decimal place is cut off.
    assert!(a_units + b_units - 2 * units <= 1, "{a} and {b}: {middle}");
}

fn check_ts(text: &[u8]) {
    let ours = parse_ts(text);
    let Ok(text) = std::str::from_utf8(text) else {
        assert!(ours.is_err());
        return;
    };
    if let Ok(number) = text.parse::<i64>() {
        // The unit follows from the number of digits.
        let expected = match number.unsigned_abs().to_string().len() {
            ..=8 | 15..=17 => number,
            9..=11 => number * 1_000_000,
            12..=14 => number * 1_000,
            _ => number.div_euclid(1_000),
        };
        assert_eq!(ours.ok(), Some(expected));
    } else if text.get(17..19) != Some("60")
        && let (Ok(ours), Ok(theirs)) = (&ours, OffsetDateTime::parse(text, &Rfc3339))
    {
        // For a leap second, our parser returns the next second, and the other one the previous second.
        assert_eq!(i128::from(*ours), theirs.unix_timestamp_nanos().div_euclid(1_000), "{text}");
    }
}
