//! Claims, replicas and handovers as protobuf.
//!
//! Times are sent as ages, because the clocks of two machines are never compared.

use std::{num::NonZeroI64, time::Duration};

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    NodeId,
    wire::{WireError, epoch_from_wire, epoch_to_wire, stamp_from_wire, stamp_to_wire},
};
use tickwire_quotes::{REFUSED_PREFIX, decimal_from_wire, decimal_to_wire};

use super::{
    Claim, ClaimMessage, Forgotten, Freshness, HandoverState, RemovalCause, SymbolReplica,
    marks_wire::{DecodedMarks, lateness_marks},
    packed_wire,
};
use crate::{
    LastTrade, Moment, PublisherMark, Sides, Source, State, Status, Symbol,
    books::wire::{handed_from_wire, handed_to_wire},
    caveats::Caveats,
    dedupe::{HandedId, IdOutcome},
    halt::wire::{decode_trading, encode_trading},
    summary::wire::EncodedSummary,
    trades::wire::{run_from_wire, run_to_wire},
    value::Value,
    wire::{symbol_from_wire, ts_from_wire, ts_to_wire},
};

/// A one-way message from the market of another node.
#[derive(Debug)]
pub(crate) enum Message {
    /// Claims of other nodes. `complete` means that the sender has now sent all its claims.
    Claims { claims: Vec<ClaimMessage>, complete: bool },
    /// The sender knows that this node is ready.
    ReadySeen,
    /// Values that this node may have to continue from, or that are newer than its own.
    Replicas(Vec<SymbolReplica>),
    /// Symbols that were forgotten.
    Forgotten(Vec<Forgotten>),
    /// Symbols that another node will own in a moment.
    Moving { symbols: Vec<Symbol>, to: NodeId },
    /// A message that this version has no use for.
    Unknown,
}

pub(crate) fn encode_claims(claims: &[ClaimMessage], complete: bool, now: Moment) -> Bytes {
    let claims = claims.iter().map(|message| claim_to_wire(message, now)).collect();
    encode(pb::market_message::Body::Claims(pb::Claims { claims, complete }))
}

/// [`Message::ReadySeen`] travels as an empty list of claims.
pub(crate) fn encode_ready_seen() -> Bytes {
    encode(pb::market_message::Body::Claims(pb::Claims::default()))
}

pub(crate) fn encode_replicas<'a>(replicas: impl Iterator<Item = &'a SymbolReplica>, now: Moment) -> Bytes {
    // The names share a buffer, because a busy market sends thousands of replicas a second.
    const USUAL_NAME_BYTES: usize = 16;
    let mut names = BytesMut::with_capacity(replicas.size_hint().0 * USUAL_NAME_BYTES);
    let copy = |replica: &SymbolReplica| {
        names.extend_from_slice(replica.symbol.as_str().as_bytes());
        named_replica_to_wire(names.split().freeze(), replica, now)
    };
    encode(pb::market_message::Body::Copies(pb::Copies { copies: replicas.map(copy).collect() }))
}

pub(crate) fn encode_forgotten(symbols: &[Forgotten], now: Moment) -> Bytes {
    let symbol = |Forgotten { symbol, at, epoch, cause }: &Forgotten| pb::forgotten::Symbol {
        symbol: Bytes::copy_from_slice(symbol.as_str().as_bytes()),
        age_us: age(*at, now),
        epoch: Some(epoch_to_wire(*epoch)),
        expired: *cause == RemovalCause::Expiry,
    };
    encode(pb::market_message::Body::Forgotten(pb::Forgotten { symbols: symbols.iter().map(symbol).collect() }))
}

pub(crate) fn encode_moving<'a>(symbols: impl Iterator<Item = &'a Symbol>, to: &NodeId) -> Bytes {
    let symbols = symbols.map(|symbol| Bytes::copy_from_slice(symbol.as_str().as_bytes())).collect();
    encode(pb::market_message::Body::Moving(pb::Moving { symbols, to: Some(node_to_wire(to)) }))
}

fn node_to_wire(node: &NodeId) -> pb::Node {
    pb::Node { name: Bytes::copy_from_slice(node.name.as_bytes()), incarnation: node.incarnation }
}

fn node_from_wire(node: Option<&pb::Node>) -> Option<NodeId> {
    Some(NodeId::new(std::str::from_utf8(&node?.name).ok()?, node?.incarnation))
}

fn encode(body: pb::market_message::Body) -> Bytes {
    pb::MarketMessage { body: Some(body) }.encode_to_vec().into()
}

