//! The bytes around a request, an answer or a notice: the key of a protobuf field, and its length.

use bytes::{Buf as _, Bytes, BytesMut};
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint, encoded_len_varint, key_len};

use super::{Notice, Request};

/// The longest key and the longest length.
const HEAD_BYTES_MAX: usize = 5 + 10;
/// Most messages fit.
const FIRST_CAPACITY: usize = 128;

/// The bytes of a request on a link.
#[must_use]
pub fn encode_request<R: Request>(request: &R) -> Bytes {
    wrap(R::NUMBER, |body| request.encode(body))
}

/// The bytes of an answer on a link.
#[must_use]
pub fn encode_answer<R: Request>(answer: &R::Answer) -> Bytes {
    wrap(R::ANSWER_NUMBER, |body| R::encode_answer(answer, body))
}

/// The bytes of a notice on a link.
#[must_use]
pub fn encode_notice<N: Notice>(notice: &N) -> Bytes {
    wrap(N::NUMBER, |body| notice.encode(body))
}

/// Reads the answer to a request. `None` if the other node did not know the request, or the answer is malformed.
#[must_use]
pub fn decode_answer<R: Request>(answer: Bytes) -> Option<R::Answer> {
    let (number, body) = open(answer)?;
    if number == R::ANSWER_NUMBER { R::decode_answer(body) } else { None }
}

/// Appends a protobuf message to a body.
pub fn write_message(message: &impl prost::Message, body: &mut BytesMut) {
    body.reserve(message.encoded_len());
    message.encode_raw(body);
}

/// The body is written first, behind room for the head, so that it is not copied.
fn wrap(number: u32, write: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut bytes = BytesMut::with_capacity(FIRST_CAPACITY);
    bytes.resize(HEAD_BYTES_MAX, 0);
    write(&mut bytes);
    let length = (bytes.len() - HEAD_BYTES_MAX) as u64;
    let start = HEAD_BYTES_MAX - key_len(number) - encoded_len_varint(length);
    let mut head = &mut bytes[start..HEAD_BYTES_MAX];
    encode_key(number, WireType::LengthDelimited, &mut head);
    encode_varint(length, &mut head);
    let mut bytes = bytes.freeze();
    bytes.advance(start);
    bytes
}

/// The number and the content of the first field. Newer versions may add fields after it.
pub(super) fn open(mut bytes: Bytes) -> Option<(u32, Bytes)> {
    let (number, WireType::LengthDelimited) = decode_key(&mut bytes).ok()? else { return None };
    let length = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
    if length > bytes.len() {
        return None;
    }
    bytes.truncate(length);
    Some((number, bytes))
}
