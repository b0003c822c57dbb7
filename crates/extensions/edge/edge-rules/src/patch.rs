//! Writes a payload as the difference from the one before. Most updates of a symbol change only a few digits.
//!
//! A patch is a list of edits, and then a 0. An edit has the number of unchanged bytes before it plus one, twice the
//! number of new bytes, and the new bytes. If it replaces another number of bytes, the second number is odd and that
//! number follows it. All numbers are varints.

use bytes::{Buf as _, Bytes};
use prost::encoding::{decode_varint, encode_varint};

/// Compares the texts member by member, so that a longer number does not shift all later ones.
pub(crate) fn write(mut before: &[u8], mut after: &[u8], out: &mut Vec<u8>) {
    let member = |text: &[u8]| text.iter().position(|byte| *byte == b',').map_or(text.len(), |comma| comma + 1);
    let mut kept = 0;
    while !before.is_empty() || !after.is_empty() {
        let (new, later) = after.split_at(member(after));
        let (old, rest) = before.split_at(if later.is_empty() { before.len() } else { member(before) });
        (before, after) = (rest, later);
        if old == new {
            kept += new.len();
            continue;
        }
        let prefix = old.iter().zip(new).take_while(|(old, new)| old == new).count();
        let old = &old[prefix..];
        let new = &new[prefix..];
        let suffix = old.iter().rev().zip(new.iter().rev()).take_while(|(old, new)| old == new).count();
        let removed = old.len() - suffix;
        let added = new.len() - suffix;
        encode_varint((kept + prefix + 1) as u64, out);
        encode_varint(2 * added as u64 + u64::from(removed != added), out);
        if removed != added {
            encode_varint(removed as u64, out);
        }
        out.extend_from_slice(&new[..added]);
        kept = suffix;
    }
    out.push(0);
}

/// Reads a patch, and applies it if there is a text. `None` if it is malformed or does not fit.
pub(crate) fn read(patch: &mut Bytes, mut before: Option<&[u8]>) -> Option<Vec<u8>> {
    let number = |patch: &mut Bytes| usize::try_from(decode_varint(patch).ok()?).ok();
    let mut after = Vec::with_capacity(before.map_or(0, |before| before.len() + 4));
    while let Some(kept) = number(patch)?.checked_sub(1) {
        let lengths = number(patch)?;
        let added = lengths / 2;
        let removed = if lengths % 2 == 1 { number(patch)? } else { added };
        let new = patch.get(..added)?;
        if let Some(before) = &mut before {
            after.extend_from_slice(before.get(..kept)?);
            after.extend_from_slice(new);
            *before = before.get(kept.checked_add(removed)?..)?;
        }
        patch.advance(added);
    }
    after.extend_from_slice(before.unwrap_or_default());
    Some(after)
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn patch_restores_any_text(before in "[ab,]{0,20}", after in "[ab,]{0,20}") {
            let mut patch = Vec::new();
            write(before.as_bytes(), after.as_bytes(), &mut patch);
            let mut patch = Bytes::from(patch);
            prop_assert!(read(&mut patch.clone(), None).is_some());
            prop_assert_eq!(read(&mut patch, Some(before.as_bytes())), Some(after.into_bytes()));
            prop_assert!(patch.is_empty());
        }

        #[test]
        fn any_bytes_add_at_most_their_length(patch in prop::collection::vec(0_u8..12, 0..20)) {
            let length = patch.len();
            prop_assert!(read(&mut patch.into(), Some(b"a,b")).is_none_or(|after| after.len() <= 3 + length));
        }
    }

    #[test]
    fn changed_digit_takes_three_bytes() {
        let mut patch = Vec::new();
        write(br#"{"bid":"1.0825","ask":"1.0827"}"#, br#"{"bid":"1.0826","ask":"1.0827"}"#, &mut patch);
        assert_eq!(patch, [14, 2, b'6', 0]);
    }
}