pub(crate) fn decode_message(bytes: &Bytes, now: Moment) -> Result<Message, WireError> {
    Ok(match pb::MarketMessage::decode(bytes.clone())?.body {
        Some(pb::market_message::Body::Claims(claims)) if claims == pb::Claims::default() => Message::ReadySeen,
        Some(pb::market_message::Body::Claims(pb::Claims { claims, complete })) => {
            let claims = claims.into_iter().map(|claim| claim_from_wire(&claim, now)).collect::<Result<_, _>>()?;
            Message::Claims { claims, complete }
        }
        // Nodes of 0.7.0 report that they have had a signed price. They expect no such report in return.
        Some(pb::market_message::Body::Signs(_)) => Message::Unknown,
        Some(pb::market_message::Body::Copies(pb::Copies { copies: replicas })) => Message::Replicas(
            replicas.into_iter().map(|replica| replica_from_wire(replica, now)).collect::<Result<_, _>>()?,
        ),
        Some(pb::market_message::Body::Forgotten(pb::Forgotten { symbols })) => {
            let symbol = |pb::forgotten::Symbol { symbol, age_us, epoch, expired }| {
                Ok(Forgotten {
                    symbol: symbol_from_wire(&symbol).map_err(|_| WireError::Field("forgotten.symbol"))?,
                    at: now.before(Duration::from_micros(age_us)),
                    epoch: epoch_from_wire(&epoch.ok_or(WireError::Field("forgotten.epoch"))?),
                    cause: if expired { RemovalCause::Expiry } else { RemovalCause::Command },
                })
            };
            Message::Forgotten(symbols.into_iter().map(symbol).collect::<Result<_, WireError>>()?)
        }
        Some(pb::market_message::Body::Moving(pb::Moving { symbols, to })) => {
            let symbols: Result<_, _> = symbols.iter().map(|symbol| symbol_from_wire(symbol)).collect();
            Message::Moving {
                symbols: symbols.map_err(|_| WireError::Field("moving.symbols"))?,
                to: node_from_wire(to.as_ref()).ok_or(WireError::Field("moving.to"))?,
            }
        }
        None => match packed_wire::decode(bytes.clone(), now)? {
            replicas if replicas.is_empty() => Message::Unknown,
            replicas => Message::Replicas(replicas),
        },
    })
}

pub(crate) fn claim_to_wire(message: &ClaimMessage, now: Moment) -> pb::Claim {
    let Claim { epoch, handovers, owner } = &message.claim;
    let ts = message.fresh.and_then(|fresh| fresh.ts);
    pb::Claim {
        symbol: Bytes::copy_from_slice(message.symbol.as_str().as_bytes()),
        epoch: Some(epoch_to_wire(*epoch)),
        handovers: *handovers,
        owner: Some(node_to_wire(owner)),
        seq: message.seq,
        ts: ts.unwrap_or_default(),
        has_ts: ts.is_some(),
        age_us: message.fresh.map(|fresh| age(fresh.accepted, now)).unwrap_or_default(),
        known: message.fresh.is_some(),
    }
}

pub(crate) fn claim_from_wire(claim: &pb::Claim, now: Moment) -> Result<ClaimMessage, WireError> {
    Ok(ClaimMessage {
        symbol: symbol_from_wire(&claim.symbol).map_err(|_| WireError::Field("claim.symbol"))?,
        claim: Claim {
            epoch: epoch_from_wire(claim.epoch.as_ref().ok_or(WireError::Field("claim.epoch"))?),
            handovers: claim.handovers,
            owner: node_from_wire(claim.owner.as_ref()).ok_or(WireError::Field("claim.owner"))?,
        },
        seq: claim.seq,
        fresh: claim
            .known
            .then(|| Freshness::new(claim.has_ts.then_some(claim.ts), now.before(Duration::from_micros(claim.age_us)))),
    })
}

pub(crate) fn replica_to_wire(replica: &SymbolReplica, now: Moment) -> pb::Copy {
    named_replica_to_wire(Bytes::copy_from_slice(replica.symbol.as_str().as_bytes()), replica, now)
}

fn named_replica_to_wire(symbol: Bytes, replica: &SymbolReplica, now: Moment) -> pb::Copy {
    pb::Copy {
        symbol,
        stamp: Some(stamp_to_wire(replica.stamp)),
        value: Some(value_to_wire(&replica.value, replica.accepted, now)),
        marks: marks_to_wire(replica.marks.iter().chain(&lateness_marks(&replica.caveats))),
        trading: replica.caveats.trading.as_deref().map(encode_trading),
        summary: replica.summary.as_ref().map(|summary| Bytes::copy_from_slice(summary.as_bytes())),
        trades: replica.trades.as_deref().map(run_to_wire),
    }
}

