//! Facts for which the format of the tick log has no field.

use smol_str::SmolStr;
use tickwire_pubsub::Stamp;
use tickwire_quotes::{NamedFields, RecordOrigin, TradingStatus};

use super::{Tick, TickKind};
use crate::{Quote, partitions::quote_tick};

/// No quote has neither sides nor a last price, so this kind marks the tick of a halt, a resumption, named fields or a
/// note.
const STATUS_KIND: TickKind = TickKind::Quote { sides: None, last: None };

/// The tick of a halt or a resumption. It keeps the status in its id, so the log needs no new format.
pub(crate) fn status_tick(record: &Quote, status: &TradingStatus, accepted_us: i64) -> Tick {
    tick_with_text(record, status.texts().join(":").into(), accepted_us)
}

/// A tick without prices, whose id says what it is.
pub(crate) fn tick_with_text(record: &Quote, text: SmolStr, accepted_us: i64) -> Tick {
    Tick { id: Some(text), kind: STATUS_KIND, ..quote_tick(record, Stamp::default(), accepted_us) }
}

/// Begins the id of a tick with a named field. Its assignment follows.
const FIELD_PREFIX: &str = "field:";

/// One tick for each named field of a record, so that each row of a sink has its own position.
pub(crate) fn field_ticks(record: &Quote, fields: &NamedFields, accepted_us: i64) -> impl Iterator<Item = Tick> {
    let tick =
        move |assignment: String| tick_with_text(record, [FIELD_PREFIX, &assignment].concat().into(), accepted_us);
    fields.assignments().map(tick)
}

impl Tick {
    /// Whether a tick is a halt or a resumption, or has a named field or a note for a delayed copy.
    #[inline]
    #[must_use]
    pub fn is_without_prices(&self) -> bool {
        self.id.is_some() && self.kind == STATUS_KIND
    }

    /// The named field, if a tick has one.
    #[must_use]
    pub fn logged_fields(&self) -> Option<NamedFields> {
        if !self.is_without_prices() {
            return None;
        }

        let assignment = self.id.as_ref()?.strip_prefix(FIELD_PREFIX)?;
        NamedFields::from_assignments([assignment]).ok()
    }

    /// The origin of the record.
    #[inline]
    pub(crate) fn origin(&self) -> RecordOrigin {
        RecordOrigin::decode(self.mark.as_ref())
    }

    /// The trading status, if a tick is a halt or a resumption.
    #[inline]
    #[must_use]
    pub fn logged_status(&self) -> Option<TradingStatus> {
        let id = self.id.as_ref()?;
        if self.kind != STATUS_KIND {
            return None;
        }

        let (status, reason) = id.split_once(':')?;
        TradingStatus::parse(status.as_bytes(), reason)
    }
}
