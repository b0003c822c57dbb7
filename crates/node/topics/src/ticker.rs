//! The topic type of tickers: the newest value of a symbol, and every update.

mod protobuf;

use bytes::Bytes;
use tickwire_market::{
    Answer, JoinRefusal, JoinRequest, JoinSnapshot, LatestError, Market, Moment, State, Status, Symbol, TICKER_PREFIX,
    add_halt,
};
use tickwire_pubsub::{Topic, json::append_members};

use crate::{
    reading::GrpcMessage,
    reading::{Form, OpenRequest, Opened, Opening, ReadError, Subject, TopicType, Updates},
};

#[derive(Debug)]
pub struct TickerTopicType(pub Market);

impl TopicType for TickerTopicType {
    fn resolve(&self, name: &str) -> Result<Subject, ReadError> {
        symbol_after(TICKER_PREFIX, name)
    }

    fn open(&self, OpenRequest { permit, form, params, .. }: OpenRequest<'_>) -> Opening {
        let symbol = permit.symbol().expect("the name of a ticker has a symbol").clone();
        if form == Form::Value {
            return self.newest(&symbol, permit.name().clone());
        }
        match self.0.join(JoinRequest { symbol, since: params.since, merge_missed: params.min_interval.is_some() }) {
            Answer::Ready(joined) => Answer::Ready(to_opened(joined, form, permit.name())),
            Answer::Waiting(joined) => {
                let name = permit.name().clone();
                Answer::Waiting(Box::pin(async move { to_opened(joined.await, form, &name) }))
            }
        }
    }

    fn updates(&self) -> Updates {
        Updates::Quotes
    }

    fn to_protobuf(&self, _: &str, _: Option<&str>, json: &Bytes) -> Option<GrpcMessage> {
        protobuf::snapshot(json)
    }
}

impl TickerTopicType {
    /// Unlike a join, this fails if the owner does not answer.
    fn newest(&self, symbol: &Symbol, name: Topic) -> Opening {
        let latest = self.0.latest(symbol);
        Answer::Waiting(Box::pin(async move {
            match latest.wait().await {
                Ok(latest) => Ok(Opened {
                    first: Some(add_halt(marked(latest.quote, latest.status), latest.halt.as_deref())),
                    ..Opened::default()
                }),
                Err(LatestError::UnknownSymbol) => Ok(Opened::default()),
                Err(error) => Err(not_read(&name, error)),
            }
        }))
    }
}

fn to_opened(joined: Result<JoinSnapshot, JoinRefusal>, form: Form, name: &Topic) -> Result<Opened, ReadError> {
    let snapshot = match joined {
        Ok(snapshot) => snapshot,
        Err(JoinRefusal::UnknownSymbol) if form == Form::Reply => {
            return Err(not_read(name, LatestError::UnknownSymbol));
        }
        // At an edge node, the core cluster may still send the symbol later.
        Err(JoinRefusal::UnknownSymbol) => {
            let status = Status { state: State::Stale, since_us: Moment::now().unix_us };
            return Ok(Opened { status: Some(status), ..Opened::default() });
        }
    };
    let first = match form {
        Form::Reply | Form::Stream => Some(snapshot.to_json()),
        Form::Observation | Form::Retained | Form::Value => {
            snapshot.quote.clone().map(|quote| add_halt(marked(quote, snapshot.status), snapshot.halt.as_deref()))
        }
    };
    Ok(Opened { first, position: snapshot.floor, status: Some(snapshot.status), lease: None })
}

/// Parses a name that consists of a prefix and a symbol.
pub(super) fn symbol_after(prefix: &str, name: &str) -> Result<Subject, ReadError> {
    let symbol = Symbol::new(name.strip_prefix(prefix).unwrap_or_default());
    symbol.map(Subject::Symbol).map_err(|cause| ReadError::unknown_symbol(name, cause))
}

pub(super) fn not_read(name: &Topic, error: LatestError) -> ReadError {
    match error {
        LatestError::UnknownSymbol => ReadError::SymbolNotAccepted { topic: name.to_string() },
        LatestError::OwnerUnreachable => ReadError::unavailable(name, "owner_unreachable", error),
    }
}

/// The newest value of a ticker, with the member `status` if it is not live.
pub(crate) fn marked(quote: Bytes, status: Status) -> Bytes {
    if status.state == State::Ok { quote } else { with_status(&quote, status.state.as_str()) }
}

pub fn with_status(quote: &[u8], status: &str) -> Bytes {
    with_member(quote, &format!("\"status\":\"{status}\""))
}

pub fn with_member(object: &[u8], member: &str) -> Bytes {
    let mut longer = Vec::with_capacity(object.len() + member.len() + 1);
    append_members(&mut longer, object, |out| out.extend_from_slice(member.as_bytes()));
    longer.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symbol_without_a_snapshot_is_stale() {
        let name = Topic::new("ticker:A").unwrap();
        let opened = to_opened(Err(JoinRefusal::UnknownSymbol), Form::Stream, &name).unwrap();
        assert_eq!((opened.first, opened.status.unwrap().state), (None, State::Stale));
    }
}
