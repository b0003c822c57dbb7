//! The messages to the owner of an `Idempotency-Key`.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_proto::mesh::{v1 as pb, v1::server_key_claimed::Claim as WireClaim};
use tickwire_pubsub::{
    Lane,
    requests::{Notice, Request, write_message},
};

use super::{Claim, Key};

/// Claims a key for a request.
#[derive(Debug)]
pub struct ClaimKey {
    pub(super) key: Key,
    pub(super) fingerprint: [u8; 32],
    pub(super) lasts: Duration,
}

/// The request that claimed a key has ended.
#[derive(Debug)]
pub struct KeyDone {
    pub(super) key: Key,
    pub(super) done: bool,
}

impl Request for ClaimKey {
    type Answer = Claim;
    const NUMBER: u32 = 4;
    const ANSWER_NUMBER: u32 = 4;

    fn lane(&self) -> Lane {
        Lane::Control
    }

    fn encode(&self, body: &mut BytesMut) {
        let request = pb::ServerClaimKey {
            owner: self.key.owner.clone(),
            key: self.key.key.clone(),
            fingerprint: Bytes::copy_from_slice(&self.fingerprint),
            lasts_ms: u64::try_from(self.lasts.as_millis()).unwrap_or(u64::MAX),
        };
        write_message(&request, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let pb::ServerClaimKey { owner, key, fingerprint, lasts_ms } = pb::ServerClaimKey::decode(body).ok()?;
        Some(Self {
            key: Key { owner, key },
            fingerprint: fingerprint.as_ref().try_into().ok()?,
            lasts: Duration::from_millis(lasts_ms),
        })
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        let claim = match answer {
            Claim::First => WireClaim::First,
            Claim::Done => WireClaim::Done,
            Claim::UnderWay => WireClaim::UnderWay,
            Claim::Different => WireClaim::Different,
        };
        write_message(&pb::ServerKeyClaimed { claim: claim.into() }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        match pb::ServerKeyClaimed::decode(body).ok()?.claim() {
            WireClaim::First => Some(Claim::First),
            WireClaim::Done => Some(Claim::Done),
            WireClaim::UnderWay => Some(Claim::UnderWay),
            WireClaim::Different => Some(Claim::Different),
            WireClaim::Unspecified => None,
        }
    }
}

impl Notice for KeyDone {
    const NUMBER: u32 = 1;

    fn lane(&self) -> Lane {
        Lane::Control
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(
            &pb::ServerKeyDone { owner: self.key.owner.clone(), key: self.key.key.clone(), done: self.done },
            body,
        );
    }

    fn decode(body: Bytes) -> Option<Self> {
        let pb::ServerKeyDone { owner, key, done } = pb::ServerKeyDone::decode(body).ok()?;
        Some(Self { key: Key { owner, key }, done })
    }
}
