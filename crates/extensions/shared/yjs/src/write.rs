//! Writes the encoding of lib0.

/// Appends a number with seven bits in each byte, lowest first.
pub(crate) fn var_uint(to: &mut Vec<u8>, mut value: u64) {
    while value > 0x7f {
        to.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    to.push(value.to_le_bytes()[0]);
}

/// Appends bytes after their length.
pub(crate) fn var_bytes(to: &mut Vec<u8>, bytes: &[u8]) {
    var_uint(to, bytes.len() as u64);
    to.extend_from_slice(bytes);
}