pub(crate) fn marks_to_wire<'a>(marks: impl Iterator<Item = &'a PublisherMark>) -> Vec<pb::Mark> {
    marks.map(|mark| pb::Mark { publisher: mark.publisher.to_string(), pseq: mark.pseq }).collect()
}

pub(crate) fn marks_from_wire(encoded: &[pb::Mark]) -> DecodedMarks {
    let mut marks = DecodedMarks::default();
    for mark in encoded {
        marks.push(&mark.publisher, mark.pseq);
    }
    marks
}

pub(crate) fn replica_from_wire(replica: pb::Copy, now: Moment) -> Result<SymbolReplica, WireError> {
    let marks = marks_from_wire(&replica.marks);
    let caveats = Caveats { lateness: marks.lateness(), trading: replica.trading.map(decode_trading).transpose()? };
    let (accepted, value) = value_from_wire(replica.value.as_ref().ok_or(WireError::Field("copy.value"))?, now)?;
    Ok(SymbolReplica {
        symbol: symbol_from_wire(&replica.symbol).map_err(|_| WireError::Field("copy.symbol"))?,
        stamp: stamp_from_wire(replica.stamp.as_ref().ok_or(WireError::Field("copy.stamp"))?)?,
        value,
        accepted,
        marks: marks.publishers,
        caveats,
        summary: replica.summary.as_deref().and_then(EncodedSummary::from_bytes),
        trades: replica.trades.map(run_from_wire).transpose()?.map(Box::new),
    })
}

/// Encodes a replica for a store.
pub(crate) fn encode_stored(replica: &SymbolReplica, now: Moment) -> Bytes {
    pb::StoredSymbol { newest: Some(replica_to_wire(replica, now)), saved: now.unix_us }.encode_to_vec().into()
}

/// Decodes a replica from a store. Only here, the time of another run is compared with the current one. If the clock has gone back since, the true age
/// is unknown, and the difference stands for it.
pub(crate) fn decode_stored(bytes: Bytes, now: Moment) -> Result<SymbolReplica, WireError> {
    Ok(decode_saved(bytes, now)?.0)
}

/// The same with the time of the save.
pub(crate) fn decode_saved(bytes: Bytes, now: Moment) -> Result<(SymbolReplica, i64), WireError> {
    let stored = pb::StoredSymbol::decode(bytes)?;
    let since = Duration::from_micros(now.unix_us.abs_diff(stored.saved));
    let replica = replica_from_wire(stored.newest.ok_or(WireError::Field("stored.newest"))?, now.before(since))?;
    Ok((replica, stored.saved))
}

fn value_to_wire(value: &Value, accepted: Moment, now: Moment) -> pb::Value {
    let Sides { bid, ask, bid_size, ask_size } = value.sides;
    let (ts, ts_ahead) = ts_to_wire(value.ts, accepted);
    pb::Value {
        bid: bid.map(decimal_to_wire),
        ask: ask.map(decimal_to_wire),
        bid_size: bid_size.map(decimal_to_wire),
        ask_size: ask_size.map(decimal_to_wire),
        last: value.last.map(|last| decimal_to_wire(last.price)),
        last_size: value.last.and_then(|last| last.size).map(decimal_to_wire),
        ts,
        has_ts: value.ts.is_some(),
        source: value.source.map(|source| source.as_str().to_owned()).unwrap_or_default(),
        age_us: age(accepted, now),
        ts_ahead,
        known: value.is_known,
        last_ts: value.last_ts().unwrap_or_default(),
    }
}

fn value_from_wire(value: &pb::Value, now: Moment) -> Result<(Moment, Value), WireError> {
    let number = |number: &Option<pb::Decimal>| match number {
        None => Ok(None),
        Some(number) => decimal_from_wire(number).map(Some).ok_or(WireError::Field("value")),
    };
    let size = number(&value.last_size)?;
    let decoded = Value {
        sides: Sides {
            bid: number(&value.bid)?,
            ask: number(&value.ask)?,
            bid_size: number(&value.bid_size)?,
            ask_size: number(&value.ask_size)?,
        },
        last: number(&value.last)?.map(|price| LastTrade { price, size }),
        ts: ts_from_wire(value.has_ts, value.ts, value.ts_ahead),
        last_ts: NonZeroI64::new(value.last_ts),
        source: Source::named(&value.source),
        // Nodes up to 0.2 have no values without a price.
        is_known: value.known || value.bid.is_some() || value.ask.is_some() || value.last.is_some(),
    };
    Ok((now.before(Duration::from_micros(value.age_us)), decoded))
}

