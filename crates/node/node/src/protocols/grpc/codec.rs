//! Decodes messages from clients. Repeated fields are counted first, because 4 MB can hold two million empty quotes or
//! topics, which would take 1 GB of memory.

use std::marker::PhantomData;

use bytes::Buf as _;
use prost::{
    Message,
    encoding::{DecodeContext, WireType, decode_key, skip_field},
};
use tickwire_market::{Batch, SignedSymbols, decode_signed_publish};
use tickwire_proto::v1::{SubscribeRequest, WatchRequest};
use tickwire_topics::{reading::ReadError, watchlist::WatchlistError};
use tonic::{
    Code, Status,
    codec::{DecodeBuf, Decoder},
};

use super::{
    encode::{Answer, ResponseEncoder},
    error::GrpcError,
};

/// A message or the reason why it is malformed. This is not an error of the transport, so that the method can still
/// report what it did with earlier messages.
pub(crate) type Decoded<D> = Result<D, GrpcError>;

/// What decoding needs to know about the node.
#[derive(Debug, Clone, Default)]
pub struct ReadRules {
    /// The most quotes, topics or symbols in one message.
    pub limit: usize,
    pub signed: SignedSymbols,
}

impl From<usize> for ReadRules {
    fn from(limit: usize) -> Self {
        Self { limit, ..Self::default() }
    }
}

/// A message from a client.
pub trait Read: Send + Sized + 'static {
    fn read(message: &[u8], rules: &ReadRules) -> Decoded<Self>;
}

/// A `PublishRequest`, which is decoded directly to quotes.
impl Read for Batch {
    fn read(message: &[u8], rules: &ReadRules) -> Decoded<Self> {
        Ok(decode_signed_publish(message, rules.limit, &rules.signed)?)
    }
}

/// A batch with the size of its message.
pub(super) struct SizedBatch {
    pub(super) batch: Batch,
    pub(super) bytes: u64,
}

impl Read for SizedBatch {
    fn read(message: &[u8], rules: &ReadRules) -> Decoded<Self> {
        Ok(Self { batch: Batch::read(message, rules)?, bytes: message.len() as u64 })
    }
}

impl Read for SubscribeRequest {
    fn read(message: &[u8], rules: &ReadRules) -> Decoded<Self> {
        if has_more_strings(message, rules.limit)? {
            return Err(ReadError::TooMany { seen: rules.limit }.into());
        }
        Self::decode(message).map_err(|error| malformed(&error))
    }
}

impl Read for WatchRequest {
    fn read(message: &[u8], rules: &ReadRules) -> Decoded<Self> {
        if has_more_strings(message, rules.limit)? {
            return Err(WatchlistError::ListFull.into());
        }
        Self::decode(message).map_err(|error| malformed(&error))
    }
}

/// A message whose repeated fields are not counted first. Use it only if it has none, or if the client is trusted.
#[derive(Debug)]
pub struct Plain<M>(pub M);

impl<M: Message + Default + 'static> Read for Plain<M> {
    fn read(message: &[u8], _: &ReadRules) -> Decoded<Self> {
        M::decode(message).map(Self).map_err(|error| malformed(&error))
    }
}

/// Encodes `E` and decodes `D`.
#[derive(Debug)]
pub(crate) struct Codec<E, D> {
    rules: ReadRules,
    messages: PhantomData<fn(D) -> E>,
}

impl<E, D> Codec<E, D> {
    pub(crate) fn new(rules: ReadRules) -> Self {
        Self { rules, messages: PhantomData }
    }
}

impl<E: Answer, D: Read> tonic::codec::Codec for Codec<E, D> {
    type Encode = E;
    type Decode = Decoded<D>;
    type Encoder = ResponseEncoder<E>;
    type Decoder = Self;

    fn encoder(&mut self) -> Self::Encoder {
        ResponseEncoder::new()
    }

    fn decoder(&mut self) -> Self::Decoder {
        Self::new(self.rules.clone())
    }
}

