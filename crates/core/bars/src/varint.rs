//! Varints for bytes that never leave this process. They need no checks, and are quicker than those of protobuf.

#[inline]
pub(crate) fn write(mut number: u64, out: &mut Vec<u8>) {
    while number >= 128 {
        out.push(number.to_le_bytes()[0] | 128);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}

/// Moves the bytes behind the number. It is zero at their end.
#[inline]
pub(crate) fn read(bytes: &mut &[u8]) -> u64 {
    let mut number = 0;
    let mut shift = 0;
    while let Some(byte) = bytes.split_off_first() {
        number |= u64::from(byte & 127) << shift;
        shift += 7;
        if *byte < 128 {
            break;
        }
    }
    number
}

#[inline]
pub(crate) fn write_signed(number: i64, out: &mut Vec<u8>) {
    write(zigzag(number), out);
}

#[inline]
pub(crate) fn read_signed(bytes: &mut &[u8]) -> i64 {
    unzigzag(read(bytes))
}

/// Maps numbers near zero to small ones.
#[inline]
pub(crate) fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)).cast_unsigned()
}

#[inline]
pub(crate) fn unzigzag(number: u64) -> i64 {
    (number >> 1).cast_signed() ^ -(number & 1).cast_signed()
}
