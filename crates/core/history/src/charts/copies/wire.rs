//! The question for a symbol's progress, between nodes.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_bars::{BarsAnswer, decode_answer, encode_answer};
use tickwire_market::{Progress, SeriesProgress};
use tickwire_proto::mesh::{v1 as pb, v1::server_copy_progress::Series};
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};

use super::ReadCopyProgress;

impl Request for ReadCopyProgress {
    type Answer = Option<Progress>;
    const NUMBER: u32 = 61;
    const ANSWER_NUMBER: u32 = 61;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        let request = pb::ServerCopyProgressRequest { symbol: self.symbol.to_string(), delay_s: self.delay.as_secs() };
        write_message(&request, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let pb::ServerCopyProgressRequest { symbol, delay_s } = pb::ServerCopyProgressRequest::decode(body).ok()?;
        Some(Self { symbol: symbol.parse().ok()?, delay: Duration::from_secs(delay_s) })
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        let series = |SeriesProgress { newest_ts, is_quiet, has_unlisted_changes, day }| {
            let day = encode_answer(&BarsAnswer { day, ..BarsAnswer::default() });
            Some(Series { newest_ts, is_quiet, has_unlisted_changes, day })
        };
        let answer = answer.as_ref().map(|progress| pb::ServerCopyProgress {
            is_known: true,
            mid: series(progress.mid),
            traded: series(progress.traded),
            changed_minutes: progress.changed_minutes.clone(),
        });
        write_message(&answer.unwrap_or_default(), body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        let pb::ServerCopyProgress { is_known, mid, traded, changed_minutes } =
            pb::ServerCopyProgress::decode(body).ok()?;
        let series = |series: Option<Series>| {
            let Series { newest_ts, is_quiet, has_unlisted_changes, day } = series.unwrap_or_default();
            Some(SeriesProgress { newest_ts, is_quiet, has_unlisted_changes, day: decode_answer(day).ok()?.day })
        };
        let progress = Progress { mid: series(mid)?, traded: series(traded)?, changed_minutes };
        Some(is_known.then_some(progress))
    }
}