impl<E, D: Read> Decoder for Codec<E, D> {
    type Item = Decoded<D>;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Decoded<D>>, Status> {
        let length = buffer.remaining();
        // A message is usually contiguous and can be decoded without a copy.
        let read = if buffer.chunk().len() == length {
            let read = D::read(buffer.chunk(), &self.rules);
            buffer.advance(length);
            read
        } else {
            D::read(&buffer.copy_to_bytes(length), &self.rules)
        };
        Ok(Some(read))
    }
}

/// Counts the topics or symbols of a request without decoding it.
fn has_more_strings(mut message: &[u8], limit: usize) -> Result<bool, GrpcError> {
    let mut seen = 0;
    while message.has_remaining() && seen <= limit {
        let (tag, wire_type) = decode_key(&mut message).map_err(|error| malformed(&error))?;
        seen += usize::from(wire_type == WireType::LengthDelimited);
        skip_field(wire_type, tag, &mut message, DecodeContext::default()).map_err(|error| malformed(&error))?;
    }
    Ok(seen > limit)
}

/// The number of quotes in a message, or the error message.
#[cfg(feature = "testing")]
pub fn count_quotes(message: &[u8], limit: usize) -> Result<usize, String> {
    Batch::read(message, &limit.into())
        .map(|batch| batch.len())
        .map_err(|error| Status::from(error).message().to_owned())
}

fn malformed(error: &impl std::fmt::Display) -> GrpcError {
    GrpcError::new(Code::InvalidArgument, "malformed", format!("malformed message: {error}"))
}

#[cfg(test)]
mod tests {
    use tickwire_proto::v1::{PublishRequest, Quote};
    use tonic_types::StatusExt as _;

    use super::*;

    fn read(message: &[u8]) -> Result<usize, (Code, String)> {
        reason_of(Batch::read(message, &3.into()).map(|batch| batch.len()))
    }

    fn reason_of<T>(read: Decoded<T>) -> Result<T, (Code, String)> {
        read.map_err(|error| {
            let status = Status::from(error);
            (status.code(), status.get_details_error_info().unwrap().reason)
        })
    }

    fn quotes(count: usize) -> Vec<u8> {
        PublishRequest { quotes: vec![Quote::default(); count] }.encode_to_vec()
    }

    #[test]
    fn quotes_are_counted_before_they_are_decoded() {
        assert_eq!(read(&quotes(3)), Ok(3));
        assert_eq!(read(&quotes(4)), Err((Code::InvalidArgument, "too_large".to_owned())));
        // Two million empty quotes have 4 MB. None of them is decoded.
        let many = [0x0a, 0x00].repeat(2_000_000);
        assert_eq!(read(&many), Err((Code::InvalidArgument, "too_large".to_owned())));
    }

    #[test]
    fn topics_are_counted_before_they_are_decoded() {
        let read =
            |message: &[u8]| reason_of(SubscribeRequest::read(message, &3.into()).map(|request| request.topics.len()));
        let topics = |count| {
            SubscribeRequest { topics: vec![String::new(); count], max_rate_ms: 5, ..Default::default() }
                .encode_to_vec()
        };
        assert_eq!(read(&topics(3)), Ok(3));
        assert!(read(&topics(4)).is_err_and(|(code, _)| code != Code::Ok));
        assert!(read(&[0x0a, 0x00].repeat(2_000_000)).is_err());
        assert_eq!(read(&[0x0a, 0x05, 0x00]), Err((Code::InvalidArgument, "malformed".to_owned())));
    }

    #[test]
    fn unknown_fields_are_skipped_and_malformed_messages_refused() {
        let unknown = [&quotes(1)[..], &[0x10, 0x05, 0x1a, 0x01, b'x', 0x25, 1, 2, 3, 4]].concat();
        assert_eq!(read(&unknown), Ok(1));
        for broken in [
            &[0x0a][..],
            &[0x0a, 0x05, 0x00],
            &[0x0a, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
            &[0x0a, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
            &[0x08, 0x01],
            &[0x0f],
            &[0x00, 0x00],
            &[0x0a, 0x02, 0x0a, 0x09],
            &[0x0a, 0x03, 0x0a, 0x01, 0xff],
            &[0xff; 12],
        ] {
            let seen = read(broken);
            assert_eq!(seen, Err((Code::InvalidArgument, "malformed".to_owned())), "{broken:?}");
        }
    }
}
