//! A decimal in the messages between nodes and in stores.

use tickwire_proto::mesh::v1 as pb;

use super::Decimal;

/// Encodes a decimal.
pub fn decimal_to_wire(value: Decimal) -> pb::Decimal {
    let mantissa = value.mantissa();
    let [high, low] = [mantissa >> 64, mantissa & u128::from(u64::MAX)];
    let half = |part: u128| u64::try_from(part).expect("half of 128 bits fits into 64");
    pb::Decimal { high: half(high), low: half(low), scale: value.scale_with_sign().into() }
}

/// `None` if the number is out of range.
pub fn decimal_from_wire(value: &pb::Decimal) -> Option<Decimal> {
    let mantissa = (u128::from(value.high) << 64) | u128::from(value.low);
    Decimal::from_parts_with_sign(mantissa, u8::try_from(value.scale).ok()?)
}
