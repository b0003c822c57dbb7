//! The family of bars, statistics and movers.

use std::sync::Arc;

use bytes::Bytes;
use tickwire_market::Answer;
use tickwire_pubsub::Pattern;

use super::{DerivedError, DerivedTopic, DerivedTopics, protobuf};
use crate::{
    access::settings::Precedence,
    reading::{Family, OpenRequest, Opened, Opening, ReadError, ReadParams, Subject, params::read_limit},
};

/// The default and the maximum number of bars in a join reply.
const BARS: usize = 100;
const BARS_MAX: usize = 1_000;

#[derive(Debug)]
pub(crate) struct DerivedFamily(pub(crate) Arc<DerivedTopics>);

impl Family for DerivedFamily {
    fn patterns(&self) -> Vec<(Pattern, Precedence)> {
        DerivedTopic::patterns()
    }

    fn resolve(&self, name: &str) -> Result<Subject, ReadError> {
        Ok(parse(name)?.symbol().cloned().map_or(Subject::AllSymbols, Subject::Symbol))
    }

    fn read_params(&self, json: &[u8]) -> Result<ReadParams, String> {
        Ok(ReadParams { limit: read_limit(json, 1..=BARS_MAX)?, ..ReadParams::default() })
    }

    fn open(&self, OpenRequest { permit, params, .. }: OpenRequest<'_>) -> Opening {
        let name = permit.name().clone();
        let refused = move |error: DerivedError| ReadError::unavailable(&name, error.code(), error);
        let limit = params.limit.unwrap_or(BARS);
        match parse(permit.name()).and_then(|source| self.0.join(permit.topic(), &source, limit).map_err(&refused)) {
            Err(error) => Answer::Ready(Err(error)),
            Ok(join) => Answer::Waiting(Box::pin(async move {
                let (snapshot, guard) = join.wait().await.map_err(refused)?;
                Ok(Opened::new(snapshot.reply, snapshot.floor, guard))
            })),
        }
    }

    fn has_copies_at_sites(&self) -> bool {
        true
    }

    fn to_grpc_response(&self, name: &str, event: Option<&str>, json: &Bytes) -> Option<Bytes> {
        protobuf::response(name, &parse(name).ok()?, event, json)
    }
}

fn parse(name: &str) -> Result<DerivedTopic, ReadError> {
    let parsed = DerivedTopic::parse(name).ok_or_else(|| ReadError::unmatched(name))?;
    parsed.map_err(|cause| ReadError::invalid_name(name, cause.code(), cause))
}