pub(crate) fn handover_to_wire(state: &HandoverState, now: Moment) -> pb::Handed {
    pb::Handed {
        newest: Some(replica_to_wire(&state.newest, now)),
        handovers: state.handovers,
        ring: state.ring.iter().map(|(accepted, value)| value_to_wire(value, *accepted, now)).collect(),
        ids: state.ids.iter().map(id_to_wire).collect(),
        state: state.status.state.as_str().to_owned(),
        state_age_us: u64::try_from(now.unix_us.saturating_sub(state.status.since_us)).unwrap_or_default(),
        sides_age_us: state.sides_us.map(|sides_us| now.unix_us.saturating_sub(sides_us).try_into().unwrap_or(0)),
        attracted: state.is_attracted,
        trades: state.trades.as_ref().map(run_to_wire),
        book: state.book.as_ref().map(|book| handed_to_wire(book, now)),
    }
}

pub(crate) fn handover_from_wire(state: pb::Handed, now: Moment) -> Result<HandoverState, WireError> {
    let ring = state.ring.iter().map(|value| value_from_wire(value, now)).collect::<Result<Vec<_>, _>>()?;
    let newest = replica_from_wire(state.newest.ok_or(WireError::Field("handed.newest"))?, now)?;
    if ring.len() as u64 > newest.stamp.seq {
        return Err(WireError::Field("handed.ring"));
    }
    Ok(HandoverState {
        newest,
        handovers: state.handovers,
        ring,
        ids: state.ids.iter().map(id_from_wire).collect(),
        status: Status {
            state: if state.state == State::Ok.as_str() { State::Ok } else { State::Stale },
            since_us: now.before(Duration::from_micros(state.state_age_us)).unix_us,
        },
        sides_us: state.sides_age_us.map(|age_us| now.unix_us.saturating_sub_unsigned(age_us)),
        is_attracted: state.attracted,
        trades: state.trades.map(run_from_wire).transpose()?,
        book: state.book.map(|book| handed_from_wire(book, now)).transpose()?,
    })
}

fn id_to_wire(HandedId { id, outcome, age }: &HandedId) -> pb::handed::Id {
    let prefix = match outcome {
        IdOutcome::Accepted => "",
        IdOutcome::Refused => REFUSED_PREFIX,
    };
    pb::handed::Id { id: [prefix, id].concat(), age_us: micros(*age) }
}

fn id_from_wire(pb::handed::Id { id, age_us }: &pb::handed::Id) -> HandedId {
    let age = Duration::from_micros(*age_us);
    match id.strip_prefix(REFUSED_PREFIX) {
        Some(id) => HandedId { id: id.into(), outcome: IdOutcome::Refused, age },
        None => HandedId { id: id.into(), outcome: IdOutcome::Accepted, age },
    }
}

pub(super) fn age(accepted: Moment, now: Moment) -> u64 {
    micros(now.since(accepted))
}

