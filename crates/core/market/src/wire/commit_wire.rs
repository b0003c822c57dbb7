//! The requests with which trades reach their keepers and return from them, as protobuf.

use bytes::Bytes;
use prost::Message as _;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::wire::{WireError, stamp_from_wire, stamp_to_wire};

use super::{encode_request, encode_response};
use crate::{
    Moment,
    aggregator::{commits::Append, surveys::SurveyQuery},
    ownership::wire::{claim_from_wire, claim_to_wire, replica_from_wire, replica_to_wire},
    trades::{
        LedgerCopy,
        wire::{ledger_from_wire, ledger_to_wire},
    },
};

pub(crate) fn encode_appends(appends: &[Append], now: Moment) -> Bytes {
    let append = |Append { replica, handovers }: &Append| pb::append_request::Append {
        copy: Some(replica_to_wire(replica, now)),
        handovers: *handovers,
    };
    encode_request(pb::request::Body::Append(pb::AppendRequest { appends: appends.iter().map(append).collect() }))
}

pub(super) fn appends_from_wire(request: pb::AppendRequest, now: Moment) -> Result<Vec<Append>, WireError> {
    let append = |pb::append_request::Append { copy, handovers }| {
        Ok(Append { replica: replica_from_wire(copy.ok_or(WireError::Field("append.copy"))?, now)?, handovers })
    };
    request.appends.into_iter().map(append).collect()
}

pub(crate) fn encode_append_response(holds_after: &[Option<u64>]) -> Bytes {
    let holds_from = holds_after.iter().map(|after| after.map_or(0, |after| after + 1)).collect();
    encode_response(pb::response::Body::Append(pb::AppendResponse { holds_from }))
}

pub(crate) fn decode_append_response(bytes: Bytes) -> Option<Vec<Option<u64>>> {
    let pb::response::Body::Append(response) = pb::Response::decode(bytes).ok()?.body? else { return None };
    Some(response.holds_from.into_iter().map(|from| from.checked_sub(1)).collect())
}

pub(crate) fn encode_survey(queries: &[SurveyQuery], now: Moment) -> Bytes {
    let query = |SurveyQuery { claim, newest }: &SurveyQuery| pb::survey_request::Query {
        claim: Some(claim_to_wire(claim, now)),
        newest: newest.map(stamp_to_wire),
    };
    encode_request(pb::request::Body::Survey(pb::SurveyRequest { queries: queries.iter().map(query).collect() }))
}

pub(super) fn survey_from_wire(request: &pb::SurveyRequest, now: Moment) -> Result<Vec<SurveyQuery>, WireError> {
    let query = |pb::survey_request::Query { claim, newest }: &_| {
        Ok(SurveyQuery {
            claim: claim_from_wire(claim.as_ref().ok_or(WireError::Field("survey.claim"))?, now)?,
            newest: newest.as_ref().map(stamp_from_wire).transpose()?,
        })
    };
    request.queries.iter().map(query).collect()
}

pub(crate) fn encode_survey_response(ledgers: &[LedgerCopy], answered: u32) -> Bytes {
    let ledgers = ledgers.iter().map(ledger_to_wire).collect();
    encode_response(pb::response::Body::Survey(pb::SurveyResponse { ledgers, answered }))
}

/// The copies, and the number of queries that they answer.
pub(crate) fn decode_survey_response(bytes: Bytes) -> Option<(Vec<LedgerCopy>, usize)> {
    let pb::response::Body::Survey(response) = pb::Response::decode(bytes).ok()?.body? else { return None };
    Some((ledgers_from_wire(response.ledgers).ok()?, response.answered as usize))
}

pub(crate) fn encode_forks(forks: &[LedgerCopy]) -> Bytes {
    encode_request(pb::request::Body::Forks(pb::ForksRequest { ledgers: forks.iter().map(ledger_to_wire).collect() }))
}

pub(super) fn ledgers_from_wire(ledgers: Vec<pb::Ledger>) -> Result<Vec<LedgerCopy>, WireError> {
    ledgers.into_iter().map(ledger_from_wire).collect()
}

pub(crate) fn encode_forks_response(refused: Vec<u32>) -> Bytes {
    encode_response(pb::response::Body::Forks(pb::ForksResponse { refused }))
}

pub(crate) fn decode_forks_response(bytes: Bytes) -> Option<Vec<u32>> {
    let pb::response::Body::Forks(response) = pb::Response::decode(bytes).ok()?.body? else { return None };
    Some(response.refused)
}

pub(crate) fn encode_flush() -> Bytes {
    encode_request(pb::request::Body::Flush(pb::FlushRequest {}))
}
