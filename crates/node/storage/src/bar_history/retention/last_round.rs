//! Notes in the data directory when old bars were last removed, so that a restart does not add a round.

use std::{io, path::Path, time::Duration};

use serde::{Deserialize, Serialize};
use tickwire_bars::BarAges;

const FILE: &str = "retention.json";

/// A complete round. Without its file, the next one is due at once.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LastRound {
    pub(super) ended_us: i64,
    pub(super) ages: BarAges,
}

impl LastRound {
    pub(super) async fn read(folder: &Path) -> Option<Self> {
        serde_json::from_slice(&tokio::fs::read(folder.join(FILE)).await.ok()?).ok()
    }

    pub(super) async fn write(&self, folder: &Path) -> io::Result<()> {
        tokio::fs::write(folder.join(FILE), serde_json::to_vec(self)?).await
    }

    /// The time until the next round. `None` if that is due, or if the settings or the clock have changed.
    pub(super) fn time_left(&self, ages: &BarAges, interval: Duration, now_us: i64) -> Option<Duration> {
        let passed = Duration::from_micros(now_us.checked_sub(self.ended_us)?.try_into().ok()?);
        interval.checked_sub(passed).filter(|_| self.ages == *ages)
    }
}

#[test]
fn next_round_keeps_its_time_unless_the_settings_or_the_clock_have_changed() {
    let round = LastRound { ended_us: 1_000, ages: BarAges::default() };
    let left = |ages: &BarAges, now_us| round.time_left(ages, Duration::from_micros(500), now_us);
    let mut shorter = round.ages;
    shorter[0] = Some(Duration::from_hours(1));

    assert_eq!(left(&round.ages, 1_100), Some(Duration::from_micros(400)));
    assert_eq!([left(&round.ages, 1_501), left(&round.ages, 999), left(&shorter, 1_100)], [None; 3]);
}
