//! Facts for which neither the released [`Tick`] nor the format of the tick log has a field.

use tickwire_pubsub::Stamp;
use tickwire_quotes::unstable::{RecordOrigin, TradingStatus};

use super::{Tick, TickKind};
use crate::{Quote, partitions::quote_tick};

/// No quote has neither sides nor a last price, so this kind marks the tick of a halt or a resumption.
const STATUS_KIND: TickKind = TickKind::Quote { sides: None, last: None };

/// The tick of a halt or a resumption. It keeps the status in its id, so the log needs no new format.
pub(crate) fn status_tick(record: &Quote, status: &TradingStatus, accepted_us: i64) -> Tick {
    let id = Some(status.texts().join(":").into());
    Tick { id, kind: STATUS_KIND, ..quote_tick(record, Stamp::default(), accepted_us) }
}

impl Tick {
    /// The origin of the record.
    #[inline]
    pub(crate) fn origin(&self) -> RecordOrigin {
        RecordOrigin::decode(self.mark.as_ref())
    }

    /// The trading status, if a tick is a halt or a resumption.
    #[doc(hidden)]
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
