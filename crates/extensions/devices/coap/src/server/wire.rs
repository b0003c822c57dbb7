//! The record of a login as bytes, for other nodes and the store. Later versions may only add fields.

use bytes::Bytes;
use prost::Message as _;
use tickwire_broker::{Filter, SessionId};

use super::{
    progress::Progress,
    record::{Login, LoginRecord, SavedObservation},
};
use crate::packet::Token;

#[derive(prost::Message)]
struct WireRecord {
    #[prost(bytes = "vec", tag = "1")]
    secret_digest: Vec<u8>,
    #[prost(bool, tag = "2")]
    is_secure: bool,
    #[prost(uint32, tag = "3")]
    expiry: u32,
    #[prost(fixed64, tag = "4")]
    holder: u64,
    #[prost(string, tag = "5")]
    owner: String,
    #[prost(string, tag = "6")]
    client_id: String,
    #[prost(bytes = "vec", tag = "7")]
    credential: Vec<u8>,
    #[prost(message, repeated, tag = "8")]
    observations: Vec<WireObservation>,
    #[prost(message, repeated, tag = "9")]
    progress: Vec<WireProgress>,
    #[prost(bytes = "vec", tag = "10")]
    id_ranges: Vec<u8>,
}

#[derive(prost::Message)]
struct WireProgress {
    #[prost(fixed64, tag = "1")]
    key: u64,
    #[prost(uint32, tag = "2")]
    number: u32,
    #[prost(uint32, tag = "3")]
    holders: u32,
    #[prost(fixed64, repeated, tag = "4")]
    superseded_topics: Vec<u64>,
    #[prost(int64, repeated, tag = "5")]
    superseded_us: Vec<i64>,
}

#[derive(prost::Message)]
struct WireObservation {
    #[prost(bytes = "vec", tag = "1")]
    token: Vec<u8>,
    #[prost(string, tag = "2")]
    filter: String,
    #[prost(uint32, tag = "3")]
    block_exponent: u32,
    #[prost(uint32, optional, tag = "4")]
    accept: Option<u32>,
}

fn encode_progress(progress: &Progress) -> WireProgress {
    let Progress { key, number, holders, .. } = *progress;
    let (superseded_topics, superseded_us) = progress.superseded.iter().copied().unzip();
    WireProgress { key, number, holders, superseded_topics, superseded_us }
}

fn decode_progress(progress: WireProgress) -> Progress {
    let WireProgress { key, number, holders, superseded_topics, superseded_us } = progress;
    Progress { key, number, holders, superseded: superseded_topics.into_iter().zip(superseded_us).collect() }
}

pub(super) fn encode(record: &LoginRecord) -> Bytes {
    let observations = record.observations.iter().map(|saved| WireObservation {
        token: saved.token.as_bytes().to_vec(),
        filter: saved.filter.as_str().to_owned(),
        block_exponent: saved.block_exponent.into(),
        accept: saved.accept,
    });
    let record = WireRecord {
        secret_digest: record.login.secret_digest.to_vec(),
        is_secure: record.login.is_secure,
        expiry: record.login.expiry,
        holder: record.holder.unwrap_or(0),
        owner: record.session.owner.to_string(),
        client_id: record.session.client_id.to_string(),
        credential: record.credential.clone(),
        progress: record.progress.iter().map(encode_progress).collect(),
        id_ranges: record.id_ranges.clone(),
        observations: observations.collect(),
    };
    record.encode_to_vec().into()
}

/// The time at which the client was heard is not part of the bytes, and is 0.
pub(super) fn decode(bytes: &[u8]) -> Option<LoginRecord> {
    let record = WireRecord::decode(bytes).ok()?;
    let observations = record.observations.iter().filter_map(|saved| {
        let block_exponent = saved.block_exponent.try_into().ok()?;
        Some(SavedObservation {
            token: Token::new(&saved.token)?,
            filter: Filter::new(&saved.filter).ok()?,
            block_exponent,
            accept: saved.accept,
        })
    });
    let secret_digest = record.secret_digest.as_slice().try_into().ok()?;
    Some(LoginRecord {
        login: Login { secret_digest, is_secure: record.is_secure, expiry: record.expiry },
        holder: Some(record.holder).filter(|node| *node != 0),
        heard_at: 0,
        observations: observations.collect(),
        session: SessionId { owner: record.owner.into(), client_id: record.client_id.into() },
        credential: record.credential,
        progress: record.progress.into_iter().map(decode_progress).collect(),
        id_ranges: record.id_ranges,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stores have records in this format.
    #[test]
    fn record_of_the_first_format_is_read_and_written() {
        let bytes = b"\x0a\x0c123456789012\x10\x01\x18\x3c\x21\x07\0\0\0\0\0\0\0\x2a\x05key:m\x32\x01c\x3a\x02[]\x42\x0a\x0a\x01t\x12\x03a/#\x18\x06";
        let record = decode(bytes).unwrap();
        assert_eq!(record.login, Login { secret_digest: *b"123456789012", is_secure: true, expiry: 60 });
        assert_eq!((record.holder, &*record.session.owner, &*record.session.client_id), (Some(7), "key:m", "c"));
        assert_eq!(record.observations[0].filter.as_str(), "a/#");
        assert_eq!(encode(&record), &bytes[..]);
    }
}
