//! Late records, notices, trading statuses, named fields and checkpoints between nodes.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use tickwire_faults::mutated;
use tickwire_proto::mesh::v1::{
    self as pb,
    recency::{Confirmed, Notice as WireNotice, Refused},
};
use tickwire_quotes::{NamedFields, Notice, Recency, TradingStatus, decimal_from_wire, decimal_to_wire};

use super::RecencyMutation;
use crate::{
    Quote, Rejection,
    books::wire::decode_record,
    ownership::wire::micros,
    wire::{fields_from_wire, record_from_wire},
};

/// `None` for a punctual record that has only market data.
#[inline]
pub(crate) fn encode_recency(quote: &Quote) -> Option<Bytes> {
    let has_more = quote.notice().is_some()
        || quote.trading_status().is_some()
        || quote.named_fields().is_some()
        || quote.checkpoint().is_some();
    (has_more || quote.recency() != Recency::default()).then(|| encode(quote))
}

#[cold]
pub(crate) fn encode(quote: &Quote) -> Bytes {
    let Recency { delay, is_stale } = quote.recency();
    let notice = quote.notice().map(|notice| match *notice {
        Notice::Confirmed { bid, ask } => {
            WireNotice::Confirmed(Confirmed { bid: bid.map(decimal_to_wire), ask: ask.map(decimal_to_wire) })
        }
        Notice::Stale => WireNotice::SourceFailed(true),
        Notice::Refused { has_sides, has_last } => WireNotice::Refused(Refused { has_sides, has_last }),
        Notice::BookRefused => WireNotice::BookRefused(true),
    });
    let delay_us = if mutated(RecencyMutation::DelayNotForwarded) { 0 } else { micros(delay) };
    let halts =
        if let Some(TradingStatus::Halted(reason)) = quote.trading_status() { Some(reason.to_string()) } else { None };
    let resumes = quote.trading_status() == Some(&TradingStatus::Trading);
    let fields = quote.named_fields().into_iter().flat_map(NamedFields::assignments).collect();
    let checkpoint = quote.checkpoint().map(Bytes::copy_from_slice);
    let original_us = quote.original_us();
    pb::Recency { delay_us, is_stale, notice, halts, resumes, fields, checkpoint, original_us }.encode_to_vec().into()
}

/// Decodes a record that has the field `recency`.
#[cold]
pub(crate) fn decode_with_recency(record: &pb::Quote, recency: &[u8]) -> Result<Quote, Rejection> {
    let pb::Recency { delay_us, is_stale, notice, halts, resumes, fields: named, checkpoint, original_us } =
        pb::Recency::decode(recency).map_err(|_| Rejection::malformed("the record of another node cannot be read"))?;
    let status = halts.map(|reason| TradingStatus::Halted(reason.into())).or(resumes.then_some(TradingStatus::Trading));
    let mut quote = match notice {
        None if let Some(state) = checkpoint => Quote::new_checkpoint(fields_from_wire(record)?, &state)?,
        None => {
            let named = NamedFields::from_assignments(named.iter().map(String::as_str))?;
            Quote::with_named_fields(fields_from_wire(record)?, named, |fields| match status {
                Some(status) => status.record(fields, |_| record_from_wire(record)),
                None => record_from_wire(record),
            })?
        }
        Some(notice) => {
            let fields = fields_from_wire(record)?;
            let book = record.book.as_ref().map(|book| decode_record(fields.clone(), book)).transpose()?;
            Quote::new_identified_notice(fields, notice_from_wire(notice), book.as_ref().and_then(Quote::book).cloned())
        }
    };
    quote.set_recency(Recency { delay: Duration::from_micros(delay_us), is_stale });
    if let Some(accepted_us) = original_us {
        quote.set_original_us(accepted_us);
    }
    Ok(quote)
}

pub(crate) fn notice_from_wire(notice: WireNotice) -> Notice {
    let price = |price: Option<pb::Decimal>| decimal_from_wire(&price?);
    match notice {
        WireNotice::Confirmed(Confirmed { bid, ask }) => Notice::Confirmed { bid: price(bid), ask: price(ask) },
        WireNotice::SourceFailed(_) => Notice::Stale,
        WireNotice::Refused(Refused { has_sides, has_last }) => Notice::Refused { has_sides, has_last },
        WireNotice::BookRefused(_) => Notice::BookRefused,
    }
}