pub(crate) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{epoch, quote_with, symbol};

    fn replica(now: Moment) -> SymbolReplica {
        let mut marks = DecodedMarks::default();
        marks.push("p", 9);
        let quote = quote_with("EURUSD", 3, |fields| {
            fields.last = Some("1.10".parse().unwrap());
            fields.ts = Some(0);
            fields.source = Some(Source::Simulated);
        });
        let value = Value::default().with(&quote);
        let stamp = tickwire_pubsub::Stamp { epoch: epoch(5), seq: 2 };
        SymbolReplica {
            symbol: symbol("EURUSD"),
            stamp,
            value,
            accepted: now.before(Duration::from_secs(2)),
            marks: marks.publishers,
            caveats: Caveats::default(),
            summary: Some(EncodedSummary::of(&crate::summary::Summary::unseeded())),
            trades: None,
        }
    }

    #[test]
    fn handover_state_round_trips() {
        let now = Moment::now();
        let newest = replica(now);
        let state = HandoverState {
            book: None,
            ring: vec![(now.before(Duration::from_secs(3)), Value::default()), (newest.accepted, newest.value)],
            newest,
            handovers: 4,
            ids: vec![HandedId { id: "x".into(), outcome: IdOutcome::Accepted, age: Duration::from_secs(1) }],
            status: Status { state: State::Ok, since_us: now.unix_us - 7 },
            sides_us: Some(now.unix_us - 9),
            is_attracted: true,
            trades: None,
        };
        let arrived = handover_from_wire(handover_to_wire(&state, now), now).unwrap();
        assert_eq!(format!("{arrived:?}"), format!("{state:?}"));
    }

    /// These nodes refuse all quotes that are older than `ts`.
    #[test]
    fn nodes_of_version_0_2_get_no_time_that_is_ahead_of_the_clock() {
        let now = Moment::now();
        let ahead = now.unix_us + 3_600_000_000;
        let newest = replica(now);
        let replica = SymbolReplica { value: Value { ts: Some(ahead), ..newest.value }, ..newest };
        let encoded = replica_to_wire(&replica, now);
        assert_eq!(encoded.value.as_ref().unwrap().ts, replica.accepted.unix_us);
        assert_eq!(replica_from_wire(encoded, now).unwrap().value.ts, Some(ahead));
    }

    #[test]
    fn market_without_orders_travels_as_a_known_value() {
        let now = Moment::now();
        let known = Value { is_known: true, ..Value::default() };
        for value in [known, Value::default()] {
            let encoded = value_to_wire(&value, now, now);
            assert_eq!(value_from_wire(&encoded, now).unwrap(), (now, value));
        }
        let of_version_0_2 = pb::Value { bid: Some(decimal_to_wire("1".parse().unwrap())), ..Default::default() };
        assert!(value_from_wire(&of_version_0_2, now).unwrap().1.is_known);
    }

    #[test]
    fn claims_and_replicas_round_trip() {
        let now = Moment::now();
        let claim = Claim { epoch: epoch(5), handovers: 1, owner: NodeId::new("a", 7) };
        let fresh = Some(Freshness { ts: None, accepted: now.before(Duration::from_micros(5)) });
        let message = ClaimMessage { symbol: symbol("X"), claim, seq: 9, fresh };
        let decoded = decode_message(&encode_claims(std::slice::from_ref(&message), true, now), now).unwrap();
        assert_eq!(format!("{decoded:?}"), format!("{:?}", Message::Claims { claims: vec![message], complete: true }));
        let replica = replica(now);
        let decoded = decode_message(&encode_replicas([&replica].into_iter(), now), now).unwrap();
        assert_eq!(format!("{decoded:?}"), format!("{:?}", Message::Replicas(vec![replica])));
    }

    #[test]
    fn forgotten_symbols_round_trip() {
        let now = Moment::now();
        let forgotten = vec![Forgotten {
            symbol: symbol("X"),
            at: now.before(Duration::from_secs(5)),
            epoch: epoch(5),
            cause: RemovalCause::Expiry,
        }];
        let decoded = decode_message(&encode_forgotten(&forgotten, now), now).unwrap();
        assert_eq!(format!("{decoded:?}"), format!("{:?}", Message::Forgotten(forgotten)));
    }

    #[test]
    fn moving_symbols_round_trip() {
        let symbols = vec![symbol("X"), symbol("Y")];
        let to = NodeId::new("a", 7);
        let decoded = decode_message(&encode_moving(symbols.iter(), &to), Moment::now()).unwrap();
        assert_eq!(format!("{decoded:?}"), format!("{:?}", Message::Moving { symbols, to }));
    }

    #[test]
    fn stored_value_keeps_its_age() {
        let now = Moment::now();
        let replica = replica(now);
        let month = Duration::from_secs(30 * 24 * 3600);
        let later = now.after(month);
        let loaded = decode_stored(encode_stored(&replica, now), later).unwrap();
        assert_eq!(later.since(loaded.accepted), month + Duration::from_secs(2));
        assert_eq!(format!("{loaded:?}"), format!("{replica:?}"));
    }

    #[test]
    fn unknown_messages_are_skipped_and_malformed_ones_are_errors() {
        let now = Moment::now();
        // Field 15, length-delimited, three bytes.
        let later = Bytes::from_static(&[0x7a, 3, 1, 2, 3]);
        assert!(matches!(decode_message(&later, now), Ok(Message::Unknown)));
        assert!(decode_message(&Bytes::from_static(b"\xff"), now).is_err());
        assert!(
            decode_message(&Bytes::from_static(&[0x0a, 2, 0x0a, 0]), now).is_err(),
            "the claim has neither symbol nor owner"
        );
    }
}
